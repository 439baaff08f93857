//! The interface for tools: the checker's other crates and the simulations. It may change in any
//! release.
//!
//! Begin with [`DynModel`], the form in which every tool takes a model. A [`Run`] takes the steps
//! that a tool chooses, and [`guarded`] turns the panics of a protocol into errors.

/// The interface between a search and the connections of its processes.
pub mod network {
    pub use crate::engine::hosts::*;
    pub use crate::error::NetworkError;
}

// A model and its parts, with their types erased.
pub use crate::faults::budget::Faults;
pub use crate::models::builder::bounds::Assumption;
pub use crate::models::describe_bounds::{BoundsSummary, ShortBound};
pub use crate::models::dyn_model::DynModel;
pub use crate::nodes::input::NodeInput;
pub use crate::nodes::node::{DynNode, Effect};
pub use crate::properties::property::dyn_property::{Condition, DynProperty, Pairs, Plan, Scope};
pub use crate::states::ghost::dyn_ghost::DynGhost;
pub use crate::states::state::parts::Parts;

// Single runs, for simulations and the playground.
pub use crate::engine::run_statistics::Sample;
pub use crate::runs::deployed::{DeployedRun, Finding};
pub use crate::runs::playground::Switches;
pub use crate::runs::run::{Outputs, Run, Shrunk, shrink};
pub use crate::runs::scaling::Scaling;

// The material of reports and counterexamples.
pub use crate::nodes::clocks::recording::Happening;
pub use crate::nodes::origins::origins;
pub use crate::nodes::variant_switches::as_correct;
pub use crate::properties::explanation::collection::{given_evidence, recorded_evidence};
pub use crate::states::transition_kind::expression_for;
pub use crate::steps::correct_step_comparison::Conduct;
pub use crate::steps::fair_suffix::log::{Cause, Log, Taken};
pub use crate::steps::narration::{failure, network_changes, outputs, sentence_in};

// The guards around the user's code.
pub use crate::nodes::panics::{Panic, guarded, quietly};
pub use crate::nodes::watchdog::resident_megabytes;
pub use crate::steps::rule_inspector::SAMPLES;
