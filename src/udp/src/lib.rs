//! Runs a quorate state machine on a UDP socket and a journal. The machine is the same code that
//! the model checker checks. This adapter adds nothing to it. Its one protocol, the guard against
//! rollbacks, is model-checked too, and its I/O is tested.
//!
//! Here a protocol adds the number in each client request to a durable total, in a cluster of one:
//!
//! ```
//! use quorate_machine::protocol::{Node, Protocol};
//! use quorate_machine::{CallId, NodeId};
//! use quorate_udp::{Deployment, Options, Udp};
//!
//! quorate_machine::state! { struct Tally; }
//!
//! impl Protocol for Tally {
//!     type Call = u64;
//!     type Reply = u64;
//!     type Durable = u64;
//!     type Volatile = ();
//!     type Message = ();
//!     type Timer = ();
//!
//!     fn on_call(&self, node: &mut Node<Self>, id: CallId, amount: u64) {
//!         node.durable = node.durable.saturating_add(amount);
//!         node.reply(id, node.durable);
//!     }
//!
//!     fn on_message(&self, _: &mut Node<Self>, _: NodeId, (): ()) {}
//! }
//!
//! let data = tempfile::tempdir()?;
//! let options = Options::new(NodeId(0), ["127.0.0.1:7111".parse()?], data.path());
//! let tally = Deployment::protocol("tally", &Tally);
//! tally.bootstrap(&options)?; // Only before the first start.
//!
//! let node = tally.start(&options, Udp::bind)?;
//! assert_eq!(node.call(2).wait()?, 2);
//! node.shutdown()?;
//!
//! let node = tally.start(&options, Udp::bind)?;
//! assert_eq!(pollster::block_on(node.call(3))?, 5);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! `cargo run --example raft` runs three processes of Raft in this way. To read the source, begin
//! with `event_loop.rs`.
//!
//! # Guarantees
//!
//! - **No message or reply leaves before the state that it depends on is durable.**
//! - **A node starts only from its own, undamaged journal**, and never from an empty directory.
//! - **A node whose directory was rolled back stops** as soon as it meets a peer that it has
//!   answered from a later state. That peer takes none of its messages: see [`rollback_guard`].
//! - **A failed disk, a panic or a broken invariant stops the node**, with nothing of that *turn*
//!   (iteration of the event loop) sent. An invariant that takes over 20 µs is checked only in some
//!   turns.
//! - **A timer never fires early, and fires before any input that arrives after its deadline.** It
//!   starts after its turn's flush, and before that turn's messages leave. The clock goes on while
//!   the process is paused or its host is suspended.
//! - **Values keep their meaning** across edits of their types, or are refused: messages and
//!   changes are [encoded by name](quorate_machine::encoding).
//! - **Bad datagrams are counted and dropped**, and all queues are bounded.
//! - **A request waits for room**, in its order, and is [refused](CallError::Busy) only when its
//!   time runs out.
//! - **An unknown outcome is never reported as a failure.**
//!
//! # Limits
//!
//! [`Udp`] neither authenticates nor encrypts, and carries at most 65,000 bytes in a message. The
//! crate `quorate-quic` lifts both limits. The whole state is in memory. A node does nothing else
//! while it flushes. A rollback goes unnoticed if it loses only what the node has acknowledged in
//! the last second or two before it crashed.
//!
//! A node logs through [`tracing`], and touches neither signals nor the standard output.

mod batcher;
mod call_error;
mod callers;
mod clock;
mod companion;
mod deadlines;
mod deployment;
mod description;
mod event_loop;
mod handle;
mod keys;
mod names;
mod network;
mod options;
mod queue;
pub mod rollback_guard;
mod socket;
mod udp;

pub use batcher::{Batch, Batcher};
pub use call_error::CallError;
pub use clock::Clock;
pub use companion::Turn;
pub use deployment::{Deployment, StartError};
pub use event_loop::{EventLoop, Io, Stop};
pub use handle::{Handle, Pending};
pub use keys::{Ed25519, InvalidKey, Keys, PublicKey, SecretKey};
pub use names::{Names, resolve};
pub use network::{Received, Statistics, Transport, Unsendable};
pub use options::Options;
pub use socket::{Route, Socket};
pub use udp::Udp;
