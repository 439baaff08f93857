//! Checks distributed protocols: every interleaving, crash, partition and Byzantine behaviour of a finite world.
//!
//! A [`world::World`] is nodes of any [`quorate_machine::Machine`], scripted clients, a budget of faults, and the
//! properties asked of them. [`engine::search()`] visits every reachable state, or only the maximal ones ([`subsumption`]). Three verdicts: EXHAUSTED, BOUNDED, REFUTED, the
//! last with a shortest [`trace`].
//!
//! For a protocol of your own, begin at [`World::of`](world::World::of). To read the checker: [`world`] first, then [`property`], then [`engine`].

pub mod check;
#[cfg(feature = "cli")]
pub mod cli;
pub mod engine;
pub mod error;
mod oracles;
pub mod prelude;
mod reductions;
mod report;
mod rules;
pub mod world;

#[cfg(feature = "cli")]
pub use cli::main;
pub use oracles::{brute_force, laws, random_walk, reference};
pub use quorate_histories as histories;
pub use reductions::{fusion, obsolete, subsumption, symmetry};
pub use report::{counterexample, growth, replay, trace};
#[cfg(feature = "cli")]
pub use report::{export, record};
pub use world::network::Network;
pub use world::{
    action, bounded, calls, causality, ghost, mutant, property, recovery, state, timed, value,
};
