//! Machines with clocks, for protocols whose guarantees rest on time.
//!
//! In an ordinary [`ClusterModel`](crate::model::ClusterModel) any timer that is set may fire at
//! any time. Here a clock ticks whenever the search lets it, and a *timed* timer fires after a
//! number of ticks. The state holds only the ticks that are left until each timer fires, in a
//! [`Countdown`], and no absolute time. So the state space stays finite, although time never ends.
//!
//! There are two ways to give machines a clock:
//!
//! - [`Timed`] gives one node a clock of its own, and leaves the model's network and faults as they
//!   are. This suits leases, which assume only that the drift between clocks is bounded.
//! - [`TimedCluster`] runs several machines under a common clock, with the network and the faults
//!   of a [`SystemModel`]. This suits protocols that also assume a bound on the delay of messages,
//!   such as failure detectors. With
//!   [`ClusterModel::with_members`](crate::model::ClusterModel::with_members), its diagrams and its
//!   playground show each member as a node.

mod cluster;
mod countdown;
pub(crate) mod recording;

use std::fmt;
use std::hash::Hash;
use std::ops::Range;
use std::time::Duration;

use quorate_machine::protocol::Answer;
use quorate_machine::{
    CallId, Element, Input, Machine, NodeId, Outbox, Output, State, Value, handle,
};
use serde::{Deserialize, Serialize};

pub use crate::nodes::clocks::cluster::{
    ClusterStep, SystemModel, TimedCluster, TimedNode, TimedNodeOf,
};
pub use crate::nodes::clocks::countdown::{Count, Countdown};

/// Says which timers of a machine are timed, and after how many ticks they fire.
pub trait Timing<M: Machine>: Clone + fmt::Debug + Eq + Hash + Send + Sync + 'static {
    /// The duration of one tick. It matters only when liveness is checked, where ticks and untimed
    /// timers fire in the order in which they are due.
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

/// A machine with a clock of its own.
///
/// The clock ticks only while some timer is counting down, and waits while a timer must fire. The
/// clocks of different nodes run at any relative speed. A bound on their drift is an assumption of
/// the model, whose ghost (history variable) can measure the drift from the [`TimedEvent`]s.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Timed<M, C> {
    /// The wrapped machine, which sets its timers as usual and does not see the ticks.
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
pub struct TimedVolatile<V, T: Element + Ord> {
    /// The volatile state of the machine.
    pub volatile: V,
    /// The timed timers that are running.
    pub left: Countdown<T>,
}

impl<M: Machine, C: Timing<M>> Timed<M, C> {
    /// Lets the machine handle an input, and keeps track of its timed timers.
    fn act(&self, state: &mut State<Self>, input: Input<M>, out: &mut Outbox<Self>) {
        let mut inner = State {
            durable: state.durable.clone(),
            volatile: state.volatile.volatile.clone(),
        };
        let mut inner_out = out.nested();
        handle(&self.machine, &mut inner, input, &mut inner_out);
        state.durable = inner.durable;
        state.volatile.volatile = inner.volatile;
        self.forward(&mut state.volatile.left, &mut inner_out, out);
    }

    /// Passes the outputs of the machine on, except that a timed timer starts to count down.
    fn forward(
        &self,
        left: &mut Countdown<M::Timer>,
        inner_out: &mut Outbox<M>,
        out: &mut Outbox<Self>,
    ) {
        for output in inner_out.drain() {
            match output {
                Output::Send { to, message } => out.send(to, message),
                Output::Event(event) => out.emit(TimedEvent::Event(event)),
                Output::SetTimer(timer) => match self.timing.count(&self.machine, &timer) {
                    Some(count) => {
                        left.start(timer.clone(), count);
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
        left: &mut Countdown<M::Timer>,
        timer: &M::Timer,
        out: &mut Outbox<Self>,
    ) {
        if left.stop(timer) && self.timing.is_observed(timer) {
            out.emit(TimedEvent::Stopped(timer.clone()));
        }
    }

    /// Sets the timed timers that may fire now, and cancels the others. Sets the clock's tick only
    /// if some timer is counting down and none must fire first.
    fn set_due_timers(left: &Countdown<M::Timer>, out: &mut Outbox<Self>) {
        for (timer, count) in left.running() {
            if count.may_fire() {
                out.set_timer(TimedTimer::Timer(timer.clone()));
            } else {
                out.cancel_timer(TimedTimer::Timer(timer.clone()));
            }
        }
        if left.can_tick() {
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
    type Volatile = TimedVolatile<M::Volatile, M::Timer>;

    fn boot(&self, durable: &mut M::Durable, out: &mut Outbox<Self>) -> Self::Volatile {
        let mut inner_out = out.nested();
        let volatile = self.machine.boot(durable, &mut inner_out);
        let mut left = Countdown::new();
        self.forward(&mut left, &mut inner_out, out);
        TimedVolatile { volatile, left }
    }

    fn on_call(&self, state: &mut State<Self>, call: M::Call, out: &mut Outbox<Self>) {
        self.act(state, Input::Call(call), out);
    }

    fn on_message(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        message: M::Message,
        out: &mut Outbox<Self>,
    ) {
        self.act(state, Input::Message { from, message }, out);
    }

    fn on_timer(&self, state: &mut State<Self>, timer: Self::Timer, out: &mut Outbox<Self>) {
        match timer {
            TimedTimer::Tick => {
                let left = &mut state.volatile.left;
                left.tick();
                out.emit(TimedEvent::Ticked);
                Self::set_due_timers(left, out);
            }
            TimedTimer::Timer(timer) => {
                self.stop_counting(&mut state.volatile.left, &timer, out);
                self.act(state, Input::Timer(timer), out);
            }
        }
    }

    fn delay(&self, timer: &Self::Timer) -> Range<Duration> {
        match timer {
            // Delays matter only when liveness is checked. There all clocks run at equal speed, and
            // a timed timer fires as soon as its count allows.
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

    fn call_id(call: &M::Call) -> Option<CallId> {
        M::call_id(call)
    }

    fn answered(event: &Self::Event) -> Option<(CallId, Answer<()>)> {
        match event {
            TimedEvent::Event(event) => M::answered(event),
            TimedEvent::Ticked | TimedEvent::Started(_) | TimedEvent::Stopped(_) => None,
        }
    }
}
