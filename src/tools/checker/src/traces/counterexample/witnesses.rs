//! Finds the values that conflict in a state which violates a safety property.
//!
//! A property answers only yes or no. So this module asks it again, about states that differ a
//! little from the last one, and keeps what the answer depends on:
//!
//! - an *event*, if the property holds of the history without it;
//! - a *message*, if the property holds without it;
//! - a *field* of a node, if another value of that field alone changes the answer.
//!
//! No run reaches most of these states, so a property may panic in them. That counts as no answer.

use std::collections::BTreeSet;

use quorate_checker_core::tooling::{DynGhost, DynModel, DynNode, DynProperty, NodeInput, quietly};
use quorate_drawing::{
    Change, Edit, Node, Witness, WitnessKind, changes, differing_fields, fields,
};
use quorate_machine::NodeId;

use crate::action::Action;
use crate::state::ModelState;
use crate::value::{DynValue, Shared};

/// The most events that are left out of the history one by one. A fair suffix may have thousands.
const EVENTS_MAX: usize = 40;
/// The most earlier states of a node that are tried in place of its last one.
const EARLIER_MAX: usize = 20;
/// The most bytes of an encoded state that are changed one by one.
const BYTES_MAX: usize = 600;
/// The most bytes that are removed with an element of a collection, or with the content of a
/// variant.
const REMOVED_MAX: usize = 24;
/// The most fields that are named for one node.
const FIELDS_MAX: usize = 2;

/// One thing that the history variable has seen.
pub(super) enum Observation {
    Call(usize, DynValue),
    Event(DynValue),
    Crash,
}

pub(super) struct Observed {
    pub(super) step: String,
    pub(super) node: NodeId,
    pub(super) observation: Observation,
}

/// The past of a run, as far as a property can depend on it.
#[derive(Default)]
pub(super) struct Past {
    pub(super) observed: Vec<Observed>,
    /// The nodes before each step.
    nodes: Vec<Box<[DynNode]>>,
}

impl Past {
    /// Records a step that is taken in the state `before`. A step without an action is the call of
    /// a new client.
    pub(super) fn record(
        &mut self,
        model: &DynModel,
        step: &str,
        before: &ModelState,
        action: Option<&Action>,
        input: Option<(NodeId, NodeInput<'_>)>,
    ) {
        self.nodes.push(before.nodes.clone());
        let mut observe = |node, observation| {
            self.observed.push(Observed {
                step: step.to_owned(),
                node,
                observation,
            });
        };
        if let Some(Action::Crash(node)) = action {
            observe(*node, Observation::Crash);
        }
        let Some((node, input)) = input else {
            return;
        };
        if let NodeInput::Call(call) = input {
            let client = match action.map(Action::plain) {
                Some(Action::Call { client, .. } | Action::Retry { client, .. }) => *client,
                Some(Action::NewCall { call, .. }) => model.new_client(before, call),
                Some(_) | None => model.scripts.len(),
            };
            observe(node, Observation::Call(client, call.clone()));
        }
        let outcomes = action.map_or_default(Action::outcomes);
        if let Some(effect) = model.effect_of(before, node, &input, outcomes) {
            for event in &effect.events {
                observe(node, Observation::Event(event.clone()));
            }
        }
    }

    /// The history variable after all observations, except those at the places `left_out`.
    pub(super) fn history(&self, first: &DynGhost, left_out: &BTreeSet<usize>) -> Option<DynGhost> {
        let mut fold = || {
            let all = self.observed.iter().enumerate();
            let kept = all.filter(|(place, _)| !left_out.contains(place));
            kept.fold(first.clone(), |ghost, (_, observed)| {
                match &observed.observation {
                    Observation::Call(client, call) => ghost.on_call(*client, observed.node, call),
                    Observation::Event(event) => ghost.on_event(observed.node, event),
                    Observation::Crash => ghost.on_crash(observed.node),
                }
            })
        };
        quietly(&mut fold).ok()
    }

    /// The call that an event answers, if it answers one.
    fn call_of(&self, ghost: &DynGhost, event: &DynValue) -> Option<&DynValue> {
        let id = ghost.finished(event)?;
        self.observed
            .iter()
            .find_map(|observed| match &observed.observation {
                Observation::Call(_, call) => {
                    Some(call).filter(|call| ghost.call_id(call) == Some(id))
                }
                Observation::Event(_) | Observation::Crash => None,
            })
    }
}

/// The values in `last`, or in its `past`, that make `property` false.
pub(super) fn of(
    model: &DynModel,
    property: &DynProperty,
    past: &Past,
    last: &ModelState,
) -> Vec<Witness> {
    let mut inquiry = Inquiry {
        model,
        property,
        past,
        state: last.clone(),
    };
    if last.environment.failure.is_some() || inquiry.holds(last) != Some(false) {
        return Vec::new();
    }
    [inquiry.events(), inquiry.messages(), inquiry.fields()].concat()
}

struct Inquiry<'a> {
    model: &'a DynModel,
    property: &'a DynProperty,
    past: &'a Past,
    /// The last state, without what has turned out not to matter. It still violates the property.
    state: ModelState,
}

impl Inquiry<'_> {
    fn holds(&self, state: &ModelState) -> Option<bool> {
        quietly(&mut || self.property.condition.holds_in(state)).ok()
    }

    fn holds_with(&self, place: usize, node: &DynNode) -> Option<bool> {
        let mut state = self.state.clone();
        state.nodes[place] = node.clone();
        self.holds(&state)
    }

    /// The events that the violation needs. The earliest are left out first, so that of two equal
    /// events the one nearer to the violation remains.
    fn events(&self) -> Vec<Witness> {
        let first = self.model.booted().environment.ghost;
        let is_violated_without = |left_out: &BTreeSet<usize>| {
            let mut state = self.state.clone();
            state.environment.ghost = self.past.history(&first, left_out)?;
            self.holds(&state).map(|holds| !holds)
        };
        let mut left_out = BTreeSet::new();
        if is_violated_without(&left_out) != Some(true) {
            return Vec::new();
        }
        let all = self.past.observed.iter().enumerate();
        let events: Vec<_> = all
            .filter_map(|(place, observed)| match &observed.observation {
                Observation::Event(event) => Some((place, observed, event)),
                Observation::Call(..) | Observation::Crash => None,
            })
            .collect();
        let mut needed = Vec::new();
        for &(place, observed, event) in &events[events.len().saturating_sub(EVENTS_MAX)..] {
            left_out.insert(place);
            if is_violated_without(&left_out) != Some(true) {
                left_out.remove(&place);
                let call = self.past.call_of(&first, event);
                needed.push(Witness {
                    node: observed.node.0,
                    step: Some(observed.step.clone()),
                    kind: WitnessKind::Event,
                    subject: call.map_or_default(|call| format!("{call:?}")),
                    value: format!("{event:?}"),
                });
            }
        }
        needed
    }

    /// The messages that the violation needs.
    fn messages(&mut self) -> Vec<Witness> {
        let without_any = self.state.clone().without_messages();
        if self.holds(&without_any) == Some(false) {
            return Vec::new();
        }
        let all = self.state.network.clone();
        for message in all.iter() {
            let mut state = self.state.clone();
            let others = state.network.iter().filter(|other| *other != message);
            state.network = Shared::new(others.cloned().collect());
            if self.holds(&state) == Some(false) {
                self.state = state;
            }
        }
        let witnesses = self.state.network.iter().map(|sent| Witness {
            node: sent.from.0,
            step: None,
            kind: WitnessKind::Message,
            subject: sent.to.to_string(),
            value: format!("{:?}", sent.message),
        });
        witnesses.collect()
    }

    /// The fields that the property reads, at the nodes that the violation needs.
    fn fields(&mut self) -> Vec<Witness> {
        let involved = self.involved_nodes();
        let readings: Vec<Reading> = involved
            .iter()
            .map(|(place, earlier)| {
                let mut read = BTreeSet::new();
                // One change seldom fixes a conflict of two long values. But one change does cause
                // a conflict between equal ones, so the states in which the property holds are
                // tried too.
                let others = involved.iter().map(|(other, _)| &self.state.nodes[*other]);
                for start in others.chain([earlier]) {
                    self.add_fields_read(*place, start, &mut read);
                }
                let node = *place as u64;
                let state = self
                    .model
                    .print_node(NodeId(node), &self.state.nodes[*place]);
                Reading { node, state, read }
            })
            .collect();
        let differing = match readings.as_slice() {
            [one, other] => conflicting_fields(one, other),
            _ => Vec::new(),
        };
        if !differing.is_empty() {
            return differing;
        }
        readings.iter().flat_map(Reading::witnesses).collect()
    }

    /// The nodes for which the property holds with one of their earlier states, each with the
    /// latest such state. The other nodes are put back to their first states, so that one of two
    /// equal nodes becomes necessary.
    fn involved_nodes(&mut self) -> Vec<(usize, DynNode)> {
        let mut involved = Vec::new();
        for place in 0..self.state.nodes.len() {
            let mut states: Vec<&DynNode> =
                self.past.nodes.iter().map(|nodes| &nodes[place]).collect();
            states.dedup();
            let Some(&first) = states.first() else {
                // The first state violates the property, so no node has an earlier one.
                involved.push((place, self.state.nodes[place].clone()));
                continue;
            };
            let mut tried = states.into_iter().rev().take(EARLIER_MAX).chain([first]);
            if let Some(earlier) =
                tried.find(|earlier| self.holds_with(place, earlier) == Some(true))
            {
                involved.push((place, earlier.clone()));
            } else if self.holds_with(place, first) == Some(false) {
                self.state.nodes[place] = first.clone();
            }
        }
        involved
    }

    /// Puts `start` at `place`, and adds each field of which another value changes the answer.
    ///
    /// The types of the states are erased, so the other values are made by changing single bytes of
    /// the encoded state, and decoding it again.
    fn add_fields_read(&self, place: usize, start: &DynNode, read: &mut BTreeSet<ReadField>) {
        let Some(answer) = self.holds_with(place, start) else {
            return;
        };
        let id = NodeId(place as u64);
        let printed = self.model.print_node(id, start);
        for (part, bytes) in start.encoded_parts().iter().enumerate() {
            for at in 0..bytes.len().min(BYTES_MAX) {
                for changed in neighbours(start, part, bytes, at) {
                    if self.holds_with(place, &changed) != Some(!answer) {
                        continue;
                    }
                    // `Debug` may panic in a state that no run reaches, just as a property may.
                    let Ok(other) = quietly(&mut || self.model.print_node(id, &changed)) else {
                        continue;
                    };
                    let changes = changes(&printed, &other);
                    let changed: Vec<ReadField> = changes.iter().map(ReadField::of).collect();
                    let outer = |field: &ReadField| (field.part, without_indices(&field.path));
                    // A change of a length can shift other fields, and then proves nothing.
                    if changed
                        .iter()
                        .all(|field| outer(field) == outer(&changed[0]))
                    {
                        read.extend(changed);
                    }
                }
            }
        }
    }
}

/// The valid states whose encoding differs from `bytes` at the offset `at`: the byte is one more or
/// one less, or it is lowered and the bytes of an element or a variant are removed after it.
fn neighbours(node: &DynNode, part: usize, bytes: &[u8], at: usize) -> Vec<DynNode> {
    let decode = |byte: u8, removed: usize| {
        let changed = [&bytes[..at], &[byte], bytes.get(at + 1 + removed..)?].concat();
        quietly(&mut || node.with_part(part, &changed)).ok()?
    };
    let lower = bytes[at].checked_sub(1);
    let mut found = Vec::from_iter(decode(bytes[at].wrapping_add(1), 0));
    let mut lowered = Vec::from_iter(lower);
    lowered.extend(lower.filter(|byte| (1..8).contains(byte)).map(|_| 0));
    for byte in lowered {
        // Only lengths and tags have content, and those are small.
        let most = if byte < 8 { REMOVED_MAX } else { 0 };
        found.extend((0..=most).find_map(|removed| decode(byte, removed)));
    }
    found
}

/// A field that the property has been seen to read.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct ReadField {
    part: &'static str,
    path: String,
}

impl ReadField {
    fn of(change: &Change) -> Self {
        Self {
            part: change.part,
            path: change.field.clone(),
        }
    }
}

/// A node that the violation needs.
struct Reading {
    node: u64,
    state: Node,
    read: BTreeSet<ReadField>,
}

impl Reading {
    /// True if the property reads this field, or a field inside it.
    fn has_read(&self, part: &str, path: &str) -> bool {
        let path = without_indices(path);
        let mut of_part = self.read.iter().filter(|read| read.part == part);
        of_part.any(|read| is_within(&without_indices(&read.path), &path))
    }

    /// True if the property reads just this field, and not only another element of its collection.
    fn has_read_exactly(&self, path: &str) -> bool {
        self.read.iter().any(|read| read.path == path)
    }

    /// The first fields that the property reads, with their whole values.
    fn witnesses(&self) -> Vec<Witness> {
        fields(&self.state)
            .iter()
            .filter(|field| self.has_read(field.part, &field.path))
            .take(FIELDS_MAX)
            .map(|read| field(self.node, &read.path, read.value))
            .collect()
    }
}

/// The values of the fields that the property reads, and in which two nodes differ.
fn conflicting_fields(one: &Reading, other: &Reading) -> Vec<Witness> {
    let mut conflicts = Vec::new();
    for Change { part, field, edit } in differing_fields(&one.state, &other.state) {
        let Edit::Replaced { old, new } = edit else {
            continue;
        };
        let is_read = [one, other].map(|reading| reading.has_read(part, &field));
        let is_collection = old.starts_with(['[', '{']);
        // An empty collection has no byte to change, and so is never seen to be read.
        if is_read == [true; 2] || is_collection && is_read.contains(&true) {
            conflicts.push((field, [old, new]));
        }
    }
    // If the property reads one element of a collection, only that element is shown.
    let is_read_element = |field: &String| {
        field.contains('[')
            && [one, other]
                .iter()
                .any(|state| state.has_read_exactly(field))
    };
    let collections: Vec<String> = conflicts
        .iter()
        .filter(|(field, _)| is_read_element(field))
        .map(|(field, _)| without_indices(field))
        .collect();
    conflicts.retain(|(field, _)| {
        is_read_element(field) || !collections.contains(&without_indices(field))
    });
    conflicts.truncate(FIELDS_MAX);
    let mut witnesses = Vec::new();
    for (side, reading) in [one, other].into_iter().enumerate() {
        for (path, values) in &conflicts {
            witnesses.push(field(reading.node, path, &values[side]));
        }
    }
    witnesses
}

fn field(node: u64, path: &str, value: &str) -> Witness {
    Witness {
        node,
        step: None,
        kind: WitnessKind::Field,
        subject: path.to_owned(),
        value: value.to_owned(),
    }
}

/// The path of a field, up to the first element of a collection.
fn without_indices(path: &str) -> String {
    path.split('[').next().unwrap_or_default().to_owned()
}

/// True if `path` is the field `outer`, or a field inside it.
fn is_within(path: &str, outer: &str) -> bool {
    let rest = path.strip_prefix(outer);
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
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
