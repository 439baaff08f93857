//! The meaning of a model: which actions a state allows, and which state follows each.
//!
//! Begin with `transitions.rs`. It is the definition that stateright and the random runs execute,
//! and with which the engine must agree. `fair_suffix.rs` is the fair schedule that tests
//! progress. `inspector.rs` tests that the user's steps obey the rules, such as determinism.

pub(crate) mod choices;
pub(crate) mod connections;
pub(crate) mod deviation;
pub(crate) mod inspector;
pub(crate) mod narration;
pub(crate) mod queues;
pub mod fair_suffix;
pub(crate) mod random_forgeries;
pub(crate) mod rerun;
pub(crate) mod transitions;
