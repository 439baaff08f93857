//! The event loop of a node, on any socket, disk and clock.
//!
//! [`start`](crate::start) runs the loop on a real socket, disk and clock, and
//! `quorate-server-simulation` runs it on simulated ones. The socket and the disk are trait
//! objects, so that the loop is compiled once for each machine, whatever it runs on.
//!
//! # The disk before the network
//!
//! A *batch* is a group of steps of the machine whose changes are persisted together.
//! [`EventLoop::run_batch`] hands each batch to [`Flush`] as a [`Sealed`] value, whose outputs
//! cannot be read before its changes are persisted. Only [`EventLoop::release`] sends messages, and
//! only those of batches that [`Flush::finished`] returned as durable.
//!
//! A long write therefore silences a node, and the other members could mistake it for a dead one.
//! To prevent that, the node repeats its last heartbeats while it waits. This is safe, because
//! machines tolerate duplicated messages.

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use crate::InvariantBudget;
use crate::journal::{BATCHES_IN_FLIGHT_MAX, Flush, JournalError};
use crate::net::{Class, Received, Transport};
use crate::peer_log::PeerLog;
use crate::runner::{Effect, Interceptor, InvariantViolation, Runner};
use crate::statistics::Histogram;
use quorate_machine::{Input, Machine, NodeId, Output, Sealed, State};
use std::io;

/// The maximum number of datagrams in one batch: enough to be worth one flush, and few enough not
/// to delay timers.
const DATAGRAMS_PER_BATCH_MAX: usize = 256;

/// The interval at which a node that waits for its disk repeats a heartbeat.
const REPEAT: Duration = Duration::from_millis(50);
/// The age at which a heartbeat is no longer repeated, so that the other members eventually treat a
/// node whose disk hangs as dead.
const REPEAT_MAX: Duration = Duration::from_secs(2);

/// The reason why a node stopped by itself. Every message that the node sent before depends only on
/// durable state, so a restart can safely continue from the disk.
#[derive(Debug, thiserror::Error)]
pub enum Stop {
    /// A write or flush of the journal failed.
    #[error("{0}")]
    Disk(#[from] JournalError),
    /// The machine violated its own invariant. Nothing of that batch was persisted.
    #[error("{0}")]
    Invariant(#[from] InvariantViolation),
    /// The socket failed.
    #[error("the socket failed: {0}")]
    Socket(#[from] io::Error),
    /// The requested recording could not be written.
    #[error("the recording could not be written ({0}): make room, or start without recording")]
    Recording(io::Error),
    /// The machine panicked. Nothing of that batch was persisted.
    #[error("the machine panicked ({0}), and nothing of that step was stored or sent")]
    Panic(Panic),
}

/// The error for a panic that [`catch_panic`] has caught.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Panic {
    /// The message of the panic.
    pub message: String,
}

/// Runs code that a user has written.
///
/// # Errors
///
/// If the code panics. Whatever it could change may then be half changed.
pub fn catch_panic<T>(code: impl FnOnce() -> T) -> Result<T, Panic> {
    catch_unwind(AssertUnwindSafe(code)).map_err(|panic| {
        let text = panic.downcast_ref::<String>().map(String::as_str);
        let text = text.or(panic.downcast_ref::<&str>().copied());
        let message = text.unwrap_or("without a message").into();
        Panic { message }
    })
}

/// A fact about a node, for metrics and replays. Times count from the boot. The `outcomes` are
/// those of the machine's [random choices](quorate_machine::Outbox::choose), in order.
#[derive(Debug)]
#[expect(
    missing_docs,
    reason = "the comments of the variants explain the fields"
)]
pub enum Observed<'a, M: Machine> {
    /// The node has booted from the state `durable`.
    Boot {
        durable: M::Durable,
        outcomes: &'a [usize],
    },
    /// The transport has delivered a message.
    Message(&'a M::Message),
    /// The machine has taken one step for each of the inputs of a batch, which may have none.
    Inputs {
        at: Duration,
        inputs: Vec<Input<M>>,
        outcomes: &'a [usize],
    },
    /// Outputs are about to leave the node, because their batch is durable.
    Outputs {
        at: Duration,
        outputs: &'a [Output<M>],
    },
}

/// An observer of all that a node does. The observer `()` ignores everything.
pub trait Observer<M: Machine> {
    /// True if [`Observed::Inputs`] is to have the inputs, which costs a copy of each.
    fn needs_inputs(&self) -> bool {
        false
    }

    /// Takes note of one fact.
    ///
    /// # Errors
    ///
    /// If the fact cannot be recorded. The node then stops.
    fn observe(&mut self, _: Observed<'_, M>) -> io::Result<()> {
        Ok(())
    }
}

impl<M: Machine> Observer<M> for () {}

/// A node's connections to the outside.
#[derive(Debug)]
pub struct Io<M: Machine, R = ()> {
    /// The socket, and the addresses of the members.
    pub transport: Transport,
    /// Writes the changes of each batch to the disk, and makes them durable.
    pub flush: Box<dyn Flush<M>>,
    /// The [`Observer`] of all inputs and outputs.
    pub recorder: R,
}

impl<M: Machine, R> Io<M, R> {
    /// The [`Io::flush`] as its own type, for a caller that drives a simulated disk.
    ///
    /// # Panics
    ///
    /// If it is not of the type `F`.
    pub fn flush_mut<F: Flush<M>>(&mut self) -> &mut F {
        let flush: &mut dyn Any = &mut *self.flush;
        flush.downcast_mut().expect("the flush is of this type")
    }
}

/// A node with its I/O.
#[derive(Debug)]
pub struct EventLoop<M: Machine, R = ()> {
    runner: Runner<M>,
    io: Io<M, R>,
    peer_log: PeerLog,
    /// Returns the [revision](Class::revision) of a message. By default, every revision has it.
    pub revision_of: fn(&M::Message) -> u32,
    /// Sorted by receiver. A `BTreeMap` would be compiled again for each machine, which is slow.
    heartbeats: Vec<Heartbeat<M::Message>>,
}

/// The last heartbeat to one node.
#[derive(Debug)]
struct Heartbeat<T> {
    to: NodeId,
    message: T,
    class: Class,
    first_sent: Duration,
    last_sent: Duration,
}

impl<M: Machine, R: Observer<M>> EventLoop<M, R> {
    /// Boots `machine` as `me` from `durable`, the content of its disk, at time zero. `seed`
    /// decides the delays of timers and the machine's random choices.
    ///
    /// # Errors
    ///
    /// If the changes made by booting cannot be persisted, or the machine violated its own
    /// invariant.
    pub fn boot(
        machine: M,
        me: NodeId,
        durable: M::Durable,
        mut io: Io<M, R>,
        seed: u64,
    ) -> Result<Self, Stop> {
        let (mut runner, sealed) = Runner::boot_unchecked(machine, me, durable.clone(), seed);
        let outcomes = runner.outcomes();
        let recorded = io.recorder.observe(Observed::Boot { durable, outcomes });
        recorded.map_err(Stop::Recording)?;
        if io.recorder.needs_inputs() {
            runner.keep_inputs();
        }
        // The check comes last, so that a recording includes a boot that violates the invariant.
        runner.check_invariant()?;
        let mut event_loop = Self {
            runner,
            io,
            peer_log: PeerLog::default(),
            revision_of: |_| 0,
            heartbeats: Vec::new(),
        };
        event_loop.submit(sealed)?;
        Ok(event_loop)
    }

    /// See [`Runner::set_invariant_budget`].
    pub fn set_invariant_budget(&mut self, budget: InvariantBudget) {
        self.runner.set_invariant_budget(budget);
    }

    /// Passes all later steps of the machine through `interceptor`.
    pub fn intercept(&mut self, interceptor: Box<dyn Interceptor<M>>) {
        self.runner.intercept(interceptor);
    }

    /// Runs one batch without blocking, and returns the events that have become durable. Most of
    /// these events come from earlier batches.
    ///
    /// First, the outputs that have become durable are sent. Then the machine takes one step for
    /// each of `calls`, each received message and each timer that is due. The changes of all these
    /// steps are submitted to the disk together.
    ///
    /// # Errors
    ///
    /// If the node must stop. Do not run another batch after an error.
    pub fn run_batch(
        &mut self,
        now: Duration,
        calls: impl IntoIterator<Item = M::Call>,
    ) -> Result<Vec<M::Event>, Stop> {
        self.run_batch_admitting(now, calls, |_, _, _| true)
    }

    /// Like [`EventLoop::run_batch`], but drops each received message for which `admits` returns
    /// false. `admits` gets the machine, the state before the batch, and the message.
    ///
    /// # Errors
    ///
    /// If the node must stop. Do not run another batch after an error.
    pub fn run_batch_admitting(
        &mut self,
        now: Duration,
        calls: impl IntoIterator<Item = M::Call>,
        admits: impl Fn(&M, &State<M>, &M::Message) -> bool,
    ) -> Result<Vec<M::Event>, Stop> {
        let mut events = self.release(now)?;
        self.repeat_heartbeats(now);
        self.peer_log
            .sample(now, self.runner.id(), &self.io.transport);
        let mut inputs: Vec<Input<M>> = calls.into_iter().map(Input::Call).collect();
        if self.has_room() {
            self.drain(&mut inputs, admits)?;
        } else if inputs.is_empty() {
            self.io.transport.flush();
            return Ok(events);
        }
        // An error is returned only after the inputs are recorded, so that a recording includes the
        // batch that violated the invariant.
        let ran = self.runner.run_batch(now, inputs);
        let recorded = self.io.recorder.observe(Observed::Inputs {
            at: now,
            inputs: self.runner.take_inputs(),
            outcomes: self.runner.outcomes(),
        });
        recorded.map_err(Stop::Recording)?;
        if let Some(sealed) = ran? {
            self.submit(sealed)?;
            events.extend(self.release(now)?);
        }
        // Acknowledgements and retransmissions are due even if the machine sent nothing.
        self.io.transport.flush();
        Ok(events)
    }

    fn repeat_heartbeats(&mut self, now: Duration) {
        if self.io.flush.in_flight() == 0 {
            return;
        }
        for heartbeat in &mut self.heartbeats {
            if heartbeat.last_sent + REPEAT <= now && now < heartbeat.first_sent + REPEAT_MAX {
                heartbeat.last_sent = now;
                self.io
                    .transport
                    .send_as(heartbeat.to, &heartbeat.message, heartbeat.class);
            }
        }
    }

    /// Restarts the machine from its durable state, as after a crash.
    ///
    /// # Errors
    ///
    /// If the node must stop.
    pub fn restart(&mut self, now: Duration) -> Result<(), Stop> {
        let durable = self.runner.state().durable.clone();
        let sealed = self.runner.restart(now)?;
        let outcomes = self.runner.outcomes();
        let observed = Observed::Boot { durable, outcomes };
        self.io
            .recorder
            .observe(observed)
            .map_err(Stop::Recording)?;
        self.submit(sealed)
    }

    /// Returns false while so many batches wait for the disk that the node takes no new input.
    pub fn has_room(&self) -> bool {
        self.io.flush.in_flight() < BATCHES_IN_FLIGHT_MAX
    }

    /// The time of the next timer of the machine or of the transport, if any.
    pub fn wakes_at(&self) -> Option<Duration> {
        let transport = self.io.transport.wakes_at();
        self.runner.wakes_at().into_iter().chain(transport).min()
    }

    /// The state in memory, which may be ahead of the disk.
    pub fn state(&self) -> &State<M> {
        self.runner.state()
    }

    /// The id of the member that this event loop runs.
    pub fn node_id(&self) -> NodeId {
        self.runner.id()
    }

    /// The protocol's handlers and settings, without the state that they change.
    pub fn machine(&self) -> &M {
        self.runner.machine()
    }

    /// Delays between a timer's deadline and the batch in which it fired.
    pub fn timer_lateness(&self) -> &Histogram {
        self.runner.timer_lateness()
    }

    /// The node's transport, disk and recorder.
    pub fn io(&self) -> &Io<M, R> {
        &self.io
    }

    /// The node's transport, disk and recorder, for changing them.
    pub fn io_mut(&mut self) -> &mut Io<M, R> {
        &mut self.io
    }

    fn drain(
        &mut self,
        inputs: &mut Vec<Input<M>>,
        admits: impl Fn(&M, &State<M>, &M::Message) -> bool,
    ) -> Result<(), Stop> {
        for _ in 0..DATAGRAMS_PER_BATCH_MAX {
            match self.io.transport.receive()? {
                Received::Nothing => break,
                Received::Dropped | Received::Part => {}
                Received::Message { from, message } => {
                    let recorded = self.io.recorder.observe(Observed::Message(&message));
                    recorded.map_err(Stop::Recording)?;
                    if admits(self.machine(), self.state(), &message) {
                        inputs.push(Input::Message { from, message });
                    } else {
                        self.io.transport.counters.messages_cut += 1;
                    }
                }
            }
        }
        Ok(())
    }

    fn submit(&mut self, sealed: Sealed<M>) -> Result<(), Stop> {
        let counters = &mut self.io.transport.counters;
        counters.batches += 1;
        counters.commits += u64::from(!sealed.is_clean());
        let durable = &self.runner.state().durable;
        self.io.flush.submit(sealed, durable)?;
        Ok(())
    }

    /// Sends the outputs of durable batches and returns their events, without taking new input.
    ///
    /// # Errors
    ///
    /// If a write has failed. The outputs that are still waiting for the disk are then never sent.
    pub fn release(&mut self, now: Duration) -> Result<Vec<M::Event>, Stop> {
        let transport = &mut self.io.transport;
        transport.advance(now);
        let outputs = self.io.flush.finished()?;
        // A member whose journal the others have rejected as outdated stops reporting new commits.
        // Its commit count would otherwise grow past the count that it had before it lost data, and
        // hide the loss.
        if !transport.is_rejected
            && let (Some(roster), Some(commits)) = (transport.roster_mut(), self.io.flush.commits())
        {
            roster.set_commits(commits);
        }
        if outputs.is_empty() {
            return Ok(Vec::new());
        }
        let recorded = self.io.recorder.observe(Observed::Outputs {
            at: now,
            outputs: &outputs,
        });
        recorded.map_err(Stop::Recording)?;
        let mut events = Vec::new();
        for effect in self.runner.release(outputs) {
            match effect {
                Effect::Send { to, message } => self.send(now, to, message),
                Effect::Event(event) => events.push(event),
            }
        }
        self.io.transport.flush();
        Ok(events)
    }

    fn send(&mut self, now: Duration, to: NodeId, message: M::Message) {
        let class = Class {
            is_heartbeat: M::is_heartbeat(&message),
            revision: (self.revision_of)(&message),
        };
        self.io.transport.send_as(to, &message, class);
        if class.is_heartbeat {
            let heartbeat = Heartbeat {
                to,
                message,
                class,
                first_sent: now,
                last_sent: now,
            };
            match self.heartbeats.binary_search_by_key(&to, |it| it.to) {
                Ok(place) => self.heartbeats[place] = heartbeat,
                Err(place) => self.heartbeats.insert(place, heartbeat),
            }
        }
    }
}
