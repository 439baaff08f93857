//! Says what is wrong with the last state of a counterexample.
//!
//! A *fair suffix* is the fair run, once faults end, that checks a `recovers` property.

use quorate_checker_core::tooling::{DynModel, DynProperty, Log, given_evidence, quietly};
use quorate_drawing::Witness;

use crate::explanation::Evidence;
use crate::property::Kind;
use crate::state::ModelState;
use crate::traces::counterexample::past::Past;
use crate::traces::counterexample::{missed_goal, witnesses};

/// The finding of a safety property whose condition returns a plain `bool`.
pub const NO_EVIDENCE: &str = "The property does not say why it is false. With `require!`, it can.";

/// The end of a counterexample.
pub(super) struct End<'a> {
    pub(super) state: &'a ModelState,
    pub(super) past: &'a Past,
    /// The schedule that has led to the state, if one has.
    pub(super) suffix: Option<&'a Log>,
    /// The step with which a cycle begins.
    pub(super) cycle: Option<usize>,
    /// The evidence with which the history variable has recorded the violation, if it has.
    pub(super) recorded: Option<Evidence>,
}

/// Sentences about the end of a counterexample to `property`, and the values that make it false.
pub(super) fn of(
    model: &DynModel,
    property: &DynProperty,
    end: &End<'_>,
) -> (Vec<String>, Vec<Witness>) {
    let sentence = match (property.kind, end.cycle) {
        (Kind::Sometimes, _) => return (Vec::new(), Vec::new()),
        (Kind::Always, _) => return of_safety(model, property, end),
        // The end of the fair suffix names the failure.
        _ if end.suffix.is_some_and(|log| log.failure.is_some()) => {
            return (Vec::new(), Vec::new());
        }
        (Kind::Recovers { .. }, _) if end.suffix.is_some_and(|log| log.has_new_client) => {
            Some("The new client is not served.".to_owned())
        }
        (Kind::Recovers { .. }, _) => None,
        (Kind::Eventually, Some(step)) => Some(format!(
            "This is the state before step {step} again, so the goal is never reached."
        )),
        (Kind::Eventually, None) => {
            Some("Nothing more is bound to happen, so the goal is never reached.".to_owned())
        }
    };
    let unanswered = witnesses::unanswered(model, end.state);
    let mut sentences = Vec::from_iter(sentence);
    // The only node of a timed cluster is none that its diagram shows.
    if !model.has_members() {
        let obstacle = missed_goal::obstacle(model, &property.condition, end.state, end.suffix);
        let running = unanswered
            .is_empty()
            .then(|| missed_goal::running_nodes(end.state));
        sentences.extend(obstacle.or(running));
    }
    (sentences, unanswered)
}

fn of_safety(
    model: &DynModel,
    property: &DynProperty,
    end: &End<'_>,
) -> (Vec<String>, Vec<Witness>) {
    let condition = &property.condition;
    let mut holds = None;
    let mut evidence = given_evidence(|| {
        holds = quietly(&mut || condition.holds_in(end.state)).ok();
    });
    // The step in which a node fails says why itself.
    if holds != Some(false) || evidence.is_empty() && end.state.environment.failure.is_some() {
        return (Vec::new(), Vec::new());
    }
    evidence.extend(end.recorded.clone());
    if evidence.is_empty() {
        let facts = witnesses::without_evidence(model, condition, end.past, end.state);
        return (vec![NO_EVIDENCE.to_owned()], facts);
    }
    let calls: Vec<_> = evidence.iter().flat_map(|one| one.calls.clone()).collect();
    (
        evidence.into_iter().map(|one| one.sentence).collect(),
        witnesses::of_evidence(condition, &calls, end.past, end.state),
    )
}
