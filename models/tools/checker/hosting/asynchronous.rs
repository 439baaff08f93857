//! Runs one node of an async library on a tokio runtime of its own. Needs the feature `tokio`.
//!
//! Keep a [`Runtime`] in the instance of your [`Library`], use [`Packet`] as its message, and
//! implement the library's network with [`Peers`]. These rules then turn tasks into steps:
//!
//! - **A step ends when every task waits**: for a reply, a timer, or another task. A task may wait
//!   across many steps. One that never waits is an endless loop.
//! - **The clock stands still**, except in [`Runtime::advance`]. Call that method when a timer of
//!   the checker fires, and tokio's timers fire in the order of their deadlines.
//! - **A request and its reply are two messages**, which the world's network may each delay, lose
//!   or repeat. A reply for which no task waits is [ignored](Io::ignore_input).
//! - **A panic in any task is a counterexample**, even if the library catches it.
//! - **The results of a step must not depend on the order in which its tasks run.** The search does
//!   not vary that order, and tokio draws it at random in `select!` without `biased`, and among the
//!   receivers of a `watch` channel. A step's messages therefore leave sorted by the age of the
//!   task that sent them, oldest first, and those of one task stay in order. If two tasks send to
//!   one peer in a fixed order, an ordered network may therefore miss the real run.
//!
//! The library may use no threads, no `spawn_blocking`, no sockets and no clock but tokio's.
//! In quorate's repository, `tests/asynchronous.rs` of this crate has a small example.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use std::{error, fmt, mem};

use quorate_checker::error::CheckError;
use quorate_machine::NodeId;
use tokio::runtime::{Builder, LocalOptions, LocalRuntime};
use tokio::sync::{Notify, oneshot};
use tokio::task;

use crate::{Fallible, Io, Library, Plain, panics};

/// A message between async nodes, whose requests have the type `Q` and whose replies the type `A`.
///
/// A reply names its request by the request itself and by the number of equal requests that the
/// node has sent to that peer before. The count begins anew at a restart, so a late reply can be
/// taken for that of an equal request after the restart.
#[derive(Clone, Debug, PartialEq)]
pub enum Packet<Q, A> {
    /// From [`Peers::request`]: the request and its number.
    Request(Q, usize),
    /// The request, its number, and the reply.
    Reply(Q, usize, A),
    /// From [`Peers::send`].
    OneWay(Q),
}

/// The error of a request whose connection broke: see [`Runtime::disconnect`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Disconnected;

impl fmt::Display for Disconnected {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the connection broke before the reply arrived")
    }
}

impl error::Error for Disconnected {}

enum Outgoing<Q, A> {
    /// A request gets its number only after the messages of the step have been sorted.
    Request(Q, oneshot::Sender<A>),
    Ready(Packet<Q, A>),
}

/// The results of the tasks in the present step.
struct Results<Q, A> {
    /// Each message with the task that sent it and the node that it is for.
    outbox: Vec<(Option<task::Id>, NodeId, Outgoing<Q, A>)>,
    /// The first error that a task of the glue has returned.
    error: Option<String>,
}

/// The network of one node, for use in its tasks. Clones share the same network.
pub struct Peers<Q, A>(Arc<Mutex<Results<Q, A>>>);

impl<Q, A> Clone for Peers<Q, A> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<Q, A> Peers<Q, A> {
    /// Sends a request, and waits for the reply. If either is lost, the wait lasts until the
    /// library's own timeout drops this future.
    ///
    /// # Errors
    ///
    /// If the glue calls [`Runtime::disconnect`] for that node first.
    pub async fn request(&self, to: NodeId, request: Q) -> Result<A, Disconnected> {
        let (sender, receiver) = oneshot::channel();
        self.push(to, Outgoing::Request(request, sender));
        receiver.await.map_err(|_| Disconnected)
    }

    /// Sends a message that gets no reply.
    pub fn send(&self, to: NodeId, message: Q) {
        self.push(to, Outgoing::Ready(Packet::OneWay(message)));
    }

    fn push(&self, to: NodeId, message: Outgoing<Q, A>) {
        self.lock().outbox.push((task::try_id(), to, message));
    }

    fn lock(&self) -> MutexGuard<'_, Results<Q, A>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A request that this node has sent.
struct Sent<Q, A> {
    to: NodeId,
    request: Q,
    number: usize,
    /// `None` after the reply, or after the connection broke.
    waiter: Option<oneshot::Sender<A>>,
}

/// A single-threaded tokio runtime with a paused clock, and the tasks of one node.
///
/// Each method runs the tasks until all of them wait, and then gives their messages to `io`. [The
/// module's documentation](self) has the rules.
pub struct Runtime<Q, A> {
    tokio: LocalRuntime,
    /// Notified whenever no task can run.
    idle: Arc<Notify>,
    has_started_thread: Arc<AtomicBool>,
    peers: Peers<Q, A>,
    sent: Vec<Sent<Q, A>>,
}

impl<Q: Plain, A: Plain> Runtime<Q, A> {
    /// Creates a runtime, and starts the library on it. Returns the runtime and the result of
    /// `start`, which is usually the library's handle.
    ///
    /// # Errors
    ///
    /// As [`Runtime::spawn`]. The check ends without a verdict if `start` waits for a reply or for
    /// a timer; spawn a task for such work.
    pub fn start<L: Library<Message = Packet<Q, A>>, T: 'static>(
        io: &mut Io<L>,
        start: impl AsyncFnOnce(Peers<Q, A>) -> Fallible<T> + 'static,
    ) -> Fallible<(Self, T)> {
        let mut runtime = Self::new()?;
        let started = Rc::new(Cell::new(None));
        let (peers, result) = (runtime.peers.clone(), Rc::clone(&started));
        runtime.spawn(io, async move {
            result.set(Some(start(peers).await?));
            Ok(())
        })?;
        let Some(started) = started.take() else {
            refuse(
                "the start of the instance waits for a reply or a timer: do that in a spawned task",
            );
        };
        Ok((runtime, started))
    }

    fn new() -> Fallible<Self> {
        let idle = Arc::new(Notify::new());
        let has_started_thread = Arc::new(AtomicBool::new(false));
        let (on_idle, on_thread) = (Arc::clone(&idle), Arc::clone(&has_started_thread));
        let tokio = Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            // An idle runtime moves its paused clock to the next timer, unless this callback wakes
            // somebody. A short sleep would find the end of a step too, but would move the clock.
            .on_thread_park(move || on_idle.notify_waiters())
            // Unlike `on_thread_start`, this callback runs before `spawn_blocking` returns.
            .thread_name_fn(move || {
                on_thread.store(true, Ordering::Relaxed);
                "blocking".to_owned()
            })
            .build_local(LocalOptions::default())?;
        let results = Results {
            outbox: Vec::new(),
            error: None,
        };
        Ok(Self {
            tokio,
            idle,
            has_started_thread,
            peers: Peers(Arc::new(Mutex::new(results))),
            sent: Vec::new(),
        })
    }

    /// Spawns a task, such as a client's call of the library. The task may outlast the step.
    ///
    /// # Errors
    ///
    /// If any task panics during this step, or if a task of the glue returns an error, even one
    /// that an earlier step has spawned.
    pub fn spawn<L: Library<Message = Packet<Q, A>>>(
        &mut self,
        io: &mut Io<L>,
        task: impl Future<Output = Fallible> + 'static,
    ) -> Fallible {
        let peers = self.peers.clone();
        self.tokio.spawn_local(async move {
            if let Err(error) = task.await {
                peers.lock().error.get_or_insert(error.to_string());
            }
        });
        self.run(io, Duration::ZERO)
    }

    /// Takes a packet from the node `from`. A reply wakes the task that waits for it. Any other
    /// packet is given to `serve` in a new task, whose result is the reply to a request.
    ///
    /// # Errors
    ///
    /// As [`Runtime::spawn`].
    pub fn receive<L: Library<Message = Packet<Q, A>>>(
        &mut self,
        io: &mut Io<L>,
        from: NodeId,
        packet: Packet<Q, A>,
        serve: impl AsyncFnOnce(Q) -> Fallible<A> + 'static,
    ) -> Fallible {
        match packet {
            Packet::OneWay(message) => self.spawn(io, async { serve(message).await.map(drop) }),
            Packet::Request(request, number) => {
                let peers = self.peers.clone();
                self.spawn(io, async move {
                    let reply = serve(request.clone()).await?;
                    peers.push(from, Outgoing::Ready(Packet::Reply(request, number, reply)));
                    Ok(())
                })
            }
            Packet::Reply(request, number, reply) => {
                let mut sent = self.sent.iter_mut();
                let sent =
                    sent.find(|it| (it.to, it.number, &it.request) == (from, number, &request));
                let waiter = sent.and_then(|it| it.waiter.take());
                if waiter.is_some_and(|it| it.send(reply).is_ok()) {
                    return self.run(io, Duration::ZERO);
                }
                io.ignore_input();
                Ok(())
            }
        }
    }

    /// Moves this node's clock forward by `duration`, rounded up to a millisecond. The timers that
    /// become due fire in the order of their deadlines, and no message arrives between them.
    ///
    /// # Errors
    ///
    /// As [`Runtime::spawn`].
    pub fn advance<L: Library<Message = Packet<Q, A>>>(
        &mut self,
        io: &mut Io<L>,
        duration: Duration,
    ) -> Fallible {
        self.run(io, duration)
    }

    /// Fails all requests that wait for `peer`. Call this from [`Library::on_disconnect`].
    ///
    /// # Errors
    ///
    /// As [`Runtime::spawn`].
    pub fn disconnect<L: Library<Message = Packet<Q, A>>>(
        &mut self,
        io: &mut Io<L>,
        peer: NodeId,
    ) -> Fallible {
        for sent in self.sent.iter_mut().filter(|it| it.to == peer) {
            sent.waiter = None;
        }
        self.run(io, Duration::ZERO)
    }

    /// Lets `duration` pass, runs the tasks until all of them wait, and sends their messages.
    fn run<L: Library<Message = Packet<Q, A>>>(
        &mut self,
        io: &mut Io<L>,
        duration: Duration,
    ) -> Fallible {
        let panic = panics::first_during(|| {
            self.tokio.block_on(async {
                if !duration.is_zero() {
                    tokio::time::sleep(duration).await;
                }
                self.idle.notified().await;
            });
        });
        if self.has_started_thread.load(Ordering::Relaxed) {
            refuse("the instance calls `spawn_blocking`, but the search cannot schedule threads");
        }
        if let Some(message) = panic {
            return Err(format!("a task panics: {message}").into());
        }
        if let Some(error) = self.peers.lock().error.take() {
            return Err(error.into());
        }
        let mut outbox = mem::take(&mut self.peers.lock().outbox);
        // tokio numbers tasks in the order in which they are spawned, and the sort is stable.
        outbox.sort_by_key(|(task, ..)| *task);
        for (_, to, message) in outbox {
            let packet = match message {
                Outgoing::Request(request, waiter) => self.register(to, request, waiter),
                Outgoing::Ready(packet) => packet,
            };
            io.send(to, packet);
        }
        Ok(())
    }

    /// Numbers a request, and remembers who waits for its reply.
    fn register(&mut self, to: NodeId, request: Q, waiter: oneshot::Sender<A>) -> Packet<Q, A> {
        let earlier = self.sent.iter();
        let number = earlier
            .filter(|it| it.to == to && it.request == request)
            .count();
        self.sent.push(Sent {
            to,
            request: request.clone(),
            number,
            waiter: Some(waiter),
        });
        Packet::Request(request, number)
    }
}

/// Ends the check without a verdict, because the instance breaks a rule of this module.
fn refuse(problem: &str) -> ! {
    CheckError::InvalidWorld(problem.to_owned()).raise()
}
