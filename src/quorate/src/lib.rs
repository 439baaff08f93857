//! The classic protocols of distributed systems as pure state machines, model-checked, then
//! deployed.
//!
//! No version is published yet, so depend on a copy of the repository. These features are enough
//! for the samples of all systems. Add `udp` to run one over UDP.
//!
//! ```toml
//! [dependencies.quorate]
//! path = "../quorate/src/quorate"
//! features = ["protocols", "simulation"]
//! ```
//!
#![cfg_attr(feature = "protocols", doc = include_str!("systems.md"))]
//!
//! # Features
//!
//! A module is on these pages only if its feature is on. The module [`machine`] is always there. It
//! has the trait [`Machine`](machine::Machine), which every protocol implements.
//!
//! | feature | what it adds |
//! |---|---|
//! | `protocols` | all built-in protocols: the modules `papers` and `protocols` |
//! | `simulation` | a cluster in one thread, with simulated time and faults |
//! | `udp` | the adapter that runs a node over UDP |
//! | `quic` | a transport for the adapter, with keys, encryption and long messages |
//! | `server` | config files, a port for Redis clients, metrics, and commands such as `serve` |
//! | `checker` | the model checker, for a protocol of your own: see [`prelude`] |
//! | `proofs` | proofs of your specification, a search for their invariants, and the check that your code follows it |
//! | `deploy` | a server for your protocol, and `simulator`, which tests whole servers |
//! | `distributed-search` | a search of one model by several processes |

#[cfg(feature = "deploy")]
mod fault_tests;
#[cfg(feature = "checker")]
pub mod program;
#[cfg(all(feature = "checker", feature = "protocols"))]
pub mod state_machine;

#[cfg(feature = "checker")]
pub use quorate_checker as checker;
#[doc(inline)]
pub use quorate_machine as machine;
#[cfg(feature = "protocols")]
#[doc(inline)]
pub use quorate_papers as papers;
#[cfg(feature = "protocols")]
#[doc(inline)]
pub use quorate_protocols as protocols;
#[cfg(feature = "proofs")]
pub use quorate_prover as proofs;
#[cfg(feature = "quic")]
#[doc(inline)]
pub use quorate_quic as quic;
#[cfg(feature = "server")]
pub use quorate_server as server;
#[cfg(feature = "deploy")]
pub use quorate_server_simulation as simulator;
#[cfg(feature = "simulation")]
#[doc(inline)]
pub use quorate_simulation as simulation;
#[cfg(feature = "udp")]
#[doc(inline)]
pub use quorate_udp as udp;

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
    pub use crate::state_machine::{orders, replicated};
}
