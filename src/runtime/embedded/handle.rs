//! The application's interface to an embedded node: calls, events, and shutdown.

use std::marker::PhantomData;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};
use std::{fmt, io};

use quorate_machine::protocol::{Answer, Calls};
use quorate_machine::{CallId, Machine, NodeId, Value};

use super::driver::{CALLS_MAX, Driver, Outcome, Request, Shared, Subscriber};
use crate::any_machine::{AnyCall, AnyEvent, AnyMachine, AnyValue};
use crate::event_loop::{EventLoop, Stop};
use crate::random;

/// The maximum number of events that are queued for one subscriber.
const EVENTS_MAX: usize = 4096;
/// The stack size of the node's thread, in bytes. A served member has as much.
const STACK_BYTES: usize = 8 << 20;

/// The reason why a call has no reply. Except after [`CallError::Unknown`], the call has no effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum CallError {
    /// The protocol refused the call, as a node may do if it is not the leader. The error does not
    /// say which node to try instead, because [`Answer::Refused`] does not.
    #[error("the node refused the call: try again, or at another node")]
    Refused,
    /// The call may have taken effect, may take effect later, or never: the protocol gave up, the
    /// call timed out, or the node stopped meanwhile.
    #[error("the outcome of the call is unknown")]
    Unknown,
    /// The node is overloaded: 4,096 or more calls are already waiting. Try again later.
    #[error("the node has too many calls: try again later")]
    Busy,
    /// Other members have detected that this node's journal has lost data, so the node no longer
    /// takes part.
    #[error("the node has less on its disk than it had, and takes no part")]
    Rejected,
    /// The node no longer runs, and takes no further call. [`Handle::stopped`] returns the reason.
    #[error("the node has stopped")]
    Stopped,
}

/// A running node. Share it between threads or tasks by reference or in an [`Arc`].
///
/// Dropping the handle stops the node as [`Handle::shutdown`] does, and blocks until the writes in
/// flight are flushed.
pub struct Handle<M: Machine> {
    node: NodeId,
    requests: flume::Sender<Request>,
    waker: Arc<mio::Waker>,
    shared: Arc<Shared>,
    machine: PhantomData<M>,
    /// A channel that carries nothing, and closes when the node's thread ends.
    running: flume::Receiver<()>,
    call_timeout: Duration,
    /// The node's thread, or `None` once it has been joined.
    thread: Option<JoinHandle<Result<(), Stop>>>,
}

impl<M: Machine> Handle<M> {
    pub(super) fn spawn(
        mut event_loop: EventLoop<AnyMachine>,
        call_timeout: Duration,
    ) -> io::Result<Self> {
        let node = event_loop.node_id();
        let waker = event_loop.io_mut().transport.waker()?;
        let (requests, received) = flume::bounded(CALLS_MAX);
        let shared = Arc::new(Shared {
            is_stopping: AtomicBool::new(false),
            is_backlogged: AtomicBool::new(false),
            failure: OnceLock::new(),
            // A random start keeps the ids of different nodes and restarts apart.
            next_call_id: AtomicU64::new(random()? >> 1),
        });
        let driver = Driver::new(event_loop, received, Arc::clone(&shared), call_timeout);
        let (runs, running) = flume::bounded(0);
        let run = move || {
            let _runs = runs;
            driver.run()
        };
        let thread = thread::Builder::new()
            .name(format!("quorate {node}"))
            .stack_size(STACK_BYTES);
        Ok(Self {
            node,
            requests,
            waker,
            shared,
            machine: PhantomData,
            running,
            call_timeout,
            thread: Some(thread.spawn(run)?),
        })
    }

    /// The id of the member that this handle controls.
    pub fn id(&self) -> NodeId {
        self.node
    }

    /// Gives the machine a call, and does not wait. Any answer is among the [events](Self::events).
    ///
    /// # Errors
    ///
    /// [`CallError::Busy`] if too many calls are waiting, [`CallError::Stopped`] if the node has
    /// stopped, and [`CallError::Unknown`] if it is stopping.
    pub fn submit(&self, call: M::Call) -> Result<(), CallError> {
        if self.shared.is_backlogged.load(Ordering::Relaxed) && !self.requests.is_disconnected() {
            return Err(CallError::Busy);
        }
        self.request(Request::Submit(erased(call)))
    }

    /// Subscribes to the machine's events from now on, including the events of all later calls. An
    /// event is published once the state that it depends on is durable.
    ///
    /// # Errors
    ///
    /// [`CallError::Busy`] or [`CallError::Stopped`].
    pub fn events(&self) -> Result<Events<M>, CallError> {
        let (events, receiver) = flume::bounded(EVENTS_MAX);
        let held = None;
        match self.request(Request::Subscribe(Subscriber { events, missed: 0 })) {
            Ok(()) => Ok(Events { receiver, held }),
            Err(CallError::Unknown) => Err(CallError::Stopped),
            Err(error) => Err(error),
        }
    }

    /// Waits until the node stops by itself, on any async executor, and returns the reason.
    pub async fn stopped(&self) -> String {
        let _ = self.running.recv_async().await;
        self.shared.failure.get().cloned().unwrap_or_default()
    }

    /// Stops the node. The node takes no further input, finishes the writes that it has begun,
    /// sends the messages that depend on them, and closes its socket and its journal. It can then
    /// be started again.
    ///
    /// # Errors
    ///
    /// If the node had already stopped by itself, for example because its disk was full, or a
    /// handler panicked.
    pub fn shutdown(mut self) -> Result<(), Stop> {
        self.join()
            .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    }

    fn join(&mut self) -> thread::Result<Result<(), Stop>> {
        self.shared.is_stopping.store(true, Ordering::Relaxed);
        self.wake();
        self.thread.take().map_or(Ok(Ok(())), JoinHandle::join)
    }

    fn request(&self, request: Request) -> Result<(), CallError> {
        self.requests
            .try_send(request)
            .map_err(|error| match error {
                flume::TrySendError::Full(_) => CallError::Busy,
                flume::TrySendError::Disconnected(_) => CallError::Stopped,
            })?;
        self.wake();
        // The node may have dropped its queued requests just before this one was added.
        if self.shared.is_stopping.load(Ordering::SeqCst) {
            return Err(CallError::Unknown);
        }
        Ok(())
    }

    fn wake(&self) {
        // If waking fails, the event loop still wakes after its longest wait.
        let _ = self.waker.wake();
    }
}

/// # Calls that wait for their answers
impl<M: Machine> Handle<M> {
    /// Calls the machine, and blocks until it answers or
    /// [`call_timeout`](super::Options::call_timeout) has passed. This is for every protocol, and
    /// for Raft. Other machines need [`Handle::call_with`].
    ///
    /// # Errors
    ///
    /// See [`CallError`]. Only after [`CallError::Unknown`] may the call have an effect.
    pub fn call(&self, request: M::Request) -> Result<M::Reply, CallError>
    where
        M: Calls,
    {
        reply::<M>(self.call_with(|id| M::call(id, request))?)
    }

    /// Like [`Handle::call`], but for any async executor. Dropping the future does not undo the
    /// call. The node's thread enforces the timeout, so a hanging disk does not delay the timeout,
    /// but a slow handler does.
    ///
    /// # Errors
    ///
    /// The same as for [`Handle::call`].
    pub async fn call_async(&self, request: M::Request) -> Result<M::Reply, CallError>
    where
        M: Calls,
    {
        reply::<M>(self.call_with_async(|id| M::call(id, request)).await?)
    }

    /// Makes one of the machine's own calls, which `build` makes from a new id. The call must carry
    /// that id. Blocks until an event [answers](Machine::answered) it, and returns that event.
    ///
    /// **Look at the event**: it may be the machine's refusal, with its reason.
    ///
    /// # Errors
    ///
    /// [`CallError::Unknown`] if no answer comes in time. Never [`CallError::Refused`].
    pub fn call_with(&self, build: impl FnOnce(CallId) -> M::Call) -> Result<M::Event, CallError> {
        let answer = self.begin(build)?;
        // The node's thread enforces the timeout too, but a slow handler may block that thread.
        let outcome = match Instant::now().checked_add(self.call_timeout) {
            Some(deadline) => answer.recv_deadline(deadline).ok(),
            None => answer.recv().ok(),
        };
        event::<M>(outcome)
    }

    /// Like [`Handle::call_with`], but for any async executor, as [`Handle::call_async`] is.
    ///
    /// # Errors
    ///
    /// The same as for [`Handle::call_with`].
    pub async fn call_with_async(
        &self,
        build: impl FnOnce(CallId) -> M::Call,
    ) -> Result<M::Event, CallError> {
        event::<M>(self.begin(build)?.into_recv_async().await.ok())
    }

    fn begin(
        &self,
        build: impl FnOnce(CallId) -> M::Call,
    ) -> Result<flume::Receiver<Outcome>, CallError> {
        let id = self.shared.next_call_id.fetch_add(1, Ordering::Relaxed);
        let (answer_to, answer) = flume::bounded(1);
        self.request(Request::Call {
            id,
            call: erased(build(id)),
            answer_to,
        })?;
        Ok(answer)
    }
}

/// The handle matches answers with calls by itself, so the call needs no id outside.
fn erased(call: impl Value) -> AnyCall {
    AnyCall {
        id: None,
        value: AnyValue::new(call),
    }
}

fn typed<M: Machine>(event: AnyEvent) -> M::Event {
    let event = event.value.and_then(|value| value.into_typed().ok());
    event.expect("a node's events are those of its machine")
}

fn event<M: Machine>(outcome: Option<Outcome>) -> Result<M::Event, CallError> {
    match outcome.ok_or(CallError::Unknown)? {
        Outcome::Busy => Err(CallError::Busy),
        Outcome::Rejected => Err(CallError::Rejected),
        Outcome::Answered(event) => Ok(typed::<M>(event)),
    }
}

fn reply<M: Calls>(event: M::Event) -> Result<M::Reply, CallError> {
    match M::answer(event) {
        Answer::Reply(reply) => Ok(reply),
        Answer::Refused => Err(CallError::Refused),
        Answer::Unknown => Err(CallError::Unknown),
    }
}

impl<M: Machine> Drop for Handle<M> {
    fn drop(&mut self) {
        // The thread has logged its error.
        let _ = self.join();
    }
}

impl<M: Machine> fmt::Debug for Handle<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Handle({})", self.node)
    }
}

/// A subscription to the events of a node, in the order in which they happened.
///
/// The node never waits for a subscriber. A subscriber that falls 4,096 events behind misses the
/// next events, and [`EventsError::Missed`] tells it how many.
#[derive(Debug)]
pub struct Events<M: Machine> {
    receiver: flume::Receiver<(u64, AnyEvent)>,
    /// The event after a gap, which is returned once the gap has been reported.
    held: Option<M::Event>,
}

/// The reason why a subscription returned no event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EventsError {
    /// This many events were dropped at this point, because the subscriber was too slow. The
    /// subscription continues with later events.
    #[error("{0} events were missed: read them faster")]
    Missed(u64),
    /// No event happened in time.
    #[error("no event happened in time")]
    TimedOut,
    /// The node has stopped, and all of its events have been read.
    #[error("the node has stopped")]
    Stopped,
}

impl<M: Machine> Events<M> {
    /// Blocks until the next event arrives, but at most for the time `longest`.
    ///
    /// # Errors
    ///
    /// See [`EventsError`].
    pub fn recv_timeout(&mut self, longest: Duration) -> Result<M::Event, EventsError> {
        if let Some(event) = self.held.take() {
            return Ok(event);
        }
        let next = self
            .receiver
            .recv_timeout(longest)
            .map_err(|error| match error {
                flume::RecvTimeoutError::Timeout => EventsError::TimedOut,
                flume::RecvTimeoutError::Disconnected => EventsError::Stopped,
            });
        self.report_gap(next?)
    }

    /// Waits for the next event, on any async executor.
    ///
    /// # Errors
    ///
    /// [`EventsError::Missed`] or [`EventsError::Stopped`].
    pub async fn recv_async(&mut self) -> Result<M::Event, EventsError> {
        if let Some(event) = self.held.take() {
            return Ok(event);
        }
        let next = self.receiver.recv_async().await;
        self.report_gap(next.map_err(|_| EventsError::Stopped)?)
    }

    fn report_gap(&mut self, (missed, event): (u64, AnyEvent)) -> Result<M::Event, EventsError> {
        let event = typed::<M>(event);
        if missed == 0 {
            return Ok(event);
        }
        self.held = Some(event);
        Err(EventsError::Missed(missed))
    }
}
