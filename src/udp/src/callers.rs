//! The event loop's side of the application's handle: the client requests in progress, their
//! retries, and the subscribers to events. A *turn* is one iteration of the loop.

use std::collections::{BTreeMap, VecDeque};
use std::iter::from_fn;
use std::sync::Arc;
use std::time::Duration;

use quorate_machine::protocol::{Answer, CallIds};
use quorate_machine::{CallId, Machine, State};

use crate::call_error::CallError;
use crate::companion::Companion;
use crate::deadlines::Deadlines;
use crate::queue::{AnyBatcher, Call, Inspection, Observer, QUEUE_MAX, Queue, Respond};

/// No further client request begins while those in progress have this
/// [size](quorate_machine::protocol::Calls::request_bytes), together with the [`Abandoned`] ones.
const IN_PROGRESS_BYTES_MAX: usize = 16 << 20;
/// The least size of an abandoned request, since a machine keeps more than its encoding.
const ABANDONED_BYTES_MIN: usize = 1 << 10;
/// For each so many abandoned bytes beyond the limit, the next trial waits another second.
const EXCESS_BYTES_PER_SECOND: usize = 64 << 10;
/// Further requests wait for the next turn, so that callers cannot starve timers and messages.
const REQUESTS_PER_TURN_MAX: usize = 256;
/// Inspections have no timeout, and a caller may need one before each request. So a burst of them
/// must pass much sooner than its requests.
const INSPECTIONS_PER_TURN_MAX: usize = 8 * REQUESTS_PER_TURN_MAX;
/// The pause before a client request is tried again.
const RETRY_PAUSE: Duration = Duration::from_millis(20);

struct InProgress<M: Machine> {
    ids: CallIds,
    bytes: usize,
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

/// The client requests that have timed out, and that the machine may still hold. They count until
/// it answers them, or replies to any request.
///
/// A machine may also have dropped them without an answer. So while they take all room, one request
/// at a time is let through as a trial, after a pause that grows with each.
#[derive(Default)]
struct Abandoned {
    sizes: BTreeMap<CallId, usize>,
    bytes: usize,
    next_trial: Duration,
}

impl Abandoned {
    fn add(&mut self, id: CallId, bytes: usize, now: Duration) {
        self.remove(id);
        let bytes = bytes.max(ABANDONED_BYTES_MIN);
        self.sizes.insert(id, bytes);
        self.bytes += bytes;
        let excess = self.bytes.saturating_sub(IN_PROGRESS_BYTES_MAX);
        self.next_trial = now + Duration::from_secs((excess / EXCESS_BYTES_PER_SECOND) as u64);
    }

    fn remove(&mut self, id: CallId) {
        self.bytes -= self.sizes.remove(&id).unwrap_or(0);
    }
}

pub(crate) struct Callers<M: Machine> {
    queue: Arc<Queue<M>>,
    /// For the client requests that wait for room: each time at which some were first seen, with
    /// the number that follows theirs.
    arrivals: VecDeque<(Duration, u64)>,
    has_more_requests: bool,
    timeout: Duration,
    random: fastrand::Rng,
    in_progress: BTreeMap<CallId, InProgress<M>>,
    in_progress_bytes: usize,
    abandoned: Abandoned,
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
    observers: Vec<Observer<M>>,
    pub(crate) companion: Option<Companion<M>>,
    batcher: Option<Box<dyn AnyBatcher<M>>>,
}

/// See [`Handle::wait_max`](crate::Handle::wait_max).
pub(crate) fn wait_max(call_timeout: Duration) -> Duration {
    call_timeout / 4 * 3
}

impl<M: Machine> Drop for Callers<M> {
    fn drop(&mut self) {
        self.queue.close();
        for look in self.inspections.drain(..) {
            look(Err(CallError::Stopped));
        }
    }
}

impl<M: Machine> Callers<M> {
    pub(crate) fn new(queue: Arc<Queue<M>>, timeout: Duration, seed: u64) -> Self {
        Self {
            queue,
            arrivals: VecDeque::new(),
            has_more_requests: false,
            timeout,
            random: fastrand::Rng::with_seed(seed),
            in_progress: BTreeMap::new(),
            in_progress_bytes: 0,
            abandoned: Abandoned::default(),
            deadlines: Deadlines::default(),
            idle_clients: Vec::new(),
            awaiting_flush: Vec::new(),
            inspections: Vec::new(),
            subscribers: Vec::new(),
            observers: Vec::new(),
            companion: None,
            batcher: None,
        }
    }

    pub(crate) fn wants_stop(&self) -> bool {
        self.queue.lock().wants_stop
    }

    /// The number of client requests that are in progress, or wait for room.
    pub(crate) fn unanswered(&self) -> usize {
        self.in_progress.len() + self.queue.lock().calls.len()
    }

    pub(crate) fn next_deadline(&self) -> Option<Duration> {
        let waits_since = self.arrivals.front().map(|(at, _)| *at);
        let at_once = self.has_more_requests || waits_since.is_some() && self.has_room(0, 0);
        let deadlines = [
            at_once.then_some(Duration::ZERO),
            waits_since.map(|at| self.end_of_wait(at)),
            self.deadlines.earliest(),
        ];
        deadlines.into_iter().flatten().min()
    }

    /// True if another client request may begin, after `count` further ones with `bytes`.
    fn has_room(&self, count: usize, bytes: usize) -> bool {
        self.in_progress.len() + count < QUEUE_MAX
            && self.in_progress_bytes + self.abandoned.bytes + bytes < IN_PROGRESS_BYTES_MAX
    }

    fn end_of_wait(&self, arrived_at: Duration) -> Duration {
        arrived_at.saturating_add(wait_max(self.timeout))
    }

    /// Returns the new and the repeated client requests for the machine.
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
                self.abandoned.add(id, call.bytes, now);
                self.finish(id, Err(CallError::Unknown));
            }
        }

        for (arrived_at, call) in self.take_from_queue(state, now) {
            if arrived_at < now && self.end_of_wait(arrived_at) <= now {
                (call.respond)(Err(CallError::Busy));
                continue;
            }
            let ids = self.next_ids();
            let built = (call.build)(machine, state, ids);
            let in_progress = InProgress {
                ids,
                bytes: call.bytes,
                respond: call.respond,
                tried_at: now,
                expires_at: arrived_at.saturating_add(self.timeout),
                retry: (call.is_retryable)(machine, &built).then(|| built.clone()),
                is_uncertain: false,
            };
            self.begin(M::call_id(&built), in_progress);
            calls.push(built);
        }
        calls
    }

    /// Takes what the handle has queued. Returns the client requests that have room or have waited
    /// too long, each with the time of its arrival.
    fn take_from_queue(&mut self, state: &State<M>, now: Duration) -> Vec<(Duration, Call<M>)> {
        let queue = Arc::clone(&self.queue);
        self.queue_batches(state);
        let mut requests = queue.lock();
        requests.is_woken = false;
        self.subscribers.append(&mut requests.subscribers);
        let mut observers = std::mem::take(&mut requests.observers);
        let companion = requests.companion.take();
        let inspections = from_fn(|| Some(requests.inspections.pop_first()?.1));
        self.inspections
            .extend(inspections.take(INSPECTIONS_PER_TURN_MAX));
        self.has_more_requests = !requests.inspections.is_empty() || requests.batcher.is_some();

        if self
            .arrivals
            .back()
            .is_none_or(|(_, end)| *end < requests.next_number)
        {
            self.arrivals.push_back((now, requests.next_number));
        }
        let mut calls = Vec::new();
        let mut bytes = 0;
        while let Some(&(arrived_at, end)) = self.arrivals.front() {
            let Some(first) = requests
                .calls
                .first_entry()
                .filter(|first| *first.key() < end)
            else {
                self.arrivals.pop_front();
                continue;
            };
            let is_trial =
                calls.is_empty() && self.in_progress.is_empty() && self.abandoned.next_trial <= now;
            let has_room = calls.len() < REQUESTS_PER_TURN_MAX && self.has_room(calls.len(), bytes);
            if !(has_room || is_trial) && (arrived_at == now || now < self.end_of_wait(arrived_at))
            {
                break;
            }
            bytes += first.get().bytes;
            calls.push((arrived_at, first.remove()));
        }
        drop(requests);
        self.companion = companion.or(self.companion.take());
        observers.retain_mut(|observe| observe(state));
        self.observers.append(&mut observers);
        calls
    }

    /// Puts the batcher's new requests into the queue, where they wait for room like any other.
    fn queue_batches(&mut self, state: &State<M>) {
        let new = self.queue.lock().batcher.take();
        self.batcher = new.or(self.batcher.take());
        for call in self.batcher.iter_mut().flat_map(|it| it.take_calls(state)) {
            let mut requests = self.queue.lock();
            if requests.wants_stop {
                (call.respond)(Err(CallError::Stopped));
            } else {
                let number = requests.number();
                requests.calls.insert(number, call);
            }
        }
    }

    /// Gives the batcher the outcomes of this turn.
    pub(crate) fn end_turn(&mut self, state: &State<M>) {
        self.has_more_requests |= self.batcher.as_mut().is_some_and(|it| it.deliver(state));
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
            self.in_progress_bytes += call.bytes;
            self.in_progress.insert(id, call);
        } else {
            self.idle_clients.push(call.ids);
            self.awaiting_flush.push(call.respond);
        }
    }

    /// Passes on the state and the events of a turn whose changes are durable.
    pub(crate) fn publish(&mut self, state: &State<M>, events: Vec<M::Event>, now: Duration) {
        // Whoever has a reply must find its effect in what was observed.
        self.observers.retain_mut(|observe| observe(state));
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
        match answer {
            Answer::Reply(()) => self.abandoned = Abandoned::default(),
            Answer::Refused | Answer::Unknown => self.abandoned.remove(id),
        }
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
            self.in_progress_bytes -= call.bytes;
            self.idle_clients.push(call.ids);
            (call.respond)(outcome);
        }
    }
}
