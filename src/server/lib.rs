//! Runs quorate's protocols as servers that clients reach with Redis's protocol.
//!
//! | to do this | use |
//! |---|---|
//! | run a member of a cluster inside your program | [`serve::start`], with [`configuration::Settings`] |
//! | call a cluster, with safe retries | `caller::Caller`, which needs the feature `built-in` |
//! | send commands to one member | [`redis::remote::Remote`] |
//! | serve a machine of your own | [`served::Served`] and [`serve::register`] |
//!
//! The members run on `quorate-runtime`. Some modules are public but hidden from the documentation.
//! They exist for the `quorate` command, the simulator and the tests, and may change in any
//! release. `models/book/internals/server.md` gives an order in which to read the source.
//!
//! Settings and the command line choose a protocol by its name:
//!
//! ```
//! use quorate_server::registry::ServedProtocol;
//!
//! let raft = ServedProtocol::Raft;
//! assert_eq!(raft.name(), "raft");
//! assert!(raft.members().contains(&3));
//! assert!(ServedProtocol::from_name("rafter").is_err());
//! ```

#![cfg_attr(
    not(feature = "built-in"),
    allow(unused, reason = "some items serve only the built-in protocols")
)]

#[cfg(feature = "built-in")]
pub mod caller;
pub mod configuration;
pub mod keys;
pub mod redis;
pub mod registry;
pub mod serve;
pub mod served;
pub mod timeouts;

mod advice;
mod changes;
mod clock_guard;
mod connections;
mod parse_error;
mod projection;
mod signals;

// The parts of the `quorate` command. They are public only because the command is another crate.
#[doc(hidden)]
pub mod cli;
#[cfg(feature = "built-in")]
#[doc(hidden)]
pub mod demo;
#[doc(hidden)]
pub mod log;
#[cfg(feature = "built-in")]
#[doc(hidden)]
pub mod maelstrom;
#[doc(hidden)]
pub mod operations;

// These modules are public only for the simulator, the tests and the benchmarks of this repository.
#[doc(hidden)]
pub mod admin;
#[doc(hidden)]
pub mod clock;
#[doc(hidden)]
pub mod inline_disk;
#[doc(hidden)]
pub mod local_cluster;
#[doc(hidden)]
pub mod loopback;
#[doc(hidden)]
pub mod member;
#[doc(hidden)]
pub mod metrics;
#[doc(hidden)]
pub mod recording;
#[doc(hidden)]
pub mod requests;

use std::sync::{Mutex, MutexGuard, PoisonError};

pub use parse_error::ParseError;

/// A random number from the operating system.
fn random() -> std::io::Result<u64> {
    getrandom::u64().map_err(|error| std::io::Error::other(format!("no random numbers: {error}")))
}

/// A tokio runtime with sockets and timers, whose tasks run on the thread that blocks on it.
fn single_threaded_runtime() -> std::io::Result<tokio::runtime::Runtime> {
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
}

/// Locks a mutex even if a thread panicked while it held the lock. Use this only for data that a
/// panic cannot leave inconsistent.
fn locked<T>(shared: &Mutex<T>) -> MutexGuard<'_, T> {
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}
