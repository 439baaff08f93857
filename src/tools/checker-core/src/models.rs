//! The declaration of a model: its nodes, clients, faults, properties and bounds.
//!
//! Begin with `model.rs`, whose methods are in `builder`. `dyn_model.rs` has the data that they
//! fill in, which all later modules read. `calls.rs` adds the methods for clients that wait for
//! answers.

pub(crate) mod builder;
pub mod calls;
pub(crate) mod describe_bounds;
pub(crate) mod dyn_model;
mod linearizability;
pub(crate) mod mode;
pub mod model;
pub(crate) mod playground_calls;
pub mod prefix;
pub(crate) mod random_calls;
mod random_settings;
pub mod state_view;
pub(crate) mod step_cache;
mod timed_members;
pub(crate) mod validation;

pub(crate) use dyn_model::DynModel;
pub(crate) use model::ClusterModel;
