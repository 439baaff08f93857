//! # A service and its callers
//!
//! At-most-once execution at a server, and retries, a circuit breaker and a bulkhead at its
//! callers. Each part is a separate type that can be used alone; [`Service`] is the machine that
//! composes them.
//!
//! | part | decides | where |
//! |---|---|---|
//! | [`Sessions`] | whether a request was executed before | at the server, in one durable value with the effects |
//! | [`Budget`] | whether a call may be retried | at the caller |
//! | [`Breaker`] | whether the server is worth trying | at the caller |
//! | [`Bulkhead`] | whether a tenant may have one more call in progress | at the caller |
//!
//! - **Source.** Lee, Park, Kejriwal, Matsushita, Ousterhout, *Implementing Linearizability at
//!   Large Scale and Low Latency* (RIFL), SOSP 2015, for sessions; Nygard, *Release It!*, 2007, for
//!   breaker and bulkhead; Brooker, *Exponential Backoff and Jitter*, 2015, and Finagle's
//!   `RetryBudget` for retries.
//! - **Guarantees.** No request is executed twice, through whichever caller it is sent and
//!   whichever node crashes, and every answer has the result of that one execution. Every retry is
//!   paid for from the budget, an open breaker lets nothing through, and a tenant is shed only when
//!   its own share is used up. Once faults end, every call ends and the breaker admits attempts
//!   again.
//! - **Assumes.** The server's disk keeps what it acknowledged. A caller that crashes forgets its
//!   calls; its application then tries again with the same request id, through any caller. An
//!   answer names only its call, so a caller is never given one call id twice, even after a crash.
//! - **Leaves out.** Several servers: a cluster counts as one server here, and the program that
//!   runs it chooses the member that answers. A replicated server needs bounded records that are
//!   part of the replicated state: [`crate::values::kv::Records`]. Forgetting clients: the server
//!   keeps a session for each that ever called. Randomness: the adapter draws delays from
//!   [`Machine::delay`], and the checker tries every order of timers ([`crate::clients::backoff`]
//!   shows why delays must be random).
//!
//! The book's page `src/book/protocols/retries.md` has the properties and the limits of the
//! check, and says when each kind of stored state is garbage-collected.
//!
//! # An example
//!
//! The service is [`Counting`], which adds to a sum. Two failures in a row open the caller's
//! breaker. A call may make three attempts, and the budget can pay for all retries below.
//!
//! ```text
//! sum  breaker
//! 0    closed             Request 1 adds 5. The bulkhead and the breaker admit the call.
//! 5    closed             The server executes it and records the result. Its `Tried` is lost.
//! 5    closed, 1 failure  The timer `Attempt` fires. The caller pays for a retry, and sends it.
//! 5    closed             The server finds the record, and answers `Done(5)` without adding.
//!
//! 5    closed             The server crashes. Request 2 adds 1.
//! 5    closed, 1 failure  The first attempt times out, and the caller retries.
//! 5    open               The second times out. The call ends as `Unknown`.
//! 5    open               Further calls are `Refused` at once. The server restarts.
//! 5    half open          The timer `Cool` fires.
//! 6    closed             The application repeats request 2. Its attempt is admitted as a probe,
//!                         and the answer `Done(6)` closes the breaker.
//! ```
//!
//! After [`Event::Unknown`] the application cannot tell whether its request was executed. It can
//! safely call again, because it uses the same [`RequestId`].
//!
//! # The names and the files
//!
//! An application makes a [`Call`] at a caller. The call carries a [`Request`], which is executed
//! once, and makes one or more *attempts*, each of which is a [`Message::Try`]. A *client* is the
//! owner of a series of request ids, and a [`Tenant`] is the owner of a share of the bulkhead.
//!
//! The four parts are in `session.rs`, `retry.rs`, `breaker.rs` and `bulkhead.rs`. In this file,
//! `on_call` admits a call, [`Service::on_try`] is the whole server, and
//! [`Service::on_attempt_over`] decides whether to retry.

use core::fmt::{self, Debug};
use core::hash::Hash;
use core::ops::Range;
use core::time::Duration;

use serde::{Deserialize, Serialize};

use quorate_machine::protocol::Answer;
use quorate_machine::{CallId, Element, Machine, Map, NodeId, Outbox, State, Value};

mod breaker;
mod bulkhead;
pub mod client;
mod retry;
mod session;

pub use breaker::{Breaker, BreakerLimits, Permit, Stage};
pub use bulkhead::{Bulkhead, Tenant};
pub use retry::{Budget, RetryLimits};
pub use session::{RECORDS_MAX, RequestId, Seen, Sessions};

/// One node: the server, or a caller.
///
/// ```
/// use quorate::protocols::clients::retries::{Add, Call, Event, Outcome};
/// use quorate::protocols::clients::retries::{Request, RequestId, Service, Tenant};
/// use quorate::simulation::{NodeId, Simulation};
///
/// // n0 keeps a sum. n1 calls it, with retries, a circuit breaker and a bulkhead.
/// let mut cluster = Simulation::of(2, |me, _| Service::new(me));
/// let request_id = RequestId { client: 7, serial: 1 };
/// let request = Request { request_id, acknowledged: 0, operation: Add { by: 5 } };
/// for again in [false, true] {
///     let add = |call_id| Call { call_id, tenant: Tenant(0), request: request.clone(), again };
///     // The request is sent twice, and executed once.
///     let answer = cluster.call_with(NodeId(1), add);
///     assert!(matches!(answer, Some(Event::Returned { outcome: Outcome::Done(5), .. })));
/// }
/// ```
#[doc(alias("Bulkhead", "CircuitBreaker"))]
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Service<W = Counting> {
    /// The operations of the service.
    pub work: W,
    /// This node.
    pub me: NodeId,
    /// The id of the server. Every other node is a caller.
    pub server: NodeId,
    /// The limits of retries.
    pub retry: RetryLimits,
    /// The limits of the circuit breaker.
    pub breaker: BreakerLimits,
    /// The bulkhead's limit: the maximum number of calls that one tenant may have in progress at
    /// one caller. Further calls are refused at once.
    pub share: u32,
    /// The maximum number of results that the server keeps for one client. It must not be 0.
    /// Further requests get [`Outcome::Full`]. So the value should be at least the number of
    /// requests that a client has in progress.
    pub records_max: usize,
    /// The delay of the timer of the retry budget.
    pub timeouts: Timeouts,
}

crate::timeouts! {
    /// The timeouts of a caller, besides those of its retries and its breaker. Safety depends on
    /// none of them.
    pub struct Timeouts {
        /// The interval at which the retry budget is topped up. A shorter interval allows more
        /// retries against a failing server. A longer one leaves a caller with little traffic
        /// unable to retry for longer.
        grant_ms = 1_000,
    }
}

/// The operations of a service, as a deterministic state machine.
pub trait Work: Clone + Debug + Eq + Hash + Send + Sync + 'static {
    /// The operation that a request asks the service to execute.
    type Operation: Value;
    /// The result of an operation.
    type Result: Value;
    /// The state that operations change.
    type State: Value + Default;

    /// Executes an operation. Returns `None`, and changes nothing, if the operation is not
    /// possible.
    fn execute(&self, state: &mut Self::State, operation: &Self::Operation)
    -> Option<Self::Result>;
}

/// The service that the models use: a running sum, in which a duplicate execution is visible.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Counting;

impl Work for Counting {
    type Operation = Add;
    type Result = i64;
    type State = i64;

    fn execute(&self, sum: &mut i64, Add { by }: &Add) -> Option<i64> {
        *sum = sum.checked_add(*by)?;
        Some(*sum)
    }
}

/// An operation of [`Counting`].
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Add {
    /// The amount to add to the sum.
    pub by: i64,
}

/// Prints a short phrase, which keeps traces readable.
impl Debug for Add {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "add {}", self.by)
    }
}

/// A call of the application at a caller.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the types of the fields explain them")]
pub struct Call<O = Add> {
    pub call_id: CallId,
    /// The tenant that the call counts for.
    pub tenant: Tenant,
    pub request: Request<O>,
    /// True if the application has called this request before, and the outcome was unknown. The
    /// call then costs one retry from the budget.
    pub again: bool,
}

/// A request, to be executed once.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the types of the fields explain them")]
pub struct Request<O = Add> {
    /// Identifies the request. Every retry carries the same id, so the server can detect
    /// duplicates.
    pub request_id: RequestId,
    /// The client has received the results of all its requests with serials below this number, so
    /// the server may discard them.
    pub acknowledged: u64,
    pub operation: O,
}

/// Prints a short phrase, which keeps traces readable.
impl<O: Debug> Debug for Request<O> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}: {:?}", self.request_id, self.operation)?;
        if self.acknowledged > 0 {
            write!(f, ", all before {} are answered", self.acknowledged)?;
        }
        Ok(())
    }
}

/// Messages between nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the types of the fields explain them")]
pub enum Message<O = Add, R = i64> {
    /// From a caller: an attempt.
    Try {
        call_id: CallId,
        /// The number of the attempt, from 1.
        attempt: u32,
        request: Request<O>,
    },
    /// From the server: the answer to an attempt.
    Tried {
        call_id: CallId,
        /// The number of the attempt.
        attempt: u32,
        result: Outcome<R>,
    },
}

/// The outcome of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Outcome<R = i64> {
    /// Executed once, with this result.
    Done(R),
    /// Not executed: a different request has this id.
    Conflict,
    /// The request may have been executed, but the server has discarded its result.
    Collected,
    /// Not executed, now or later: the operation is not possible.
    Declined,
    /// The request was not executed, because the server already keeps [`Service::records_max`]
    /// results for this client. A later copy of the request may still be executed.
    Full,
}

/// Timers of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Timer {
    /// Times out an attempt. The fields are the call's id and the attempt's number.
    Attempt(u64, u32),
    /// Moves the open breaker to the half-open state.
    Cool,
    /// Adds the periodic grant to the retry budget.
    Grant,
}

/// Events for observers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the types of the fields explain them")]
pub enum Event<O = Add, R = i64> {
    /// A caller sent an attempt.
    Attempted {
        call_id: CallId,
        /// The number of the attempt, from 1.
        attempt: u32,
        /// The generation of the breaker that admitted the attempt.
        generation: u64,
        /// True for a retry, of this call or of an earlier one.
        again: bool,
    },
    /// The periodic grant was added to the retry budget.
    Granted,
    /// The success of an attempt closed the breaker.
    Closed {
        /// The generation that admitted the attempt.
        by: u64,
        /// The breaker's generation after this transition.
        generation: u64,
    },
    /// The breaker opened.
    Opened {
        /// The breaker's generation after this transition.
        generation: u64,
    },
    /// The breaker is half open.
    Cooled {
        /// The breaker's generation after this transition.
        generation: u64,
    },
    /// The server executed a request.
    Executed {
        /// The client that made the request, and the request's serial number.
        request_id: RequestId,
        operation: O,
        result: R,
    },
    /// The reply to a call: the outcome of its request.
    Returned {
        call_id: CallId,
        /// The outcome, as the server reported it.
        outcome: Outcome<R>,
    },
    /// The reply to a call with an unknown outcome. The request may have been executed, or be
    /// executed later.
    Unknown { call_id: CallId },
    /// The reply to a call that was not tried.
    Refused { call_id: CallId, refusal: Refusal },
}

/// The reason why a call was not tried.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Refusal {
    /// The tenant's share is used up, or a call with this id is in progress.
    Shed,
    /// The breaker admits no attempt.
    Open,
    /// The call repeats an earlier one, and the budget cannot pay for a retry.
    NoRetryBudget,
    /// This node is the server, which takes no calls.
    NoCaller,
}

/// State that survives a crash. Only the server has any.
#[derive(
    Clone,
    Debug,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Serialize,
    Deserialize,
    quorate_machine::Durable,
)]
pub struct Durable<S = i64, O: Element + Ord = Add, R: Element + Ord = i64> {
    /// The state of the service.
    pub state: S,
    /// The executed requests and their results. The result is `None` for a declined operation. That
    /// too must be recorded, or a delayed copy could be executed after the client had been told
    /// that it was declined.
    #[durable(nested)]
    pub sessions: Sessions<O, Option<R>>,
}

impl<S: Default, O: Element + Ord, R: Element + Ord> Default for Durable<S, O, R> {
    fn default() -> Self {
        Self {
            state: S::default(),
            sessions: Sessions::default(),
        }
    }
}

/// State lost in a crash. Only callers use it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Volatile<O: Element + Ord = Add> {
    /// The calls in progress, by id.
    pub pending: Map<u64, Pending<O>>,
    /// The circuit breaker.
    pub breaker: Breaker,
    /// The calls in progress, by tenant.
    pub bulkhead: Bulkhead,
    /// The retry budget.
    pub budget: Budget,
}

/// A call in progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the types of the fields explain them")]
pub struct Pending<O = Add> {
    /// The tenant that the call counts for.
    pub tenant: Tenant,
    pub request: Request<O>,
    /// The number of the present attempt, from 1.
    pub attempt: u32,
    /// The breaker's permit for the attempt.
    pub permit: Permit,
}

/// Shorthands for the generic types, instantiated for a service `W`.
type CallOf<W> = Call<<W as Work>::Operation>;
type RequestOf<W> = Request<<W as Work>::Operation>;
type PendingOf<W> = Pending<<W as Work>::Operation>;
type OutcomeOf<W> = Outcome<<W as Work>::Result>;
type MessageOf<W> = Message<<W as Work>::Operation, <W as Work>::Result>;
type DurableOf<W> = Durable<<W as Work>::State, <W as Work>::Operation, <W as Work>::Result>;
type VolatileOf<W> = Volatile<<W as Work>::Operation>;

impl<W: Work> Machine for Service<W> {
    type Call = CallOf<W>;
    type Message = MessageOf<W>;
    type Timer = Timer;
    type Event = Event<W::Operation, W::Result>;
    type Durable = DurableOf<W>;
    type Volatile = VolatileOf<W>;

    fn boot(&self, _: &mut DurableOf<W>, _: &mut Outbox<Self>) -> VolatileOf<W> {
        Volatile {
            pending: Map::default(),
            breaker: Breaker::default(),
            bulkhead: Bulkhead::default(),
            budget: Budget::new(self.retry),
        }
    }

    fn on_call(&self, state: &mut State<Self>, call: CallOf<W>, out: &mut Outbox<Self>) {
        let Call {
            call_id,
            tenant,
            request,
            again,
        } = call;
        let volatile = &mut state.volatile;
        let refuse = |refusal| Event::Refused { call_id, refusal };
        if self.me == self.server {
            return out.emit(refuse(Refusal::NoCaller));
        }
        if volatile.pending.contains_key(&call_id) || !volatile.bulkhead.admit(tenant, self.share) {
            return out.emit(refuse(Refusal::Shed));
        }
        if again && !volatile.budget.can_pay() {
            volatile.bulkhead.release(tenant);
            return out.emit(refuse(Refusal::NoRetryBudget));
        }
        let Some(permit) = volatile.breaker.admit(self.breaker) else {
            volatile.bulkhead.release(tenant);
            return out.emit(refuse(Refusal::Open));
        };
        if again {
            self.spend(volatile, out);
        } else {
            volatile.budget.earn(self.retry);
        }
        let pending = Pending {
            tenant,
            request,
            attempt: 1,
            permit,
        };
        volatile.pending.insert(call_id, pending.clone());
        self.attempt(call_id, pending, again, out);
    }

    fn on_message(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        message: MessageOf<W>,
        out: &mut Outbox<Self>,
    ) {
        match message {
            Message::Try {
                call_id,
                attempt,
                request,
            } => {
                if self.me != self.server {
                    return;
                }
                let result = self.on_try(&mut state.durable, request, out);
                let tried = Message::Tried {
                    call_id,
                    attempt,
                    result,
                };
                out.send(from, tried);
            }
            Message::Tried {
                call_id,
                attempt,
                result,
            } => {
                if from == self.server {
                    Self::on_tried(&mut state.volatile, (call_id, attempt), result, out);
                }
            }
        }
    }

    fn on_timer(&self, state: &mut State<Self>, timer: Timer, out: &mut Outbox<Self>) {
        let volatile = &mut state.volatile;
        match timer {
            Timer::Attempt(call_id, attempt) => {
                self.on_attempt_over(volatile, (call_id, attempt), out);
            }
            Timer::Cool => {
                if volatile.breaker.cooled() {
                    let generation = volatile.breaker.generation;
                    out.emit(Event::Cooled { generation });
                }
            }
            Timer::Grant => {
                volatile.budget.grant(self.retry);
                out.emit(Event::Granted);
                if volatile.budget.waits(self.retry) {
                    out.set_timer(Timer::Grant);
                }
            }
        }
    }

    fn delay(&self, timer: &Timer) -> Range<Duration> {
        match timer {
            // The delay doubles with each attempt, to relieve an overloaded server. It is random up
            // to twice as long, so that callers that failed together do not retry together.
            Timer::Attempt(_, attempt) => {
                let doublings = attempt.saturating_sub(1).min(31);
                let wait_ms = self.retry.wait_ms.saturating_mul(1 << doublings);
                jittered(wait_ms.min(self.retry.wait_ms_max))
            }
            Timer::Cool => jittered(self.breaker.cool_ms),
            Timer::Grant => {
                let interval = Duration::from_millis(self.timeouts.grant_ms.into());
                interval..interval + Duration::from_millis(1)
            }
        }
    }

    fn holds(&self, state: &State<Self>) -> bool {
        let Volatile {
            pending,
            breaker,
            bulkhead,
            ..
        } = &state.volatile;
        let shares_are_those_of_calls = pending.values().all(|pending| {
            let of_tenant = |other: &&PendingOf<W>| other.tenant == pending.tenant;
            let count = state.volatile.pending.values().filter(of_tenant).count();
            usize::try_from(bulkhead.held(pending.tenant)) == Ok(count)
                && bulkhead.held(pending.tenant) <= self.share
        });
        let probes = pending
            .values()
            .filter(|pending| pending.permit.generation == breaker.generation)
            .count();
        let breaker_knows_its_probes = match breaker.stage {
            Stage::Closed { failures } => failures < self.breaker.failures_max,
            Stage::Open => probes == 0,
            Stage::HalfOpen { probes: counted } => {
                usize::try_from(counted) == Ok(probes) && counted <= self.breaker.probes_max
            }
        };
        shares_are_those_of_calls
            && breaker_knows_its_probes
            && usize::try_from(bulkhead.total()) == Ok(pending.len())
            && pending.values().all(|pending| {
                (1..=self.retry.attempts_max).contains(&pending.attempt)
                    && pending.permit.generation <= breaker.generation
            })
    }

    fn call_id(call: &Self::Call) -> Option<CallId> {
        Some(call.call_id)
    }

    fn answered(event: &Self::Event) -> Option<(CallId, Answer<()>)> {
        match event {
            Event::Returned { call_id, .. } => Some((*call_id, Answer::Reply(()))),
            Event::Refused { call_id, .. } => Some((*call_id, Answer::Refused)),
            Event::Unknown { call_id } => Some((*call_id, Answer::Unknown)),
            Event::Attempted { .. }
            | Event::Granted
            | Event::Closed { .. }
            | Event::Opened { .. }
            | Event::Cooled { .. }
            | Event::Executed { .. } => None,
        }
    }
}

/// A range from the delay to twice the delay.
fn jittered(wait_ms: u64) -> Range<Duration> {
    let wait = Duration::from_millis(wait_ms.max(1));
    wait..wait.saturating_mul(2)
}

impl<W: Work> Service<W> {
    /// RIFL §3.2: executes a request once. The effect and its record are one durable change.
    fn on_try(
        &self,
        durable: &mut DurableOf<W>,
        request: RequestOf<W>,
        out: &mut Outbox<Self>,
    ) -> OutcomeOf<W> {
        let Request {
            request_id,
            acknowledged,
            operation,
        } = request;
        // RIFL §3.3: discard acknowledged results, but never this request's own result, which the
        // client does not have yet. This comes first, so that it makes room for this request.
        let before = acknowledged.min(request_id.serial);
        durable.sessions.collect(request_id.client, before);
        let seen = durable
            .sessions
            .look(request_id, &operation, self.records_max);
        match seen {
            Seen::Done(Some(result)) => Outcome::Done(result),
            Seen::Done(None) => Outcome::Declined,
            Seen::Conflict => Outcome::Conflict,
            Seen::Collected => Outcome::Collected,
            Seen::Full => Outcome::Full,
            Seen::Fresh => {
                let came = self.work.execute(&mut durable.state, &operation);
                let asked = operation.clone();
                durable.sessions.record(request_id, asked, came.clone());
                match came {
                    None => Outcome::Declined,
                    Some(result) => {
                        out.emit(Event::Executed {
                            request_id,
                            operation,
                            result: result.clone(),
                        });
                        Outcome::Done(result)
                    }
                }
            }
        }
    }

    /// Pays for a retry if the budget allows, and returns whether it did. Also starts the timer of
    /// the next grant if necessary.
    fn spend(&self, volatile: &mut VolatileOf<W>, out: &mut Outbox<Self>) -> bool {
        let is_paid = volatile.budget.spend();
        if volatile.budget.waits(self.retry) {
            out.set_timer(Timer::Grant);
        }
        is_paid
    }

    fn attempt(&self, call_id: CallId, pending: PendingOf<W>, again: bool, out: &mut Outbox<Self>) {
        let attempt = pending.attempt;
        let request = pending.request;
        out.emit(Event::Attempted {
            call_id,
            attempt,
            generation: pending.permit.generation,
            again,
        });
        let message = Message::Try {
            call_id,
            attempt,
            request,
        };
        out.send(self.server, message);
        out.set_timer(Timer::Attempt(call_id, attempt));
    }

    /// Ends a call with the server's answer, and reports the result to the breaker.
    fn on_tried(
        volatile: &mut VolatileOf<W>,
        (call_id, attempt): (u64, u32),
        outcome: OutcomeOf<W>,
        out: &mut Outbox<Self>,
    ) {
        let Some(pending) = volatile.pending.remove(&call_id) else {
            return;
        };
        let permit = pending.permit;
        // An answer to an earlier attempt ends the call too, but says nothing about the server's
        // present state.
        if attempt != pending.attempt {
            volatile.breaker.abandoned(permit);
        } else if volatile.breaker.succeeded(permit) {
            out.emit(Event::Closed {
                by: permit.generation,
                generation: volatile.breaker.generation,
            });
        }
        volatile.bulkhead.release(pending.tenant);
        out.cancel_timer(Timer::Attempt(call_id, pending.attempt));
        out.emit(Event::Returned { call_id, outcome });
    }

    /// Handles the timeout of an attempt. Retries if the limit on attempts, the budget and the
    /// breaker all allow it, and otherwise reports an unknown outcome.
    fn on_attempt_over(
        &self,
        volatile: &mut VolatileOf<W>,
        (call_id, attempt): (u64, u32),
        out: &mut Outbox<Self>,
    ) {
        let Some(pending) = volatile
            .pending
            .get(&call_id)
            .cloned()
            .filter(|pending| pending.attempt == attempt)
        else {
            return;
        };
        if volatile.breaker.failed(pending.permit, self.breaker) {
            let generation = volatile.breaker.generation;
            out.emit(Event::Opened { generation });
            out.set_timer(Timer::Cool);
        }
        // A retry needs a new permit from the breaker. The budget is asked first, so that no permit
        // for a probe is taken and left unused. A retry that the breaker refuses is not refunded.
        let again = pending.attempt < self.retry.attempts_max && self.spend(volatile, out);
        let permit = again
            .then(|| volatile.breaker.admit(self.breaker))
            .flatten();
        let Some(permit) = permit else {
            volatile.pending.remove(&call_id);
            volatile.bulkhead.release(pending.tenant);
            return out.emit(Event::Unknown { call_id });
        };
        let pending = Pending {
            attempt: pending.attempt + 1,
            permit,
            ..pending
        };
        volatile.pending.insert(call_id, pending.clone());
        self.attempt(call_id, pending, true, out);
    }
}

impl Service {
    /// A node with the default settings: n0 is the server, and keeps a sum.
    pub fn new(me: NodeId) -> Self {
        Self {
            work: Counting,
            me,
            server: NodeId(0),
            retry: RetryLimits {
                attempts_max: 4,
                earned_percent: 10,
                saved_percent_max: 1_000,
                granted_percent: 100,
                wait_ms: 100,
                wait_ms_max: 400,
            },
            breaker: BreakerLimits {
                failures_max: 5,
                probes_max: 1,
                cool_ms: 1_000,
            },
            share: 64,
            records_max: RECORDS_MAX,
            timeouts: Timeouts::DEFAULT,
        }
    }
}
