//! Wraps an instance of a third-party library, as a [`Machine`].
//!
//! A *quiet suffix* is the single fair schedule, without faults, by which the checker tests
//! progress. Timers have no limits there, and their delays are pseudo-random.

use std::collections::BTreeMap;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::mem::discriminant;
use std::ops::Range;
use std::panic::resume_unwind;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use quorate_checker::error::CheckError;
use quorate_machine::protocol::{Answer, Numbered};
use quorate_machine::{Machine, NodeId, Outbox, State};
use serde::{Deserialize, Serialize};

use crate::instances::replay::{Cause, Effect, Outcome, Step};
use crate::instances::simulation::Live;
use crate::instances::states::{Inputs, Key, States, UNSTARTED, successor};
use crate::library::Output;
use crate::worlds::bounds::Bounds;
use crate::{Library, Opaque};

/// A timer of the library, or of its host.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Timer {
    /// Reports the panic of the previous step: see [`Volatile::panic`].
    Panic,
    Library(Opaque, Delays),
}

/// The shortest and the longest delay of a timer.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Delays {
    shortest: Duration,
    longest: Duration,
}

impl Delays {
    fn exactly(delay: Duration) -> Self {
        Self {
            shortest: delay,
            longest: delay,
        }
    }
}

impl Timer {
    /// The library's own timer, which has the type `T`. Returns `None` for the host's timer.
    pub(crate) fn of_library<T: crate::Plain>(&self) -> Option<&T> {
        match self {
            Self::Panic => None,
            Self::Library(timer, _) => Some(timer.get()),
        }
    }
}

impl fmt::Debug for Timer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Panic => f.write_str("Panic"),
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
    /// The node answers a call.
    Answer(Numbered<Answer<Opaque>>),
}

impl fmt::Debug for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::View(view) => view.fmt(f),
            Self::Spent(_) => f.write_str("TimerCounted"),
            Self::Answer(answer) => answer.fmt(f),
        }
    }
}

/// Identifies the state of an instance.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
enum Identity {
    /// In a search, the key among the known [`States`].
    Known(Key),
    /// In a simulation, the instance's [`Inputs`].
    Inputs(Opaque),
}

/// The volatile state of a node. The instance cannot be cloned or hashed, so `instance` holds only
/// what identifies its state.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Volatile {
    instance: Identity,
    /// The part of the instance that properties read. `None` until the instance has finished
    /// starting.
    pub(crate) view: Option<Opaque>,
    /// The delay of each timer that is set.
    timers: BTreeMap<Opaque, Delays>,
    /// The message of a panic in the step of a timer that has a budget. The step may exceed that
    /// budget, which only the observer can tell, and a panic would end the run before the observer
    /// could discard the step. So the node panics at its next input instead.
    panic: Option<String>,
    /// The number of random delays so far in a quiet suffix, which seeds the next one.
    delays_drawn: u8,
}

impl fmt::Debug for Volatile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(view) = &self.view {
            view.fmt(f)?;
        }
        if self.panic.is_some() {
            f.write_str(" (has panicked)")?;
        }
        Ok(())
    }
}

/// The machine that runs a library at one node. [`Cluster`](crate::Cluster) builds it.
pub struct Hosted<L: Library> {
    pub(crate) id: NodeId,
    pub(crate) instances: Instances<L>,
    pub(crate) timing: Timing<L>,
}

/// The way in which a node's steps are taken.
pub(crate) enum Instances<L: Library> {
    Searched(Arc<Mutex<States>>),
    Live(Arc<Live<L>>),
}

/// The way in which a node's timers fire.
pub(crate) enum Timing<L: Library> {
    /// In a search, they fire at any time, within these limits.
    Bounded(Arc<Bounds<L>>),
    /// In a simulation, all fire, after delays that the simulation draws.
    Simulated,
    /// In a quiet suffix, all fire, after delays that the node picks.
    Quiet,
}

impl<L: Library> Hosted<L> {
    fn handle(&self, state: &mut State<Self>, cause: Cause, out: &mut Outbox<Self>) {
        Self::report_panic(&state.volatile);
        if let Cause::Timer(timer) = &cause {
            state.volatile.timers.remove(timer);
        }
        let mut step = Step {
            cause,
            draws: Vec::new(),
        };
        loop {
            match self.take(&mut state.volatile, &step, out) {
                Outcome::Draws(outcomes) => step.draws.push(out.choose(outcomes)),
                Outcome::Finished(effect) => return self.apply(state, &step.cause, effect, out),
                Outcome::Failed(message) if self.has_budget(&step.cause) => {
                    state.volatile.panic = Some(message);
                    return out.set_timer(Timer::Panic);
                }
                Outcome::Failed(message) => resume_unwind(Box::new(message)),
                Outcome::Mistake(advice) => CheckError::InvalidWorld(advice.into()).raise(),
            }
        }
    }

    /// Takes a step on the instance. If the step finishes, `memory` identifies the instance after
    /// it.
    fn take(&self, memory: &mut Volatile, step: &Step, out: &Outbox<Self>) -> Outcome {
        match (&self.instances, &mut memory.instance) {
            (Instances::Searched(states), Identity::Known(key)) => {
                let mut states = states.lock().unwrap_or_else(PoisonError::into_inner);
                let outcome = states.step(*key, step);
                drop(states);
                if let Ok(Outcome::Finished(effect)) = &outcome {
                    *key = successor(*key, step, effect);
                }
                outcome.unwrap_or_else(|error| error.raise())
            }
            (Instances::Live(live), Identity::Inputs(wrapped)) => {
                let mut inputs = wrapped.get::<Inputs>().clone();
                let mut coins = out.nested::<Self>();
                let toss = move |outcomes| coins.choose(outcomes);
                let outcome = live.step(&mut inputs, memory.view.as_ref(), &step.cause, toss);
                *wrapped = inputs.wrapped();
                outcome
            }
            (Instances::Searched(_), Identity::Inputs(_))
            | (Instances::Live(_), Identity::Known(_)) => {
                unreachable!("a search and a simulation share no states")
            }
        }
    }

    fn report_panic(memory: &Volatile) {
        if let Some(message) = &memory.panic {
            resume_unwind(Box::new(message.clone()));
        }
    }

    /// True if the cause is a timer that counts against a budget.
    fn has_budget(&self, cause: &Cause) -> bool {
        let (Cause::Timer(timer), Timing::Bounded(bounds)) = (cause, &self.timing) else {
            return false;
        };
        bounds.budgets_of(timer).next().is_some()
    }

    /// Chooses the delay of a timer that is set in a step with this `cause`.
    fn pick_delay(&self, memory: &mut Volatile, cause: &Cause, delays: Range<Duration>) -> Delays {
        // In a search, delays have no effect, and different ones would only split states.
        if matches!(self.timing, Timing::Bounded(_)) || delays.is_empty() {
            return Delays::exactly(delays.start);
        } else if matches!(self.timing, Timing::Simulated) {
            return Delays {
                shortest: delays.start,
                longest: delays.end,
            };
        }
        // Most timers are restarted by heartbeats. If each restart advanced `delays_drawn`, an
        // idle cluster would never repeat a state. So when a message sets a timer, the message's
        // text seeds the delay instead.
        let percent = if let Cause::Message(_, message) = cause {
            let mix = |seed: u64, byte| seed.wrapping_mul(31).wrapping_add(u64::from(byte));
            fastrand::Rng::with_seed(message.text().bytes().fold(self.id.0, mix)).u32(..100)
        } else {
            memory.delays_drawn = memory.delays_drawn.wrapping_add(1);
            fastrand::Rng::with_seed(self.id.0 << 8 | u64::from(memory.delays_drawn)).u32(..100)
        };
        Delays::exactly(delays.start + delays.end.saturating_sub(delays.start) / 100 * percent)
    }

    fn apply(
        &self,
        state: &mut State<Self>,
        cause: &Cause,
        effect: Effect,
        out: &mut Outbox<Self>,
    ) {
        state.durable = effect.durable;
        let memory = &mut state.volatile;
        if memory.view.as_ref() != Some(&effect.view) {
            memory.view = Some(effect.view.clone());
            out.emit(Event::View(effect.view));
        }
        for output in effect.outputs {
            // To the checker, the same timer with a different delay is a different timer. So the
            // old timer has to be cancelled even when the library sets it again.
            if let Output::SetTimer(timer, _) | Output::CancelTimer(timer) = &output
                && let Some((timer, delay)) = memory.timers.remove_entry(timer)
            {
                out.cancel_timer(Timer::Library(timer, delay));
            }
            match output {
                Output::Send(to, message) => out.send(to, message),
                Output::SetTimer(timer, delays) => {
                    let delay = self.pick_delay(memory, cause, delays);
                    memory.timers.insert(timer.clone(), delay);
                    out.set_timer(Timer::Library(timer, delay));
                }
                Output::CancelTimer(_) => {}
                Output::Answer(id, answer) => out.emit(Event::Answer(Numbered(id, answer))),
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
            instance: match &self.instances {
                Instances::Searched(_) => Identity::Known(UNSTARTED),
                Instances::Live(live) => Identity::Inputs(live.no_inputs().wrapped()),
            },
            view: None,
            timers: BTreeMap::new(),
            panic: None,
            delays_drawn: 0,
        };
        let mut state = State {
            durable: durable.clone(),
            volatile,
        };
        self.handle(&mut state, Cause::Start(durable.clone()), out);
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
        let timer = match &fired {
            Timer::Panic => return Self::report_panic(&state.volatile),
            Timer::Library(timer, _) => timer.clone(),
        };
        if let Timing::Bounded(bounds) = &self.timing {
            if !bounds.allow(self.id, state.volatile.view.as_ref(), &timer) {
                // Setting the timer again leaves the state as it was.
                return out.set_timer(fired);
            }
            bounds
                .budgets_of(&timer)
                .for_each(|index| out.emit(Event::Spent(index)));
        }
        self.handle(state, Cause::Timer(timer), out);
    }

    fn delay(&self, timer: &Timer) -> Range<Duration> {
        let delays = match timer {
            Timer::Panic => Delays::exactly(Duration::ZERO),
            Timer::Library(_, delays) => *delays,
        };
        delays.shortest..delays.longest.saturating_add(Duration::from_nanos(1))
    }
}

impl<L: Library> Clone for Hosted<L> {
    fn clone(&self) -> Self {
        Self {
            id: self.id,
            instances: match &self.instances {
                Instances::Searched(states) => Instances::Searched(Arc::clone(states)),
                Instances::Live(live) => Instances::Live(Arc::clone(live)),
            },
            timing: match &self.timing {
                Timing::Bounded(bounds) => Timing::Bounded(Arc::clone(bounds)),
                Timing::Simulated => Timing::Simulated,
                Timing::Quiet => Timing::Quiet,
            },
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
        let has_same_instances = match (&self.instances, &other.instances) {
            (Instances::Searched(one), Instances::Searched(other)) => Arc::ptr_eq(one, other),
            (Instances::Live(one), Instances::Live(other)) => Arc::ptr_eq(one, other),
            (Instances::Searched(_) | Instances::Live(_), _) => false,
        };
        has_same_instances && discriminant(&self.timing) == discriminant(&other.timing)
    }
}

impl<L: Library> Eq for Hosted<L> {}

impl<L: Library> Hash for Hosted<L> {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.id.hash(hasher);
    }
}
