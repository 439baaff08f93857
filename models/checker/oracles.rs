//! The ways to explore a world without the engine, which also serve to test the engine.

pub mod brute_force;
pub mod laws;
pub mod random_walk;
pub mod reference;
