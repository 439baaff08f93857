//! Checks distributed protocols: every interleaving, crash, partition and Byzantine behaviour of a finite world.
//!
//! A [`world::World`] is nodes of any [`quorate_machine::Machine`], scripted clients, a budget of faults, and the
//! properties asked of them. [`engine::search()`] visits every reachable state. Three verdicts: EXHAUSTED, BOUNDED, REFUTED, the
//! last with a shortest [`trace`].
//!
//! For a protocol of your own, begin at [`World::of`](world::World::of). To read the checker: [`world`] first, then [`property`], then [`engine`].

pub mod action;
pub mod bounded;
pub mod brute_force;
pub mod calls;
pub mod causality;
pub mod check;
pub mod checked;
#[cfg(feature = "cli")]
pub mod cli;
pub mod counterexample;
mod diagram;
#[cfg(feature = "wire")]
mod encoded;
pub mod engine;
#[cfg(feature = "cli")]
pub mod export;
pub mod fusion;
pub mod ghost;
pub mod growth;
mod images;
#[cfg(feature = "wire")]
pub mod laws;
mod memo;
pub mod mutant;
mod narration;
mod node;
pub mod obsolete;
mod permutation;
pub mod persistent_sets;
pub mod prelude;
pub mod property;
pub mod random_walk;
pub mod recovery;
pub mod reference;
#[cfg(feature = "wire")]
pub mod replay;
mod signature;
pub mod state;
mod step;
pub mod symmetry;
pub mod timed;
pub mod trace;
mod transitions;
pub mod value;
pub mod world;

#[cfg(feature = "cli")]
pub use cli::main;
pub use quorate_histories as histories;
