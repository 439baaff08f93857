//! A node without I/O: a machine, its state and its timers, advanced batch by batch.
//!
//! This module uses no clock, socket or file. Time is an argument, counted from the boot, and timer
//! delays and the machine's random choices are drawn from a seed. So the same seed, inputs and
//! times give the same outputs, whether a socket or a simulator delivers the inputs.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::ops::Range;
use std::time::Duration;

use crate::InvariantBudget;
use crate::statistics::Histogram;
use quorate_machine::{Coins, Input, Machine, NodeId, Outbox, Output, Sealed, State, Step, handle};

/// The maximum number of queued messages from a node to itself. Further ones are dropped, which is
/// safe because any message may be lost.
pub const SELF_MESSAGES_MAX: usize = 1024;
/// The maximum number of timers that fire in one batch, so that timers without delay do not starve
/// other inputs.
const TIMERS_PER_BATCH_MAX: usize = 64;

/// A running machine with its state and its timers. The caller does all I/O.
#[derive(Debug)]
pub struct Runner<M: Machine> {
    machine: M,
    me: NodeId,
    state: State<M>,
    /// True from the start of a batch until it has passed the invariant. Steps change the state in
    /// place, so a batch that panics or violates the invariant leaves a state that nothing may use.
    is_spoilt: bool,
    timers: Timers<M::Timer>,
    self_messages: VecDeque<M::Message>,
    delays: Random,
    /// Seeds the coins of each boot and batch. This stream is separate from `delays`, so that the
    /// delays do not depend on the number of batches.
    coin_seeds: Random,
    outcomes: Vec<usize>,
    recorded_inputs: Option<Vec<Input<M>>>,
    timer_lateness: Histogram,
    interceptor: Option<Box<dyn Interceptor<M>>>,
    /// Without a budget, the invariant is checked after every batch.
    invariant_budget: Option<InvariantBudget>,
    /// The durable state before the latest batch, until that batch has been checked.
    unchecked_since: Option<M::Durable>,
}

/// A layer between a runner and its machine, by which a simulator watches the machine's steps or
/// seeds a bug into them. A deployed node has none.
pub trait Interceptor<M: Machine>: fmt::Debug + Send + Sync {
    /// Takes a step in place of the machine's handler. `out` must decide the machine's choices, or
    /// a recording cannot be replayed.
    fn handle(&mut self, machine: &M, state: &mut State<M>, input: Input<M>, out: &mut Outbox<M>);

    /// The delay of a timer that is set at the time `now`, in place of [`Machine::delay`].
    fn delay(&mut self, machine: &M, timer: &M::Timer, now: Duration) -> Range<Duration>;
}

/// An output that is ready to leave the node, because the state that it depends on is durable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect<M: Machine> {
    /// A message to another node.
    Send {
        /// The receiver.
        to: NodeId,
        /// The content, which the caller has yet to encode and send.
        message: M::Message,
    },
    /// An event for observers, such as a reply to a client.
    Event(M::Event),
}

/// The error when a machine reaches a state in which [`Machine::holds`] is false. Nothing of the
/// batch was persisted or sent, and the node must stop.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[error("{}", remedy.as_deref().unwrap_or(MISTAKE))]
pub struct InvariantViolation {
    /// `Debug` output of the machine and the violating state.
    pub state: String,
    /// The machine's [advice](Machine::remedy), unless the cause is a bug in the protocol.
    pub remedy: Option<String>,
}

/// Leaves out the state, which may hold clients' data: a `main` that fails prints this text.
impl fmt::Debug for InvariantViolation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")
    }
}

const MISTAKE: &str = "a local invariant is violated, which is a mistake in the protocol: please \
    report it with the state, which is logged at the level debug";

impl<M: Machine> Runner<M> {
    /// Boots the node from the durable state on its disk. Returns the runner and the batch that
    /// booting produced. As with any batch, persist it, and then hand its outputs to
    /// [`Runner::release`].
    ///
    /// # Errors
    ///
    /// If the invariant is violated from the start.
    pub fn boot(
        machine: M,
        me: NodeId,
        durable: M::Durable,
        seed: u64,
    ) -> Result<(Self, Sealed<M>), InvariantViolation> {
        let (runner, sealed) = Self::boot_unchecked(machine, me, durable, seed);
        runner.check_invariant()?;
        Ok((runner, sealed))
    }

    /// As [`Runner::boot`], but leaves [`Runner::check_invariant`] to the caller.
    pub(crate) fn boot_unchecked(
        machine: M,
        me: NodeId,
        durable: M::Durable,
        seed: u64,
    ) -> (Self, Sealed<M>) {
        let mut coin_seeds = Random(!seed);
        let coins = Coins::seeded(coin_seeds.next());
        let Step { state, sealed } = coins.boot(&machine, durable);
        let mut runner = Self {
            machine,
            me,
            state,
            is_spoilt: false,
            timers: Timers::default(),
            self_messages: VecDeque::new(),
            delays: Random(seed),
            coin_seeds,
            outcomes: coins.outcomes(),
            recorded_inputs: None,
            timer_lateness: Histogram::default(),
            interceptor: None,
            invariant_budget: None,
            unchecked_since: None,
        };
        runner.set_timers(Duration::ZERO, &sealed);
        (runner, sealed)
    }

    /// Checks the whole state, whatever that costs.
    pub(crate) fn check_invariant(&self) -> Result<(), InvariantViolation> {
        if self.machine.holds(&self.state) {
            Ok(())
        } else {
            Err(self.violation())
        }
    }

    /// From now on, checks the invariant only as often as `budget` allows. This is for a deployed
    /// node. In a simulation or a replay, a violation must be found at the same step every time.
    pub fn set_invariant_budget(&mut self, budget: InvariantBudget) {
        self.invariant_budget = Some(budget);
    }

    /// Passes all later steps through `interceptor`.
    pub(crate) fn intercept(&mut self, interceptor: Box<dyn Interceptor<M>>) {
        self.interceptor = Some(interceptor);
    }

    /// Boots again from the durable state, at the time `now`.
    pub(crate) fn restart(&mut self, now: Duration) -> Result<Sealed<M>, InvariantViolation> {
        if self.is_spoilt {
            return Err(self.violation());
        }
        let coins = Coins::seeded(self.coin_seeds.next());
        let Step { state, sealed } = coins.boot(&self.machine, self.state.durable.clone());
        self.outcomes = coins.outcomes();
        self.state = state;
        self.timers = Timers::default();
        self.self_messages.clear();
        self.set_timers(now, &sealed);
        Ok(sealed)
    }

    /// The id of the node that the machine runs as. Messages to this id never leave the runner.
    pub fn id(&self) -> NodeId {
        self.me
    }

    /// The protocol's handlers and settings. The state that they change is in [`Self::state`].
    pub fn machine(&self) -> &M {
        &self.machine
    }

    /// The state in memory, which may be ahead of the disk.
    pub fn state(&self) -> &State<M> {
        &self.state
    }

    /// Returns the time at which the next batch is due: the earliest deadline of a timer or of a
    /// postponed check of the invariant, or zero if the node has queued a message to itself.
    /// Returns `None` if nothing is scheduled.
    pub fn wakes_at(&self) -> Option<Duration> {
        if self.self_messages.is_empty() {
            let postponed = self
                .unchecked_since
                .as_ref()
                .and(self.invariant_budget.as_ref());
            let check = postponed.map(InvariantBudget::next_check);
            self.timers.next().into_iter().chain(check).min()
        } else {
            Some(Duration::ZERO)
        }
    }

    /// Delays between a timer's deadline and the batch in which it fired.
    pub(crate) fn timer_lateness(&self) -> &Histogram {
        &self.timer_lateness
    }

    /// Keeps the inputs of each batch from now on, for [`Runner::take_inputs`].
    pub(crate) fn keep_inputs(&mut self) {
        self.recorded_inputs = Some(Vec::new());
    }

    /// The inputs since the last call, in the order of the steps; empty unless
    /// [`Runner::keep_inputs`] was called.
    pub(crate) fn take_inputs(&mut self) -> Vec<Input<M>> {
        self.recorded_inputs
            .as_mut()
            .map(std::mem::take)
            .unwrap_or_default()
    }

    /// The outcomes of the machine's random choices in the latest boot or batch, in order.
    pub(crate) fn outcomes(&self) -> &[usize] {
        &self.outcomes
    }

    /// Runs one batch: first the timers that are due, then the node's messages to itself, then
    /// `inputs`. Each of these is one step. The outputs of all steps are sealed together, which
    /// means that they are held back until one write has made the batch durable. Returns `None` if
    /// there was nothing to do.
    ///
    /// The next batch need not wait for the disk: timers are set at once ([`Sealed::timers`]), and
    /// all other outputs stay sealed until their batch is durable.
    ///
    /// # Errors
    ///
    /// If the machine violated its own invariant, or an earlier batch did so or panicked. The node
    /// must then stop. No change and no output of the batch that fails ever leaves the runner. With
    /// a [budget](Self::set_invariant_budget), the violation may stem from an earlier batch.
    pub fn run_batch(
        &mut self,
        now: Duration,
        inputs: impl IntoIterator<Item = Input<M>>,
    ) -> Result<Option<Sealed<M>>, InvariantViolation> {
        if std::mem::replace(&mut self.is_spoilt, true) {
            return Err(self.violation());
        }
        let before = self.state.durable.clone();
        let mut batch = None;
        let coins = Coins::seeded(self.coin_seeds.next());
        for _ in 0..TIMERS_PER_BATCH_MAX {
            let Some((due, timer)) = self.timers.pop_due(now) else {
                break;
            };
            self.timer_lateness.time(now.saturating_sub(due));
            self.step(now, Input::Timer(timer), &coins, &mut batch);
        }
        let from = self.me;
        for message in std::mem::take(&mut self.self_messages) {
            self.step(now, Input::Message { from, message }, &coins, &mut batch);
        }
        for input in inputs {
            self.step(now, input, &coins, &mut batch);
        }
        self.outcomes = coins.outcomes();
        if batch.is_some() {
            self.unchecked_since = Some(before);
        }
        if self.finds_violation(now) {
            return Err(self.violation());
        }
        self.is_spoilt = false;
        Ok(batch)
    }

    /// Checks the latest batch, unless that is done or has to wait for the budget.
    fn finds_violation(&mut self, now: Duration) -> bool {
        let Some(before) = &self.unchecked_since else {
            return false;
        };
        let holds = || self.machine.still_holds(before, &self.state);
        let verdict = match &mut self.invariant_budget {
            Some(budget) if self.machine.remedy(&self.state).is_none() => budget.spend(now, &holds),
            // A remedy means that there is a known reason to stop, such as a command that this
            // version cannot read. Nothing of such a batch may be stored.
            Some(_) | None => Some(holds()),
        };
        if verdict.is_some() {
            self.unchecked_since = None;
        }
        verdict == Some(false)
    }

    fn step(
        &mut self,
        now: Duration,
        input: Input<M>,
        coins: &Coins,
        batch: &mut Option<Sealed<M>>,
    ) {
        if let Some(recorded_inputs) = &mut self.recorded_inputs {
            recorded_inputs.push(input.clone());
        }
        let sealed = coins.step_with(&mut self.state, |state, out| match &mut self.interceptor {
            None => handle(&self.machine, state, input, out),
            Some(interceptor) => interceptor.handle(&self.machine, state, input, out),
        });
        self.set_timers(now, &sealed);
        match batch {
            Some(batch) => batch.join(sealed),
            None => *batch = Some(sealed),
        }
    }

    fn set_timers(&mut self, now: Duration, sealed: &Sealed<M>) {
        for output in sealed.timers() {
            match output {
                Output::SetTimer(timer) => {
                    let range = match &mut self.interceptor {
                        None => self.machine.delay(timer),
                        Some(interceptor) => interceptor.delay(&self.machine, timer, now),
                    };
                    let delay = self.delays.within(range);
                    self.timers.set(timer.clone(), now.saturating_add(delay));
                }
                Output::CancelTimer(timer) => self.timers.cancel(timer),
                // Messages and events stay sealed until the batch is durable.
                Output::Send { .. } | Output::Event(_) => {}
            }
        }
    }

    /// Releases the outputs of batches that are now durable. Queues the node's messages to itself,
    /// and returns the other messages and the events in order.
    pub fn release(&mut self, outputs: Vec<Output<M>>) -> Vec<Effect<M>> {
        let mut effects = Vec::with_capacity(outputs.len());
        for output in outputs {
            match output {
                Output::Send { to, message } if to == self.me => {
                    if self.self_messages.len() < SELF_MESSAGES_MAX {
                        self.self_messages.push_back(message);
                    }
                }
                Output::Send { to, message } => effects.push(Effect::Send { to, message }),
                Output::Event(event) => effects.push(Effect::Event(event)),
                // Timers were already set or cancelled when the step ran.
                Output::SetTimer(_) | Output::CancelTimer(_) => {}
            }
        }
        effects
    }

    fn violation(&self) -> InvariantViolation {
        let remedy = self.machine.remedy(&self.state);
        let state = format!("{:?} {:?}", self.machine, self.state);
        // The state holds the keys and values of clients, so it is logged only at the debug level.
        tracing::debug!(node = %self.me, event = "invariant_violated", "{state}");
        InvariantViolation { state, remedy }
    }
}

/// The timers that are set, with their deadlines.
#[derive(Clone, Debug)]
struct Timers<T> {
    deadlines: BTreeMap<T, Duration>,
    order: BTreeSet<(Duration, T)>,
}

impl<T> Default for Timers<T> {
    fn default() -> Self {
        Self {
            deadlines: BTreeMap::new(),
            order: BTreeSet::new(),
        }
    }
}

impl<T: Clone + Ord> Timers<T> {
    fn next(&self) -> Option<Duration> {
        self.order.first().map(|(deadline, _)| *deadline)
    }

    /// Sets a timer. If the timer is already set, its deadline is replaced.
    fn set(&mut self, timer: T, deadline: Duration) {
        self.cancel(&timer);
        self.deadlines.insert(timer.clone(), deadline);
        self.order.insert((deadline, timer));
    }

    fn cancel(&mut self, timer: &T) {
        if let Some((timer, deadline)) = self.deadlines.remove_entry(timer) {
            self.order.remove(&(deadline, timer));
        }
    }

    /// Removes the timer with the earliest deadline, if that has passed.
    fn pop_due(&mut self, now: Duration) -> Option<(Duration, T)> {
        if self.next()? > now {
            return None;
        }
        let (due, timer) = self.order.pop_first()?;
        self.deadlines.remove(&timer);
        Some((due, timer))
    }
}

/// Splitmix64 (Steele, Lea, Flood, *Fast Splittable Pseudorandom Number Generators*, OOPSLA 2014).
/// It draws timer delays and the seeds of [`Coins`], for which its quality suffices.
#[derive(Clone, Debug)]
struct Random(u64);

impl Random {
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    /// A uniform draw from the range, or its start if it is empty.
    fn within(&mut self, range: Range<Duration>) -> Duration {
        let width = range.end.saturating_sub(range.start).as_nanos();
        let width = u64::try_from(width).unwrap_or(u64::MAX);
        let drawn = (u128::from(self.next()) * u128::from(width)) >> 64;
        let drawn = u64::try_from(drawn).unwrap_or(u64::MAX);
        range.start.saturating_add(Duration::from_nanos(drawn))
    }
}
