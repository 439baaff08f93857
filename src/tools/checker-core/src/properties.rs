//! The things that must hold in a model: safety, progress, and refinement of a specification.
//!
//! Begin with `property.rs`.

pub mod causality;
pub mod explanation;
pub(crate) mod named;
pub mod property;
pub mod refinement;
pub mod scope;
