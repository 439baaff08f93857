//! The things that must hold in a world: safety, progress, and refinement of a specification.
//!
//! Begin with `property.rs`.

pub mod causality;
pub mod explanation;
pub(crate) mod promise;
pub mod property;
pub mod refinement;
pub mod scope;
