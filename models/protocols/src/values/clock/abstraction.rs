//! The refinement mapping: the meaning of the processes' states, messages and events in the terms
//! of `lamport.spec`, for Lamport and hybrid clocks, and of `vector-clock.spec`.

use std::marker::PhantomData;

use quorate_checker::refinement::{StateRef, Step};
use quorate_protocols::values::clock::{Hybrid, HybridTime, Lamport, Relation, Stamp, Vector};
use quorate_prover::{Abstraction, Refinement, Value, View, encoded, hashed, pair};
pub use quorate_specs::LAMPORT;
pub use quorate_specs::VECTOR_CLOCK;

use super::timestamping::{Durable, Event, EventId, Message, Process, Rules};
use crate::common::prelude::*;

/// Checks that processes with Lamport or hybrid clocks refine [`LAMPORT`].
pub(super) fn of_scalars<R: Rules<Clock: Scalar<R::Stamp>>>() -> Refinement<Scalars<R>> {
    Refinement::new(&LAMPORT, |_: &Step<'_, Process<R>>| [Scalars(PhantomData)])
        .allow_untaken_actions()
}

/// Checks that processes with vector clocks refine [`VECTOR_CLOCK`].
pub(super) fn of_vectors<R: Rules<Clock = Vector, Stamp = Vector>>() -> Refinement<Vectors<R>> {
    Refinement::new(&VECTOR_CLOCK, |step| [Vectors::new(step)]).allow_untaken_actions()
}

/// A clock whose times are totally ordered, and whose timestamps have the type `S`.
pub(super) trait Scalar<S> {
    /// The time that the clock shows.
    fn shown(&self) -> Value;

    /// The node and the time that the timestamp of `event` names.
    fn read(event: EventId, stamp: &S) -> (NodeId, Value);
}

impl Scalar<Stamp> for Lamport {
    fn shown(&self) -> Value {
        self.time().into()
    }

    fn read(_: EventId, stamp: &Stamp) -> (NodeId, Value) {
        (stamp.node, stamp.time.into())
    }
}

impl Scalar<HybridTime> for Hybrid {
    fn shown(&self) -> Value {
        let latest = self.latest();
        encoded(
            "time",
            pair(latest.physical, latest.counter.into()),
            &latest,
        )
    }

    /// A hybrid time names no node, so whoever needs a total order adds that of the event.
    fn read(event: EventId, stamp: &HybridTime) -> (NodeId, Value) {
        (event.node, Self::from(*stamp).shown())
    }
}

/// The abstraction of a process with a Lamport or a hybrid clock.
#[derive(Hash)]
pub(super) struct Scalars<R>(PhantomData<R>);

impl<R: Rules<Clock: Scalar<R::Stamp>>> Scalars<R> {
    fn add_stamped(event: EventId, stamp: &R::Stamp, view: &mut View<'_>) {
        let (node, time) = R::Clock::read(event, stamp);
        view.fact("stamped", (node, event.number, time));
    }

    fn add_not_after(one: EventId, other: EventId, view: &mut View<'_>) {
        view.fact(
            "not_after",
            (one.node, one.number, other.node, other.number),
        );
    }
}

impl<R: Rules<Clock: Scalar<R::Stamp>>> Abstraction for Scalars<R> {
    type Machine = Process<R>;

    fn state(&self, state: &StateRef<'_, Process<R>>, view: &mut View<'_>) {
        view.local("events", state.durable.events);
        view.local("clock", state.durable.clock.shown());
    }

    fn message(&self, _: NodeId, _: NodeId, message: &Message<R::Stamp>, view: &mut View<'_>) {
        Self::add_stamped(message.sent, &message.stamp, view);
    }

    /// A process itself never compares stamps, but its user does. So a receipt also says how the
    /// code orders its stamp and that of the message.
    fn event(&self, event: &Event<R::Stamp>, step: &Step<'_, Process<R>>, view: &mut View<'_>) {
        if let Event::Stamped {
            event,
            cause,
            stamp,
        } = event
        {
            Self::add_stamped(*event, stamp, view);
            add_received(*event, *cause, view);
            if let Some((_, message)) = step.received {
                if step.machine.rules.compare(&message.stamp, stamp) == Relation::Before {
                    Self::add_not_after(message.sent, *event, view);
                } else {
                    Self::add_not_after(*event, message.sent, view);
                }
            }
        }
    }
}

/// The abstraction of a process with a vector clock, during one step.
#[derive(Hash)]
pub(super) struct Vectors<R> {
    me: NodeId,
    rules: R,
    /// The events that the step knows: the node's last one, the sending of the received message,
    /// and its own.
    known: Vec<(EventId, Vector)>,
}

impl<R: Rules<Clock = Vector, Stamp = Vector>> Vectors<R> {
    fn new(step: &Step<'_, Process<R>>) -> Self {
        let mut known = Vec::from_iter(last_event(step.node, step.before.durable));
        let received = step.received.map(|(_, message)| message);
        known.extend(received.map(|message| (message.sent, message.stamp.clone())));
        known.extend(last_event(step.node, step.after.durable));
        Self {
            me: step.node,
            rules: step.machine.rules.clone(),
            known,
        }
    }

    /// Adds what the code answers for each pair of events. A process itself never compares vectors,
    /// but its user may compare any two.
    fn add_comparisons(&self, view: &mut View<'_>) {
        for (one, first) in &self.known {
            for (other, second) in &self.known {
                let (forward, backward) = match self.rules.compare(first, second) {
                    Relation::Before => ("below", "exceeds"),
                    Relation::Equal => ("below", "below"),
                    Relation::After => ("exceeds", "below"),
                    Relation::Concurrent => ("exceeds", "exceeds"),
                };
                view.fact(forward, (one.node, one.number, other.node, other.number));
                view.fact(backward, (other.node, other.number, one.node, one.number));
            }
        }
    }
}

impl<R: Rules<Clock = Vector, Stamp = Vector>> Abstraction for Vectors<R> {
    type Machine = Process<R>;

    fn state(&self, state: &StateRef<'_, Process<R>>, view: &mut View<'_>) {
        for (node, count) in state.durable.clock.iter() {
            view.local("clock", (node, count));
        }
        if let Some((event, stamp)) = last_event(self.me, state.durable) {
            add_vector(event, &stamp, view);
        }
    }

    fn message(&self, _: NodeId, _: NodeId, message: &Message<Vector>, view: &mut View<'_>) {
        add_vector(message.sent, &message.stamp, view);
    }

    fn event(&self, event: &Event<Vector>, _: &Step<'_, Process<R>>, view: &mut View<'_>) {
        if let Event::Stamped {
            event,
            cause,
            stamp,
        } = event
        {
            add_vector(*event, stamp, view);
            add_received(*event, *cause, view);
            self.add_comparisons(view);
        }
    }

    fn function(&self, name: &str, arguments: &[Value]) -> Option<Value> {
        let ("entry", &[vector, node]) = (name, arguments) else {
            return None;
        };
        let (_, vector) = self
            .known
            .iter()
            .find(|(_, known)| hashed(known) == vector)?;
        Some(vector.get(NodeId(node.try_into().ok()?)).into())
    }
}

/// The last event of a node, whose vector is the node's clock.
fn last_event(node: NodeId, durable: &Durable<Vector>) -> Option<(EventId, Vector)> {
    let number = durable.events;
    (number > 0).then(|| (EventId { node, number }, durable.clock.clone()))
}

fn add_vector(event: EventId, stamp: &Vector, view: &mut View<'_>) {
    view.fact("stamped", (event.node, event.number, hashed(stamp)));
}

fn add_received(event: EventId, cause: Option<EventId>, view: &mut View<'_>) {
    if let Some(sent) = cause {
        let row = (event.node, event.number, sent.node, sent.number);
        view.fact("received", row);
    }
}
