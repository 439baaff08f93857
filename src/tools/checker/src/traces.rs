//! A path through a model, in the forms that people read and that tools replay.
//!
//! Begin with `counterexample.rs`, which describes a path once for all of them.

pub mod counterexample;
pub(crate) mod good_run;
pub(crate) mod judged_run;
pub(crate) mod members;
pub(crate) mod order;
pub(crate) mod origin;
pub(crate) mod saved_steps;
pub mod saved_trace;
pub mod trace;
