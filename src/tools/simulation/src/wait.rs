//! The loop that lets simulated time pass until a goal is reached.

use std::time::Duration;

use crate::ms;

/// A wait for a goal: how long it may take, and how often the goal is looked at.
///
/// ```
/// use quorate_simulation::{Wait, ms};
///
/// let mut clock = ms(0);
/// let wait = Wait::at_most(ms(100)).in_steps_of(ms(5));
/// let time = wait.until(&mut clock, |clock, step| *clock += step, |clock| *clock >= ms(12));
/// assert_eq!(time, Some(ms(15)));
/// ```
#[derive(Clone, Copy, Debug)]
#[must_use]
pub struct Wait {
    limit: Duration,
    /// The time between two looks at the goal, unless that time grows.
    step: Option<Duration>,
}

impl Wait {
    /// A wait that ends exactly at `limit`. The goal is looked at less often the longer it takes.
    pub const fn at_most(limit: Duration) -> Self {
        Self { limit, step: None }
    }

    /// The same wait in equal steps, which must not be zero. The last one may end after the limit.
    pub const fn in_steps_of(mut self, step: Duration) -> Self {
        self.step = Some(step);
        self
    }

    /// Lets `run` advance a system, step by step, until the goal holds. Returns how long that took,
    /// or `None` at the limit.
    pub fn until<T: ?Sized>(
        self,
        system: &mut T,
        mut run: impl FnMut(&mut T, Duration),
        goal: impl Fn(&T) -> bool,
    ) -> Option<Duration> {
        let mut elapsed = Duration::ZERO;
        while !goal(system) {
            let step = self.next_step(elapsed)?;
            run(system, step);
            elapsed += step;
        }
        Some(elapsed)
    }

    /// The time until the next look at the goal, or `None` if the limit has elapsed.
    fn next_step(self, elapsed: Duration) -> Option<Duration> {
        let left = self.limit.saturating_sub(elapsed);
        let growing = (elapsed / 8).max(ms(1)).min(left);
        (!left.is_zero()).then_some(self.step.unwrap_or(growing))
    }
}
