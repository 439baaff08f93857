//! Worlds and their search: the part of the model checker that runs once for each state.
//!
//! Depend on `quorate-checker`, which exports these modules, and adds expected results, reports and
//! a command line. The two are separate crates because only this one needs to be optimised, and to
//! optimise the other as well would double the time of compiling. The items that are hidden from
//! this documentation are public only for the checker's other crates.
//!
//! Begin with [`world`], then [`property`], then [`engine`].

pub mod engine;
pub mod error;
#[doc(hidden)]
pub mod oracles;
#[doc(hidden)]
pub mod reductions;
#[doc(hidden)]
pub mod rules;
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
