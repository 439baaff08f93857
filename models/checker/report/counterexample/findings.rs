//! Says what is wrong with the last state of a counterexample.
//!
//! Unless a property [explains itself](explanation), it answers only yes or no. To find the values
//! that conflict, this module asks it again about states in which some nodes are put back to their
//! beginning.

use std::collections::BTreeMap;

use quorate_drawing::changes;
use quorate_machine::NodeId;

use crate::rules::guard::quietly;
use crate::world::property::{Condition, Kind, Pairs, Property};
use crate::world::quiet_suffix::Log;
use crate::world::state::WorldState;
use crate::world::{AnyWorld, explanation};

/// The most fields that are listed for two nodes which conflict.
const FIELDS_MAX: usize = 6;

/// Sentences about the `last` state of a counterexample to `property`. `suffix` is the schedule
/// that has led to that state, if one has. `cycle` is the step with which a cycle begins.
pub(super) fn of(
    world: &AnyWorld,
    property: &Property,
    last: &WorldState,
    suffix: Option<&Log>,
    cycle: Option<usize>,
) -> Vec<String> {
    let name = property.name;
    let goal = match (property.kind, cycle) {
        (Kind::Sometimes, _) => return Vec::new(),
        (Kind::Always, _) => {
            let mut own = explanation::collect(|| {
                let _ = quietly(&mut || property.condition.holds(&last.parts()));
            });
            if own.is_empty() {
                own.extend(conflict(world, property, last));
            }
            return own;
        }
        // The end of the quiet suffix names the failure.
        _ if suffix.is_some_and(|log| log.failure.is_some()) => return Vec::new(),
        (Kind::Recovers { .. }, _) if suffix.is_some_and(|log| log.has_new_client) => {
            format!("The goal of \"{name}\" is missed: the new client is not served.")
        }
        (Kind::Recovers { .. }, _) => format!("The goal of \"{name}\" is missed."),
        (Kind::Eventually, Some(step)) => format!(
            "This is the state before step {step} again, so the goal of \"{name}\" is never \
             reached."
        ),
        (Kind::Eventually, None) => {
            format!("Nothing more is bound to happen, so the goal of \"{name}\" is never reached.")
        }
    };
    let clients = last.environment.clients.iter().enumerate();
    let waiting = clients.filter_map(|(client, at)| {
        let call = world.call(client, *at)?;
        Some(format!(
            "Client {client} still waits for {} to answer {call:?}.",
            at.waiting?
        ))
    });
    [goal].into_iter().chain(waiting).collect()
}

/// The values that conflict in a state which violates a safety property. Returns `None` unless the
/// violation lies between two places.
fn conflict(world: &AnyWorld, property: &Property, last: &WorldState) -> Option<String> {
    if let Condition::OneValue(pairs) = &property.condition {
        return two_values(pairs, last);
    }
    // A property may panic in a state that no run reaches.
    let is_violated =
        |state: &WorldState| quietly(&mut || property.condition.holds(&state.parts())) == Ok(false);
    let booted = world.booted();
    let mut state = last.clone();
    let mut needed = Vec::new();
    for (place, id) in (0..world.len()).zip((0..).map(NodeId)) {
        state.nodes[place] = booted.nodes[place].clone();
        if !is_violated(&state) {
            state.nodes[place] = last.nodes[place].clone();
            needed.push((id, world.print_node(id, &last.nodes[place])));
        }
    }
    let [(one, ours), (other, theirs)] = needed.as_slice() else {
        return None;
    };
    let mut differences = changes(ours, theirs);
    differences.retain(|change| change.field != "timers");
    let listed = differences.iter().take(FIELDS_MAX).map(|change| {
        let field = &change.field;
        match (&change.old, &change.new) {
            (Some(ours), Some(theirs)) => {
                format!("{field} is {ours} at {one}, but {theirs} at {other}")
            }
            (Some(ours), None) => format!("only {one} has {ours} in {field}"),
            (None, Some(theirs)) => format!("only {other} has {theirs} in {field}"),
            (None, None) => field.clone(),
        }
    });
    let mut clauses: Vec<String> = listed.collect();
    if differences.len() > FIELDS_MAX {
        clauses.push(format!("and {} more", differences.len() - FIELDS_MAX));
    }
    let conflict = format!("The violation involves {one} and {other}");
    Some(match clauses.as_slice() {
        [] => format!("{conflict}."),
        clauses => format!("{conflict}. They differ in this: {}.", clauses.join("; ")),
    })
}

/// The first key that has two values.
fn two_values(pairs: &Pairs, last: &WorldState) -> Option<String> {
    let nodes = (0..).map(NodeId).zip(&last.nodes);
    let stored = nodes.map(|(id, node)| ((pairs.of_node)(node), format!("on the disk of {id}")));
    let sent = last.network.iter().map(|sent| {
        let place = format!("in a message from {} to {}", sent.from, sent.to);
        ((pairs.of_message)(sent), place)
    });
    let mut known = BTreeMap::new();
    for (pairs, place) in stored.chain(sent) {
        for [key, value] in pairs {
            let entry = known.entry(key.clone());
            let (first, origin) = entry.or_insert_with(|| (value.clone(), place.clone()));
            if *first != value {
                return Some(format!(
                    "{key:?} has two values: {first:?} {origin}, and {value:?} {place}."
                ));
            }
        }
    }
    None
}
