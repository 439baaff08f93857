//! Machines with clocks, for protocols whose safety rests on time, such as leases.
//!
//! In a [`World`](crate::world::World) any timer that is set may fire at any time. Here each node
//! has a clock as well, which ticks whenever the search lets it, and a *timed* timer fires after a
//! number of ticks, given by its [`Timing`]. Clocks run at any relative speed: a bound on their
//! drift is an assumption, which the ghost keeps track of.
//!
//! The state holds the ticks left until each timer fires, not the time, so the state space stays
//! finite. A clock ticks only while some timer is counting down, and stops when a timer must fire.
//!
//! [`Timed`] gives each node of a world a clock of its own. A model with a common clock holds
//! several [`TimedNode`]s in one machine, ticks them together, and adds the network that it
//! assumes.

use std::convert::Infallible;
use std::fmt;
use std::hash::Hash;
use std::ops::Range;
use std::time::Duration;

use quorate_machine::{
    Durable, Element, Input, Machine, Map, NodeId, Outbox, Output, State, Step, Value, boot, step,
};
use serde::{Deserialize, Serialize};

/// Says which timers of a machine are timed, and after how many ticks they fire.
pub trait Timing<M: Machine>: Clone + fmt::Debug + Eq + Hash + Send + Sync + 'static {
    /// The duration of one tick in a recovery, where ticks are scheduled among the untimed timers.
    const TICK: Duration = Duration::from_millis(1);

    /// The range of ticks after which `timer` fires. Returns `None` for an untimed timer, which may
    /// fire at any time.
    fn count(&self, machine: &M, timer: &M::Timer) -> Option<Count>;

    /// Whether the machine emits [`TimedEvent::Started`] and [`TimedEvent::Stopped`] for `timer`.
    fn is_observed(&self, timer: &M::Timer) -> bool {
        let _ = timer;
        false
    }
}

/// A range of ticks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Count {
    /// The ticks after which the timer may fire.
    pub least: u64,
    /// The ticks after which the timer must fire. `None` if it may wait forever.
    pub most: Option<u64>,
}

/// Counts every timer down by one tick.
fn tick<T: Value>(timers: &mut Map<T, Count>) {
    let less = |count: &Count| Count {
        least: count.least.saturating_sub(1),
        most: count.most.map(|most| most.saturating_sub(1)),
    };
    let left = timers
        .iter()
        .map(|(timer, count)| (timer.clone(), less(count)));
    *timers = left.collect();
}

/// A node under a common clock. Its timers count one tick for each millisecond of
/// [`Machine::delay`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(bound(deserialize = "D: Value, V: Value, T: Value"))]
pub struct TimedNode<D, V, T: Element + Ord> {
    /// The durable state of the machine.
    pub durable: D,
    /// The volatile state of the machine.
    pub volatile: V,
    /// The ticks left, by timer.
    pub timers: Map<T, Count>,
}

impl<D: Durable, V: Value, T: Value> TimedNode<D, V, T> {
    /// Boots a node. Returns it and its outputs.
    pub fn boot<M>(machine: &M, durable: D) -> (Self, Vec<Output<M>>)
    where
        M: Machine<Durable = D, Volatile = V, Timer = T>,
    {
        Self::after(machine, Map::new(), boot(machine, durable))
    }

    /// Handles an input. Returns the next node and its outputs.
    pub fn step<M>(&self, machine: &M, input: Input<M>) -> (Self, Vec<Output<M>>)
    where
        M: Machine<Durable = D, Volatile = V, Timer = T>,
    {
        let mut timers = self.timers.clone();
        if let Input::Timer(timer) = &input {
            timers.remove(timer);
        }
        Self::after(machine, timers, step(machine, self.state(), input))
    }

    /// The state of the machine.
    pub fn state<M: Machine<Durable = D, Volatile = V>>(&self) -> State<M> {
        let (durable, volatile) = (self.durable.clone(), self.volatile.clone());
        State { durable, volatile }
    }

    /// Counts every timer down by one tick.
    pub fn tick(&mut self) {
        tick(&mut self.timers);
    }

    fn after<M>(machine: &M, mut timers: Map<T, Count>, step: Step<M>) -> (Self, Vec<Output<M>>)
    where
        M: Machine<Durable = D, Volatile = V, Timer = T>,
    {
        let Ok(outputs) = step.sealed.persist(|_| Ok::<(), Infallible>(()));
        let ticks = |delay: Duration| u64::try_from(delay.as_millis()).unwrap_or(u64::MAX);
        for output in &outputs {
            if let Output::SetTimer(timer) = output {
                let Range { start, end } = machine.delay(timer);
                let (least, most) = (ticks(start), Some(ticks(end).saturating_sub(1)));
                timers.insert(timer.clone(), Count { least, most });
            } else if let Output::CancelTimer(timer) = output {
                timers.remove(timer);
            }
        }
        let State { durable, volatile } = step.state;
        let node = Self {
            durable,
            volatile,
            timers,
        };
        (node, outputs)
    }
}

/// A machine with a clock.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Timed<M, C> {
    /// The machine.
    pub machine: M,
    /// The timing of the machine's timers.
    pub timing: C,
}

/// A timer of the machine, or a tick of its clock.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum TimedTimer<T> {
    /// The clock ticks.
    Tick,
    /// The timer fires.
    Timer(T),
}

/// An event of the machine, its timers or its clock.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum TimedEvent<E, T> {
    /// The clock ticked.
    Ticked,
    /// The timer was set, or set again.
    Started(T),
    /// The timer fired, or was cancelled.
    Stopped(T),
    /// An event of the machine.
    Event(E),
}

impl<T: fmt::Debug> fmt::Debug for TimedTimer<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tick => write!(f, "Tick"),
            Self::Timer(timer) => timer.fmt(f),
        }
    }
}

impl<E: fmt::Debug, T: fmt::Debug> fmt::Debug for TimedEvent<E, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ticked => write!(f, "Ticked"),
            Self::Started(timer) => write!(f, "Started {timer:?}"),
            Self::Stopped(timer) => write!(f, "Stopped {timer:?}"),
            Self::Event(event) => event.fmt(f),
        }
    }
}

/// The volatile state of the machine, and its timed timers.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(bound(deserialize = "V: Value, T: Value"))]
pub struct TimedMemory<V, T: Element + Ord> {
    /// The volatile state of the machine.
    pub volatile: V,
    /// The ticks left, by timer.
    pub left: Map<T, Count>,
}

impl<M: Machine, C: Timing<M>> Timed<M, C> {
    /// Runs a handler of the machine, and keeps track of its timed timers.
    fn act(
        &self,
        state: &mut State<Self>,
        out: &mut Outbox<Self>,
        act: impl FnOnce(&M, &mut State<M>, &mut Outbox<M>),
    ) {
        let mut inner = State {
            durable: state.durable.clone(),
            volatile: state.volatile.volatile.clone(),
        };
        let mut inner_out = Outbox::default();
        act(&self.machine, &mut inner, &mut inner_out);
        state.durable = inner.durable;
        state.volatile.volatile = inner.volatile;
        self.forward(&mut state.volatile.left, &mut inner_out, out);
    }

    fn forward(
        &self,
        left: &mut Map<M::Timer, Count>,
        inner_out: &mut Outbox<M>,
        out: &mut Outbox<Self>,
    ) {
        for output in inner_out.drain() {
            match output {
                Output::Send { to, message } => out.send(to, message),
                Output::Event(event) => out.emit(TimedEvent::Event(event)),
                Output::SetTimer(timer) => match self.timing.count(&self.machine, &timer) {
                    Some(count) => {
                        left.insert(timer.clone(), count);
                        if self.timing.is_observed(&timer) {
                            out.emit(TimedEvent::Started(timer));
                        }
                    }
                    None => out.set_timer(TimedTimer::Timer(timer)),
                },
                Output::CancelTimer(timer) => {
                    self.stop_counting(left, &timer, out);
                    out.cancel_timer(TimedTimer::Timer(timer));
                }
            }
        }
        Self::set_due_timers(left, out);
    }

    /// Stops counting for `timer`.
    fn stop_counting(
        &self,
        left: &mut Map<M::Timer, Count>,
        timer: &M::Timer,
        out: &mut Outbox<Self>,
    ) {
        if left.remove(timer).is_some() && self.timing.is_observed(timer) {
            out.emit(TimedEvent::Stopped(timer.clone()));
        }
    }

    /// Sets the timed timers that may fire now, and cancels the others. Sets the clock's tick only
    /// if some timer is counting down and none must fire first.
    fn set_due_timers(left: &Map<M::Timer, Count>, out: &mut Outbox<Self>) {
        for (timer, count) in left {
            if count.least == 0 {
                out.set_timer(TimedTimer::Timer(timer.clone()));
            } else {
                out.cancel_timer(TimedTimer::Timer(timer.clone()));
            }
        }
        let counts = |count: &Count| count.least > 0 || count.most.is_some();
        if left.values().any(counts) && left.values().all(|count| count.most != Some(0)) {
            out.set_timer(TimedTimer::Tick);
        } else {
            out.cancel_timer(TimedTimer::Tick);
        }
    }
}

impl<M: Machine, C: Timing<M>> Machine for Timed<M, C> {
    type Call = M::Call;
    type Message = M::Message;
    type Timer = TimedTimer<M::Timer>;
    type Event = TimedEvent<M::Event, M::Timer>;
    type Durable = M::Durable;
    type Volatile = TimedMemory<M::Volatile, M::Timer>;

    fn boot(&self, durable: &mut M::Durable, out: &mut Outbox<Self>) -> Self::Volatile {
        let mut inner_out = Outbox::default();
        let volatile = self.machine.boot(durable, &mut inner_out);
        let mut left = Map::new();
        self.forward(&mut left, &mut inner_out, out);
        TimedMemory { volatile, left }
    }

    fn on_call(&self, state: &mut State<Self>, call: M::Call, out: &mut Outbox<Self>) {
        self.act(state, out, |inner, state, out| {
            inner.on_call(state, call, out);
        });
    }

    fn on_message(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        message: M::Message,
        out: &mut Outbox<Self>,
    ) {
        self.act(state, out, |inner, state, out| {
            inner.on_message(state, from, message, out);
        });
    }

    fn on_timer(&self, state: &mut State<Self>, timer: Self::Timer, out: &mut Outbox<Self>) {
        match timer {
            TimedTimer::Tick => {
                let left = &mut state.volatile.left;
                tick(left);
                out.emit(TimedEvent::Ticked);
                Self::set_due_timers(left, out);
            }
            TimedTimer::Timer(timer) => {
                self.stop_counting(&mut state.volatile.left, &timer, out);
                self.act(state, out, |inner, state, out| {
                    inner.on_timer(state, timer, out);
                });
            }
        }
    }

    fn delay(&self, timer: &Self::Timer) -> Range<Duration> {
        match timer {
            // In recoveries clocks run at equal speed, and timers fire when they are due.
            TimedTimer::Tick => C::TICK..C::TICK + Duration::from_micros(1),
            TimedTimer::Timer(timer) if self.timing.count(&self.machine, timer).is_some() => {
                Duration::ZERO..Duration::from_micros(1)
            }
            TimedTimer::Timer(timer) => self.machine.delay(timer),
        }
    }

    fn holds(&self, state: &State<Self>) -> bool {
        self.machine.holds(&State {
            durable: state.durable.clone(),
            volatile: state.volatile.volatile.clone(),
        })
    }
}
