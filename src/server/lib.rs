//! Serves quorate's protocols as processes: the Redis front, the glue for each protocol, the
//! operator's procedures and the command line.
//!
//! The members run on `quorate-runtime`. `models/book/internals/server.md` has the reading order.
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
    allow(unused, reason = "of the built-in protocols")
)]

pub mod admin;
mod advice;
#[cfg(feature = "built-in")]
pub mod caller;
mod changes;
pub mod cli;
pub mod clock;
mod clock_guard;
pub mod configuration;
pub mod connections;
#[cfg(feature = "built-in")]
pub mod demo;
pub mod inline_disk;
pub mod keys;
pub mod local_cluster;
pub mod log;
pub mod loopback;
#[cfg(feature = "built-in")]
pub mod maelstrom;
pub mod member;
pub mod metrics;
pub mod operations;
mod parse_error;
mod projection;
pub mod recording;
pub mod redis;
pub mod registry;
pub mod requests;
pub mod serve;
pub mod served;
mod signals;
pub mod timeouts;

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

/// Locks a mutex even if a thread panicked while it held the lock: for data without invariants.
fn locked<T>(shared: &Mutex<T>) -> MutexGuard<'_, T> {
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}
