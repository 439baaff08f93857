//! Shrinks a failing schedule by deleting steps.
//!
//! This is delta debugging (Zeller and Hildebrandt, IEEE TSE 28(2), 2002): delete a part, keep the
//! deletion if the run still fails in the same way, and go on with smaller parts. A deletion shifts
//! the timing of what remains, so some steps stay that only keep a race in place.

use std::mem::discriminant;

use super::schedule::{Ending, Schedule};
use super::{Plan, Violation, follow};

/// The most runs that one shrinking takes.
const RUNS_MAX: usize = 1_000;

/// A failing schedule, and its violation.
#[derive(Debug)]
pub struct Shrunk {
    /// The schedule without the steps that the violation does not need.
    pub schedule: Schedule,
    /// The violation of that schedule. It is of the same kind as the original one.
    pub violation: Violation,
}

/// Shrinks the schedule of a plan. Returns `None` if its run violates nothing.
pub fn shrink(plan: &Plan) -> Option<Shrunk> {
    let schedule = plan.schedule();
    let plan = Plan {
        log: false,
        ..plan.clone()
    };
    let violation = follow(plan.clone(), &schedule).violation?;
    let mut shrinker = Shrinker {
        plan,
        best: Shrunk {
            schedule,
            violation,
        },
        runs: 0,
    };
    shrinker.attempt(|schedule| schedule.ending = Ending::QuietSuffix);
    shrinker.attempt(|schedule| schedule.setup.starts_apart = false);
    shrinker.attempt(|schedule| schedule.steps.clear());
    let mut size = shrinker.best.schedule.steps.len();
    while size > 1 {
        size = size.div_ceil(2);
        shrinker.delete_parts(size);
    }
    while shrinker.delete_parts(1) {}
    let timeouts = shrinker.best.schedule.setup.settings.timeouts.clone();
    for name in timeouts.iter().flat_map(|timeouts| timeouts.keys()) {
        shrinker.attempt(|schedule| {
            let timeouts = schedule.setup.settings.timeouts.as_mut();
            timeouts.and_then(|timeouts| timeouts.remove(name));
        });
    }
    Some(shrinker.best)
}

struct Shrinker {
    plan: Plan,
    best: Shrunk,
    runs: usize,
}

impl Shrinker {
    /// Tries to delete each run of `size` steps, from the last to the first. Returns true if some
    /// deletion was kept.
    fn delete_parts(&mut self, size: usize) -> bool {
        let before = self.best.schedule.steps.len();
        let mut end = before;
        while end > 0 {
            let start = end.saturating_sub(size);
            self.attempt(|schedule| drop(schedule.steps.drain(start..end)));
            end = start;
        }
        self.best.schedule.steps.len() < before
    }

    /// Keeps a change of the schedule if the run still has a violation of the same kind.
    fn attempt(&mut self, change: impl FnOnce(&mut Schedule)) {
        let mut schedule = self.best.schedule.clone();
        change(&mut schedule);
        if self.runs == RUNS_MAX || !self.is_valid(&schedule) {
            return;
        }
        self.runs += 1;
        let violation = follow(self.plan.clone(), &schedule).violation;
        let kind = discriminant(&self.best.violation);
        if let Some(violation) = violation.filter(|it| discriminant(it) == kind) {
            self.best = Shrunk {
                schedule,
                violation,
            };
        }
    }

    /// False if the timeouts no longer fit each other.
    fn is_valid(&self, schedule: &Schedule) -> bool {
        let protocol = &self.plan.protocol;
        let cluster = schedule.setup.settings.cluster(&[protocol.profile()]);
        cluster.is_ok_and(|cluster| protocol.deployment().allows_timeouts(&cluster))
    }
}
