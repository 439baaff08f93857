//! Follows the `Apply` lines of one node through its snapshots and restarts.

use std::collections::BTreeSet;

use super::run::{Mark, Place};

/// The positions at which a node's state machine may stand.
#[derive(Default)]
pub(super) struct StateMachine {
    pub(super) done: Mark,
    /// The last indexes of the snapshots that it has received.
    pub(super) snapshots: BTreeSet<u64>,
    /// The highest index that it has ever applied or received in a snapshot.
    pub(super) reached: u64,
    /// True if it has applied nothing since its last start.
    pub(super) has_restarted: bool,
    /// False if the log has no `Start` line, so that the node may have restarted at any time.
    pub(super) logs_starts: bool,
}

impl StateMachine {
    pub(super) fn receive_snapshot(&mut self, index: u64) {
        self.snapshots.insert(index);
        self.reached = self.reached.max(index);
    }

    /// Returns [`Apply::resumed`](super::claims::Apply::resumed).
    pub(super) fn apply(&mut self, index: u64, place: Place) -> Option<u64> {
        let may_have_restarted = std::mem::take(&mut self.has_restarted) || !self.logs_starts;
        let positions = [
            Some(self.done.index).filter(|done| *done < index),
            self.snapshots.range(..index).next_back().copied(),
            // It may have a snapshot of its own from any index that it has reached.
            may_have_restarted.then_some(self.reached.min(index - 1)),
        ];
        self.done = Mark {
            index,
            place: Some(place),
        };
        self.reached = self.reached.max(index);
        positions.into_iter().flatten().max()
    }
}
