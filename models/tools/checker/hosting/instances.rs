//! The nodes of a library, as machines that the checker can step.
//!
//! Begin with `machine.rs`. A search finds each state in `states.rs`, and reaches it again by
//! `replay.rs`. A simulation takes the cheaper steps of `simulation.rs`.

pub(crate) mod machine;
pub(crate) mod pool;
pub(crate) mod random_draws;
pub(crate) mod replay;
pub(crate) mod simulation;
pub(crate) mod states;
