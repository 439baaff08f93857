//! Wraps a *core*, which is one node of a third-party library, as a [`Machine`].
//!
//! Timers are a machine's only source of nondeterminism. So a step that reaches a random draw is
//! suspended, and the node sets one timer for each outcome. The timer that fires resumes the step.
//! A suspended node answers any other input with [`Event::Busy`], and the search discards every
//! step that emits this event. So the input waits, and is not lost.
//!
//! A *recovery* is the single fair schedule, without faults, by which the checker tests progress.
//! Draws are not suspended there, but get pseudo-random outcomes at once.

use std::collections::BTreeMap;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::ops::Range;
use std::panic::resume_unwind;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use quorate_machine::{Machine, NodeId, Outbox, State};
use serde::{Deserialize, Serialize};

use crate::bounds::Bounds;
use crate::library::Output;
use crate::replay::{Cause, Effect, Outcome, Step};
use crate::states::{Key, States, UNSTARTED, successor};
use crate::{Library, Opaque};

/// A timer of the library, or one outcome of a random draw.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Timer {
    Draw(usize),
    Library(Opaque, Duration),
}

impl Timer {
    /// The library's own timer, which has the type `T`. Returns `None` for a draw.
    pub(crate) fn of_library<T: crate::Plain>(&self) -> Option<&T> {
        match self {
            Self::Draw(_) => None,
            Self::Library(timer, _) => Some(timer.get()),
        }
    }
}

impl fmt::Debug for Timer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Draw(outcome) => write!(f, "Draw({outcome})"),
            Self::Library(timer, _) => timer.fmt(f),
        }
    }
}

/// A report from a node to the world's [`Observer`](crate::Observer).
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Event {
    /// The node has started with this view, or its view has changed.
    View(Opaque),
    /// A timer has fired that counts against the budget with this index.
    Spent(usize),
    /// The node cannot take an input, because it waits for the outcome of a draw.
    Busy,
}

impl fmt::Debug for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::View(view) => view.fmt(f),
            Self::Spent(_) => f.write_str("TimerCounted"),
            Self::Busy => f.write_str("Busy"),
        }
    }
}

/// The volatile state of a node. The core cannot be cloned or hashed, so `core` holds only a key
/// that identifies its state.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Volatile {
    core: Key,
    /// The part of the core that properties read. `None` until the core has finished starting.
    pub(crate) view: Option<Opaque>,
    /// The delay of each timer that is set.
    timers: BTreeMap<Opaque, Duration>,
    /// A step that waits for a draw, and the number of outcomes of that draw.
    suspended: Option<(Step, usize)>,
    /// The number of draws so far in a recovery, which seeds the next draw.
    recovery_draws: u8,
}

impl fmt::Debug for Volatile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(view) = self.view {
            view.fmt(f)?;
        }
        if self.suspended.is_some() {
            f.write_str(" (draws a random number)")?;
        }
        Ok(())
    }
}

/// The machine that runs a library at one node. [`Cluster`](crate::Cluster) builds it.
pub struct Hosted<L: Library> {
    pub(crate) id: NodeId,
    pub(crate) states: Arc<Mutex<States>>,
    /// The limits on timers. `None` in a recovery, where all timers fire and draws are decided at
    /// once.
    pub(crate) bounds: Option<Arc<Bounds<L>>>,
}

impl<L: Library> Hosted<L> {
    fn handle(&self, state: &mut State<Self>, cause: Cause, out: &mut Outbox<Self>) {
        if let Some((_, outcomes)) = state.volatile.suspended {
            if self.bounds.is_some() {
                return out.emit(Event::Busy);
            }
            let outcome = self.generator(&mut state.volatile).usize(..outcomes);
            self.resume(state, outcome, out);
        }
        if let Cause::Timer(timer) = cause {
            state.volatile.timers.remove(&timer);
        }
        self.take(
            state,
            Step {
                cause,
                draws: Vec::new(),
            },
            out,
        );
    }

    /// True if the cause is a timer that counts against a budget.
    fn has_budget(&self, cause: Cause) -> bool {
        let (Cause::Timer(timer), Some(bounds)) = (cause, &self.bounds) else {
            return false;
        };
        bounds.budgets_of(timer).next().is_some()
    }

    fn suspend(state: &mut State<Self>, step: Step, outcomes: usize, out: &mut Outbox<Self>) {
        (0..outcomes).for_each(|outcome| out.set_timer(Timer::Draw(outcome)));
        state.volatile.suspended = Some((step, outcomes));
    }

    fn resume(&self, state: &mut State<Self>, outcome: usize, out: &mut Outbox<Self>) {
        if let Some((mut step, outcomes)) = state.volatile.suspended.take() {
            (0..outcomes).for_each(|other| out.cancel_timer(Timer::Draw(other)));
            step.draws.push(outcome);
            self.take(state, step, out);
        }
    }

    /// The generator for the next draw of a recovery. A constant outcome would be unfair: a node
    /// that picks a random peer would always pick the same one.
    fn generator(&self, memory: &mut Volatile) -> fastrand::Rng {
        memory.recovery_draws = memory.recovery_draws.wrapping_add(1);
        let seed = self.id.0 << 8 | u64::from(memory.recovery_draws);
        fastrand::Rng::with_seed(seed)
    }

    fn take(&self, state: &mut State<Self>, mut step: Step, out: &mut Outbox<Self>) {
        let mut states = self.states.lock().unwrap_or_else(PoisonError::into_inner);
        let outcome = states.step(state.volatile.core, &step);
        drop(states);
        match outcome.unwrap_or_else(|error| error.raise()) {
            Outcome::Finished(effect) => {
                state.volatile.core = successor(state.volatile.core, &step, &effect);
                self.apply(state, step.cause, effect, out);
            }
            Outcome::Draws(outcomes) if self.bounds.is_some() => {
                Self::suspend(state, step, outcomes, out);
            }
            Outcome::Draws(outcomes) => {
                step.draws
                    .push(self.generator(&mut state.volatile).usize(..outcomes));
                self.take(state, step, out);
            }
            // The step panics, but it may exceed its timer's budget, which only the observer can
            // tell. A panic now would be reported before the observer could discard the step. So
            // suspend the step on a draw with one outcome, which delays the panic by one action.
            Outcome::Failed(_) if step.draws.is_empty() && self.has_budget(step.cause) => {
                Self::suspend(state, step, 1, out);
            }
            Outcome::Failed(message) => resume_unwind(Box::new(message)),
        }
    }

    /// Chooses the delay of a timer that is set in a step with this `cause`.
    fn pick_delay(&self, memory: &mut Volatile, cause: Cause, delays: Range<Duration>) -> Duration {
        // Outside a recovery, delays have no effect, and different ones would only split states.
        if self.bounds.is_some() || delays.is_empty() {
            return delays.start;
        }
        // Most timers are restarted by heartbeats. If each restart advanced `recovery_draws`, an
        // idle cluster would never repeat a state. So when a message sets a timer, the message's
        // text seeds the delay instead.
        let percent = if let Cause::Message(_, message) = cause {
            let mix = |seed: u64, byte| seed.wrapping_mul(31).wrapping_add(u64::from(byte));
            fastrand::Rng::with_seed(message.text().bytes().fold(self.id.0, mix)).u32(..100)
        } else {
            self.generator(memory).u32(..100)
        };
        delays.start + delays.end.saturating_sub(delays.start) / 100 * percent
    }

    fn apply(&self, state: &mut State<Self>, cause: Cause, effect: Effect, out: &mut Outbox<Self>) {
        state.durable = effect.durable;
        let memory = &mut state.volatile;
        if memory.view.replace(effect.view) != Some(effect.view) {
            out.emit(Event::View(effect.view));
        }
        for output in effect.outputs {
            // To the checker, the same timer with a different delay is a different timer. So the
            // old timer has to be cancelled even when the library sets it again.
            if let Output::SetTimer(timer, _) | Output::CancelTimer(timer) = output
                && let Some(delay) = memory.timers.remove(&timer)
            {
                out.cancel_timer(Timer::Library(timer, delay));
            }
            match output {
                Output::Send(to, message) => out.send(to, message),
                Output::SetTimer(timer, delays) => {
                    let delay = self.pick_delay(memory, cause, delays);
                    memory.timers.insert(timer, delay);
                    out.set_timer(Timer::Library(timer, delay));
                }
                Output::CancelTimer(_) => {}
            }
        }
    }
}

impl<L: Library> Machine for Hosted<L> {
    type Call = Opaque;
    type Message = Opaque;
    type Timer = Timer;
    type Event = Event;
    type Durable = Option<Opaque>;
    type Volatile = Volatile;

    fn boot(&self, durable: &mut Option<Opaque>, out: &mut Outbox<Self>) -> Volatile {
        let volatile = Volatile {
            core: UNSTARTED,
            view: None,
            timers: BTreeMap::new(),
            suspended: None,
            recovery_draws: 0,
        };
        let mut state = State {
            durable: *durable,
            volatile,
        };
        self.handle(&mut state, Cause::Start(*durable), out);
        *durable = state.durable;
        state.volatile
    }

    fn on_call(&self, state: &mut State<Self>, call: Opaque, out: &mut Outbox<Self>) {
        self.handle(state, Cause::Call(call), out);
    }

    fn on_message(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        message: Opaque,
        out: &mut Outbox<Self>,
    ) {
        self.handle(state, Cause::Message(from, message), out);
    }

    fn on_timer(&self, state: &mut State<Self>, fired: Timer, out: &mut Outbox<Self>) {
        let timer = match fired {
            Timer::Draw(outcome) => return self.resume(state, outcome, out),
            Timer::Library(timer, _) => timer,
        };
        if let Some(bounds) = &self.bounds {
            if !bounds.allow(self.id, state.volatile.view, timer) {
                // Setting the timer again leaves the state as it was.
                return out.set_timer(fired);
            }
            bounds
                .budgets_of(timer)
                .for_each(|index| out.emit(Event::Spent(index)));
        }
        self.handle(state, Cause::Timer(timer), out);
    }

    fn delay(&self, timer: &Timer) -> Range<Duration> {
        let delay = match timer {
            Timer::Draw(_) => Duration::ZERO,
            Timer::Library(_, delay) => *delay,
        };
        delay..delay.saturating_add(Duration::from_nanos(1))
    }
}

impl<L: Library> Clone for Hosted<L> {
    fn clone(&self) -> Self {
        Self {
            id: self.id,
            states: Arc::clone(&self.states),
            bounds: self.bounds.clone(),
        }
    }
}

impl<L: Library> fmt::Debug for Hosted<L> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} at {}", std::any::type_name::<L>(), self.id)
    }
}

impl<L: Library> PartialEq for Hosted<L> {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.states, &other.states) && self.bounds.is_some() == other.bounds.is_some()
    }
}

impl<L: Library> Eq for Hosted<L> {}

impl<L: Library> Hash for Hosted<L> {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.id.hash(hasher);
    }
}
