//! The interface for tools: the checker's other crates, the simulations, the host of libraries, and
//! their tests. It may change in any release.
//!
//! Begin with [`AnyWorld`], the form in which every tool takes a world. A [`Run`] takes the steps
//! that a tool chooses, and [`guarded`] turns the panics of a protocol into errors.

pub mod network;

// A world and its parts, with their types erased.
pub use crate::world::builder::bounds::Assumption;
pub use crate::world::builder::faults::Faults;
pub use crate::world::erased::AnyWorld;
pub use crate::world::ghost::erased::AnyGhost;
pub use crate::world::input::NodeInput;
pub use crate::world::node::{AnyNode, Effect};
pub use crate::world::property::erased::{Condition, Pairs, Plan, Property, Scope};
pub use crate::world::state::parts::Parts;

// Single runs, for simulations and the playground.
pub use crate::engine::sample::Sample;
pub use crate::world::enlarged::Enlargement;
pub use crate::world::playground::Switches;
pub use crate::world::run::{Outputs, Run, Shrunk, shrink};

// The material of reports and counterexamples.
pub use crate::world::deviation::Conduct;
pub use crate::world::explanation::notes::{Notes, explanations};
pub use crate::world::narration::{failure, network_changes, outputs, sentence_in};
pub use crate::world::quiet_suffix::log::{Cause, Log, Taken};
pub use crate::world::transition_kind::expression_for;
pub use crate::world::variant::suspension::as_correct;

// The guards around the user's code.
pub use crate::rules::guard::{Panic, guarded, panic_message, quietly};
pub use crate::rules::inspector::SAMPLES;
pub use crate::rules::watchdog::resident_megabytes;

// The means by which the host of a library builds its worlds.
pub use crate::world::bounded::filters::note_filter;
pub use crate::world::builder::safety::with_built_in;
pub use crate::world::sampled::{SampledMachines, reworded_in_simulations, simulated_by};
pub use crate::world::work::{Required, with_work};

// A machine for the real processes that replay a counterexample.
pub use crate::world::encoded::{Bytes, EncodedMachine, EncodedOutput, LocalInput, Stepped};

// The engine's containers, for their tests.
pub use crate::engine::storage::level::Level;
pub use crate::engine::storage::table::Table;
