//! The classic protocols of distributed systems as pure state machines, model-checked, then
//! deployed.
//!
//! This crate joins what runs: [`machine`], the framework; [`protocols`], each a
//! [`machine::Machine`]; and, with the feature `runtime`, [`runtime`], which deploys them over UDP.
//! What is claimed of the protocols, and checked exhaustively in small worlds, is in
//! `quorate-models`; with the feature `checker`, `prelude` does all of that for a protocol of your
//! own.
//!
//! A machine is a plain value that holds the configuration of one node, and does no I/O:
//!
//! ```
//! use quorate::machine::{NodeId, NodeSet};
//! use quorate::protocols::storage::gossip::Gossip;
//!
//! let members = NodeSet::first(3);
//! let node = |me| Gossip::new(me, members.into());
//! let cluster: Vec<Gossip> = members.iter().map(node).collect();
//! assert_eq!(cluster[2].me, NodeId(2));
//! ```
#![cfg_attr(not(feature = "runtime"), no_std)]

pub use quorate_machine as machine;
pub use quorate_protocols as protocols;
#[cfg(feature = "runtime")]
pub use quorate_runtime as runtime;
#[cfg(feature = "server")]
pub use quorate_server as server;
#[cfg(feature = "checker")]
pub use {quorate_checker as checker, quorate_simulator as simulator};

/// The names that a protocol of your own needs, to be checked and served.
#[cfg(feature = "checker")]
pub mod prelude {
    pub use quorate_checker::prelude::*;
    pub use quorate_machine::{Map, Seq};
    pub use quorate_protocols::consensus::raft::{Replicated, StateMachine};
    pub use quorate_simulator::program::Main;
    pub use quorate_simulator::replicated::replicated;
}
