//! The retry budget.

use serde::{Deserialize, Serialize};

/// The limits of retries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct RetryLimits {
    /// The maximum number of attempts for one call, including the first. It must not be 0.
    pub attempts_max: u32,
    /// The amount that each new call adds to the budget, in hundredths of a retry. With 10, ten
    /// calls earn one retry.
    pub earned_percent: u32,
    /// The maximum balance of the budget, which is also its initial balance, in hundredths of a
    /// retry. It bounds a burst of retries.
    pub saved_percent_max: u32,
    /// The amount that each periodic grant adds to the budget, in hundredths of a retry. Grants let
    /// a caller with little traffic still retry. By default there is one grant a second.
    pub granted_percent: u32,
    /// The shortest wait for the answer to the first attempt, in milliseconds. The actual wait is
    /// drawn at random between this value and twice this value, and doubles with each further
    /// attempt.
    pub wait_ms: u64,
    /// The cap on the doubling of `wait_ms`, in milliseconds. With the random part, no attempt
    /// waits longer than twice this value.
    pub wait_ms_max: u64,
}

/// The cost of a retry, in hundredths of one.
const RETRY_PERCENT: u32 = 100;

/// A retry budget. Calls earn retries, so when every attempt fails, the load grows only by a fixed
/// fraction, however many attempts a call may make. This matters in a stack of services, where
/// retries multiply: three layers with three attempts each turn one call into 27, whereas three
/// layers with budgets of 10% turn it into 1.33.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Budget {
    percent: u32,
    /// True if the timer of the next grant is set.
    is_waiting: bool,
}

impl Budget {
    /// A full budget.
    pub fn new(limits: RetryLimits) -> Self {
        Self {
            percent: limits.saved_percent_max,
            is_waiting: false,
        }
    }

    /// Adds the income from a call.
    pub fn earn(&mut self, limits: RetryLimits) {
        let earned = self.percent.saturating_add(limits.earned_percent);
        self.percent = earned.min(limits.saved_percent_max);
    }

    /// True if the balance pays for a retry.
    pub fn can_pay(&self) -> bool {
        self.percent >= RETRY_PERCENT
    }

    /// Returns true if the caller must now set the timer of the next grant. The budget records that
    /// the timer is set, and returns false until the next [`Budget::grant`].
    pub(super) fn waits(&mut self, limits: RetryLimits) -> bool {
        let is_due = limits.granted_percent > 0 && self.percent < limits.saved_percent_max;
        is_due && !core::mem::replace(&mut self.is_waiting, true)
    }

    /// Adds the periodic grant. Call this when the grant timer fires.
    pub fn grant(&mut self, limits: RetryLimits) {
        let granted = self.percent.saturating_add(limits.granted_percent);
        self.percent = granted.min(limits.saved_percent_max);
        self.is_waiting = false;
    }

    /// Deducts the cost of one retry and returns true, or returns false if the balance is too low.
    pub fn spend(&mut self) -> bool {
        match self.percent.checked_sub(RETRY_PERCENT) {
            Some(left) => {
                self.percent = left;
                true
            }
            None => false,
        }
    }
}
