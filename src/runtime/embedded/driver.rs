//! The thread that runs the event loop of an embedded node.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use quorate_machine::{CallId, Machine};

use crate::any_machine::{AnyCall, AnyEvent, AnyMachine};
use crate::event_loop::{EventLoop, Stop, catch_panic};

/// The maximum number of calls that may wait for the event loop. The same limit applies separately
/// to the calls that wait for their answers.
pub(super) const CALLS_MAX: usize = 4096;
/// The longest time for which the event loop sleeps. A call may therefore time out this much too
/// late.
const WAIT_MAX: Duration = Duration::from_millis(100);

/// A request from the application to the node's thread.
pub(super) enum Request {
    /// A call that no caller waits for. Its answer, if it has one, goes only to the subscribers.
    Submit(AnyCall),
    /// A call whose caller waits for the answer on `answer_to`.
    Call {
        id: CallId,
        call: AnyCall,
        answer_to: flume::Sender<Outcome>,
    },
    Subscribe(Subscriber),
}

/// The result of a call. If the node drops the channel without sending a result, the outcome of the
/// call is unknown.
pub(super) enum Outcome {
    Answered(AnyEvent),
    Busy,
    Rejected,
}

/// The sending side of a subscription to events.
pub(super) struct Subscriber {
    /// The channel that carries each event, with the number of events that the subscriber missed
    /// just before it.
    pub(super) events: flume::Sender<(u64, AnyEvent)>,
    pub(super) missed: u64,
}

struct Waiting {
    answer_to: flume::Sender<Outcome>,
    until: Duration,
}

/// The state that the handle and the node's thread share.
pub(super) struct Shared {
    pub(super) is_stopping: AtomicBool,
    /// True while [`CALLS_MAX`] or more calls are held back because the disk is lagging.
    pub(super) is_backlogged: AtomicBool,
    /// The reason why the node has stopped by itself, if it has.
    pub(super) failure: OnceLock<String>,
    pub(super) next_call_id: AtomicU64,
}

/// The state of the node's thread: the event loop, and the application's calls and subscriptions.
pub(super) struct Driver {
    event_loop: EventLoop<AnyMachine>,
    requests: flume::Receiver<Request>,
    shared: Arc<Shared>,
    call_timeout: Duration,
    started: Instant,
    waiting: BTreeMap<CallId, Waiting>,
    /// The calls that are held back until the event loop has room for more unflushed writes.
    held: Vec<AnyCall>,
    subscribers: Vec<Subscriber>,
}

impl Driver {
    pub(super) fn new(
        event_loop: EventLoop<AnyMachine>,
        requests: flume::Receiver<Request>,
        shared: Arc<Shared>,
        call_timeout: Duration,
    ) -> Self {
        Self {
            event_loop,
            requests,
            shared,
            call_timeout,
            started: Instant::now(),
            waiting: BTreeMap::new(),
            held: Vec::new(),
            subscribers: Vec::new(),
        }
    }

    /// Runs the node until the handle asks it to stop, or a fatal error stops it.
    pub(super) fn run(mut self) -> Result<(), Stop> {
        let outcome = catch_panic(|| self.serve()).unwrap_or_else(|panic| Err(Stop::Panic(panic)));
        if let Err(stop) = &outcome {
            let node = self.event_loop.node_id();
            tracing::error!(%node, event = "failed", "{node} stopped: {stop}");
            self.shared.failure.get_or_init(|| stop.to_string());
        }
        outcome
    }

    fn serve(&mut self) -> Result<(), Stop> {
        while !self.shared.is_stopping.load(Ordering::Relaxed) {
            let now = self.started.elapsed();
            self.take_requests(now);
            let has_room = self.event_loop.has_room();
            let calls = if has_room {
                std::mem::take(&mut self.held)
            } else {
                Vec::new()
            };
            let is_backlogged = CALLS_MAX <= self.held.len();
            self.shared
                .is_backlogged
                .store(is_backlogged, Ordering::Relaxed);
            let events = self.event_loop.run_batch(now, calls)?;
            self.publish(events);
            self.expire_calls(now);
            self.log_drops();
            self.wait()?;
        }
        // The node is shutting down. It takes no more input, but waits for the writes in flight and
        // releases the outputs that depend on them.
        loop {
            let events = self.event_loop.release(self.started.elapsed())?;
            self.publish(events);
            let io = self.event_loop.io_mut();
            if io.flush.in_flight() == 0 {
                return Ok(());
            }
            io.transport.wait_until_woken(WAIT_MAX)?;
        }
    }

    /// Takes the queued requests from the channel. This happens even while the disk is lagging, so
    /// that calls still time out if the disk hangs.
    fn take_requests(&mut self, now: Duration) {
        let is_rejected = self.note_rejection();
        // A `Submit` has no channel on which it could be refused. Instead, the handle refuses
        // submissions while `is_backlogged` is set, which bounds `held`.
        for request in self.requests.try_iter().take(CALLS_MAX) {
            let is_busy = CALLS_MAX <= self.waiting.len().max(self.held.len());
            // An error of `send` means that the caller no longer waits.
            match request {
                Request::Subscribe(subscriber) => self.subscribers.push(subscriber),
                Request::Submit(_) if is_rejected => {}
                Request::Submit(call) => self.held.push(call),
                Request::Call { answer_to, .. } if is_rejected => {
                    drop(answer_to.send(Outcome::Rejected));
                }
                Request::Call { answer_to, .. } if is_busy => {
                    drop(answer_to.send(Outcome::Busy));
                }
                Request::Call {
                    id,
                    call,
                    answer_to,
                } => {
                    let until = now.saturating_add(self.call_timeout);
                    self.waiting.insert(id, Waiting { answer_to, until });
                    self.held.push(call);
                }
            }
        }
    }

    /// Mutes the node while more than [`Machine::byzantine_max`] members report that its journal
    /// has lost data. Returns true if the node is muted.
    fn note_rejection(&mut self) -> bool {
        let node = self.event_loop.node_id();
        let byzantine_max = self.event_loop.machine().byzantine_max();
        let transport = &mut self.event_loop.io_mut().transport;
        let rejecting = transport.roster().map_or(0, |it| it.rejecting().count());
        let is_rejected = byzantine_max < rejecting;
        if is_rejected && !transport.is_rejected {
            let event = "excluded";
            tracing::error!(
                %node,
                event,
                "{node} has less on its disk than it had: it takes no part"
            );
        }
        transport.is_rejected = is_rejected;
        transport.is_muted = is_rejected;
        is_rejected
    }

    fn publish(&mut self, events: Vec<AnyEvent>) {
        for event in events {
            self.subscribers.retain(|it| !it.events.is_disconnected());
            for subscriber in &mut self.subscribers {
                let sent = subscriber
                    .events
                    .try_send((subscriber.missed, event.clone()));
                subscriber.missed = if sent.is_ok() {
                    0
                } else {
                    subscriber.missed + 1
                };
            }
            if let Some(call) =
                AnyMachine::<()>::answered(&event).and_then(|(id, _)| self.waiting.remove(&id))
            {
                drop(call.answer_to.send(Outcome::Answered(event)));
            }
        }
    }

    /// Drops the calls that have timed out. Call ids increase, so the first call in the map is the
    /// oldest.
    fn expire_calls(&mut self, now: Duration) {
        while let Some(oldest) = self
            .waiting
            .first_entry()
            .filter(|it| it.get().until <= now)
        {
            oldest.remove();
        }
    }

    fn log_drops(&mut self) {
        let node = self.event_loop.node_id();
        for (refusal, address) in self.event_loop.io_mut().transport.first_drops() {
            tracing::warn!(
                %node,
                event = "dropped",
                "{node} dropped a datagram from {address}: {refusal}; further ones are only counted"
            );
        }
    }

    fn wait(&mut self) -> Result<(), Stop> {
        let has_room = self.event_loop.has_room();
        let due = self.event_loop.wakes_at().unwrap_or(Duration::MAX);
        let transport = &mut self.event_loop.io_mut().transport;
        if !has_room {
            transport.wait_until_woken(WAIT_MAX)?;
        } else if self.requests.is_empty() && self.held.is_empty() {
            transport.wait(due.saturating_sub(self.started.elapsed()).min(WAIT_MAX))?;
        }
        Ok(())
    }
}

impl Drop for Driver {
    /// Drops the queued requests, so that their callers stop waiting. The channel itself would
    /// keep them for as long as the handle lives.
    fn drop(&mut self) {
        self.shared.is_stopping.store(true, Ordering::SeqCst);
        self.requests.drain();
    }
}
