//! Single runs of a model, whose steps a simulation or a person chooses.
//!
//! Begin with `run.rs`. `scaling.rs` makes the larger copy of a model that a simulation runs,
//! and `playground.rs` the copy in which a person plays. `deployed.rs` judges a run of real nodes.

pub(crate) mod deployed;
pub(crate) mod playground;
pub(crate) mod run;
pub(crate) mod scaling;
