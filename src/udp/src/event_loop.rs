//! The event loop: take the inputs that are ready, step the machine, flush once, send.
//!
//! One such iteration is a *turn*, and a machine needs nothing more from its host. The loop reaches
//! the network, the disk and the clock through traits, so a simulator runs the same code as a
//! deployed node.

use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;
use std::{io, mem, thread};

use quorate_journal::{Journal, JournalError};
use quorate_machine::encoding::Unencodable;
use quorate_machine::{
    Coins, Durable, Input, Machine, NodeId, Output, Sealed, State, Step, handle,
};

use crate::callers::Callers;
use crate::clock::Clock;
use crate::companion::Turn;
use crate::deadlines::Deadlines;
use crate::network::guarded::Guarded;
use crate::network::{Network, Statistics, Transport};
use crate::rollback_guard;

/// A node drops its messages to itself beyond this number in one turn, as a network might.
const OWN_MESSAGES_MAX: usize = 4096;
/// A check of the invariant that takes no longer than this is made in every turn.
const CHEAP_CHECK: Duration = Duration::from_micros(20);
/// The time between two checks that the journal is in its place. An idle node would otherwise
/// report that it is healthy, although its next write will stop it.
const JOURNAL_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// A node that is told to stop gives up waiting for its [machine](Machine::stop_timer) and for its
/// client requests if it has answered none for this time.
const STOP_PATIENCE: Duration = Duration::from_secs(1);

/// Everything outside the machine: the network, the disk, the time and the randomness.
pub struct Io<M: Machine> {
    /// Carries the messages.
    pub transport: Box<dyn Transport>,
    /// The open journal.
    pub journal: Journal<M::Durable>,
    /// The state that was recovered from `journal`.
    pub durable: M::Durable,
    /// Drives the timers, and the timeouts of client requests.
    pub clock: Box<dyn Clock>,
    /// Decides the delays of timers, the machine's random choices and the ids of client requests.
    /// It also names this start to the peers, so it must differ between nodes and between starts.
    pub seed: u64,
}

/// The reason why a node stopped by itself. Nothing of its last turn was sent, so it can safely be
/// started again from its journal.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Stop {
    /// A write or a flush of the journal failed.
    #[error(transparent)]
    Disk(Arc<JournalError>),
    /// The socket failed.
    #[error("the socket failed: {0}")]
    Socket(Arc<io::Error>),
    /// This peer has heard from the node in a state that the node's directory does not have.
    #[error(
        "its directory is an older copy: {0} has heard from it in a later start, or after the copy \
         was taken. It has forgotten what it acknowledged, so put its latest directory back, or \
         treat it as a lost disk. If this is the latest one, then a copy has run meanwhile and has \
         answered {0}, so neither directory is complete, and the disk counts as lost. To go back \
         to a backup, restore all nodes"
    )]
    RolledBack(NodeId),
    /// The machine sent a message that no node could read back.
    #[error("a message cannot be sent: {0}")]
    Unencodable(Unencodable),
    /// [`Machine::holds`] is false.
    #[error("the node's invariant is violated, which is a bug in the protocol")]
    Invariant,
    /// The machine cannot go on, and gives this [advice](Machine::remedy).
    #[error("{0}")]
    Remedy(String),
    /// A handler panicked with this message.
    #[error("the machine panicked: {0}")]
    Panic(String),
}

/// A running node. [`Deployment::start`](crate::Deployment::start) runs it on a thread, and a
/// simulator calls [`EventLoop::turn`] itself.
pub struct EventLoop<M: Machine> {
    machine: M,
    /// Between two turns, the journal holds the durable part of this state.
    state: State<M>,
    journal: Journal<M::Durable>,
    network: Network,
    callers: Callers<M>,
    clock: Box<dyn Clock>,
    random: fastrand::Rng,
    timers: Deadlines<M::Timer>,
    own_messages: Vec<Input<M>>,
    last_check: Check<M::Durable>,
    next_journal_check: Duration,
    companion_due_at: Option<Duration>,
}

/// A check of the invariant that has passed.
struct Check<D> {
    durable: D,
    took: Duration,
    next_at: Duration,
}

impl<M: Machine> EventLoop<M> {
    /// Boots the machine from the recovered state. Booting is a step like any other.
    pub(crate) fn boot(
        machine: M,
        id: NodeId,
        io: Io<M>,
        guard: Guarded,
        callers: Callers<M>,
    ) -> Result<Self, Stop> {
        let mut random = fastrand::Rng::with_seed(io.seed);
        let Step { state, sealed } = Coins::seeded(random.u64(..)).boot(&machine, io.durable);
        check_remedy(&machine, &state)?;
        if !machine.holds(&state) {
            return Err(Stop::Invariant);
        }
        let mut node = Self {
            last_check: Check {
                durable: state.durable.clone(),
                took: Duration::ZERO,
                next_at: Duration::ZERO,
            },
            machine,
            state,
            journal: io.journal,
            network: Network::new(id, io.transport, guard),
            callers,
            clock: io.clock,
            random,
            timers: Deadlines::default(),
            own_messages: Vec::new(),
            next_journal_check: Duration::ZERO,
            companion_due_at: None,
        };
        node.journal.set_codec(M::CODEC);
        node.flush_and_send(Some(sealed))?;
        Ok(node)
    }

    /// Takes turns until the handle stops the node, or a turn fails.
    pub(crate) fn run(&mut self) -> Result<(), Stop> {
        while !self.callers.wants_stop() {
            self.turn()?;
            self.wait_until(self.next_turn())?;
        }
        self.prepare_stop()?;
        let stop = Input::Call(rollback_guard::Call::Stop);
        self.network.guard.step(stop);
        self.flush_and_send(None)?;
        self.journal.close().map_err(disk_failed)
    }

    /// Takes turns, each followed by the machine's [stop timer](Machine::stop_timer), until the
    /// machine is ready to stop and all client requests are answered, or the time is up.
    fn prepare_stop(&mut self) -> Result<(), Stop> {
        let mut deadline = self.clock.now() + STOP_PATIENCE;
        loop {
            let unanswered = self.callers.unanswered();
            self.turn()?;
            let is_ready = catch_panic(|| self.fire_stop_timer()).map_err(Stop::Panic)??;
            let now = self.clock.now();
            match self.callers.unanswered() {
                0 if is_ready => return Ok(()),
                count if count < unanswered => deadline = now + STOP_PATIENCE,
                _ if now >= deadline => return Ok(()),
                _ => {}
            }
            self.wait_until(self.next_turn().into_iter().chain([deadline]).min())?;
        }
    }

    /// Returns true if the machine is then ready to stop.
    fn fire_stop_timer(&mut self) -> Result<bool, Stop> {
        if let Some(timer) = self.machine.stop_timer(&self.state) {
            let step = self.step(vec![Input::Timer(timer)]);
            self.check_invariant()?;
            self.flush_and_send(Some(step))?;
            self.callers.end_turn(&self.state);
        }
        Ok(self.machine.stop_timer(&self.state).is_none())
    }

    fn wait_until(&mut self, deadline: Option<Duration>) -> Result<(), Stop> {
        let timeout = deadline.map(|at| at.saturating_sub(self.clock.now()));
        self.network.wait(timeout).map_err(socket_failed)
    }

    /// Handles all inputs that are ready, with at most one flush. Blocks only for the disk.
    ///
    /// # Errors
    ///
    /// If the node must stop. Its state in memory is then unusable, so drop the loop.
    pub fn turn(&mut self) -> Result<(), Stop> {
        catch_panic(|| {
            let inputs = self.take_inputs()?;
            // The clock is read after the inputs were taken, and the timers go first. So however
            // long the process was paused, a lease expires before any read that arrived after its
            // end. An inspection is such a read, but waits for the flush only if a timer is due.
            let now = self.clock.now();
            if self.timers.earliest().is_none_or(|at| now < at) {
                self.inspect();
            }
            if self.next_journal_check <= now {
                self.next_journal_check = now + JOURNAL_CHECK_INTERVAL;
                self.journal.check().map_err(disk_failed)?;
            }
            self.network.guard.fire_timers(now);
            let batch = self.step_all(inputs, now);
            if batch.is_some() {
                self.check_invariant()?;
            }
            self.flush_and_send(batch)?;
            self.callers.end_turn(&self.state);
            self.inspect();
            Ok(())
        })
        .map_err(Stop::Panic)?
    }

    /// The time of the clock at which a turn is due, even if no message or client request arrives
    /// before.
    pub fn next_turn(&self) -> Option<Duration> {
        let deadlines = [
            self.timers.earliest(),
            self.callers.next_deadline(),
            self.network.guard.next_deadline(),
            self.companion_due_at,
            (!self.own_messages.is_empty()).then_some(Duration::ZERO),
        ];
        deadlines.into_iter().flatten().min()
    }

    /// The state after the last turn.
    pub fn state(&self) -> &State<M> {
        &self.state
    }

    /// The timers that are set, in their own order.
    pub fn timers(&self) -> impl Iterator<Item = &M::Timer> {
        self.timers.keys()
    }

    fn take_inputs(&mut self) -> Result<Vec<Input<M>>, Stop> {
        let mut inputs = mem::take(&mut self.own_messages);
        let mut deliver = |from, bytes: &[u8]| {
            // A `Deserialize` that panics must not let a stray datagram stop the node.
            let decoded = catch_panic(|| M::CODEC.decode(bytes))?;
            let message = decoded.map_err(|error| error.to_string())?;
            inputs.push(Input::Message { from, message });
            Ok(())
        };
        self.network.receive(&mut deliver).map_err(socket_failed)?;
        if let Some(peer) = self.network.guard.refused_by() {
            return Err(Stop::RolledBack(peer));
        }

        let now = self.clock.now();
        let calls = self.callers.take_calls(&self.machine, &self.state, now);
        inputs.extend(calls.into_iter().map(Input::Call));
        Ok(inputs)
    }

    /// Shows the state to the callers that have asked for it.
    fn inspect(&mut self) {
        for look in self.callers.take_inspections() {
            let statistics = Statistics {
                journal: self.journal.statistics(),
                ..self.network.statistics()
            };
            look(Ok((&self.machine, &self.state, statistics)));
        }
    }

    /// Steps through the timers that are due, and then through `inputs`.
    fn step_all(&mut self, inputs: Vec<Input<M>>, now: Duration) -> Option<Sealed<M>> {
        let mut steps = Vec::new();
        // One timer at a time, because its handler may cancel the next one.
        while let Some(timer) = self.timers.pop_due(now) {
            steps.push(self.step(vec![Input::Timer(timer)]));
        }
        if !inputs.is_empty() {
            steps.push(self.step(inputs));
        }
        steps.into_iter().reduce(|mut batch, later| {
            batch.join(later);
            batch
        })
    }

    fn step(&mut self, inputs: Vec<Input<M>>) -> Sealed<M> {
        let coins = Coins::seeded(self.random.u64(..));
        let sealed = coins.step_with(&mut self.state, |state, out| {
            for input in inputs {
                handle(&self.machine, state, input, out);
            }
        });
        // A timer that is set again loses its deadline now, and gets the new one after the flush.
        for output in sealed.timers() {
            if let Output::SetTimer(timer) | Output::CancelTimer(timer) = output {
                self.timers.cancel(timer);
            }
        }
        sealed
    }

    /// Checks the state before it is stored. An invariant may walk the whole state, so an expensive
    /// one is skipped for as long as it takes to keep it within about 1% of the node's time.
    fn check_invariant(&mut self) -> Result<(), Stop> {
        check_remedy(&self.machine, &self.state)?;
        let began = self.clock.now();
        if began < self.last_check.next_at {
            return Ok(());
        }
        if !self
            .machine
            .still_holds(&self.last_check.durable, &self.state)
        {
            return Err(Stop::Invariant);
        }
        let took = self.clock.now().saturating_sub(began);
        // A single slow check may only mean that the thread was descheduled.
        let cost = took.min(self.last_check.took).saturating_sub(CHEAP_CHECK);
        let check = Check {
            durable: self.state.durable.clone(),
            took,
            next_at: began + cost * 100,
        };
        let older = mem::replace(&mut self.last_check, check).durable;
        // A state that has arrived in pieces replaces one that takes long to free.
        if older.needs_journal() && !self.state.durable.needs_journal() {
            let _ = thread::Builder::new().spawn(move || drop(older));
        }
        Ok(())
    }

    /// Commits the machine's `changes` and those of the guard against rollbacks, in one flush.
    fn commit(&mut self, changes: &[<M::Durable as Durable>::Change]) -> Result<(), Stop> {
        let guard = &mut self.network.guard;
        if !changes.is_empty() {
            // A resumed snapshot of this process draws the same number again, but at another time.
            let nonce = self.random.u64(..) ^ u64::from(self.clock.now().subsec_nanos());
            guard.step(Input::Call(rollback_guard::Call::Write { nonce }));
        }
        guard.add_to(&mut self.journal);
        let committed = self.journal.commit(changes, &self.state.durable);
        committed.map_err(disk_failed)
    }

    /// Makes a batch durable, and only then carries out its outputs. [`Sealed`] yields them in no
    /// other order.
    fn flush_and_send(&mut self, batch: Option<Sealed<M>>) -> Result<(), Stop> {
        if batch.as_ref().is_none_or(Sealed::is_clean) {
            self.commit(&[])?;
        }
        let Some(batch) = batch else {
            let now = self.clock.now();
            self.network.release(now);
            self.run_companion(&[], now)?;
            self.network.flush();
            return Ok(());
        };
        let outputs = batch.persist(|changes| self.commit(changes))?;

        // Timers start after the flush, so that a slow disk does not use up a timeout before the
        // request has even left.
        let now = self.clock.now();
        let from = self.network.id();
        let mut messages = Vec::new();
        let mut events = Vec::new();
        for output in outputs {
            match output {
                Output::Send { to, message } if to != from => messages.push((to, message)),
                Output::Send { message, .. } => {
                    self.own_messages.push(Input::Message { from, message });
                }
                Output::SetTimer(timer) => {
                    let delay = draw(self.machine.delay(&timer), &mut self.random);
                    self.timers.set(timer, now.saturating_add(delay));
                }
                Output::CancelTimer(timer) => self.timers.cancel(&timer),
                Output::Event(event) => events.push(event),
            }
        }
        self.own_messages.truncate(OWN_MESSAGES_MAX);

        // A broadcast is encoded once. Nothing is sent until every message has its encoding.
        let mut encoded = Vec::new();
        for copies in messages.chunk_by(|(_, one), (_, next)| one == next) {
            let (_, message) = &copies[0];
            encoded.push((copies, M::CODEC.encode(message).map_err(Stop::Unencodable)?));
        }
        self.network.release(now);
        for (copies, bytes) in encoded {
            for (to, _) in copies {
                self.network.send(*to, &bytes, now);
            }
        }
        self.run_companion(&events, now)?;
        self.network.flush();
        self.callers.publish(&self.state, events, now);
        Ok(())
    }

    fn run_companion(&mut self, events: &[M::Event], now: Duration) -> Result<(), Stop> {
        let received = mem::take(&mut self.network.for_companion);
        if let Some(companion) = &mut self.callers.companion {
            let due_at = companion(Turn {
                now,
                state: &self.state,
                events,
                received,
                send: &mut |peer, message| self.network.send_to_companion(peer, message),
                call: &mut |call| self.own_messages.push(Input::Call(call)),
            });
            self.companion_due_at = Some(due_at.map_err(Stop::Remedy)?);
        }
        Ok(())
    }
}

/// A uniformly random delay from `range`, or its start if it is empty.
fn draw(range: Range<Duration>, random: &mut fastrand::Rng) -> Duration {
    let width = range.end.saturating_sub(range.start).as_nanos();
    let nanos = random.u64(..u64::try_from(width).unwrap_or(u64::MAX).max(1));
    range.start.saturating_add(Duration::from_nanos(nanos))
}

fn check_remedy<M: Machine>(machine: &M, state: &State<M>) -> Result<(), Stop> {
    machine.remedy(state).map(Stop::Remedy).map_or(Ok(()), Err)
}

fn disk_failed(error: JournalError) -> Stop {
    Stop::Disk(Arc::new(error))
}

fn socket_failed(error: io::Error) -> Stop {
    Stop::Socket(Arc::new(error))
}

/// Runs code that a user wrote. The error is the message of its panic.
pub(crate) fn catch_panic<T>(code: impl FnOnce() -> T) -> Result<T, String> {
    catch_unwind(AssertUnwindSafe(code)).map_err(|panic| {
        let formatted = panic.downcast_ref::<String>().map(String::as_str);
        let literal = panic.downcast_ref::<&str>().copied();
        formatted.or(literal).unwrap_or("no message").into()
    })
}
