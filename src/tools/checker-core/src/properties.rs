//! The things that must hold in a model: safety, liveness, and refinement of a specification.
//!
//! Begin with `property.rs`.

pub mod explanation;
pub(crate) mod for_stateright;
pub mod property;
pub mod refinement;
pub mod scope;
