//! The values with which a counterexample ends.
//!
//! A property that gives [`Evidence`](crate::explanation::Evidence) names the answers that it
//! means. A plain `bool` names nothing. But it was true before the last step, so the trace shows
//! what that step has changed, and beside it the facts that the property can read.

use quorate_checker_core::tooling::{Condition, DynGhost, DynModel, Scope};
use quorate_drawing::{Node, Witness, WitnessKind, changes, fields};
use quorate_machine::CallId;

use crate::state::ModelState;
use crate::traces::counterexample::past::{Observation, Observed, Past};

/// The most events that are shown for a property without evidence.
const EVENTS_MAX: usize = 4;
/// The most fields that are shown of each node.
const FIELDS_MAX: usize = 3;

/// The events that answer `calls`. If there are none, and the property reads only the history, the
/// events of the last step, which has made it false.
pub(super) fn of_evidence(
    condition: &Condition,
    calls: &[CallId],
    past: &Past,
    last: &ModelState,
) -> Vec<Witness> {
    let ghost = &last.environment.ghost;
    let is_of_history = matches!(condition, Condition::Of(Scope::Observed, _));
    events(past, ghost, |observed, answered| match calls {
        [] => is_of_history && past.is_of_last_step(observed),
        calls => answered.is_some_and(|id| calls.contains(&id)),
    })
}

/// The latest events and the fields that differ between nodes, in so far as `condition` reads them.
pub(super) fn without_evidence(
    model: &DynModel,
    condition: &Condition,
    past: &Past,
    last: &ModelState,
) -> Vec<Witness> {
    let scope = match condition {
        Condition::Of(scope, _) => *scope,
        Condition::Clients(_) => Scope::Observed,
        Condition::OneValue(_) => Scope::Nodes,
    };
    let mut witnesses = Vec::new();
    if scope != Scope::Nodes {
        witnesses = events(past, &last.environment.ghost, |_, _| true);
        witnesses.drain(..witnesses.len().saturating_sub(EVENTS_MAX));
    }
    if scope != Scope::Observed {
        let after = model.print_nodes(last);
        let before = past
            .before_last_step()
            .map(|state| model.print_nodes(state));
        witnesses.extend(notable_fields(before.as_ref().unwrap_or(&after), &after));
    }
    witnesses
}

/// The events that are `wanted`, which also gets the id of the call that an event answers.
fn events(
    past: &Past,
    ghost: &DynGhost,
    wanted: impl Fn(&Observed, Option<CallId>) -> bool,
) -> Vec<Witness> {
    let witness = |observed: &Observed| {
        let Observation::Event(event) = &observed.observation else {
            return None;
        };
        let answered = ghost.finished(event);
        wanted(observed, answered).then(|| {
            let call = answered.and_then(|id| past.call(ghost, id));
            Witness {
                node: observed.node.0,
                step: Some(observed.step.clone()),
                kind: WitnessKind::Event,
                subject: call.map_or_default(|call| format!("{call:?}")),
                value: format!("{event:?}"),
            }
        })
    };
    past.observed.iter().filter_map(witness).collect()
}

/// Some fields of every node: first those that the last step has changed, and then the durable
/// ones in which the nodes differ.
fn notable_fields(before: &[Node], after: &[Node]) -> Vec<Witness> {
    let all: Vec<_> = after.iter().map(fields).collect();
    let steps = before.iter().zip(after);
    let changed: Vec<_> = steps.flat_map(|(old, new)| changes(old, new)).collect();
    let mut ranked = Vec::new();
    for field in all.iter().flatten() {
        let is_changed = changed.iter().any(|change| {
            let rest = change.field.strip_prefix(&field.path);
            let is_within =
                rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(['.', '[']));
            change.part == field.part && is_within
        });
        let differs = all.iter().flatten().any(|other| {
            (other.part, &other.path) == (field.part, &field.path) && other.value != field.value
        });
        let entry = (!is_changed, field.part, &field.path);
        if (is_changed || differs && field.part == "durable") && !ranked.contains(&entry) {
            ranked.push(entry);
        }
    }
    ranked.sort_by_key(|(is_unchanged, ..)| *is_unchanged);
    ranked.truncate(FIELDS_MAX);
    let mut witnesses = Vec::new();
    for (node, own) in (0..).zip(&all) {
        for (_, part, path) in &ranked {
            let field = own.iter().find(|one| (one.part, &one.path) == (part, path));
            witnesses.extend(field.map(|field| Witness {
                node,
                step: None,
                kind: WitnessKind::Field,
                subject: field.path.clone(),
                value: field.value.to_owned(),
            }));
        }
    }
    witnesses
}

/// The calls for which the scripted clients still wait in the `last` state.
pub(super) fn unanswered(model: &DynModel, last: &ModelState) -> Vec<Witness> {
    let clients = last.environment.clients.iter().enumerate();
    let waiting = clients.filter_map(|(client, at)| {
        Some(Witness {
            node: at.waiting?.0,
            step: None,
            kind: WitnessKind::Unanswered,
            subject: String::new(),
            value: format!("{:?}", model.call(client, *at)?),
        })
    });
    waiting.collect()
}
