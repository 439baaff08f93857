//! Runs quorate's protocols as servers that clients reach with Redis's protocol.
//!
//! | to do this | use |
//! |---|---|
//! | replicate a state machine inside your program | [`command::Handle`], with [`settings::Settings`] |
//! | call a cluster, with safe retries | [`caller::Caller`] |
//! | send commands to one member | [`ports::redis::remote::Remote`] |
//! | serve a machine of your own | [`served::Served`] and [`command::Registry::with`] |
//! | run a member on a simulated socket, disk and clock | [`member::Member`] |
//! | start members as processes in a test | [`command::local_cluster`] |
//!
//! The members run on `quorate-runtime`. The modules are layers, and each uses only those before
//! it: [`settings`], [`served`], [`member`], [`ports`], [`caller`], [`operations`] and [`command`].
//! Only [`served`] names a protocol. The others choose one by its name in the settings, and ask
//! what it can do:
//!
//! ```
//! use quorate_server::served::BuiltIn;
//! use quorate_server::settings::profile::Profile;
//!
//! let protocols = BuiltIn::profiles();
//! let raft = Profile::select(&protocols, Some("raft"))?;
//! assert!(raft.members().contains(&3) && raft.has_keyspace());
//! assert!(Profile::select(&protocols, Some("rafter")).is_err());
//! # Ok::<(), quorate_server::ParseError>(())
//! ```

#![cfg_attr(
    not(feature = "built-in"),
    allow(unused, reason = "some items serve only the built-in protocols")
)]

pub mod caller;
pub mod clock;
pub mod command;
pub mod member;
pub mod operations;
mod parse_error;
pub mod ports;
pub mod served;
pub mod settings;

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
