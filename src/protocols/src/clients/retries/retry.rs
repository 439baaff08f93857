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

#[cfg(test)]
mod tests {
    use alloc::vec;

    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn retries_never_exceed_what_was_paid(
            all in vec(any::<bool>(), 0..200),
            earned_percent in 0_u32..150,
            saved_percent_max in 0_u32..500,
        ) {
            let limits = RetryLimits {
                attempts_max: 3, earned_percent, saved_percent_max, granted_percent: 0, wait_ms: 50,
                wait_ms_max: 200,
            };
            let mut budget = Budget::new(limits);
            let mut calls = 0;
            let mut retries = 0;
            for call in all {
                if call {
                    budget.earn(limits);
                    calls += 1;
                } else {
                    retries += u32::from(budget.spend());
                }
                prop_assert!(retries * 100 <= saved_percent_max + calls * earned_percent);
            }
        }
    }

    /// The number of attempts that reach a server behind so many layers of callers, if all fail.
    fn load(layers: usize, calls: u32, limits: RetryLimits) -> u32 {
        fn call(budgets: &mut [Budget], limits: RetryLimits) -> u32 {
            let Some((budget, below)) = budgets.split_first_mut() else {
                return 1;
            };
            budget.earn(limits);
            let mut load = call(below, limits);
            for _ in 1..limits.attempts_max {
                if budget.spend() {
                    load += call(below, limits);
                }
            }
            load
        }
        let mut budgets = vec![Budget::new(limits); layers];
        (0..calls).map(|_| call(&mut budgets, limits)).sum()
    }

    /// Retries multiply from layer to layer, unless a budget limits them.
    #[test]
    fn three_layers_of_three_attempts_are_27_and_three_budgets_of_a_tenth_are_a_third_more() {
        let limits = |earned_percent, saved_percent_max| RetryLimits {
            attempts_max: 3,
            earned_percent,
            saved_percent_max,
            granted_percent: 0,
            wait_ms: 50,
            wait_ms_max: 200,
        };
        let calls = 1_000;
        let without = limits(200, 200);
        assert_eq!(load(1, calls, without), 3 * calls);
        assert_eq!(load(2, calls, without), 9 * calls);
        assert_eq!(load(3, calls, without), 27 * calls);
        let tenth = load(3, calls, limits(10, 100));
        assert!((1_300..=1_340).contains(&tenth), "{tenth}: a third more");
    }
}
