//! The classic protocols of distributed systems, each a pure state machine.
//!
//! Each protocol is a [`quorate_machine::Machine`]: a function `(state, input) -> (state, outputs)`
//! that runs unchanged in a model checker and on a network. The simplest to read is
//! [`storage::quorum_register`]. The front page of the crate `quorate` leads to a sample of each.
//!
//! | purpose | modules |
//! |---|---|
//! | consensus | [`consensus::raft`] or [`consensus::vsr`] among nodes that crash, [`consensus::pbft`] among Byzantine ones |
//! | atomic commit | [`commit::two_phase_commit`], which blocks; [`commit::paxos_commit`], which does not |
//! | replicated storage | [`storage::quorum_register`] and [`storage::database`] |
//! | eventual and causal consistency | [`storage::gossip`], [`storage::causal`], [`storage::merkle_sync`] |
//! | failure detection and group membership | [`membership::failure_detector`], [`membership::swim`] |
//! | avoiding split brain | [`membership::split_brain`], [`membership::lease`], [`membership::singleton`]; [`membership`] combines them |
//! | logical clocks, Merkle trees and hash rings | [`values`] |
//! | retries, batching and caching | [`clients::retries`], [`clients::batch`], [`clients::cache`], [`clients::backoff`] |
//!
//! The crate has `#![no_std]`, so no protocol can use a clock, a socket, a thread, a file or a
//! source of randomness. It still needs a target with `std`, because the collections of `im` do.
//!
//! # Terms used in these pages
//!
//! - A protocol's type `Call` holds the client requests that the local application makes to its
//!   node. An *event* answers each request.
//! - Under **Guarantees**, each phrase in italics is the name of a property that the protocol's
//!   models check. Models have names such as `two_phase_commit/coordinator-stays-down`.
//! - An *incarnation* is one run of a node, from a boot to the next crash.
//! - The *journal* is a node's write-ahead log, which holds the changes of its durable state.
//! - The *checker* is the model checker. The *adapter* runs a machine on a real network and disk.
//! - A *deployment* is a cluster of real processes, as opposed to a model. Default settings are
//!   meant for a deployment.
#![no_std]

extern crate alloc;
#[cfg(test)]
extern crate std;

pub mod clients;
pub mod commit;
pub mod consensus;
pub mod membership;
pub mod storage;
pub mod values;
