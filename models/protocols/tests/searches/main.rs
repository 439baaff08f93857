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
