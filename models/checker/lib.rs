//! Checks distributed protocols: every interleaving, crash, partition and Byzantine behaviour of a finite world.
//!
//! A [`world::World`] is nodes of any [`quorate_machine::Machine`], scripted clients, a budget of faults, and the
//! properties asked of them. [`engine::search()`] visits every reachable state, or only the maximal ones ([`subsumption`]). Three verdicts: EXHAUSTED, BOUNDED, REFUTED, the
//! last with a shortest [`trace`].
//!
//! For a protocol of your own, begin at [`World::of`](world::World::of). To read the checker: [`world`] first, then [`property`], then [`engine`].

pub mod action;
pub mod bounded;
pub mod brute_force;
pub mod calls;
pub mod causality;
pub mod check;
#[cfg(feature = "cli")]
pub mod cli;
pub mod counterexample;
mod diagram;
mod encoded;
mod encoding;
pub mod engine;
pub mod error;
#[cfg(feature = "cli")]
mod explorer;
#[cfg(feature = "cli")]
pub mod export;
pub mod fusion;
pub mod ghost;
pub mod growth;
mod guard;
mod images;
mod input;
mod inspector;
pub mod laws;
mod memo;
pub mod mutant;
mod narration;
mod network;
mod node;
pub mod obsolete;
mod permutation;
pub mod prelude;
pub mod property;
pub mod random_walk;
#[cfg(feature = "cli")]
pub mod record;
pub mod recovery;
pub mod reference;
pub mod replay;
mod signature;
pub mod state;
mod step;
pub mod subsumption;
pub mod symmetry;
pub mod timed;
pub mod trace;
mod transitions;
pub mod value;
mod watchdog;
pub mod world;

#[cfg(feature = "cli")]
pub use cli::main;
pub use network::Network;
pub use quorate_histories as histories;
