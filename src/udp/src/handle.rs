//! The application's end of a running node: client requests, events and shutdown.

use std::pin::Pin;
use std::sync::{Arc, MutexGuard, OnceLock};
use std::task::Waker;
use std::thread::{self, JoinHandle};
use std::time::Duration;
use std::{fmt, io};

use quorate_machine::protocol::{CallIds, Calls};
use quorate_machine::{Machine, NodeId, State};

use crate::batcher::{Attached, Batcher};
use crate::call_error::CallError;
use crate::callers::Callers;
use crate::companion::Turn;
use crate::event_loop::{EventLoop, Stop};
use crate::network::Statistics;
use crate::options::Options;
use crate::queue::{Call, Inspection, QUEUE_MAX, Queue, Requests, Withdraw};

/// The stack of the node's thread, in bytes: as much as a main thread has on Linux.
const STACK_BYTES: usize = 8 << 20;
/// The time after a request's timeout for which [`Pending::wait`] lets the loop report the
/// outcome.
const GRACE: Duration = Duration::from_secs(1);

/// The loop's end of a [`Pending`].
type Outcome<T> = flume::Sender<Result<T, CallError>>;

/// A running node. Share it between threads or tasks by reference or in an [`Arc`]. Dropping it
/// stops the node, and waits for that.
pub struct Handle<M: Machine> {
    node: NodeId,
    call_timeout: Duration,
    queue: Arc<Queue<M>>,
    waker: Waker,
    failure: Arc<OnceLock<Stop>>,
    /// Carries nothing, and is disconnected once the node has closed its socket and its journal.
    running: flume::Receiver<()>,
    thread: Option<JoinHandle<()>>,
}

/// The outcome of a request that is under way: [`wait`](Self::wait) for it, or `.await` it on any
/// executor. Dropping it does not undo the request. But a request that waits behind 4,096 others
/// is dropped with it.
#[must_use = "only the outcome shows whether the request took effect"]
pub struct Pending<T> {
    outcome: flume::Receiver<Result<T, CallError>>,
    timeout: Duration,
    place: Place,
}

/// The place of a request in the queue.
struct Place {
    queue: Arc<dyn Withdraw>,
    number: u64,
    /// True if the request stays in the queue only for as long as its caller waits.
    is_excess: bool,
}

impl Drop for Place {
    fn drop(&mut self) {
        if self.is_excess {
            self.queue.withdraw(self.number);
        }
    }
}

impl<T> fmt::Debug for Pending<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pending").finish_non_exhaustive()
    }
}

impl<M: Machine> Handle<M> {
    pub(crate) fn new(options: &Options, waker: Waker, seed: u64) -> (Self, Callers<M>) {
        let queue = Arc::<Queue<M>>::default();
        let callers = Callers::new(Arc::clone(&queue), options.call_timeout, seed);
        let handle = Self {
            node: options.node,
            call_timeout: options.call_timeout,
            queue,
            waker,
            failure: Arc::default(),
            running: flume::bounded(0).1,
            thread: None,
        };
        (handle, callers)
    }

    pub(crate) fn spawn(&mut self, mut event_loop: EventLoop<M>) -> io::Result<()> {
        let node = self.node;
        let failure = Arc::clone(&self.failure);
        let (is_running, running) = flume::bounded(0);
        let run = move || {
            if let Err(stop) = event_loop.run() {
                tracing::error!(%node, "the node has stopped: {stop}");
                failure.get_or_init(|| stop);
            }
            drop(event_loop);
            drop(is_running);
        };
        let builder = thread::Builder::new().name(format!("quorate {node}"));
        self.thread = Some(builder.stack_size(STACK_BYTES).spawn(run)?);
        self.running = running;
        Ok(())
    }

    /// The id of the node.
    pub fn id(&self) -> NodeId {
        self.node
    }

    /// The [time](Options::call_timeout) after which a client request is given up.
    pub fn call_timeout(&self) -> Duration {
        self.call_timeout
    }

    /// The longest time for which a client request waits for its turn. One that began any later
    /// would most likely end with an unknown outcome.
    pub fn wait_max(&self) -> Duration {
        crate::callers::wait_max(self.call_timeout)
    }

    /// Makes a client request, which takes effect at most once. If the node is busy, the request
    /// waits for its turn.
    ///
    /// If the protocol [recognises retries](Calls::is_retryable), as Raft does, the node chooses a
    /// request id and repeats the request until there is a reply, or no time is left of
    /// [`Options::call_timeout`]. A second `call` is a new request, so after [`CallError::Unknown`]
    /// make one only if executing both does no harm.
    pub fn call(&self, request: M::Request) -> Pending<M::Reply>
    where
        M: Calls<Request: Send, Reply: Send>,
    {
        self.enqueue_call(|sender| {
            Call::of_request(request, |ids| ids, move |reply| drop(sender.send(reply)))
        })
    }

    /// Runs `batcher` on the node's thread, in place of any earlier one, and drops it when the node
    /// stops. The result makes the node take a turn, so wake it when the batcher has new work.
    pub fn batch(&self, batcher: impl Batcher<M>) -> Waker
    where
        M: Calls<Request: Send, Reply: Send>,
    {
        if let Ok(mut requests) = self.open_queue() {
            requests.batcher = Some(Box::new(Attached::new(batcher)));
            self.wake(requests);
        }
        self.waker.clone()
    }

    /// Makes any of the machine's `Call`s, once. `build` makes it from the node's state and new
    /// ids.
    ///
    /// The outcome is the event that [answers](Machine::answered) the request. **Look at
    /// that event**: it may be a refusal. For a request without [an id](Machine::call_id), the
    /// outcome is `None`, as soon as the request's changes are durable.
    pub fn call_with(
        &self,
        build: impl FnOnce(&State<M>, CallIds) -> M::Call + Send + 'static,
    ) -> Pending<Option<M::Event>> {
        self.enqueue_call(|sender| Call {
            bytes: 0,
            build: Box::new(|_, state, ids| build(state, ids)),
            is_retryable: |_, _| false,
            respond: Box::new(move |outcome| drop(sender.send(outcome))),
        })
    }

    /// Runs `look` on the node's thread, between two *turns* (iterations of the event loop). The
    /// state is this node's own, which may lag behind the cluster, so a linearizable read needs
    /// [`Handle::call`].
    pub fn inspect<T: Send + 'static>(
        &self,
        look: impl FnOnce(&State<M>, Statistics) -> T + Send + 'static,
    ) -> Pending<T> {
        self.enqueue_inspection(|_, state, statistics| look(state, statistics))
    }

    /// The [reason](Machine::obstacle) why this node cannot serve, if its machine knows one.
    pub fn obstacle(&self) -> Pending<Option<String>> {
        self.enqueue_inspection(|machine, state, _| machine.obstacle(state))
    }

    /// Runs `look` on the node's thread: in the next turn, and after each step from then on, until
    /// it returns false or the node stops. It sees each state once that is durable, and before any
    /// reply that depends on it is given. It must be quick.
    ///
    /// # Errors
    ///
    /// [`CallError::Stopped`].
    pub fn observe(
        &self,
        look: impl FnMut(&State<M>) -> bool + Send + 'static,
    ) -> Result<(), CallError> {
        let mut requests = self.open_queue()?;
        requests.observers.push(Box::new(look));
        self.wake(requests);
        Ok(())
    }

    /// Runs `companion` on the node's thread at the end of each turn, in place of any earlier one.
    /// It can drive a second state machine, which shares the node's links. It returns the time by
    /// which it needs another turn, or the reason why the node must stop.
    ///
    /// # Errors
    ///
    /// [`CallError::Stopped`].
    pub fn accompany(
        &self,
        companion: impl FnMut(Turn<'_, M>) -> Result<Duration, String> + Send + 'static,
    ) -> Result<(), CallError> {
        let mut requests = self.open_queue()?;
        requests.companion = Some(Box::new(companion));
        self.wake(requests);
        Ok(())
    }

    /// Subscribes to the machine's events from now on. Each arrives once the state that it depends
    /// on is durable. The channel is disconnected when the node stops, or if 4,096 are unread.
    ///
    /// # Errors
    ///
    /// [`CallError::Stopped`].
    pub fn events(&self) -> Result<flume::Receiver<M::Event>, CallError> {
        let (sender, events) = flume::bounded(QUEUE_MAX);
        let mut requests = self.open_queue()?;
        requests.subscribers.push(sender);
        self.wake(requests);
        Ok(events)
    }

    /// Stops the node, and waits as [`Handle::join`] does. Further client requests fail with
    /// [`CallError::Stopped`]. The node first answers those that it has taken, and the machine may
    /// [prepare](Machine::stop_timer): a leader of Raft hands over, for example. The node gives up
    /// on both after a second without an answer.
    ///
    /// # Errors
    ///
    /// If the node had stopped by itself.
    pub fn shutdown(&self) -> Result<(), Stop> {
        self.begin_shutdown();
        self.join()
    }

    /// Like [`Handle::shutdown`], on any async executor.
    ///
    /// # Errors
    ///
    /// If the node had stopped by itself.
    pub async fn shutdown_async(&self) -> Result<(), Stop> {
        self.begin_shutdown();
        self.join_async().await
    }

    fn begin_shutdown(&self) {
        self.queue.lock().wants_stop = true;
        self.waker.wake_by_ref();
    }

    /// Blocks until the node has stopped, and has freed its address and its journal.
    ///
    /// # Errors
    ///
    /// If the node stopped by itself.
    pub fn join(&self) -> Result<(), Stop> {
        let _ = self.running.recv();
        self.failure.get().cloned().map_or(Ok(()), Err)
    }

    /// Like [`Handle::join`], on any async executor.
    ///
    /// # Errors
    ///
    /// If the node stopped by itself.
    pub async fn join_async(&self) -> Result<(), Stop> {
        let _ = self.running.recv_async().await;
        self.join()
    }

    fn enqueue_call<T>(&self, build: impl FnOnce(Outcome<T>) -> Call<M>) -> Pending<T> {
        let (sender, outcome) = flume::bounded(1);
        let call = build(sender);
        let mut requests = self.queue.lock();
        let number = requests.number();
        if requests.wants_stop || requests.is_closed {
            drop(requests);
            (call.respond)(Err(CallError::Stopped));
            return self.pending(outcome, number, false);
        }
        requests.calls.insert(number, call);
        let is_excess = requests.is_overfull();
        self.wake(requests);
        self.pending(outcome, number, is_excess)
    }

    fn enqueue_inspection<T: Send + 'static>(
        &self,
        look: impl FnOnce(&M, &State<M>, Statistics) -> T + Send + 'static,
    ) -> Pending<T> {
        let (sender, outcome) = flume::bounded(1);
        let mut requests = self.queue.lock();
        let number = requests.number();
        if requests.is_closed {
            drop(sender.send(Err(CallError::Stopped)));
            return self.pending(outcome, number, false);
        }
        let inspection: Inspection<M> = Box::new(move |seen| {
            let seen = seen.map(|(machine, state, statistics)| look(machine, state, statistics));
            drop(sender.send(seen));
        });
        requests.inspections.insert(number, inspection);
        let is_excess = requests.is_overfull();
        self.wake(requests);
        self.pending(outcome, number, is_excess)
    }

    fn pending<T>(
        &self,
        outcome: flume::Receiver<Result<T, CallError>>,
        number: u64,
        is_excess: bool,
    ) -> Pending<T> {
        Pending {
            outcome,
            timeout: self.call_timeout.saturating_add(GRACE),
            place: Place {
                queue: Arc::clone(&self.queue) as _,
                number,
                is_excess,
            },
        }
    }

    fn open_queue(&self) -> Result<MutexGuard<'_, Requests<M>>, CallError> {
        let requests = Some(self.queue.lock()).filter(|requests| !requests.is_closed);
        requests.ok_or(CallError::Stopped)
    }

    fn wake(&self, mut requests: MutexGuard<'_, Requests<M>>) {
        let was_woken = std::mem::replace(&mut requests.is_woken, true);
        drop(requests);
        if !was_woken {
            self.waker.wake_by_ref();
        }
    }
}

impl<M: Machine> Drop for Handle<M> {
    fn drop(&mut self) {
        // The thread has logged any failure.
        let _ = self.shutdown();
        let _ = self.thread.take().map(JoinHandle::join);
    }
}

impl<T> Pending<T> {
    /// Blocks until there is an outcome. Unlike `.await`, this times out even if the disk hangs.
    ///
    /// # Errors
    ///
    /// See [`CallError`].
    pub fn wait(self) -> Result<T, CallError> {
        let outcome = self.outcome.recv_timeout(self.timeout);
        outcome.unwrap_or_else(|_| {
            let has_not_begun = self.place.queue.withdraw(self.place.number);
            Err(if has_not_begun {
                CallError::Busy
            } else {
                CallError::Unknown
            })
        })
    }

    /// Takes the outcome if there is one, without blocking.
    pub fn try_wait(&self) -> Option<Result<T, CallError>> {
        match self.outcome.try_recv() {
            Ok(outcome) => Some(outcome),
            Err(flume::TryRecvError::Empty) => None,
            Err(flume::TryRecvError::Disconnected) => Some(Err(CallError::Unknown)),
        }
    }
}

impl<T: Send + 'static> IntoFuture for Pending<T> {
    type Output = Result<T, CallError>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        let Self { outcome, place, .. } = self;
        Box::pin(async move {
            let outcome = outcome.into_recv_async().await;
            drop(place);
            outcome.unwrap_or(Err(CallError::Unknown))
        })
    }
}
