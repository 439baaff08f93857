//! Single runs of a world, whose steps a simulation or a person chooses.
//!
//! Begin with `run.rs`. `enlargement.rs` makes the larger copy of a world that a simulation runs,
//! and `playground.rs` the copy in which a person plays.

pub(crate) mod enlargement;
pub(crate) mod playground;
pub(crate) mod run;
