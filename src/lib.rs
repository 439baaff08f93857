//! The classic protocols of distributed systems as pure state machines, model-checked, then
//! deployed.
//!
//! This crate re-exports the parts that you deploy: [`machine`], the framework; [`protocols`], in
//! which each protocol is a [`machine::Machine`]; and [`runtime`], which runs them over UDP. The
//! last two need the features of the same names, which are on by default. The feature `papers`
//! adds Raft, PBFT and epidemics as their papers state them, and two stores, each in one file.
//!
//! The protocols' properties, and the small finite models in which they are checked exhaustively,
//! are in the crate `quorate-models`. With the feature `checker`, `prelude` has what you need to
//! check a protocol of your own. With the feature `deploy`, the same program also serves it.
//! With the feature `proofs`, it also proves a specification of the protocol for any number of
//! nodes, and checks that your code follows that specification. With the feature `inference`, it
//! searches for the invariants that the proof needs.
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
#![cfg_attr(not(any(feature = "runtime", feature = "checker")), no_std)]

#[cfg(feature = "checker")]
pub mod program;
#[cfg(all(feature = "checker", feature = "protocols"))]
pub mod state_machine;

#[cfg(feature = "checker")]
pub use quorate_checker as checker;
pub use quorate_machine as machine;
#[cfg(feature = "papers")]
pub use quorate_papers as papers;
#[cfg(feature = "protocols")]
pub use quorate_protocols as protocols;
#[cfg(feature = "proofs")]
pub use quorate_prover as proofs;
#[cfg(feature = "runtime")]
pub use quorate_runtime as runtime;
#[cfg(feature = "server")]
pub use quorate_server as server;
#[cfg(feature = "deploy")]
pub use quorate_server_simulation as simulator;

/// The names that a protocol of your own needs. Those for checking it need the feature `checker`,
/// those for a state machine on Raft need `protocols`, and those for a specification need `proofs`.
pub mod prelude {
    #[cfg(feature = "checker")]
    pub use quorate_checker::prelude::*;
    #[cfg(feature = "proofs")]
    pub use quorate_checker::refinement::{StateRef, Step};
    #[cfg(feature = "proofs")]
    pub use quorate_machine::protocol::{Answer, Member, Numbered};
    pub use quorate_machine::{Map, Seq, state};
    #[cfg(feature = "protocols")]
    pub use quorate_protocols::consensus::raft::{Previous, StateMachine};
    #[cfg(feature = "proofs")]
    pub use quorate_prover::{
        Abstraction, Quorum, Refinement, Specification, Trusted, Value, View, specification,
    };
    pub use serde;

    #[cfg(feature = "checker")]
    pub use crate::program::Main;
    #[cfg(all(feature = "checker", feature = "protocols"))]
    pub use crate::state_machine::replicated;
}
