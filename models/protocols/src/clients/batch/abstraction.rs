//! The refinement mapping: the meaning of the states, messages and replies of batching in the terms
//! of `batch.spec`.
//!
//! A batch maps to one tuple of the relation `sent` for each of its items, so the specification
//! knows nothing of limits on batches.

use quorate_checker::refinement::{StateRef, Step};
use quorate_machine::NodeId;
use quorate_protocols::clients::batch::{Batch, Call, Event, Message, Outcome};
use quorate_prover::{Abstraction, Refinement, Suggestions, Trusted, Value, View, hashed};
pub use quorate_specs::BATCH as SPECIFICATION;

/// Checks that [`Batch`] refines [`SPECIFICATION`], for any batchers and limits.
pub fn refinement() -> Refinement<OneStep> {
    Refinement::new(&SPECIFICATION, |step: &Step<'_, Batch>| {
        [OneStep::new(step)]
    })
    .allow_untaken_actions()
}

/// The log and its batchers, during one step of one node.
#[derive(Hash)]
pub struct OneStep {
    me: NodeId,
    server: NodeId,
    /// The id and the item of the append that caused the step. The specification is told of no
    /// other client request, so an item can be queued only in the step that receives its request.
    append: Option<[Value; 2]>,
}

impl OneStep {
    fn new(step: &Step<'_, Batch>) -> Self {
        let append = step.call.and_then(|call| match call {
            Call::Append { call_id, value } => Some([(*call_id).into(), hashed(value)]),
            Call::Read { .. } => None,
        });
        Self {
            me: step.node,
            server: step.machine.server,
            append,
        }
    }
}

impl Abstraction for OneStep {
    type Machine = Batch;

    /// A step knows only its own client request.
    const TRUSTED: &'static [Trusted] = &[Trusted::Name("client_appends")];

    fn state(&self, state: &StateRef<'_, Batch>, view: &mut View<'_>) {
        let durable = state.durable;
        view.local("length", durable.log.len() as u64);
        for (index, item) in (0_u64..).zip(durable.log.iter()) {
            view.fact("entry", (index, hashed(item)));
        }
        for (batcher, record) in &durable.batchers {
            view.local("known", (*batcher, record.incarnation));
            view.local("handled", (*batcher, record.next.saturating_sub(1)));
            for (serial, outcome) in &record.outcomes {
                add_outcome(*batcher, record.incarnation, *serial, *outcome, view);
            }
        }
        let Some(volatile) = state.volatile else {
            // A batcher that has crashed is already in the epoch that its next boot will take.
            let has_crashed = durable.incarnation > 0;
            return view.local("epoch", durable.incarnation + u64::from(has_crashed));
        };
        let answered = volatile.first.saturating_sub(1);
        view.local("epoch", durable.incarnation);
        view.local("answered", answered);
        view.local("last", answered + volatile.queue.len() as u64);
        for (serial, (call_id, item)) in (volatile.first..).zip(volatile.queue.iter()) {
            view.local("queue", (serial, *call_id, hashed(item)));
        }
    }

    fn message(&self, from: NodeId, to: NodeId, message: &Message, view: &mut View<'_>) {
        match message {
            Message::Items {
                incarnation,
                first,
                values,
            } => {
                for (serial, item) in (*first..).zip(values) {
                    view.fact("sent", (from, *incarnation, serial, hashed(item)));
                }
            }
            Message::Taken {
                incarnation,
                first,
                outcomes,
            } => {
                for (serial, outcome) in (*first..).zip(outcomes) {
                    add_outcome(to, *incarnation, serial, *outcome, view);
                }
            }
        }
    }

    fn event(&self, event: &Event, step: &Step<'_, Batch>, view: &mut View<'_>) {
        match event {
            Event::Appended { value, place, .. } => view.fact("entry", (*place, hashed(value))),
            Event::Read { first, values, .. } => {
                for (index, item) in (*first..).zip(values) {
                    view.fact("entry", (index, hashed(item)));
                }
            }
            Event::Returned { call_id, outcome } => {
                let epoch = step.before.durable.incarnation;
                let serial = serial_of_reply(event, step);
                match *outcome {
                    Outcome::Appended(index) => {
                        view.fact("returned", (self.me, epoch, serial, *call_id, index));
                    }
                    Outcome::TooLong => {
                        view.fact("returned_rejected", (self.me, epoch, serial, *call_id));
                    }
                }
            }
            Event::Queued { .. } | Event::Sent { .. } | Event::Refused { .. } => {}
        }
    }

    fn relation(&self, name: &str, arguments: &[Value]) -> Option<bool> {
        (name == "client_appends").then(|| self.append.is_some_and(|append| append == arguments))
    }

    fn function(&self, name: &str, _: &[Value]) -> Option<Value> {
        (name == "server").then_some(self.server.0.into())
    }

    /// A later epoch sets the count of handled items back, which does not look like progress.
    fn suggest(&self, step: &Step<'_, Batch>, suggestions: &mut Suggestions<'_>) {
        if let Some((from, Message::Items { incarnation, .. })) = step.received {
            suggestions.action("adopt", (from, *incarnation));
        }
    }
}

fn add_outcome(batcher: NodeId, epoch: u64, serial: u64, outcome: Outcome, view: &mut View<'_>) {
    match outcome {
        Outcome::Appended(index) => view.fact("placed", (batcher, epoch, serial, index)),
        Outcome::TooLong => view.fact("rejected", (batcher, epoch, serial)),
    }
}

/// The serial of the item for which an [`Event::Returned`] of the step replies. The first reply is
/// for the front of the queue, and so on. The specification checks that the item is that request's.
fn serial_of_reply(reply: &Event, step: &Step<'_, Batch>) -> u64 {
    let events = step.events.iter();
    let earlier = events.take_while(|event| !std::ptr::eq(**event, reply));
    let replies = earlier.filter(|event| matches!(event, Event::Returned { .. }));
    step.before.volatile.map_or(0, |volatile| volatile.first) + replies.count() as u64
}
