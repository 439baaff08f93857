//! The values with which a counterexample ends.
//!
//! A property that gives [`Evidence`](crate::explanation::Evidence) names the answers that it
//! means. A plain `bool` names nothing. The trace then shows each field whose value before the last
//! step, or at another node, would make the property true.

use quorate_checker_core::tooling::{Condition, DynGhost, DynModel, Scope, quietly};
use quorate_drawing::{Change, Field, Witness, WitnessKind, changes, fields};
use quorate_machine::{CallId, NodeId};

use crate::state::ModelState;
use crate::traces::counterexample::past::{Observation, Observed, Past};

/// The most events that are shown for a property without evidence.
const EVENTS_MAX: usize = 4;
/// The most nodes whose values of a field are tried at each other node.
const PEERS_MAX: usize = 8;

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

/// The values that make `condition` false in the `last` state: the latest events if it depends on
/// the history, the last step's messages if it depends on those, and the decisive fields.
pub(super) fn without_evidence(
    model: &DynModel,
    condition: &Condition,
    past: &Past,
    last: &ModelState,
) -> Vec<Witness> {
    let booted = model.booted();
    let before = past.before_last_step().unwrap_or(&booted);
    // No run need reach such a state, so a condition may panic there.
    let holds_with = |change: &dyn Fn(&mut ModelState)| {
        let mut state = last.clone();
        change(&mut state);
        quietly(&mut || condition.holds_in(&state)).is_ok_and(|holds| holds)
    };
    let mut witnesses = Vec::new();
    let first = &booted.environment.ghost;
    if holds_with(&|state| state.environment.ghost = first.clone()) {
        witnesses = events(past, &last.environment.ghost, |_, _| true);
        witnesses.drain(..witnesses.len().saturating_sub(EVENTS_MAX));
    }
    if holds_with(&|state| state.network = before.network.clone()) {
        let new = last
            .network
            .iter()
            .filter(|one| !before.network.contains(one));
        witnesses.extend(new.map(|sent| Witness {
            node: sent.from.0,
            step: None,
            kind: WitnessKind::Message,
            subject: sent.to.to_string(),
            value: format!("{:?}", sent.message),
        }));
    }
    let mut decisive = Vec::new();
    for (place, (new, old)) in last.nodes.iter().zip(&before.nodes).enumerate() {
        let print = |node| model.print_node(NodeId(place as u64), node);
        let fixes = |node: &_| holds_with(&|state| state.nodes[place] = Clone::clone(node));
        let mut fixed = new.with_each_field_of(old);
        fixed.retain(fixes);
        // The harm of the step may need several changes together.
        if fixed.is_empty() && fixes(old) {
            fixed.push(old.clone());
        }
        let peers = last.nodes.iter().take(PEERS_MAX);
        fixed.extend(
            peers
                .flat_map(|peer| new.with_each_field_of(peer))
                .filter(fixes),
        );
        let changed = fixed
            .iter()
            .flat_map(|node| changes(&print(node), &print(new)));
        decisive.extend(changed.map(|change| (place, change)));
    }
    witnesses.extend(values_of(model, &decisive, &booted, last));
    if witnesses.is_empty() && past.before_last_step().is_none() {
        // No step has changed a field, so any may be to blame.
        for (place, node) in model.print_nodes(last).iter().enumerate() {
            witnesses.extend(fields(node).iter().map(|field| of_field(place, field)));
        }
    }
    witnesses
}

fn of_field(place: usize, field: &Field<'_>) -> Witness {
    Witness {
        node: place as u64,
        step: None,
        kind: WitnessKind::Field,
        subject: field.path.clone(),
        value: field.value.to_owned(),
    }
}

/// The fields that these changes concern: at the node of the change, and at each other node that
/// has changed the field since it booted.
fn values_of(
    model: &DynModel,
    changes: &[(usize, Change)],
    booted: &ModelState,
    last: &ModelState,
) -> Vec<Witness> {
    let (first, last) = (model.print_nodes(booted), model.print_nodes(last));
    let mut witnesses = Vec::new();
    for (place, (first, last)) in first.iter().zip(&last).enumerate() {
        let first = fields(first);
        for field in fields(last) {
            let concerns = |(changed, change): &(usize, Change)| {
                change.part == field.part
                    && (is_within(&change.field, &field.path)
                        || is_within(&field.path, &change.field))
                    && (*changed == place || !first.contains(&field))
            };
            witnesses.extend(
                changes
                    .iter()
                    .any(concerns)
                    .then(|| of_field(place, &field)),
            );
        }
    }
    witnesses
}

/// True if `path` is the field `outer`, or a part of it.
fn is_within(path: &str, outer: &str) -> bool {
    let rest = path.strip_prefix(outer);
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(['.', '[']))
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
