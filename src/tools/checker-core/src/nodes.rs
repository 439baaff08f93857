//! One node: its inputs, its state, and the computation of its step.
//!
//! Begin with `node.rs`. A machine may be wrapped in a seeded bug (`variant.rs`), in bounds or in a
//! clock. `panics.rs` and `watchdog.rs` catch code of the user that panics or never returns.

pub(crate) mod bound_reports;
pub mod bounds;
pub mod clocks;
pub(crate) mod input;
pub(crate) mod node;
pub(crate) mod origins;
pub(crate) mod panics;
pub mod variant;
pub(crate) mod variant_switches;
pub(crate) mod watchdog;
