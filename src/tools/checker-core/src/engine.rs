//! The *engine*: a model in compiled form, and the two searches that explore that form.
//!
//! # The compiled form
//!
//! A state is a short vector of numbers, each of which stands for a node, a message or the
//! *environment*: the clients, history variables and fault budget (see `space.rs`). Each distinct
//! step of a node is computed once, and each property is evaluated once for each distinct value of
//! the part of the state that the property reads. The states are the same as those of a naive
//! search that calls [`DynModel::apply`](crate::tooling::DynModel::apply) for every action, which
//! [`brute_force::compare`](crate::brute_force::compare) checks.
//!
//! # The two searches
//!
//! - **stateright** explores a model, unless there is a [`Reason`] against it. It searches breadth
//!   first, or depth first if states are skipped [by subsumption](crate::subsumption), because
//!   another state has more messages in flight. See `stateright_search.rs`.
//! - **quorate's own search** does what stateright cannot do. It shares one model among threads or
//!   processes, writes checkpoints, checks `eventually`, and finds a shortest counterexample once a
//!   violation is known. It keeps 9 to 14 bytes for each visited state. See `workers.rs`.
//!
//! Both give the same [`Outcome`], and report PASS only if no state is left and the model's
//! boundary excluded no state. `search_passes.rs` chooses the searches of one check, and
//! `liveness_diagnosis.rs` checks whether a liveness violation hides a safety violation.
//! `run_statistics.rs` gives random runs the same kind of outcome.
//!
//! # Hashes
//!
//! stateright tells states apart by fingerprints of 64 bits, and quorate's search by 72. With *n*
//! states the chance that two share one is about *n*² / 2⁶⁵ or *n*² / 2⁷³, and every report states
//! that chance. [`Options::exact`] keeps whole state vectors instead.
//!
//! Some caches rely on 64-bit hashes, too. Results of properties are kept in caches of at most 2²⁴
//! entries, so a collision hides a given violation with a chance of 2⁻⁴⁰. The steps that a node can
//! take, and the messages that a Byzantine node can forge, are looked up by a hash of the node's
//! state and its inbox. An exact search uses such caches only for `recovers` properties.
//!
//! # Traces
//!
//! To build a trace, quorate's search walks backwards from the violation through the expanded
//! levels. It keeps those levels only if it has a single worker and expects a violation. After any
//! other search, also stateright's, the levels up to the violation are expanded again. That is
//! quick, because their steps are known and no property is evaluated.
//!
//! # Liveness
//!
//! [`Kind::Eventually`] is about infinite runs. Once every state is known, quorate builds the
//! whole state graph without symmetry and looks for a fair cycle that misses the goal. The graph
//! stores every transition, which limits this check to a few million transitions.
//!
//! # Layout
//!
//! Each of these modules builds on those before it, and says where to begin reading it: `storage`
//! (containers), `space` (a model as numbers), `successors`, `properties`, `search` (one worker)
//! and then either `stateright_search` or `workers` (threads, processes and checkpoints).
//! `outcome.rs` and `choice.rs` define the options and the results, which all of them share.

mod choice;
mod coverage;
pub(crate) mod hosts;
mod liveness_diagnosis;
mod outcome;
pub(crate) mod properties;
pub(crate) mod run_statistics;
mod search;
mod search_passes;
mod space;
mod stateright_search;
mod storage;
mod successors;
pub(crate) mod symmetry_images;
mod workers;

use std::collections::HashSet;
use std::ops::ControlFlow;

pub use crate::engine::choice::{Choice, Reason, STATERIGHT_DEPTH_MAX, STATERIGHT_STATES_MAX};
pub use crate::engine::coverage::TransitionCount;
pub use crate::engine::outcome::{
    Finding, Obstacle, Options, Outcome, Progress, SMALL, Stop, Subsumed, Subsumption,
    SubsumptionBug, Verdict, Violation, Watch,
};
use crate::engine::properties::cycles;
pub use crate::engine::properties::obsolescence_audit::check_dropped;
use crate::engine::search::Search;
use crate::engine::search_passes::actions;
pub use crate::engine::space::Sizes;
use crate::engine::space::Space;
pub(crate) use crate::engine::space::interner::not_replayable;
pub use crate::engine::workers::Workers;
pub use crate::engine::workers::processes::Processes;
use crate::error::CheckError;
use crate::models::DynModel;
use crate::nodes::panics::{guarded, raise};
use crate::properties::property::Kind;
use crate::states::action::Action;

const READABLE: &str = "states on disk can be read back";

/// Explores `model`, by default with stateright. Calls `watch` regularly, which may stop the
/// search.
///
/// If a [fair suffix](crate::fair_suffix) violates a safety property, the verdict names
/// that property, and the trace ends in the state from which the fair suffix starts. Such a
/// violation is reported only if the search finds none in its own states. A liveness violation is
/// reported only if a search for safety alone finds nothing in its first 500,000 states.
///
/// # Panics
///
/// Panics if [`search_with`] returns an error.
pub fn search(model: &DynModel, options: Options, watch: &mut Watch<'_>) -> Outcome {
    search_with(model, options, &Workers::default(), watch).unwrap_or_else(|error| raise(error))
}

/// Runs [`search()`] with several workers.
///
/// If a handler of the protocol does not return within ten seconds, its name is printed to standard
/// error and the process exits with status 2, because nothing else can stop the handler's thread.
///
/// # Errors
///
/// If the protocol breaks a [`Rule`](crate::error::Rule), or a property panics; if states on disk
/// cannot be read back; if a checkpoint cannot be written, is damaged, or belongs to another
/// search; if other processes are lost, or do not check the same model with the same build.
pub fn search_with(
    model: &DynModel,
    options: Options,
    workers: &Workers,
    watch: &mut Watch<'_>,
) -> Result<Outcome, CheckError> {
    let outcome = guarded(|| liveness_diagnosis::run(model, options, workers, watch))
        .and_then(|outcome| outcome.map_err(CheckError::Search));
    if let (Err(error), Some(processes)) = (&outcome, &workers.processes) {
        processes.link.abort(error.to_string());
    }
    outcome
}

/// A `watch` that never stops the search.
pub fn ignore_progress(_: &Progress) -> ControlFlow<()> {
    ControlFlow::Continue(())
}

/// Returns a shortest path to a state that decides `property`: an example for a `sometimes`
/// property, and a counterexample for any other kind.
pub fn example(model: &DynModel, property: &str) -> Option<Vec<Action>> {
    let at = model
        .properties()
        .iter()
        .position(|other| other.name == property)?;
    let path = if model.properties()[at].kind == Kind::Eventually {
        cycles::lasso(&mut Space::new(model), at)
    } else {
        Search::new(model, Options::default(), 1)
            .trace(at, None, &mut || false)
            .expect(READABLE)
    };
    Some(actions(model, &path?))
}

/// Searches a model, comparing whole states instead of fingerprints. Returns the number of states,
/// and the content hash of each distinct environment (the clients, history variables and fault
/// budget of a state).
pub(crate) fn environments(model: &DynModel) -> (usize, HashSet<u128>) {
    let exactly = Options {
        exact: true,
        ..Options::default()
    };
    let (_, search) =
        workers::run(model, exactly, &Workers::default(), &mut ignore_progress).expect(READABLE);
    let (vectors, _) = search.exact.unwrap_or_default();
    let space = search.space;
    let environment = |at| {
        space
            .environments
            .fingerprint(vectors.get(at).0[space.node_count])
    };
    (vectors.len(), (0..vectors.len()).map(environment).collect())
}

/// The mean number of steps of a random walk that tests the soundness of a reduction. A walk ends
/// earlier if no action is possible.
pub(crate) const WALK: usize = 100;
