//! Searches every state of a Rust library that was not written for quorate.
//!
//! The library must have an *instance*: one node of its protocol, which takes one input at a time
//! and does no I/O of its own. You write the *glue*, an implementation of [`Library`], and describe
//! a [`Cluster`]. The properties are ready-made for a replicated [`log`], for [`replicas`] of a
//! data type, and for a reliable [`channel`]. Glue that is [`Answering`] replies to clients, so
//! that a world can require linearizability.
//!
//! The instance needs no `Clone`, `Eq` or `Hash`. To take a step, the search uses an instance that
//! it has kept alive in the present state, or builds a new one and replays the inputs that led
//! there. This is affordable because a world of millions of states has only thousands of distinct
//! steps of single nodes, and each is computed once.
//!
//! With the feature `tokio`, the module `asynchronous` makes an instance of an async library.
//!
//! ```
//! use quorate_hosting::prelude::*;
//!
//! /// Spreads the highest number that any node has been given.
//! struct Maximum;
//!
//! impl Library for Maximum {
//!     type Instance = u8;
//!     type Call = u8;
//!     type Message = u8;
//!     type Timer = ();
//!     type Durable = ();
//!     type View = u8;
//!
//!     fn start(&self, _: Option<()>, _: &mut Io<Self>) -> Fallible<u8> {
//!         Ok(0)
//!     }
//!
//!     fn step(&self, highest: &mut u8, input: Input<Self>, io: &mut Io<Self>) -> Fallible {
//!         match input {
//!             Input::Call(number) => io.nodes().iter().for_each(|to| io.send(to, number)),
//!             Input::Message(_, number) => *highest = number.max(*highest),
//!             Input::Timer(()) => {}
//!         }
//!         Ok(())
//!     }
//!
//!     fn view(&self, highest: &u8) -> u8 {
//!         *highest
//!     }
//!
//!     fn digest(&self, highest: &u8) -> Option<String> {
//!         Some(highest.to_string())
//!     }
//! }
//!
//! let world = Cluster::new(3, Maximum)
//!     .client([1, 2])
//!     .world("maximum")
//!     .always("no number is invented", |state| views(state).all(|(_, it)| *it <= 2))
//!     .sometimes("all know the highest", |state| views(state).all(|(_, it)| *it == 2));
//! world.assert_holds();
//! ```

#[cfg(feature = "tokio")]
pub mod asynchronous;
mod instances;
mod library;
#[cfg(feature = "tokio")]
mod panics;
mod values;
mod worlds;

pub use instances::machine::Hosted;
pub use instances::random_draws::choose;
pub use library::{ByDebug, Fallible, Input, Io, Library, Plain};
pub use quorate_checker as checker;
pub use quorate_checker::world::Draw;
pub use quorate_machine::protocol::Numbered;
pub use values::opaque_value::Opaque;
pub use worlds::answers::{Answering, AnsweringWorld, Calls};
pub use worlds::cluster::{Cluster, History, InFlight, LibraryWorld, Observer, messages, views};
#[doc(inline)]
pub use worlds::{channel, log, replicas};

/// The names that glue and its worlds need.
pub mod prelude {
    pub use std::process::ExitCode;
    pub use std::time::Duration;

    pub use quorate_checker::calls::{LINEARIZABLE, RETURNS, SERVES_WHILE_CUT, TOLERATES};
    pub use quorate_checker::error::CheckError;
    pub use quorate_checker::prefix::pattern;
    pub use quorate_checker::prelude::{
        Assertions, Check, Cut, Main, Network, Promise, observed, of_clients, of_nodes,
    };
    pub use quorate_machine::{CallId, NodeId, NodeSet};

    pub use crate::{Answering, AnsweringWorld, messages};
    pub use crate::{ByDebug, Cluster, Fallible, History, Input, Io, Library, LibraryWorld};
    pub use crate::{channel, choose, log, replicas, views};
}

/// Tests the examples of the guide. The file is a symbolic link into the book, so that `cargo
/// package` copies the page into the crate.
#[cfg(doctest)]
#[doc = include_str!("guide.md")]
struct Guide;
