//! The searches against brute force, stateright and published counts.
#![allow(missing_docs, reason = "the names say it; this crate is not published")]

mod engine;
mod liveness;
mod order;
mod processes;
mod random_worlds;
mod reductions;
mod simulation;
mod subsumption;
mod symmetry;
mod world;

// This links the crate, and with it the allocator.
use quorate_tests as _;
