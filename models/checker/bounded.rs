//! Bounds that are kept by machines: a timer that would lead out of a world's bounds does not fire.
//!
//! A boundary of a world would do the same and leave the verdict BOUNDED. With these, every state within the bounds is reached, and
//! the search is EXHAUSTED. [Recoveries](crate::recovery) run without them.

use std::cell::Cell;
use std::fmt::Debug;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use quorate_machine::{Input, Machine, NodeId, Outbox, State};

use crate::input::NodeInput;
use crate::mutant::{Mutation, Variant};
use crate::node::{AnyMachine, AnyNode, Detail, Disk, Effect};
use crate::value::AnyValue;

/// The bounds of a machine. Within them it is the machine itself: all its states, and the transitions between them.
pub trait Bound<M: Machine>: Debug + Send + Sync + 'static {
    /// True if the timer, firing in this state, leads out of the bounds. It stays set.
    fn is_beyond(&self, state: &State<M>, timer: &M::Timer) -> bool;

    /// True if this message is always lost, as any may be.
    fn is_lost(&self, from: NodeId, message: &M::Message) -> bool {
        let _ = (from, message);
        false
    }
}

/// A bound of timers that is a function.
pub(crate) struct TimerBound<F>(pub(crate) F);

impl<F> Debug for TimerBound<F> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("bounded timers")
    }
}

impl<M: Machine, F: Fn(&State<M>, &M::Timer) -> bool + Send + Sync + 'static> Bound<M>
    for TimerBound<F>
{
    fn is_beyond(&self, state: &State<M>, timer: &M::Timer) -> bool {
        !self.0(state, timer)
    }
}

#[derive(Debug)]
struct Bounded<B>(B);

impl<M: Machine, B: Bound<M>> Mutation<M> for Bounded<B> {
    fn mutates_outputs(&self) -> bool {
        false
    }

    fn mutate_input(
        &self,
        _: &M,
        state: &mut State<M>,
        input: Input<M>,
        out: &mut Outbox<M>,
    ) -> Option<Input<M>> {
        if LIFTED.get() {
            return Some(input);
        }
        match input {
            Input::Timer(timer) if self.0.is_beyond(state, &timer) => {
                out.set_timer(timer);
                None
            }
            Input::Message { from, message } if self.0.is_lost(from, &message) => None,
            input @ (Input::Call(_) | Input::Message { .. } | Input::Timer(_)) => Some(input),
        }
    }
}

impl<M: Machine> Variant<M> {
    /// The same machine within bounds of timers and messages.
    #[must_use]
    pub fn within(self, bound: impl Bound<M>) -> Self {
        self.bounded(Bounded(bound))
    }
}

thread_local! {
    static LIFTED: Cell<bool> = const { Cell::new(false) };
}

/// A machine whose bounds are lifted, however deep inside other machines they are.
pub(crate) struct Unbounded(pub(crate) Arc<dyn AnyMachine>);

impl AnyMachine for Unbounded {
    fn unbooted(&self) -> AnyNode {
        self.0.unbooted()
    }

    fn byzantine(&self) -> AnyNode {
        self.0.byzantine()
    }

    fn step(
        &self,
        _: Disk,
        me: NodeId,
        before: &AnyNode,
        input: &NodeInput<'_>,
        detail: Detail,
    ) -> Option<Effect> {
        let were_lifted = LIFTED.replace(true);
        // Disks lose nothing in a recovery.
        let effect = self.0.step(Disk::Honest, me, before, input, detail);
        LIFTED.set(were_lifted);
        effect
    }

    fn still_holds(&self, before: &AnyNode, after: &AnyNode) -> bool {
        self.0.still_holds(before, after)
    }

    fn delay(&self, timer: &AnyValue) -> Range<Duration> {
        self.0.delay(timer)
    }

    fn encoded_machine(&self) -> Arc<dyn crate::encoded::EncodedMachine> {
        self.0.encoded_machine()
    }
}
