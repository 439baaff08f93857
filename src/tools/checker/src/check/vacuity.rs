//! Finds the signs that a PASS is vacuous: a kind of action, a goal or a fault that never had an
//! effect.
//!
//! Counts are *pinned* if the check records the expected numbers of states or steps, and fails on
//! any others. A *mismatch* is a difference from the expected result, and fails the check.

use quorate_checker_core::tooling::{DynModel, expression_for};

use crate::calls::REPLIES;
use crate::check::{Check, Expected};
use crate::engine::{Outcome, TransitionCount, Verdict};
use crate::model::TransitionKind;
use crate::property::Kind;

impl Check {
    /// Lists what never had an effect in a complete search, or in random runs.
    pub(super) fn without_effect(&self, model: &DynModel, outcome: &Outcome) -> Vec<String> {
        let is_sampled = matches!(outcome.verdict, Verdict::PassRandomRuns { .. });
        if outcome.verdict != Verdict::Pass && !is_sampled {
            return Vec::new();
        }
        // With pinned counts, such a kind of action is either declared or a mismatch.
        let is_unknown = self.expected == Expected::Unpinned || is_sampled;
        let is_idle = |count: &&TransitionCount| {
            count.times == 0 && is_unknown && !(is_sampled && is_declared(model, &count.kind))
        };
        let kinds = outcome
            .coverage
            .iter()
            .filter(is_idle)
            .map(|count| format!("\"{}\" never changed anything", count.kind));
        let unreached = unreached(outcome).map(|name| format!("{name:?} never happened"));
        // Without pinned counts, such a goal is a mismatch.
        let goals = outcome.always_met.iter().map(|name| always_met(name));
        kinds
            .chain(unreached)
            .chain(goals.filter(|_| self.expected != Expected::Unpinned))
            .chain(outcome.without_effect.iter().cloned())
            .collect()
    }

    /// Describes why a verdict that the properties hold may be vacuous, such as a kind of action
    /// that never changed a state. Returns `None` if there is no such sign.
    pub(super) fn vacuity(&self, model: &DynModel, outcome: &Outcome) -> Option<String> {
        let is_exhausted = match outcome.verdict {
            Verdict::Pass => true,
            Verdict::PassRandomRuns { .. } => false,
            Verdict::Inconclusive { .. } | Verdict::Violation { .. } => return None,
        };
        // An author who has pinned the counts has seen this, and gets only a note.
        if let Some(name) = outcome.always_met.first()
            && self.expected == Expected::Unpinned
        {
            return Some(format!(
                "{}, so nothing shows that it is ever reached: add the clients or faults that make \
                 it false, or if it is never to be false, state that with `.always(..)`",
                always_met(name)
            ));
        }
        if is_exhausted && self.expected != Expected::Unpinned {
            return uncovered(model, outcome);
        }
        // A simulation model may do what its original never does.
        let is_surprise =
            |count: &&TransitionCount| count.times > 0 && is_declared(model, &count.kind);
        if let Some(count) = outcome.coverage.iter().find(is_surprise)
            && is_exhausted
        {
            return Some(format!(
                "\"{}\" happened {} times, although `.never(..)` says that it does not",
                count.kind, count.times
            ));
        }
        // A `sometimes` property that random runs miss may only be rare, but a reply is not.
        if unreached(outcome).any(|name| name == REPLIES) {
            return Some(format!(
                "{}. If it is not meant to, declare `.except({REPLIES:?})`",
                never_happens(REPLIES)
            ));
        }
        let mut kinds = outcome.coverage.iter();
        let forge = TransitionKind::FORGE.name();
        if !is_declared(model, forge) && kinds.any(|count| count.times == 0 && count.kind == forge)
        {
            return Some(
                "no message of a Byzantine node ever changes a state: give the adversary more to \
                 send, or declare `.never(TransitionKind::FORGE)` if all are rightly ignored"
                    .to_owned(),
            );
        }
        let is_fault = |kind: &str| {
            [
                TransitionKind::CRASH,
                TransitionKind::RESTART,
                TransitionKind::RESTART_WRITES_LOST,
                TransitionKind::PARTITION,
                TransitionKind::HEAL,
                TransitionKind::RESET,
            ]
            .iter()
            .any(|fault| fault.name() == kind)
        };
        let mut kinds = outcome.coverage.iter();
        let is_idle = kinds.all(|count| count.times == 0 || is_fault(&count.kind));
        is_idle.then(|| {
            "no call, message or timer ever changes a state: add a client with `.client([..])`, \
             or start something in `on_start`"
                .to_owned()
        })
    }
}

/// Describes the unexpected entries in the coverage of a complete search, if there are any. A kind
/// of action is expected to change some state, unless
/// [`ClusterModel::never`](crate::model::ClusterModel::never) declares that it never does. A
/// deviation in either direction is reported.
fn uncovered(model: &DynModel, outcome: &Outcome) -> Option<String> {
    let wrong: Vec<String> = outcome
        .coverage
        .iter()
        .filter_map(|TransitionCount { kind, times }| {
            let (surprise, remedy) = match (*times, is_declared(model, kind)) {
                (0, false) => ("never changed anything".to_owned(), "add"),
                (0, true) | (_, false) => return None,
                (times, true) => (format!("happened {times} times"), "remove"),
            };
            let expression = expression_for(kind);
            Some(format!(
                "\"{kind}\" {surprise} (if that is right, {remedy} `.never({expression})`)"
            ))
        })
        .collect();
    (!wrong.is_empty()).then(|| wrong.join(", "))
}

/// True if the model [declares](crate::model::ClusterModel::never) that a kind of action never
/// happens.
fn is_declared(model: &DynModel, kind: &str) -> bool {
    model.never.iter().any(|never| never.name() == kind)
}

/// The `sometimes` properties without an example.
pub(super) fn unreached(outcome: &Outcome) -> impl Iterator<Item = &'static str> {
    let findings = outcome.findings.iter();
    let unreached =
        findings.filter(|finding| finding.kind == Kind::Sometimes && finding.steps.is_none());
    unreached.map(|finding| finding.property)
}

fn always_met(property: &str) -> String {
    format!("the goal of {property:?} is always met from the start")
}

pub(super) fn never_happens(property: &str) -> String {
    format!(
        "{property:?} never happens: add the clients or faults that lead to it, or fix the \
         protocol if it should happen already"
    )
}
