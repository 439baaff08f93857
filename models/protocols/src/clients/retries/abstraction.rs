//! The refinement mapping: the meaning of the service's states, messages and replies in the terms
//! of `retries.spec`.
//!
//! The circuit breaker, the retry budget and the bulkhead (a limit on concurrent calls) have no
//! meaning there. They only decide whether an attempt is made, and the specification allows any
//! number of attempts.

use quorate_checker::refinement::{StateRef, Step};
use quorate_machine::{CallId, NodeId};
use quorate_protocols::clients::retries::{
    Add, Call, Counting, Event, Message, Outcome, Request, RequestId, Service, Work,
};
use quorate_prover::{Abstraction, Refinement, Trusted, Value, View, encoded, hashed, pair};
pub use quorate_specs::RETRIES as SPECIFICATION;

/// Checks that [`Service`] refines [`SPECIFICATION`], for any callers and limits.
pub fn refinement() -> Refinement<OneStep> {
    Refinement::new(&SPECIFICATION, |step: &Step<'_, Service>| {
        [OneStep::new(step)]
    })
    .allow_untaken_actions()
}

/// The service, during one step of one node.
#[derive(Hash)]
pub struct OneStep {
    me: NodeId,
    server: NodeId,
    /// The call that caused the step. The specification learns the content of no other call, so a
    /// request can begin only in the step of its call, and only as the application has made it.
    call: Option<Call>,
}

impl OneStep {
    fn new(step: &Step<'_, Service>) -> Self {
        Self {
            me: step.node,
            server: step.machine.server,
            call: step.call.copied(),
        }
    }

    /// A part of the request of a call. For any call but the step's own, this is a value that no
    /// request has.
    fn content(&self, call: Value, part: fn(Request) -> Value) -> Value {
        let own = self
            .call
            .filter(|own| call_of(self.me, own.call_id) == call);
        own.map_or(pair(u64::MAX, 0), |own| part(own.request))
    }
}

impl Abstraction for OneStep {
    type Machine = Service;

    /// A step knows only its own call.
    const TRUSTED: &'static [Trusted] = &[
        Trusted::Name("id_of"),
        Trusted::Name("operation_of"),
        Trusted::Name("mark_of"),
    ];

    /// A record does not claim the fact `executed`. So an [`Event::Executed`] always needs the
    /// action `execute`, even if a second execution would have the same result.
    fn state(&self, state: &StateRef<'_, Service>, view: &mut View<'_>) {
        let sessions = &state.durable.sessions;
        view.local("state", number(state.durable.state));
        for (request_id, (operation, result)) in sessions.results() {
            let record = (id(request_id), number(operation.by), hashed(result));
            view.local("record", record);
        }
        for (client, floor) in sessions.floors() {
            view.local("floor", (client, floor));
        }
        for (call_id, pending) in state
            .volatile
            .iter()
            .flat_map(|volatile| volatile.pending.iter())
        {
            let call = call_of(self.me, *call_id);
            let request = pending.request;
            let operation = number(request.operation.by);
            let mark = request.acknowledged;
            view.local("pending", (call, id(request.request_id), operation, mark));
        }
    }

    fn message(&self, from: NodeId, to: NodeId, message: &Message, view: &mut View<'_>) {
        match *message {
            Message::Try {
                call_id, request, ..
            } => {
                let call = call_of(from, call_id);
                let operation = number(request.operation.by);
                view.fact("request", (call, id(request.request_id), operation));
                let client = request.request_id.client;
                view.fact("acknowledged", (client, request.acknowledged));
            }
            Message::Tried {
                call_id, result, ..
            } => add_outcome(&ANSWERS, call_of(to, call_id), result, view),
        }
    }

    fn event(&self, event: &Event, _: &Step<'_, Service>, view: &mut View<'_>) {
        match *event {
            Event::Executed {
                request_id,
                operation,
                result,
            } => {
                let result = hashed(&Some(result));
                view.fact("executed", (id(request_id), number(operation.by), result));
            }
            Event::Returned { call_id, outcome } => {
                add_outcome(&REPLIES, call_of(self.me, call_id), outcome, view);
            }
            Event::Attempted { .. }
            | Event::Granted
            | Event::Closed { .. }
            | Event::Opened { .. }
            | Event::Cooled { .. }
            | Event::Unknown { .. }
            | Event::Refused { .. } => {}
        }
    }

    fn relation(&self, name: &str, arguments: &[Value]) -> Option<bool> {
        let ("step", &[before, operation, after, result]) = (name, arguments) else {
            return None;
        };
        let mut sum = signed(before);
        let by = signed(operation);
        let returned = Counting.execute(&mut sum, &Add { by });
        Some(number(sum) == after && hashed(&returned) == result)
    }

    fn function(&self, name: &str, arguments: &[Value]) -> Option<Value> {
        Some(match (name, arguments) {
            ("server", []) => self.server.0.into(),
            // These two undo `id`.
            ("client", [id]) => id >> 64,
            ("serial", [id]) => id & Value::from(u64::MAX),
            ("id_of", &[call]) => self.content(call, |request| id(request.request_id)),
            ("operation_of", &[call]) => self.content(call, |request| number(request.operation.by)),
            ("mark_of", &[call]) => self.content(call, |request| request.acknowledged.into()),
            _ => return None,
        })
    }
}

/// The names of the facts for the outcomes of a request.
struct Outcomes {
    result: &'static str,
    conflict: &'static str,
    too_old: &'static str,
}

const ANSWERS: Outcomes = Outcomes {
    result: "done",
    conflict: "conflict",
    too_old: "too_old",
};

const REPLIES: Outcomes = Outcomes {
    result: "returned",
    conflict: "returned_conflict",
    too_old: "returned_too_old",
};

fn add_outcome(facts: &Outcomes, call: Value, outcome: Outcome, view: &mut View<'_>) {
    match outcome {
        Outcome::Done(sum) => view.fact(facts.result, (call, hashed(&Some(sum)))),
        Outcome::Declined => view.fact(facts.result, (call, hashed(&None::<i64>))),
        Outcome::Conflict => view.fact(facts.conflict, call),
        Outcome::Collected => view.fact(facts.too_old, call),
        // This guarantees nothing, since another copy of the request may be executed.
        Outcome::Full => {}
    }
}

fn call_of(caller: NodeId, call_id: CallId) -> Value {
    encoded(
        "call",
        pair(caller.0, call_id),
        &format_args!("call {call_id} of {caller}"),
    )
}

fn id(request_id: RequestId) -> Value {
    encoded(
        "id",
        pair(request_id.client, request_id.serial),
        &request_id,
    )
}

/// A sum, or the amount of an operation.
fn number(number: i64) -> Value {
    let value = number.cast_unsigned().into();
    encoded("state", encoded("operation", value, &number), &number)
}

/// Undoes [`number`].
fn signed(value: Value) -> i64 {
    u64::try_from(value).unwrap_or_default().cast_signed()
}
