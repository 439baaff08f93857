//! stateright's search and quorate's own, against brute force and published counts.
#![allow(missing_docs, reason = "the names say it; this crate is not published")]

mod engine;
mod liveness;
mod model;
mod processes;
mod random_models;
mod reductions;
mod simulation;
mod subsumption;
mod symmetry;

/// The allocator of `cargo model`. Searches make and drop many small values.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
