//! The simulation of bare machines: a cluster in one thread, with simulated time, links and disks.
//!
//! A world of the checker has every run of a few nodes and calls. A simulation has only a sample
//! of the runs, but each has all features, hundreds of calls, and limits so small that they are
//! reached. The crate knows no protocol, and needs no server. It has three layers:
//!
//! | layer | adds | for |
//! |---|---|---|
//! | [`Simulation`] | nodes, links, timers, disks and crashes | tests of any machine |
//! | [`Cluster`] | clients, and a check of every step and answer | directed tests of a [`Subject`] |
//! | [`Plan`] | a cluster, faults and calls that a seed draws; progress; shrinking | random tests |
//!
//! Every check panics if it fails, with a message of the form `promise: what was seen`. A directed
//! test needs nothing more, and a [`Plan`] turns the panic into a [`Failure`].
//!
//! The book's page `models/book/internals/simulation.md` lists the faults, the checks and the
//! limits.

pub mod cli;
mod cluster;
mod dice;
mod ending;
mod monitor;
mod network;
mod plan;
mod schedule;
mod subject;
mod tally;

pub use cluster::Cluster;
pub use dice::Dice;
pub use monitor::Monitor;
pub use network::{FAST, Faults, Interceptor, Member, Simulation, Speed, Traffic, encoded_bytes};
pub use plan::{Failure, Options, Plan, Simulated};
pub use subject::{Adversary, Attempt, Bug, Promises, Retries, Subject, Tolerance, Workload};
pub use tally::Tally;

/// A duration in milliseconds.
pub const fn ms(count: u64) -> std::time::Duration {
    std::time::Duration::from_millis(count)
}
