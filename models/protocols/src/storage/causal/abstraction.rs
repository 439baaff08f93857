//! The refinement mapping: the meaning of the causal store's states, messages and events in the
//! terms of `causal.spec`.

use std::marker::PhantomData;

use quorate_checker::refinement::{Contains, StateRef, Step};
use quorate_protocols::storage::causal::{Call, Causal, Durable, Event, Message, Update, Version};
use quorate_protocols::values::clock::Dot;
use quorate_prover::{
    Abstraction, Refinement, Suggestions, Trusted, Value, View, encoded, hashed, pair,
};
pub use quorate_specs::CAUSAL as SPECIFICATION;

use super::member::Member;
use crate::common::prelude::*;

/// Checks that [`Causal`] refines [`SPECIFICATION`].
pub(super) fn refinement<M: Called>() -> Refinement<Replica<M>> {
    Refinement::new(&SPECIFICATION, |step| [Replica::new(step)]).allow_untaken_actions()
}

/// A machine that is or wraps a [`Causal`], and shows which client requests it has not answered
/// yet.
pub(super) trait Called:
    Contains<Causal> + Machine<Call = Call, Event = Event, Durable = Durable>
{
    fn waiting(volatile: &Self::Volatile) -> impl Iterator<Item = &Call>;
}

impl Called for Causal {
    fn waiting(volatile: &Self::Volatile) -> impl Iterator<Item = &Call> {
        volatile.waiting.iter()
    }
}

impl Called for Member {
    /// In a model, a client request may also wait outside the store, for the token of its session.
    fn waiting(volatile: &Self::Volatile) -> impl Iterator<Item = &Call> {
        volatile.store.waiting.iter().chain(&volatile.early)
    }
}

/// One node, during one of its steps.
#[derive(Hash)]
pub(super) struct Replica<M> {
    members: NodeSet,
    /// The key and the value of each put that the step acknowledges. The specification is told of
    /// no other put, so an update can be made only as a client has asked for it.
    puts: Vec<[Value; 2]>,
    machine: PhantomData<fn(M)>,
}

impl<M: Called> Abstraction for Replica<M> {
    type Machine = M;

    /// A step knows only its own client requests.
    const TRUSTED: &'static [Trusted] = &[Trusted::Name("client_puts")];

    fn state(&self, state: &StateRef<'_, M>, view: &mut View<'_>) {
        let StateRef { durable, volatile } = M::state(StateRef {
            durable: state.durable,
            volatile: state.volatile,
        });
        for (origin, count) in durable.clock.iter() {
            view.local("clock", (origin, count));
        }
        view.local("deliveries", deliveries(durable));
        for (key, version) in &durable.store {
            view.local("winner", (hashed(key), rank(version)));
            view.local("stores", (hashed(key), hashed(&version.value)));
        }
        let held = volatile.iter().flat_map(|volatile| volatile.held.values());
        for update in durable.log.values().chain(held) {
            self.add_update(update, view);
        }
    }

    fn message(&self, _: NodeId, _: NodeId, message: &M::Message, view: &mut View<'_>) {
        // The other messages only decide what is sent again, and what leaves the log.
        if let Some(Message::Update(update)) = M::message(message) {
            self.add_update(update, view);
        }
    }

    fn event(&self, event: &Event, step: &Step<'_, M>, view: &mut View<'_>) {
        match event {
            Event::Sent(update) | Event::Delivered(update) => {
                let dot = update.version.dot();
                let position = deliveries_before(event, step) + 1;
                view.fact("delivered", (step.node, position, dot.node, dot.counter));
                self.add_update(update, view);
            }
            Event::Got { call_id, value, .. } => {
                // A reply without a client request says nothing of any key.
                let Some(Call::Get { key, .. } | Call::Put { key, .. }) = call_of(*call_id, step)
                else {
                    return;
                };
                let key = hashed(key);
                let position = deliveries_before(event, step);
                match value {
                    Some(value) => view.fact("got", (step.node, position, key, hashed(value))),
                    None => view.fact("got_nothing", (step.node, position, key)),
                }
            }
            Event::Done { .. } | Event::Refused { .. } => {}
        }
    }

    /// A step may deliver many updates and answer puts that have waited. Its events give the order.
    fn suggest(&self, step: &Step<'_, M>, suggestions: &mut Suggestions<'_>) {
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
            let position = deliveries_before(event, step) + 1;
            if node == step.node {
                suggestions.action("put", (counter, key, value, rank, position));
            } else {
                suggestions.action("deliver", (node, counter, key, value, rank, position));
            }
        }
    }

    fn relation(&self, name: &str, arguments: &[Value]) -> Option<bool> {
        (name == "client_puts").then(|| self.puts.iter().any(|put| put == arguments))
    }

    fn function(&self, name: &str, arguments: &[Value]) -> Option<Value> {
        match (name, arguments) {
            ("writer", [rank]) => Some(rank & Value::from(u64::MAX)),
            _ => None,
        }
    }
}

impl<M: Called> Replica<M> {
    fn new(step: &Step<'_, M>) -> Self {
        let mut puts = Vec::new();
        for event in &step.events {
            if let Event::Done { call_id, .. } = event
                && let Some(Call::Put { key, value, .. }) = call_of(*call_id, step)
            {
                puts.push([hashed(key), hashed(value)]);
            }
        }
        Self {
            members: step.machine.machine().members,
            puts,
            machine: PhantomData,
        }
    }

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
    encoded("rank", pair(rank.time, rank.node.0), version)
}

/// The number of updates that a node has delivered.
fn deliveries(durable: &Durable) -> u64 {
    durable.clock.iter().map(|(_, count)| count).sum()
}

/// The number of a node's deliveries before an event. It is counted within the step too, so that a
/// second delivery of one update shows, as does a get that ignores a delivery of the same step.
fn deliveries_before<M: Called>(event: &Event, step: &Step<'_, M>) -> u64 {
    let events = step.events.iter().copied();
    let earlier = events
        .take_while(|other| !std::ptr::eq(*other, event))
        .filter(|other| matches!(other, Event::Sent(_) | Event::Delivered(_)));
    deliveries(step.before.durable) + earlier.count() as u64
}

/// A client request that a step answers, at once or after the request has waited.
fn call_of<'a, M: Called>(call_id: CallId, step: &Step<'a, M>) -> Option<&'a Call> {
    let waiting = step.before.volatile.into_iter().flat_map(M::waiting);
    let mut calls = step.call.into_iter().chain(waiting);
    calls.find(|call| call.call_id() == call_id)
}
