//! The meaning of a model: which actions a state allows, and which state follows each.
//!
//! Begin with `transitions.rs`. It is the plain definition of a step, which the Explorer and the
//! random runs execute, and with which the compiled form in `engine` must agree. `fair_suffix.rs`
//! is the fair schedule that tests liveness. `rule_inspector.rs` tests that the user's steps obey
//! the rules, such as determinism.

pub(crate) mod choices;
pub(crate) mod connections;
pub(crate) mod correct_step_comparison;
pub mod fair_suffix;
pub(crate) mod narration;
pub(crate) mod queues;
pub(crate) mod random_forgeries;
pub(crate) mod rerun;
pub(crate) mod rule_inspector;
pub(crate) mod transitions;
