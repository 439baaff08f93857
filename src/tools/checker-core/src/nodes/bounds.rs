//! Bounds that are enforced inside a machine: a timer does not fire if it would take the node out
//! of the model's bounds, such as a highest term.
//!
//! A model's boundary (`ClusterModel::within`) could exclude the same states, but the verdict would
//! then be INCONCLUSIVE, which says that the search was incomplete. A bounded machine never takes
//! those transitions, so its search is complete, and ends as PASS. The bounds are lifted in [fair
//! suffixes](crate::fair_suffix), the runs that check liveness once faults end.

use std::fmt::Debug;

use quorate_machine::{Input, Machine, NodeId, Outbox, State};

use crate::nodes::bound_reports::note_filter;
use crate::nodes::variant::{Mutation, Variant};
use crate::nodes::variant_switches::LIFTED;

/// Limits that make a machine finite. Within the limits, the bounded machine has the same states
/// and transitions as the original.
pub trait Bound<M: Machine>: Debug + Send + Sync + 'static {
    /// States the limits as a clause for the verdict, such as "terms end at 3".
    fn describe(&self) -> String;

    /// True if firing `timer` in `state` would exceed the bounds. The timer then stays set, and its
    /// handler does not run.
    fn is_beyond(&self, state: &State<M>, timer: &M::Timer) -> bool;

    /// True if this message is never delivered. A network may lose any message, so this adds no
    /// behaviour. Default: false.
    fn is_lost(&self, from: NodeId, message: &M::Message) -> bool {
        let _ = (from, message);
        false
    }
}

/// A [`Bound`] made from a function that returns true if a timer may fire.
#[derive(Clone)]
pub(crate) struct TimerBound<F> {
    pub(crate) words: String,
    pub(crate) may_fire: F,
}

impl<F> Debug for TimerBound<F> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.words)
    }
}

impl<M: Machine, F: Fn(&State<M>, &M::Timer) -> bool + Send + Sync + 'static> Bound<M>
    for TimerBound<F>
{
    fn describe(&self) -> String {
        self.words.clone()
    }

    fn is_beyond(&self, state: &State<M>, timer: &M::Timer) -> bool {
        !(self.may_fire)(state, timer)
    }
}

#[derive(Debug)]
struct Bounded<B> {
    bound: B,
    words: String,
}

impl<M: Machine, B: Bound<M>> Mutation<M> for Bounded<B> {
    fn modifies_outputs(&self) -> bool {
        false
    }

    fn modify_input(
        &self,
        _: &M,
        state: &mut State<M>,
        input: Input<M>,
        out: &mut Outbox<M>,
    ) -> Option<Input<M>> {
        if LIFTED.get() {
            return Some(input);
        }
        let passed = match input {
            Input::Timer(timer) if self.bound.is_beyond(state, &timer) => {
                out.set_timer(timer);
                None
            }
            Input::Message { from, message } if self.bound.is_lost(from, &message) => None,
            input @ (Input::Call(_) | Input::Message { .. } | Input::Timer(_)) => Some(input),
        };
        note_filter(&self.words, passed.is_none());
        passed
    }
}

impl<M: Machine> Variant<M> {
    /// Restricts the timers and the messages of this machine by `bound`.
    ///
    /// ```
    /// # use quorate_checker::prelude::*;
    /// use quorate_checker::bounds::Bound;
    /// use quorate_checker::variant::Variant;
    ///
    /// #[derive(Debug)]
    /// struct HighestTerm(u64);
    ///
    /// // The durable state is the term, which each election timeout raises.
    /// impl<M: Machine<Durable = u64>> Bound<M> for HighestTerm {
    ///     fn describe(&self) -> String {
    ///         format!("terms end at {}", self.0)
    ///     }
    ///
    ///     fn is_beyond(&self, state: &State<M>, _timer: &M::Timer) -> bool {
    ///         state.durable >= self.0
    ///     }
    /// }
    ///
    /// # fn example<M: Machine<Durable = u64>>(machine: M) -> Variant<M> {
    /// Variant::correct(machine).within(HighestTerm(3))
    /// # }
    /// ```
    #[must_use]
    pub fn within(self, bound: impl Bound<M>) -> Self {
        let words = bound.describe();
        self.liftable(&words.clone(), Bounded { bound, words })
    }
}
