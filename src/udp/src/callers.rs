//! The event loop's side of the application's handle: the client requests in progress, their
//! retries, and the subscribers to events. A *turn* is one iteration of the loop.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::Receiver;
use std::time::Duration;

use quorate_machine::protocol::{Answer, CallIds};
use quorate_machine::{CallId, Machine, State};

use crate::deadlines::Deadlines;
use crate::network::Statistics;

/// The limit on the handle's queue, on client requests in progress, and on the unread events of a
/// subscriber.
pub(crate) const QUEUE_MAX: usize = 4096;
/// Further requests wait for the next turn, so that callers cannot starve timers and messages.
const REQUESTS_PER_TURN_MAX: usize = 256;
/// The pause before a client request is tried again.
const RETRY_PAUSE: Duration = Duration::from_millis(20);

/// The reason why a client request has no reply. Except after [`CallError::Unknown`], it has no
/// effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// The protocol refused the request, as a node may do that is not the leader.
    #[error("the node refused the call: try again, or try another node")]
    Refused,
    /// The protocol gave up, the request timed out, or the node stopped meanwhile.
    #[error("the outcome is unknown: the call may have taken effect, or may do so later")]
    Unknown,
    /// 4,096 client requests are waiting already.
    #[error("the node has too many calls: try again later")]
    Busy,
    /// The node no longer runs. [`Handle::join`](crate::Handle::join) returns the reason.
    #[error("the node has stopped")]
    Stopped,
}

/// Gets the event that answers a client request, or `None` for a request that the machine never
/// answers.
pub(crate) type Respond<E> = Box<dyn FnOnce(Result<Option<E>, CallError>) + Send>;

/// Looks at the state of a node.
pub(crate) type Inspection<M> = Box<dyn FnOnce(&M, &State<M>, Statistics) + Send>;

/// A request from the handle to the loop.
pub(crate) enum Request<M: Machine> {
    Call {
        build: Box<dyn FnOnce(&M, &State<M>, CallIds) -> M::Call + Send>,
        is_retryable: fn(&M, &M::Call) -> bool,
        respond: Respond<M::Event>,
    },
    Inspect(Inspection<M>),
    Subscribe(flume::Sender<M::Event>),
}

/// The flags by which the handle signals the loop.
#[derive(Default)]
pub(crate) struct Signals {
    pub(crate) wants_stop: AtomicBool,
    /// True if the loop was woken and has yet to look at its queue, which saves waking it again.
    pub(crate) is_woken: AtomicBool,
}

struct InProgress<M: Machine> {
    ids: CallIds,
    respond: Respond<M::Event>,
    /// The start of the latest attempt.
    tried_at: Duration,
    expires_at: Duration,
    /// The request, if it may be repeated.
    retry: Option<M::Call>,
    /// True if an attempt has ended with an unknown outcome. A refusal of a later attempt then no
    /// longer shows that the request has no effect.
    is_uncertain: bool,
}

pub(crate) struct Callers<M: Machine> {
    requests: Receiver<Request<M>>,
    signals: Arc<Signals>,
    has_more_requests: bool,
    timeout: Duration,
    random: fastrand::Rng,
    in_progress: BTreeMap<CallId, InProgress<M>>,
    /// When each client request in progress is retried or, while an attempt is under way, expires.
    deadlines: Deadlines<CallId>,
    /// The last ids of the clients without a request in progress. Protocols remember a bounded
    /// number of clients, so these are used again.
    idle_clients: Vec<CallIds>,
    /// The callers in this turn whose requests get no answer, and so only wait for the
    /// flush.
    awaiting_flush: Vec<Respond<M::Event>>,
    inspections: Vec<Inspection<M>>,
    subscribers: Vec<flume::Sender<M::Event>>,
}

impl<M: Machine> Callers<M> {
    pub(crate) fn new(
        requests: Receiver<Request<M>>,
        signals: Arc<Signals>,
        timeout: Duration,
        seed: u64,
    ) -> Self {
        Self {
            requests,
            signals,
            has_more_requests: false,
            timeout,
            random: fastrand::Rng::with_seed(seed),
            in_progress: BTreeMap::new(),
            deadlines: Deadlines::default(),
            idle_clients: Vec::new(),
            awaiting_flush: Vec::new(),
            inspections: Vec::new(),
            subscribers: Vec::new(),
        }
    }

    pub(crate) fn wants_stop(&self) -> bool {
        self.signals.wants_stop.load(Ordering::SeqCst)
    }

    pub(crate) fn next_deadline(&self) -> Option<Duration> {
        let at_once = self.has_more_requests.then_some(Duration::ZERO);
        at_once.or(self.deadlines.earliest())
    }

    /// Empties the handle's queue, and returns the new and the repeated client requests for the
    /// machine.
    pub(crate) fn take_calls(
        &mut self,
        machine: &M,
        state: &State<M>,
        now: Duration,
    ) -> Vec<M::Call> {
        let mut calls = Vec::new();
        while let Some(id) = self.deadlines.pop_due(now) {
            let call = &self.in_progress[&id];
            if now < call.expires_at {
                calls.extend(call.retry.clone());
                self.deadlines.set(id, call.expires_at);
            } else {
                self.finish(id, Err(CallError::Unknown));
            }
        }

        self.signals.is_woken.swap(false, Ordering::SeqCst);
        let requests: Vec<_> = self
            .requests
            .try_iter()
            .take(REQUESTS_PER_TURN_MAX)
            .collect();
        self.has_more_requests = requests.len() == REQUESTS_PER_TURN_MAX;
        for request in requests {
            match request {
                Request::Inspect(look) => self.inspections.push(look),
                Request::Subscribe(subscriber) => self.subscribers.push(subscriber),
                Request::Call { respond, .. } if self.in_progress.len() >= QUEUE_MAX => {
                    respond(Err(CallError::Busy));
                }
                Request::Call {
                    build,
                    is_retryable,
                    respond,
                } => {
                    let ids = self.next_ids();
                    let call = build(machine, state, ids);
                    let in_progress = InProgress {
                        ids,
                        respond,
                        tried_at: now,
                        expires_at: now.saturating_add(self.timeout),
                        retry: is_retryable(machine, &call).then(|| call.clone()),
                        is_uncertain: false,
                    };
                    self.begin(M::call_id(&call), in_progress);
                    calls.push(call);
                }
            }
        }
        calls
    }

    /// The inspections that [`Callers::take_calls`] has found in the queue.
    pub(crate) fn take_inspections(&mut self) -> Vec<Inspection<M>> {
        std::mem::take(&mut self.inspections)
    }

    /// Random ids differ between nodes and restarts without any coordination.
    fn next_ids(&mut self) -> CallIds {
        let idle = self.idle_clients.pop();
        CallIds {
            call: self.random.u64(..),
            client: idle.map_or_else(|| self.random.u64(..), |last| last.client),
            serial: idle.map_or(1, |last| last.serial + 1),
        }
    }

    fn begin(&mut self, id: Option<CallId>, call: InProgress<M>) {
        if let Some(id) = id {
            // A caller of `call_with` may have chosen the id of a client request that is still in
            // progress.
            self.finish(id, Err(CallError::Unknown));
            self.deadlines.set(id, call.expires_at);
            self.in_progress.insert(id, call);
        } else {
            self.idle_clients.push(call.ids);
            self.awaiting_flush.push(call.respond);
        }
    }

    /// Passes on the events of a turn whose changes are durable.
    pub(crate) fn publish(&mut self, events: Vec<M::Event>, now: Duration) {
        for event in events {
            // A subscriber that lags is disconnected, so that it never sees a silent gap.
            self.subscribers
                .retain(|subscriber| subscriber.try_send(event.clone()).is_ok());
            if let Some((id, answer)) = M::answered(&event) {
                self.on_answer(id, &answer, event, now);
            }
        }
        for respond in self.awaiting_flush.drain(..) {
            respond(Ok(None));
        }
    }

    fn on_answer(&mut self, id: CallId, answer: &Answer<()>, event: M::Event, now: Duration) {
        let Some(call) = self.in_progress.get_mut(&id) else {
            return;
        };
        let retry_at = now + RETRY_PAUSE;
        call.is_uncertain |= *answer == Answer::Unknown;
        // An attempt that the timeout cuts short would turn a refusal into an unknown outcome. So
        // after only refusals, there must be time for another attempt that takes as long.
        let time_needed = if call.is_uncertain {
            Duration::ZERO
        } else {
            now.saturating_sub(call.tried_at)
        };
        let has_time = retry_at + time_needed < call.expires_at;
        if *answer != Answer::Reply(()) && call.retry.is_some() && has_time {
            call.tried_at = retry_at;
            self.deadlines.set(id, retry_at);
        } else if *answer == Answer::Refused && call.is_uncertain {
            self.finish(id, Err(CallError::Unknown));
        } else {
            self.finish(id, Ok(Some(event)));
        }
    }

    fn finish(&mut self, id: CallId, outcome: Result<Option<M::Event>, CallError>) {
        if let Some(call) = self.in_progress.remove(&id) {
            self.deadlines.cancel(&id);
            self.idle_clients.push(call.ids);
            (call.respond)(outcome);
        }
    }
}
