//! The event loop of a node, on any socket, disk and clock.
//!
//! [`start`](crate::start) runs the loop on a real socket, disk and clock, and `quorate-simulator`
//! runs it on simulated ones.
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

use std::collections::BTreeMap;
use std::time::Duration;

use crate::journal::{BATCHES_IN_FLIGHT_MAX, Flush, JournalError};
use crate::net::{Received, Socket, Transport};
use crate::recording::Recorder;
use crate::runner::{Effect, Interceptor, InvariantViolation, Runner};
use crate::statistics::{Histogram, type_of};
use quorate_machine::{Input, Machine, NodeId, Sealed, State};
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
}

/// A node's connections to the outside.
#[derive(Debug)]
pub struct Io<F, S> {
    /// The socket, and the addresses of the members.
    pub transport: Transport<S>,
    /// Writes the changes of each batch to the disk, and makes them durable.
    pub flush: F,
    /// The recorder of all inputs and outputs, if the node is recorded.
    pub recorder: Option<Recorder>,
}

/// A node with its I/O.
#[derive(Debug)]
pub struct EventLoop<M: Machine, F, S> {
    runner: Runner<M>,
    io: Io<F, S>,
    /// Returns true for a heartbeat: a short message that is worth repeating while the disk or the
    /// link holds back new messages. By default, no message is a heartbeat.
    pub is_heartbeat: fn(&M::Message) -> bool,
    heartbeats: BTreeMap<NodeId, Heartbeat<M::Message>>,
}

/// The last heartbeat to one node.
#[derive(Debug)]
struct Heartbeat<T> {
    message: T,
    first_sent: Duration,
    last_sent: Duration,
}

impl<M: Machine, F: Flush<M>, S: Socket> EventLoop<M, F, S> {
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
        mut io: Io<F, S>,
        seed: u64,
    ) -> Result<Self, Stop> {
        let (mut runner, sealed) = Runner::boot_unchecked(machine, me, durable.clone(), seed);
        if let Some(recorder) = &mut io.recorder {
            let recorded = recorder.boot::<M>(durable, runner.outcomes());
            recorded.map_err(Stop::Recording)?;
            runner.keep_inputs();
        }
        // The check comes last, so that a recording includes a boot that violates the invariant.
        runner.check_invariant()?;
        let mut event_loop = Self {
            runner,
            io,
            is_heartbeat: |_| false,
            heartbeats: BTreeMap::new(),
        };
        event_loop.submit(sealed)?;
        Ok(event_loop)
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
        if let Some(recorder) = &mut self.io.recorder {
            let inputs = self.runner.take_inputs();
            let recorded = recorder.inputs(now, inputs, self.runner.outcomes());
            recorded.map_err(Stop::Recording)?;
        }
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
        for (to, heartbeat) in &mut self.heartbeats {
            if heartbeat.last_sent + REPEAT <= now && now < heartbeat.first_sent + REPEAT_MAX {
                heartbeat.last_sent = now;
                self.io.transport.send_heartbeat(*to, &heartbeat.message);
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
        let sealed = self.runner.restart(now);
        if let Some(recorder) = &mut self.io.recorder {
            let recorded = recorder.boot::<M>(durable, self.runner.outcomes());
            recorded.map_err(Stop::Recording)?;
        }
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
    pub fn io(&self) -> &Io<F, S> {
        &self.io
    }

    /// The node's transport, disk and recorder, for changing them.
    pub fn io_mut(&mut self) -> &mut Io<F, S> {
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
        if let Some(recorder) = &mut self.io.recorder {
            recorder.outputs(now, &outputs).map_err(Stop::Recording)?;
        }
        let mut events = Vec::new();
        for effect in self.runner.release(outputs) {
            match effect {
                Effect::Send { to, message } if (self.is_heartbeat)(&message) => {
                    self.io.transport.send_heartbeat(to, &message);
                    let heartbeat = Heartbeat {
                        message,
                        first_sent: now,
                        last_sent: now,
                    };
                    self.heartbeats.insert(to, heartbeat);
                }
                Effect::Send { to, message } => self.io.transport.send(to, &message),
                Effect::Event(event) => {
                    self.io.transport.counters.events.count(&event);
                    // Events may hold the keys and values of clients, so they are logged only at
                    // the debug level.
                    tracing::debug!(
                        target: "quorate_runtime::events",
                        node = %self.node_id(),
                        event = type_of(&event),
                        "{event:?}"
                    );
                    events.push(event);
                }
            }
        }
        self.io.transport.flush();
        Ok(events)
    }
}
