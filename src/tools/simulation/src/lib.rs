//! The simulation of bare machines: a cluster in one thread, with simulated time, links and disks.
//!
//! **To try a protocol, you need only [`Simulation`].** The rest of this crate is for testing one.
//!
//! A model of the checker has every run of a few nodes and client requests. A simulation has only a
//! sample of the runs, but each has all features, hundreds of requests, and limits so small that
//! they are reached. The crate knows no protocol, and needs no server. It has three layers:
//!
//! | layer | adds | for |
//! |---|---|---|
//! | [`Simulation`] | nodes, links, timers, disks and crashes | tests of any machine |
//! | [`Cluster`] | clients, and a check of every step and answer | directed tests of a [`SystemUnderTest`] |
//! | [`Plan`] | faults and client requests that a seed draws; liveness; shrinking | random tests |
//!
//! A test that needs one exact interleaving stops the time of a simulation, with [`Manual`].
//!
//! There are two kinds of plans. A protocol that implements [`SystemUnderTest`] draws its own
//! limits, and gets clients with a rich workload. Any other protocol is tested through a larger
//! copy of its model, a [`SimulationModel`].
//!
//! The simulation is compiled once, in this crate, and handles calls, messages, timers and events
//! as the checker's type-erased values. [`Simulation`] and [`Cluster`] are typed views of it. They
//! hold only what has a protocol's types, such as the states of its nodes, and dereference to the
//! rest: a [`Network`], and [`Clients`]. A generic function is compiled again for every protocol,
//! so new logic belongs behind those views.
//!
//! Every check of a cluster panics if it fails, with a message of the form `property: what was
//! seen`. A directed test needs nothing more, and a [`Plan`] turns the panic into a [`Failure`].
//!
//! The book's page `src/book/internals/simulation.md` lists the faults, the checks and the
//! limits.

mod clients;
mod cluster;
mod directed;
mod erased;
mod liveness;
mod manual_delivery;
mod monitor;
mod nemesis;
mod network;
mod plan;
mod recording;
mod schedule;
mod simulation;
mod simulation_model;
mod swarm;
mod system_under_test;
mod tally;
mod wait;
mod workload;

pub use clients::Clients;
pub use cluster::Cluster;
pub use manual_delivery::Manual;
pub use monitor::Monitor;
pub use network::{FAST, Faults, Network, Speed, Traffic};
pub use plan::{Failure, Path, Plan};
#[doc(inline)]
pub use quorate_checker_core::{action::Partition, model::Rng};
#[doc(no_inline)]
pub use quorate_machine::{NodeId, NodeSet, protocol::Answer};
pub use simulation::{CALL_TIMEOUT, Interceptor, Member, Rules, Sent, Simulation, encoded_bytes};
pub use simulation_model::SimulationModel;
pub use swarm::{Options, Simulated};
pub use system_under_test::{
    Adversary, Attempt, Bug, Collection, Guarantees, Observer, Retries, SystemUnderTest, Tolerance,
};
pub use tally::{Tally, kind_of};
pub use wait::Wait;
pub use workload::{Anomaly, Record, Requests, Workload};

/// A duration in milliseconds.
pub const fn ms(count: u64) -> std::time::Duration {
    std::time::Duration::from_millis(count)
}
