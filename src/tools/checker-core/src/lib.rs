//! Models and their search: the part of the model checker that runs once for each state.
//!
//! Depend on `quorate-checker`, which exports these modules, and adds expected results, reports and
//! a command line. Its documentation follows one check through both crates. The two are separate
//! because only this one needs to be optimised, and to optimise the other as well would double the
//! time of compiling. The module [`tooling`] has what only tools need. All other modules are for
//! the authors of protocols.

// Each of these modules imports only from those above it. The test `tidy` checks that.
pub mod error;

mod values;

mod nodes;

mod states;

mod faults;

mod properties;

mod models;

mod steps;

mod runs;

pub mod engine;

mod oracles;

mod reductions;

pub mod tooling;

pub mod plain_model;

pub use faults::network::Network;
#[doc(inline)]
pub use models::{calls, model, prefix, state_view};
#[doc(inline)]
pub use nodes::{bounds, clocks, variant};
#[doc(inline)]
pub use oracles::{brute_force, contract};
#[doc(inline)]
pub use properties::{explanation, property, refinement, scope};
pub use quorate_linearizability as histories;
#[doc(inline)]
pub use reductions::{fusion, obsolete_messages, subsumption, symmetry};
#[doc(inline)]
pub use states::{action, ghost, state};
#[doc(inline)]
pub use steps::fair_suffix;
#[doc(inline)]
pub use values::value;
