//! The search by subsumption: why it is sound, and a test that compares it with a search of every
//! state.
//!
//! The network of a model is a set of messages that only grows, and no message has to be delivered.
//! So a state with more messages can do all that a state with fewer can, and the search expands
//! only the larger one. This is the antichain method for a monotone system (De Wulf, Doyen,
//! Henzinger and Raskin, "Antichains: a new algorithm for checking universality of finite
//! automata", CAV 2006).
//!
//! # Terms
//!
//! - The *core* of a state is its nodes, its environment (clients, history variables and faults),
//!   and the messages to its Byzantine nodes.
//! - A state *subsumes* another if both have the same core, and it has all messages of the other.
//! - A reachable state is *maximal* if no reachable state has the same core, all of its messages,
//!   and more.
//!
//! The search keeps the largest known sets of messages of each core, and skips a state that one of
//! them subsumes. If some steps from a state do nothing but send messages, such as a heartbeat or a
//! repeated answer, the search takes all of them at once and continues from the result alone, which
//! subsumes the state.
//!
//! If stateright searches, the model does all this, and hands over only the states that remain. So
//! that model is not a pure function: see `engine/stateright_search.rs`.
//!
//! # Why it is sound
//!
//! Let *t* subsume *s*, and let an action lead from *s* to *s'*. Then the same action leads from
//! *t* to a state that subsumes *s'*, or *t* subsumes *s'* already:
//!
//! - **The action is possible in *t*.** Calls, timers and faults depend on the core alone, and
//!   every message of *s* is also in *t*.
//! - **Byzantine nodes forge the same messages.** The function that forges messages sees only the
//!   messages to its node. Those are a part of the core, so the function need not be monotone.
//! - **The step is the same.** A handler sees one node and one input. So the new core, the messages
//!   that are sent and whether the model's assumption allows the step are all the same.
//! - **Rules for obsolete messages are monotone by their type.** Such a rule sees one message and
//!   one node, so it drops a message from both states or from neither. That holds for a wrong rule,
//!   too.
//! - **Symmetry keeps subsets.** A state is compared with the known ones under every permutation
//!   that leads to its canonical core.
//!
//! By induction on paths, every reachable state is subsumed by one that the search expands, and the
//! search expands only reachable states. So it finds every reachable core, and ends with exactly
//! the maximal states, in any order and with any number of workers.
//!
//! The argument carries over to [`Network::AtMostOnce`](crate::Network::AtMostOnce) with a declared
//! capacity, where *t* has at least as many copies of each message as *s*: a delivery takes one
//! copy from both, and a send adds one to both, up to the capacity. It fails on ordered links.
//!
//! # What is checked
//!
//! - A property that does not read the messages is checked exactly, as is a boundary that does not.
//! - So is [`always_one_value`](crate::model::ClusterModel::always_one_value), which more messages
//!   can only violate.
//! - A [fair suffix](crate::fair_suffix) is the fair run, once faults end, that checks a
//!   `recovers` property. One in which the messages in flight are lost depends on the core alone,
//!   and is checked exactly. That includes every fair suffix in which nodes fail permanently.
//! - **A fair suffix in which the messages arrive is checked from fewer states**: from every
//!   maximal state, and from the others that the search happens to expand. More messages may help a
//!   fair suffix as well as harm it, so one that fails only if *some* of the messages arrive can
//!   be missed. Because of this gap, a check visits every state if the model has at most
//!   [`SMALL`](crate::engine::SMALL) states, unless its expected counts come from a search by
//!   subsumption.
//! - **The [coverage](crate::engine::TransitionCount) may lack a step that only sends.** Such a
//!   step counts only in a state that lacks one of its messages, and the search may skip all those
//!   states. So [`ClusterModel::never`](crate::model::ClusterModel::never) is checked exactly only
//!   for steps that change a node or emit an event.
//!
//! # Where it is not used
//!
//! The engine cannot know whether any other condition that reads the messages is monotone.
//! The engine notices when such a condition reads the messages, starts a search of every state
//! instead, and names the [`Obstacle`]. That type lists the other cases, too. A `sometimes`
//! property may read the messages as long as an example is found.
//!
//! [`Obstacle`]: crate::engine::Obstacle
//!
//! # Traces
//!
//! The search is not breadth first. When it finds a violation, a breadth-first search of up to
//! three million states looks for a shortest trace. If that is not enough, the path that the search
//! by subsumption took is shortened until each of its steps is needed, and the trace says so.

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Mutex, PoisonError};

use crate::engine::symmetry_images::{Images, class, swaps};
use crate::engine::{
    Options, Outcome, Subsumed, Subsumption, Workers, ignore_progress, search_with,
};
use crate::error::CheckError;
use crate::models::DynModel;
use crate::properties::property::{Condition, Kind, Scope};
use crate::states::state::{ModelState, Parts};
use crate::values::value::Shared;

/// The reason why [`compare`] does not confirm a search by subsumption.
#[derive(Debug, thiserror::Error)]
pub enum CompareError {
    /// Only one search reaches these nodes with this environment, which are given as `Debug` text.
    #[error("only one of the searches reaches {0}")]
    Core(String),
    /// The numbers of cores or of maximal states differ.
    #[error("expected {expected:?}, found {found:?}")]
    Counts {
        /// The numbers that follow from applying the definitions to all reachable states.
        expected: Subsumed,
        /// The numbers that the search by subsumption reports.
        found: Subsumed,
    },
    /// Only one search finds a violation of this property, or an example of this `sometimes`.
    #[error("only one of the searches decides {0:?}")]
    Property(&'static str),
    /// One of the searches has no result.
    #[error(transparent)]
    Search(#[from] CheckError),
}

/// Compares a search by subsumption, on `threads` threads, with the search of every state.
///
/// The reference search visits every state without symmetry, and finds the maximal states by their
/// definition. The two searches must reach the same nodes and environments, count the same numbers
/// of cores and of maximal states, and decide the same properties. There is one exception: a
/// fair suffix in which messages arrive may fail in the reference search alone, provided that it
/// succeeds from every maximal state.
///
/// Returns the counts on which the searches agree, or `None` if the model cannot be searched by
/// subsumption.
///
/// # Errors
///
/// The first difference, or the reason why a search has no result.
pub fn compare(
    model: &DynModel,
    how: Subsumption,
    threads: usize,
) -> Result<Option<Subsumed>, CompareError> {
    let (outcome, met) = search_and_list(model, Scope::WithoutMessages, how, threads)?;
    let Some(subsumed) = outcome.subsumed else {
        return Ok(None);
    };
    let unreduced = model.clone().without_symmetry().only(&[]);
    let (_, states) = search_and_list(&unreduced, Scope::Whole, Subsumption::Never, 1)?;

    let swaps = swaps(model.len(), &model.reductions.symmetric);
    let mut images = Images::all(model, &swaps);
    let mut classes = |states: &mut dyn Iterator<Item = &ModelState>| {
        let mut all = HashSet::new();
        let mut count = 0;
        for state in states {
            if !all.contains(state) {
                all.extend(class(&mut images, state));
                count += 1;
            }
        }
        (all, count)
    };
    // The reference search ran without symmetry, so compare with all images of the states in `met`.
    let (found, _) = classes(&mut met.iter());
    let antichains = antichains(model, states);
    let expected: HashSet<_> = antichains
        .keys()
        .cloned()
        .map(ModelState::without_messages)
        .collect();
    if let Some(core) = expected.symmetric_difference(&found).next() {
        return Err(CompareError::Core(format!("{core:?}")));
    }
    let counts = Subsumed {
        cores: classes(&mut antichains.keys()).1,
        maximal: classes(&mut antichains.values().flatten()).1,
    };
    if subsumed != counts {
        return Err(CompareError::Counts {
            expected: counts,
            found: subsumed,
        });
    }
    compare_findings(model, &outcome, &antichains)?;
    Ok(Some(subsumed))
}

/// The maximal states of each core.
type Antichains = HashMap<ModelState, Vec<ModelState>>;

fn antichains(model: &DynModel, states: Vec<ModelState>) -> Antichains {
    let subsumes = |larger: &ModelState, smaller: &ModelState| {
        smaller
            .network
            .iter()
            .all(|sent| larger.network.contains(sent))
    };
    let mut antichains = Antichains::new();
    for state in states {
        let messages = state.network.iter();
        let known = messages.filter(|sent| model.faults.byzantine.contains(sent.to));
        let core = ModelState {
            network: Shared::new(known.cloned().collect()),
            ..state.clone()
        };
        let antichain = antichains.entry(core).or_default();
        if !antichain.iter().any(|other| subsumes(other, &state)) {
            antichain.retain(|other| !subsumes(&state, other));
            antichain.push(state);
        }
    }
    antichains
}

/// Requires a search by subsumption to have decided the same properties as the search of all
/// states.
fn compare_findings(
    model: &DynModel,
    outcome: &Outcome,
    antichains: &Antichains,
) -> Result<(), CompareError> {
    let reference = run(model, Subsumption::Never, 1)?;
    let findings = reference.findings.iter().zip(&outcome.findings);
    for (property, (expected, found)) in model.properties().iter().zip(findings) {
        let is_expected = expected.steps.is_some();
        let is_found = found.steps.is_some();
        let may_be_missed = || {
            let mut maximal = antichains.values().flatten();
            matches!(property.kind, Kind::Recovers { .. })
                && property.plan.delivers
                && maximal.all(|state| model.satisfies(property, state))
        };
        if is_expected != is_found && (is_found || !may_be_missed()) {
            return Err(CompareError::Property(property.name));
        }
    }
    Ok(())
}

fn run(model: &DynModel, subsumption: Subsumption, threads: usize) -> Result<Outcome, CheckError> {
    let options = Options {
        subsumption,
        without_trace: true,
        blames_fair_suffixes: true,
        ..Options::default()
    };
    let workers = Workers {
        threads,
        ..Workers::default()
    };
    search_with(model, options, &workers, &mut ignore_progress)
}

/// Searches a model with an extra property that records each state in which it is evaluated. The
/// recorded states include their messages only if `scope` is the whole state.
fn search_and_list(
    model: &DynModel,
    scope: Scope,
    subsumption: Subsumption,
    threads: usize,
) -> Result<(Outcome, Vec<ModelState>), CheckError> {
    let list = Arc::new(Mutex::new(Vec::new()));
    let shared = Arc::clone(&list);
    let note = move |parts: &Parts<'_>| {
        let state = if scope == Scope::Whole {
            parts.to_state()
        } else {
            Parts::new(parts.nodes().iter().copied(), [], parts.environment).to_state()
        };
        shared
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .push(state);
        true
    };
    let mut model = model.clone();
    model.add_property(
        "is listed",
        Kind::Always,
        Condition::Of(scope, Arc::new(note)),
    );
    // Otherwise the list would also get the states of fair suffixes.
    model.only_within_bounds.push("is listed");
    let outcome = run(&model, subsumption, threads)?;
    let mut list = list.lock().unwrap_or_else(PoisonError::into_inner);
    list.extend(starting_states(&model).into_iter().map(|state| {
        if scope == Scope::Whole {
            state
        } else {
            state.without_messages()
        }
    }));
    Ok((outcome, std::mem::take(&mut list)))
}

/// The states in which some node has yet to boot for the first time. No property is evaluated in
/// them, so none can list them.
fn starting_states(model: &DynModel) -> HashSet<ModelState> {
    let mut found = HashSet::new();
    let mut waiting = vec![model.initial()];
    while let Some(state) = waiting.pop() {
        let is_searched = state.environment.is_starting() && model.is_within_boundary(&state);
        if is_searched && found.insert(state.clone()) {
            let actions = model.actions(&state).into_iter();
            waiting.extend(actions.filter_map(|action| model.apply(&state, &action)));
        }
    }
    found
}
