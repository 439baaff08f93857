//! The counters of a run.

use std::collections::BTreeMap;

/// Named counters. A counter that exists and is 0 stands for an event that was expected, and has
/// not happened.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tally(BTreeMap<String, u64>);

impl Tally {
    /// The counter of this name; 0 if there is none.
    pub fn of(&self, what: &str) -> u64 {
        self.0.get(what).copied().unwrap_or(0)
    }

    /// The events that were expected, and never happened.
    pub fn missing(&self) -> Vec<&str> {
        let missing = self.counts().filter(|(_, count)| *count == 0);
        missing.map(|(what, _)| what).collect()
    }

    /// All counters, by name.
    pub(crate) fn counts(&self) -> impl Iterator<Item = (&str, u64)> {
        self.0.iter().map(|(what, count)| (what.as_str(), *count))
    }

    /// Adds the counters of another tally.
    pub(crate) fn add(&mut self, other: &Self) {
        for (what, count) in other.counts() {
            self.count_many(what, count);
        }
    }

    /// Notes that some run should meet this event.
    pub(super) fn expect(&mut self, what: &str) {
        self.count_many(what, 0);
    }

    pub(super) fn count(&mut self, what: &str) {
        self.count_many(what, 1);
    }

    pub(super) fn count_many(&mut self, what: &str, count: u64) {
        match self.0.get_mut(what) {
            Some(sum) => *sum += count,
            None => drop(self.0.insert(what.into(), count)),
        }
    }
}
