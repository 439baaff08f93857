//! Counts the prover's work on one obligation, such as that an action keeps an invariant, and says
//! when to give up.
//!
//! The limit is one of work and not of time, so that a verdict is the same on every machine,
//! however busy it is.

use std::cell::Cell;

use crate::work_meter::Meter;

pub(super) const UNIT: u64 = Meter::UNIT;

/// The work that has been done for one obligation, by all of its searches.
pub(super) struct Work<'a> {
    steps: Cell<u64>,
    steps_max: u64,
    /// The count of steps at which the current search has to stop.
    share_ends: Cell<u64>,
    was_cut_short: Cell<bool>,
    on_slow: Option<&'a dyn Fn()>,
}

impl<'a> Work<'a> {
    /// Allows `steps_max` steps. `on_slow` is called once, when the first unit is used up.
    pub(super) fn new(steps_max: u64, on_slow: Option<&'a dyn Fn()>) -> Self {
        Self {
            steps: Cell::new(0),
            steps_max,
            share_ends: Cell::new(steps_max),
            was_cut_short: Cell::new(false),
            on_slow,
        }
    }

    pub(super) fn steps(&self) -> u64 {
        self.steps.get()
    }

    /// Gives the next search half of the steps that are left. So a search that never ends still
    /// leaves some for the others, one of which may have a quick answer.
    pub(super) fn begin_search(&self) {
        let left = self.steps_max.saturating_sub(self.steps.get());
        self.share_ends.set(self.steps.get() + left / 2);
    }

    pub(super) fn add(&self, steps: u64) {
        let before = self.steps.replace(self.steps.get() + steps);
        if before < UNIT
            && self.steps.get() >= UNIT
            && let Some(on_slow) = self.on_slow
        {
            on_slow();
        }
    }

    /// True if the current search has to stop.
    pub(super) fn is_spent(&self) -> bool {
        let is_spent = self.steps.get() >= self.share_ends.get();
        if is_spent {
            self.was_cut_short.set(true);
        }
        is_spent
    }

    /// True if some search had to stop, so that a higher limit could change the answer.
    pub(super) fn was_cut_short(&self) -> bool {
        self.was_cut_short.get()
    }
}
