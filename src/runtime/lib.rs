#![doc = include_str!("README.md")]

mod embedded;
mod event_loop;
pub mod files;
mod identity;
pub mod journal;
pub mod net;
pub mod recording;
mod runner;
mod statistics;

use std::sync::{Mutex, MutexGuard, PoisonError};

pub use embedded::{
    CallError, Calls, Events, EventsError, Handle, OpenedJournal, Options, Security, Start,
    StartError, open_journal, start, start_protocol,
};
pub use event_loop::{DATAGRAMS_PER_BATCH_MAX, EventLoop, Io, Stop};
pub use identity::Identity;
pub use quorate_machine::NodeId;
pub use runner::{Effect, InvariantViolation, Runner, SELF_MESSAGES_MAX, TIMERS_PER_BATCH_MAX};
pub use statistics::{Histogram, TypeCounts};

/// A random number from the operating system.
fn random() -> std::io::Result<u64> {
    getrandom::u64().map_err(|error| std::io::Error::other(format!("no random numbers: {error}")))
}

/// Locks a mutex even if a thread panicked while it held the lock. Use this only for data that a
/// panic cannot leave inconsistent.
fn locked<T>(shared: &Mutex<T>) -> MutexGuard<'_, T> {
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}
