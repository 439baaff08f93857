//! The limits on timers that make a world finite.

use quorate_checker::prefix::Pattern;
use quorate_checker::tooling::note_filter;
use quorate_machine::NodeId;

use crate::{Library, Opaque};

/// A limit on how often the timers that match a pattern fire in a run.
pub(crate) struct Budget<T> {
    pub(crate) timers: Pattern<T>,
    pub(crate) times: u32,
}

/// A condition under which a timer may fire, with its description.
pub(crate) struct Condition<L: Library> {
    pub(crate) words: String,
    pub(crate) may_fire: Box<dyn Fn(NodeId, &L::View, &L::Timer) -> bool + Send + Sync>,
}

pub(crate) struct Bounds<L: Library> {
    pub(crate) budgets: Vec<Budget<L::Timer>>,
    pub(crate) conditions: Vec<Condition<L>>,
}

impl<L: Library> Bounds<L> {
    /// True if the node may fire the timer: no budget of the timer is zero, and all conditions
    /// hold.
    ///
    /// Budgets above zero are not enforced here. They count over all nodes, so a single node cannot
    /// tell whether one is used up. The world's history variable, `Observer`, enforces them.
    pub(crate) fn allow(&self, id: NodeId, view: Option<&Opaque>, timer: &Opaque) -> bool {
        let Some(view) = view else {
            return false;
        };
        let mut is_allowed = self
            .budgets_of(timer)
            .all(|index| self.budgets[index].times > 0);
        for condition in &self.conditions {
            let may_fire = (condition.may_fire)(id, view.get(), timer.get());
            note_filter(&condition.words, !may_fire);
            is_allowed &= may_fire;
        }
        is_allowed
    }

    /// The indices of the budgets against which the timer counts.
    pub(crate) fn budgets_of(&self, timer: &Opaque) -> impl Iterator<Item = usize> {
        (0..self.budgets.len()).filter(move |at| self.budgets[*at].timers.matches(timer.get()))
    }
}
