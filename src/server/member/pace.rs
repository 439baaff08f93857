//! Decides whether a member has caught up with the others, and keeps up.
//!
//! Under steady writes no member ever has everything that the others have, and a number of entries
//! says nothing about the time that they take on a link. So the lag is measured in time. The member
//! notes how far the cluster has come, as a *goal*, several times a second. Its lag is the age of
//! the latest goal that it has reached.
//!
//! ```text
//! time, ms    0     100   200   300   400
//! goal        900   910   920   930   940
//! reached     100   500   850   915   938
//! lag, ms     -     -     -     200   100     It has caught up at 300.
//! ```

use std::collections::VecDeque;
use std::time::Duration;

/// The lag at or below which a member has caught up.
pub const CAUGHT_UP: Duration = Duration::from_millis(300);
/// The lag beyond which a member that had caught up is behind again. The distance from
/// [`CAUGHT_UP`] keeps the verdict from flapping, and covers an election.
pub const FALLEN_BEHIND: Duration = Duration::from_millis(1500);

/// The pace of one member. A new one is behind.
#[derive(Debug, Default)]
pub struct Pace {
    /// The goals that are not reached yet, oldest first, each with the time at which it was noted.
    goals: VecDeque<(Duration, u64)>,
    /// The time of the latest goal that was reached.
    as_of: Option<Duration>,
    /// For [`Pace::observe_once`], the lowest goal so far.
    lowest_goal: Option<u64>,
    is_current: bool,
}

impl Pace {
    /// True if the member has caught up, and has not fallen behind since.
    pub fn is_current(&self) -> bool {
        self.is_current
    }

    /// Notes the position that the member has `reached`, and that of the cluster. `goal` is `None`
    /// while the member hears too little to know it, and the lag then grows.
    pub fn observe(&mut self, now: Duration, reached: u64, goal: Option<u64>) {
        self.goals.extend(goal.map(|goal| (now, goal)));
        if let Some(latest) = self.goals.iter().rposition(|(_, goal)| *goal <= reached) {
            self.as_of = Some(self.goals[latest].0);
            self.goals.drain(..=latest);
        }
        self.goals.retain(|(at, _)| now <= *at + FALLEN_BEHIND);
        let lag_max = if self.is_current {
            FALLEN_BEHIND
        } else {
            CAUGHT_UP
        };
        self.is_current = self.as_of.is_some_and(|at| now <= at + lag_max);
    }

    /// Like [`Pace::observe`], for a member that serves without the others. It must fetch what it
    /// missed while it was down, however long that takes, and never falls behind afterwards.
    /// Otherwise both sides of a partition would stop being ready when the partition heals.
    pub fn observe_once(&mut self, now: Duration, reached: u64, goal: Option<u64>) {
        self.lowest_goal = self.lowest_goal.into_iter().chain(goal).min();
        self.is_current |= self.lowest_goal.is_some_and(|goal| goal <= reached);
        self.as_of = self.is_current.then_some(now);
    }
}
