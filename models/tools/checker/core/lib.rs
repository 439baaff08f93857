//! Worlds and their search: the part of the model checker that runs once for each state.
//!
//! Depend on `quorate-checker`, which exports these modules, and adds expected results, reports and
//! a command line. The two are separate crates because only this one needs to be optimised, and to
//! optimise the other as well would double the time of compiling. The module [`tooling`] has what
//! only tools need. All other modules are for the authors of protocols.
//!
//! Begin with [`world`], then [`property`], then [`engine`].

pub mod engine;
pub mod error;
mod oracles;
mod reductions;
mod rules;
pub mod tooling;
pub mod world;

#[doc(inline)]
pub use oracles::{brute_force, contract};
pub use quorate_linearizability as histories;
#[doc(inline)]
pub use reductions::{fusion, obsolete, subsumption, symmetry};
pub use world::network::Network;
pub use world::{
    action, bounded, calls, causality, explanation, ghost, picture, prefix, property, quiet_suffix,
    refinement, scope, state, timed, value, variant,
};
