//! The state of a whole model, and the actions that lead from one state to the next.
//!
//! Begin with `state.rs`, then `action.rs`.

pub mod action;
pub mod ghost;
pub(crate) mod memory;
mod network_partition;
pub mod state;
pub(crate) mod symmetry_signature;
pub(crate) mod transition_kind;
