//! The work that one search may do.

use quorate_histories::{Budget, Limit};

/// The units of work between two checks of the clock.
const CLOCK_INTERVAL: usize = 1 << 14;

/// The limits of a check, and a bound on the work of an optional search. A unit of work is about
/// one visit of an edge. Unlike a time limit, a bound on work gives the same result in every run.
pub(super) struct Effort {
    budget: Budget,
    allowed: usize,
    spent: usize,
    next_look: usize,
}

impl Effort {
    pub(super) fn new(budget: Budget, allowed: usize) -> Self {
        Self {
            budget,
            allowed,
            spent: 0,
            next_look: 0,
        }
    }

    /// Counts work. Reaching the bound is reported as the time limit.
    pub(super) fn spend(&mut self, work: usize) -> Result<(), Limit> {
        self.spent = self.spent.saturating_add(work);
        if self.spent > self.allowed {
            return Err(Limit::Time);
        }
        if self.spent >= self.next_look {
            self.budget.check_time()?;
            self.next_look = self.spent.saturating_add(CLOCK_INTERVAL);
        }
        Ok(())
    }

    /// Allows at most this much further work.
    pub(super) fn restrict(&mut self, work: usize) {
        self.allowed = self.allowed.min(self.spent.saturating_add(work));
    }

    /// Fails if a search cannot hold this many bytes.
    pub(super) fn hold(&self, bytes: usize) -> Result<(), Limit> {
        if bytes > self.budget.memory_bytes {
            Err(Limit::Memory)
        } else {
            Ok(())
        }
    }
}

/// The work allowed to an optional search in a history of `size` transactions and steps. A search
/// is optional if the requested verdict does not depend on it.
pub(super) fn modest_work(size: usize) -> usize {
    (1 << 24) + 40 * size
}
