#![doc = include_str!("README.md")]

mod embedded;
mod event_loop;
mod identity;
pub mod journal;
pub mod net;
pub mod recording;
mod runner;
mod statistics;

// Public only so that `quorate-server` can write its files with the same permissions.
#[doc(hidden)]
pub mod files;

use std::sync::{Mutex, MutexGuard, PoisonError};

pub use embedded::{
    CallError, Calls, Events, EventsError, Handle, OpenedJournal, Options, Security, Start,
    StartError, open_journal, start, start_protocol,
};
pub use event_loop::{EventLoop, Io, Stop};
pub use identity::Identity;
pub use quorate_machine::NodeId;
pub use runner::{Effect, InvariantViolation, Runner};
pub use statistics::{Histogram, TypeCounts};

// Public only for the tests of this repository.
#[doc(hidden)]
pub use runner::SELF_MESSAGES_MAX;

/// A random number from the operating system.
fn random() -> std::io::Result<u64> {
    getrandom::u64().map_err(|error| std::io::Error::other(format!("no random numbers: {error}")))
}

/// Locks a mutex even if a thread panicked while it held the lock. Use this only for data that a
/// panic cannot leave inconsistent.
fn locked<T>(shared: &Mutex<T>) -> MutexGuard<'_, T> {
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}
