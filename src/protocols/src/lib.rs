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
//! The crate is `no_std`, so no protocol can use a clock, a socket, a thread, a file or a source of
//! randomness.
//!
//! # Terms used in these pages
//!
//! - A *call* is a request of the local application to its node. An *event* answers the call.
//! - A *model* is one finite model: a few nodes, scripted clients, a budget of faults, and the
//!   properties to check. Models have names such as `two_phase_commit/coordinator-stays-down`.
//! - Under **Guarantees**, each phrase in italics is the name of a property that models check.
//! - A *seeded bug* is a deliberate mistake in a machine, which some property must catch.
//! - An *incarnation* is one run of a node, from a boot to the next crash.
//! - The *journal* is a node's write-ahead log, which holds the changes of its durable state.
//! - A *cut* is a network partition, possibly of a single link or in a single direction. A *deaf*
//!   node can send but not receive, and a *mute* node can receive but not send.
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
