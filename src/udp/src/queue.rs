//! The requests that the application has made, and that the event loop has yet to take.
//!
//! A client request waits here while the node has no room for it. Beyond the first [`QUEUE_MAX`],
//! it stays only for as long as its caller waits for the outcome. So the queue holds no more than
//! its callers do.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use quorate_machine::protocol::{Answer, CallIds, Calls};
use quorate_machine::{Machine, State};

use crate::call_error::CallError;
use crate::companion::Companion;
use crate::network::Statistics;

/// The limit on client requests in progress, on queued requests whose callers have gone, and on the
/// unread events of a subscriber.
pub(crate) const QUEUE_MAX: usize = 4096;

/// Gets the event that answers a client request, or `None` for a request that the machine never
/// answers.
pub(crate) type Respond<E> = Box<dyn FnOnce(Result<Option<E>, CallError>) + Send>;

/// The closure of a call of `Handle::inspect`. It gets an error if the node stops before it runs.
pub(crate) type Inspection<M> =
    Box<dyn FnOnce(Result<(&M, &State<M>, Statistics), CallError>) + Send>;

/// Looks at each new state of a node, until it returns false.
pub(crate) type Observer<M> = Box<dyn FnMut(&State<M>) -> bool + Send>;

/// A [`Batcher`](crate::Batcher) without its types.
pub(crate) trait AnyBatcher<M: Machine>: Send {
    fn take_calls(&mut self, state: &State<M>) -> Vec<Call<M>>;
    /// Passes on the outcomes that have arrived. Returns true if another turn is due.
    fn deliver(&mut self, state: &State<M>) -> bool;
}

/// A client request.
pub(crate) struct Call<M: Machine> {
    pub(crate) build: Box<dyn FnOnce(&M, &State<M>, CallIds) -> M::Call + Send>,
    pub(crate) is_retryable: fn(&M, &M::Call) -> bool,
    pub(crate) bytes: usize,
    pub(crate) respond: Respond<M::Event>,
}

impl<M: Calls<Request: Send>> Call<M> {
    /// A client request with the ids that `choose` makes of new ones.
    pub(crate) fn of_request(
        request: M::Request,
        choose: impl FnOnce(CallIds) -> CallIds + Send + 'static,
        respond: impl FnOnce(Result<M::Reply, CallError>) + Send + 'static,
    ) -> Self {
        Self {
            bytes: M::request_bytes(&request),
            build: Box::new(|machine: &M, state, ids| machine.call(state, choose(ids), request)),
            is_retryable: M::is_retryable,
            respond: Box::new(move |outcome| {
                respond(outcome.and_then(|event| match event.map(M::answer) {
                    Some(Answer::Reply(reply)) => Ok(reply),
                    Some(Answer::Refused) => Err(CallError::Refused),
                    Some(Answer::Unknown) | None => Err(CallError::Unknown),
                }));
            }),
        }
    }
}

pub(crate) struct Queue<M: Machine>(Mutex<Requests<M>>);

pub(crate) struct Requests<M: Machine> {
    /// By their numbers, which give their order.
    pub(crate) calls: BTreeMap<u64, Call<M>>,
    pub(crate) inspections: BTreeMap<u64, Inspection<M>>,
    pub(crate) subscribers: Vec<flume::Sender<M::Event>>,
    pub(crate) observers: Vec<Observer<M>>,
    pub(crate) companion: Option<Companion<M>>,
    pub(crate) batcher: Option<Box<dyn AnyBatcher<M>>>,
    pub(crate) next_number: u64,
    /// True if the loop was woken and has yet to look at the queue, which saves waking it again.
    pub(crate) is_woken: bool,
    pub(crate) wants_stop: bool,
    /// True once the loop has ended.
    pub(crate) is_closed: bool,
}

/// A queue, as the caller of a request sees it.
pub(crate) trait Withdraw: Send + Sync {
    /// Removes a request. Returns false if the loop has taken it.
    fn withdraw(&self, number: u64) -> bool;
}

impl<M: Machine> Default for Queue<M> {
    fn default() -> Self {
        Self(Mutex::new(Requests {
            calls: BTreeMap::new(),
            inspections: BTreeMap::new(),
            subscribers: Vec::new(),
            observers: Vec::new(),
            companion: None,
            batcher: None,
            next_number: 0,
            is_woken: false,
            wants_stop: false,
            is_closed: false,
        }))
    }
}

impl<M: Machine> Queue<M> {
    /// No code of the application may run under this lock, since it might make a request.
    pub(crate) fn lock(&self) -> MutexGuard<'_, Requests<M>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Ends all requests that wait, and refuses further ones.
    pub(crate) fn close(&self) {
        let mut requests = self.lock();
        requests.is_closed = true;
        let calls = std::mem::take(&mut requests.calls);
        let inspections = std::mem::take(&mut requests.inspections);
        let subscribers = std::mem::take(&mut requests.subscribers);
        let observers = std::mem::take(&mut requests.observers);
        let companion = requests.companion.take();
        let batcher = requests.batcher.take();
        drop(requests);
        drop((subscribers, observers, companion, batcher));
        for call in calls.into_values() {
            (call.respond)(Err(CallError::Stopped));
        }
        for look in inspections.into_values() {
            look(Err(CallError::Stopped));
        }
    }
}

impl<M: Machine> Requests<M> {
    /// The number of a new request.
    pub(crate) fn number(&mut self) -> u64 {
        self.next_number += 1;
        self.next_number - 1
    }

    pub(crate) fn is_overfull(&self) -> bool {
        self.calls.len() + self.inspections.len() > QUEUE_MAX
    }
}

impl<M: Machine> Withdraw for Queue<M> {
    fn withdraw(&self, number: u64) -> bool {
        let mut requests = self.lock();
        let call = requests.calls.remove(&number);
        let inspection = requests.inspections.remove(&number);
        drop(requests);
        call.is_some() || inspection.is_some()
    }
}
