//! Seeded bugs of the service and its callers.
//!
//! A *caller* is the node that sends the requests (*calls*) of clients to the server. Each caller
//! has a circuit *breaker*, a budget for retries, and a *bulkhead* that limits each tenant to a
//! *share* of the calls in progress.

#![expect(
    clippy::wildcard_enum_match_arm,
    reason = "each seeded bug changes one thing and leaves the rest alone"
)]

use quorate_checker::variant::Mutation;
use quorate_machine::{CallId, Input, Outbox, Output, State};
use quorate_protocols::clients::retries::{
    Budget, Durable, Event, Message, Outcome, Pending, Permit, Refusal, Request, Service, Sessions,
    Stage, Tenant, Timer, Volatile,
};

/// A seeded bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Bug {
    /// The server keeps no records, and executes every copy of a request.
    NoDeduplication,
    /// The server treats requests with the same id as the same request, even if their operations
    /// differ.
    IdConflictIgnored,
    /// The server keeps no record of a declined request.
    DeclinedIsFresh,
    /// An acknowledgement also discards the record of the first request that it does not cover.
    CollectsOneTooMany,
    /// The server answers a repeated request with its present sum, instead of the recorded result.
    LatestResult,
    /// Each attempt has a request id of its own.
    NewIdPerAttempt,
    /// A half-open breaker admits every call.
    UnlimitedProbes,
    /// If the probe of a half-open breaker is lost, it counts as in progress forever.
    LostProbe,
    /// The answer to an attempt from before the breaker opened closes the breaker.
    StaleReplyCloses,
    /// A retry does not need the breaker's permit.
    RetriesBypassBreaker,
    /// A call without an answer stays in the bulkhead.
    PermitLeaks,
    /// A late answer frees a slot in the bulkhead a second time.
    PermitReleasedTwice,
    /// All tenants have one share in common.
    OnePool,
    /// Retries cost nothing.
    NoBudget,
    /// An attempt has no timeout.
    NoTimeout,
}

impl Mutation<Service> for Bug {
    fn modify_input(
        &self,
        correct: &Service,
        state: &mut State<Service>,
        mut input: Input<Service>,
        out: &mut Outbox<Service>,
    ) -> Option<Input<Service>> {
        let volatile = &mut state.volatile;
        match (self, &mut input) {
            (Self::UnlimitedProbes, Input::Call(_)) => {
                if let Stage::HalfOpen { probes } = &mut volatile.breaker.stage {
                    *probes = 0;
                }
            }
            (Self::OnePool, Input::Call(call)) if volatile.bulkhead.total() >= correct.share => {
                out.emit(Event::Refused {
                    call_id: call.call_id,
                    refusal: Refusal::Shed,
                });
                return None;
            }
            (Self::NoBudget, Input::Timer(Timer::Attempt(..))) => {
                volatile.budget = Budget::new(correct.retry);
            }
            (_, Input::Message { message, .. }) => match message {
                Message::Try { request, .. } => self.modify_request(&mut state.durable, request),
                Message::Tried { call_id, .. } => self.modify_answer(volatile, *call_id, out),
            },
            _ => {}
        }
        Some(input)
    }

    fn modify_output(
        &self,
        correct: &Service,
        before: &State<Service>,
        state: &mut State<Service>,
        mut outputs: Vec<Output<Service>>,
    ) -> Vec<Output<Service>> {
        if *self == Self::NoTimeout {
            outputs.retain(|output| !matches!(output, Output::SetTimer(Timer::Attempt(..))));
        }
        for output in &mut outputs {
            match (self, output) {
                (
                    Self::NewIdPerAttempt,
                    Output::Send {
                        message:
                            Message::Try {
                                attempt, request, ..
                            },
                        ..
                    },
                ) => request.request_id.serial += 10 * u64::from(*attempt - 1),
                (
                    Self::LatestResult,
                    Output::Send {
                        message:
                            Message::Tried {
                                result: Outcome::Done(sum),
                                ..
                            },
                        ..
                    },
                ) => *sum = state.durable.state,
                _ => {}
            }
        }
        let ended = outputs.iter().find_map(|output| match output {
            Output::Event(Event::Unknown { call_id }) => Some(*call_id),
            _ => None,
        });
        if let Some(call_id) = ended
            && let Some(pending) = before.volatile.pending.get(&call_id)
        {
            self.modify_end(correct, before, state, (call_id, *pending), &mut outputs);
        }
        outputs
    }
}

impl Bug {
    /// Modifies the server's handling of a request.
    fn modify_request(self, durable: &mut Durable, request: &mut Request) {
        let sessions = &mut durable.sessions;
        let recorded = sessions.recorded(request.request_id).copied();
        match (self, recorded) {
            (Self::NoDeduplication, _) | (Self::DeclinedIsFresh, Some((_, None))) => {
                *sessions = Sessions::default();
            }
            (Self::CollectsOneTooMany, Some(_))
                if request.acknowledged == request.request_id.serial =>
            {
                *sessions = Sessions::default();
                sessions.collect(request.request_id.client, request.acknowledged);
            }
            (Self::IdConflictIgnored, Some((operation, _))) => request.operation = operation,
            _ => {}
        }
    }

    /// Modifies a caller's handling of an answer.
    fn modify_answer(self, volatile: &mut Volatile, call_id: CallId, out: &mut Outbox<Service>) {
        let breaker = &mut volatile.breaker;
        match (self, volatile.pending.get(&call_id)) {
            (Self::PermitReleasedTwice, None) => volatile.bulkhead.release(Tenant(0)),
            (Self::StaleReplyCloses, Some(pending))
                if pending.permit.generation != breaker.generation
                    && !matches!(breaker.stage, Stage::Closed { .. }) =>
            {
                breaker.stage = Stage::Closed { failures: 0 };
                breaker.generation += 1;
                out.emit(Event::Closed {
                    by: pending.permit.generation,
                    generation: breaker.generation,
                });
            }
            _ => {}
        }
    }

    /// Modifies a caller's handling of a call that ends without an answer.
    fn modify_end(
        self,
        correct: &Service,
        before: &State<Service>,
        state: &mut State<Service>,
        (call_id, pending): (CallId, Pending),
        outputs: &mut Vec<Output<Service>>,
    ) {
        let volatile = &mut state.volatile;
        let breaker = before.volatile.breaker;
        let is_unknown =
            |output: &Output<Service>| matches!(output, Output::Event(Event::Unknown { .. }));
        match self {
            Self::LostProbe
                if matches!(breaker.stage, Stage::HalfOpen { .. })
                    && pending.permit.generation == breaker.generation =>
            {
                volatile.breaker = breaker;
                outputs.retain(is_unknown);
            }
            Self::PermitLeaks => {
                volatile.bulkhead.admit(pending.tenant, u32::MAX);
            }
            Self::RetriesBypassBreaker if pending.attempt < correct.retry.attempts_max => {
                outputs.retain(|output| !is_unknown(output));
                let mut out = Outbox::default();
                retry(correct, volatile, call_id, pending, &mut out);
                outputs.extend(out.drain());
            }
            _ => {}
        }
    }
}

/// Sends another attempt of a call, whatever the breaker's state is.
fn retry(
    correct: &Service,
    volatile: &mut Volatile,
    call_id: CallId,
    pending: Pending,
    out: &mut Outbox<Service>,
) {
    let generation = volatile.breaker.generation;
    let attempt = pending.attempt + 1;
    let pending = Pending {
        attempt,
        permit: Permit { generation },
        ..pending
    };
    volatile.pending.insert(call_id, pending);
    volatile.bulkhead.admit(pending.tenant, u32::MAX);
    out.emit(Event::Attempted {
        call_id,
        attempt,
        generation,
        again: true,
    });
    let message = Message::Try {
        call_id,
        attempt,
        request: pending.request,
    };
    out.send(correct.server, message);
    out.set_timer(Timer::Attempt(call_id, attempt));
}
