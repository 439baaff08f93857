//! Timers that count down the ticks of a clock.

use std::fmt;
use std::ops::Range;
use std::time::Duration;

use quorate_machine::{Element, Map, Value};
use serde::{Deserialize, Serialize};

/// The range of ticks after which a timer fires.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Count {
    /// The ticks after which the timer may fire.
    pub least: u64,
    /// The ticks after which the timer must fire. `None` if it may wait forever.
    pub most: Option<u64>,
}

impl Count {
    /// Converts a range of delays, whose end is excluded, at one tick for each millisecond.
    pub(super) fn from_delay(delay: Range<Duration>) -> Self {
        let ticks = |delay: Duration| u64::try_from(delay.as_millis()).unwrap_or(u64::MAX);
        Self {
            least: ticks(delay.start),
            most: Some(ticks(delay.end).saturating_sub(1)),
        }
    }

    /// True if the timer's shortest delay has passed.
    pub fn may_fire(self) -> bool {
        self.least == 0
    }

    /// True if the timer's longest delay has passed.
    pub fn must_fire(self) -> bool {
        self.most == Some(0)
    }

    fn after_tick(self) -> Self {
        Self {
            least: self.least.saturating_sub(1),
            most: self.most.map(|most| most.saturating_sub(1)),
        }
    }
}

/// The running timers of one node, each with the ticks that are left until it fires.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent, bound(deserialize = "T: Value"))]
pub struct Countdown<T: Element + Ord>(Map<T, Count>);

impl<T: Value> Countdown<T> {
    pub(super) fn new() -> Self {
        Self(Map::new())
    }

    /// The running timers in ascending order, each with the ticks that are left.
    pub fn running(&self) -> impl Iterator<Item = (&T, Count)> {
        self.0.iter().map(|(timer, left)| (timer, *left))
    }

    /// Starts a timer, or restarts it if it is running.
    pub(super) fn start(&mut self, timer: T, count: Count) {
        self.0.insert(timer, count);
    }

    /// Stops a timer. Returns false if it was not running.
    pub(super) fn stop(&mut self, timer: &T) -> bool {
        self.0.remove(timer).is_some()
    }

    /// Counts every timer down by one tick.
    pub(super) fn tick(&mut self) {
        let ticked = self
            .running()
            .map(|(timer, left)| (timer.clone(), left.after_tick()));
        self.0 = ticked.collect();
    }

    /// True if a tick would change some count, and no timer must fire first.
    pub(super) fn can_tick(&self) -> bool {
        self.running().any(|(_, left)| left.after_tick() != left)
            && !self.running().any(|(_, left)| left.must_fire())
    }
}

impl<T: Element + Ord + fmt::Debug> fmt::Debug for Countdown<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
