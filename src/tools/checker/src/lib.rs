//! Checks distributed protocols in every interleaving, crash, partition and Byzantine behaviour of
//! a finite model.
//!
//! A [`ClusterModel`](model::ClusterModel) consists of nodes that run a
//! [`quorate_machine::Machine`], clients with scripts, a budget of faults, and properties.
//! [`engine::search()`] has stateright visit every reachable state, or only the states with the
//! largest sets of messages in flight ([`subsumption`]), and gives one of three verdicts:
//!
//! - PASS: every property holds in the whole model.
//! - INCONCLUSIVE: no violation was found, but the search was cut short.
//! - VIOLATION: a property is violated, and a [`trace`] shows how.
//!
//! This counter is linearizable until its node may crash, because it keeps its count in volatile
//! state:
//!
//! ```
//! use quorate_checker::prelude::*;
//!
//! state! {
//!     struct Counter;
//!     struct Increment;
//! }
//!
//! impl Protocol for Counter {
//!     type Call = Increment;
//!     type Reply = u8;
//!     type Message = ();
//!     type Timer = ();
//!     type Durable = ();
//!     type Volatile = u8;
//!
//!     fn on_call(&self, node: &mut Node<Self>, id: CallId, _: Increment) {
//!         node.volatile += 1;
//!         node.reply(id, node.volatile);
//!     }
//!
//!     fn on_message(&self, _: &mut Node<Self>, _: NodeId, (): ()) {}
//! }
//!
//! let model = |crashes| {
//!     ClusterModel::of("counter", 1, Counter)
//!         .client([Increment, Increment])
//!         .crashes(0..1, crashes)
//!         .linearizable(|count: &mut u8, _| {
//!             *count += 1;
//!             *count
//!         })
//! };
//! model(0).assert_holds();
//! model(1).assert_violates(LINEARIZABLE);
//! ```
//!
//! For a protocol of your own, begin at [`ClusterModel::of`](model::ClusterModel::of). The module
//! [`tooling`] is for other tools, such as the simulations and the gallery.
//!
//! # From the command to the verdict
//!
//! This is the path that `check raft` takes through the source. Each folder's own file says what
//! else is in that folder. `core/` stands for `quorate-checker-core`, the crate that runs once for
//! each state.
//!
//! 1. **`cli`** has a file for each command, with its output and its exit status. Their flags are
//!    in `cli/arguments.rs`. `cli/check.rs` runs each chosen [`Check`](check::Check).
//! 2. **`core/models`** builds that check's model, by the methods in `builder`, and validates it.
//!    The model says what may go wrong (**`core/faults`**) and what must hold
//!    (**`core/properties`**, and `core/models/linearizability.rs`).
//! 3. `check/search.rs` starts **`core/engine`**. Its `stateright_search.rs` hands the compiled
//!    form of the model to stateright, and its `search.rs` expands the states. For the reasons in
//!    `choice.rs`, quorate's own search runs instead: `workers.rs` shares each level among threads.
//!    The states that a search may skip, and the tests that this is sound, are in
//!    **`core/reductions`**.
//! 4. For each state (**`core/states`**), `core/steps/transitions.rs` defines the possible actions
//!    and their results. **`core/steps`** also has the fair suffix, which is the fair schedule
//!    that tests liveness, and the inspector, which tests determinism. The engine's `successors`
//!    and `properties` implement the same rules again for speed, so a change must be made in both.
//! 5. Most actions concern one node. `core/nodes/node.rs` calls the user's handler, and keeps the
//!    node's disk across a crash. The rest of **`core/nodes`** puts a seeded bug, a bound or a
//!    clock around the handler. **`core/values`** holds and hashes the results.
//! 6. **`check`** judges the outcome: `verdict.rs` compares it with the expected one, and
//!    `vacuity.rs` fails a model in which nothing happened. The result is a
//!    [`Report`](check::Report), which `cli/results.rs` prints.
//! 7. **`traces`** describes the path to a violation as data, and follows a saved one.
//!    `core/steps/narration.rs` words each step. The crate `quorate-drawing` lays the path out:
//!    `text.rs` has the format that is printed and saved, and `html.rs` the diagram.
//!    **`presentation`** has the JSON, and the Explorer, in which a reader takes over a run.
//!
//! Three things take their steps from `transitions.rs` without the engine. `core/plain_model.rs`
//! hands them to stateright's Explorer. **`core/oracles`** searches by brute force, to test the
//! engine. For `simulate`, `check/random_runs.rs` takes runs (**`core/runs`**) of a larger copy of
//! the model. Their steps and faults are chosen at random by `simulation_model/walk.rs` in the
//! crate `quorate-simulation`.

// Each of these modules imports only from those above it. The test `tidy` checks that.
mod traces;

pub mod check;

mod presentation;

pub mod cli;

pub mod prelude;

pub mod tooling;

pub use cli::main;
#[doc(inline)]
pub use quorate_checker_core::{
    Network, action, bounds, brute_force, calls, clocks, contract, engine, error, explanation,
    fair_suffix, fusion, ghost, histories, model, obsolete_messages, plain_model, prefix, property,
    refinement, require, scope, state, state_view, subsumption, symmetry, value, variant,
};
/// The forms in which a [counterexample] is shown: a diagram and a list of steps, as text and as
/// HTML.
pub use quorate_drawing as drawing;
#[doc(no_inline)]
pub use quorate_simulation as simulation;
pub use traces::{counterexample, saved_trace, trace};
