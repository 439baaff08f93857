//! The declaration of a world: its nodes, clients, faults, properties and bounds.
//!
//! Begin with `world.rs`, whose methods are in `builder`. `any_world.rs` has the data that they
//! fill in, which all later modules read. `calls.rs` adds the methods for clients that wait for
//! answers.

pub(crate) mod any_world;
pub(crate) mod bounds_in_words;
pub(crate) mod builder;
pub mod calls;
mod linearizability;
mod members;
pub mod picture;
pub(crate) mod playground_calls;
pub mod prefix;
pub(crate) mod random_calls;
pub(crate) mod step_cache;
pub(crate) mod validation;
pub mod world;

pub(crate) use any_world::AnyWorld;
pub(crate) use world::World;
