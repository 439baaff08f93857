//! Checks the properties, and the soundness of the reductions, in the states that a search finds.
//!
//! Begin with [`evaluator`], which evaluates the properties in each visited state.
//!
//! - [`fair_suffix`] decides whether a `recovers` property holds in a state.
//! - [`cycles`] checks `eventually`, after the search, on the whole state graph.
//! - [`obsolescence_audit`] checks, in a search of its own, that the model drops only messages that
//!   no longer matter.
//! - [`symmetry_audit`] checks that the properties treat symmetric nodes alike.

pub(super) mod cycles;
pub(super) mod evaluator;
mod fair_suffix;
pub(super) mod obsolescence_audit;
pub(crate) mod symmetry_audit;
