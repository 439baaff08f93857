//! The meaning of the causal store's states, messages and events in the terms of `causal.spec`.

use quorate_checker::refinement::{StateRef, Step};
use quorate_proofs::{
    Abstraction, Refinement, Specification, Suggestions, Value, View, hashed, pair, specification,
};
use quorate_storage::causal::{Call, Causal, Durable, Event, Message, Update, Version};
use quorate_values::clock::Dot;

use crate::prelude::*;

/// The specification of the delivery of updates, and of the choice among them.
pub static SPECIFICATION: Specification = specification!("causal");

/// Ties [`Causal`] to [`SPECIFICATION`].
pub(super) fn refinement() -> Refinement<Replica> {
    Refinement::new(&SPECIFICATION, |step: &Step<'_, Causal>| {
        [Replica {
            members: step.machine.members,
        }]
    })
    .among_other_worlds()
}

/// The abstraction of one node.
#[derive(Hash)]
pub(super) struct Replica {
    members: NodeSet,
}

impl Abstraction for Replica {
    type Machine = Causal;

    fn state(&self, state: &StateRef<'_, Causal>, view: &mut View<'_>) {
        let durable = state.durable;
        for (origin, count) in durable.clock.iter() {
            view.local("clock", (origin, count));
        }
        view.local("deliveries", deliveries(durable));
        for (key, version) in &durable.store {
            view.local("winner", (hashed(key), rank(version)));
            view.local("stores", (hashed(key), hashed(&version.value)));
        }
        let held = state.volatile.iter().flat_map(|it| it.held.values());
        for update in durable.log.values().chain(held) {
            self.add_update(update, view);
        }
    }

    fn message(&self, _: NodeId, _: NodeId, message: &Message, view: &mut View<'_>) {
        // The other messages only decide what is sent again, and what leaves the log.
        if let Message::Update(update) = message {
            self.add_update(update, view);
        }
    }

    fn event(&self, event: &Event, step: &Step<'_, Causal>, view: &mut View<'_>) {
        match event {
            Event::Sent(update) | Event::Delivered(update) => {
                let dot = update.version.dot();
                let row = (step.node, position(event, step), dot.node, dot.counter);
                view.fact("delivered", row);
                self.add_update(update, view);
            }
            Event::Got { call_id, value, .. } => {
                if let (Some(key), Some(value)) = (key_of(*call_id, step), value) {
                    view.fact("got", (step.node, hashed(key), hashed(value)));
                }
            }
            Event::Done { .. } | Event::Refused { .. } => {}
        }
    }

    /// A step may deliver many updates and answer puts that have waited. Its events give the order.
    fn suggest(&self, step: &Step<'_, Causal>, suggestions: &mut Suggestions<'_>) {
        for event in &step.events {
            let (Event::Sent(Update { key, version }) | Event::Delivered(Update { key, version })) =
                event
            else {
                continue;
            };
            let Dot { node, counter } = version.dot();
            let key = hashed(key);
            let value = hashed(&version.value);
            let rank = rank(version);
            let position = position(event, step);
            if node == step.node {
                suggestions.action("put", (counter, key, value, rank, position));
            } else {
                suggestions.action("deliver", (node, counter, key, value, rank, position));
            }
        }
    }

    fn function(&self, name: &str, arguments: &[Value]) -> Option<Value> {
        match (name, arguments) {
            ("writer", [rank]) => Some(rank & Value::from(u64::MAX)),
            _ => None,
        }
    }
}

impl Replica {
    fn add_update(&self, Update { key, version }: &Update, view: &mut View<'_>) {
        let origin = version.origin;
        let count = version.dot().counter;
        let value = hashed(&version.value);
        view.fact("update", (origin, count, hashed(key), value, rank(version)));
        for other in self.members.difference(origin.into()) {
            view.fact("stamp", (origin, count, other, version.stamp.get(other)));
        }
    }
}

fn rank(version: &Version) -> Value {
    let rank = version.rank();
    pair(rank.time, rank.node.0)
}

/// The number of updates that a node has delivered.
fn deliveries(durable: &Durable) -> u64 {
    durable.clock.iter().map(|(_, count)| count).sum()
}

/// The position of a delivery among all of its node. Each event has a position of its own, so that
/// a second delivery of one update shows even within a step.
fn position(delivery: &Event, step: &Step<'_, Causal>) -> u64 {
    let events = step.events.iter().copied();
    let earlier = events.take_while(|it| !std::ptr::eq(*it, delivery));
    let earlier = earlier.filter(|it| matches!(it, Event::Sent(_) | Event::Delivered(_)));
    deliveries(step.before.durable) + earlier.count() as u64 + 1
}

/// The key of a call that a step answers, at once or after the call has waited.
fn key_of<'a>(call_id: CallId, step: &Step<'a, Causal>) -> Option<&'a String> {
    let waiting = step.before.volatile.into_iter().flat_map(|it| &it.waiting);
    let mut calls = step.call.into_iter().chain(waiting);
    let (Call::Get { key, .. } | Call::Put { key, .. }) =
        calls.find(|call| call.call_id() == call_id)?;
    Some(key)
}
