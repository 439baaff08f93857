//! The questions that the engine asks of the states that it finds.
//!
//! Begin with [`evaluator`], which evaluates the properties in each visited state.
//!
//! - [`fair_suffix`] answers it whether a `recovers` property holds in a state.
//! - [`cycles`] checks `eventually`, after the search, on the whole state graph.
//! - [`obsolescence_audit`] checks, in a search of its own, that the model drops only messages that
//!   no longer matter.
//! - [`symmetry_audit`] checks that the properties treat symmetric nodes alike.

pub(super) mod cycles;
pub(super) mod evaluator;
pub(super) mod obsolescence_audit;
mod fair_suffix;
pub(crate) mod symmetry_audit;
