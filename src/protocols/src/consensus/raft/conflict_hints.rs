//! Conflict hints, by which a leader finds the point where a follower's log diverges in few round
//! trips.
//!
//! With the plain rule of §5.3, a leader decrements `nextIndex` by one per rejection, and needs a
//! round trip for each conflicting entry. This file follows an optimization that the paper
//! sketches. The follower skips the whole term of its conflicting entry, and names the entry before
//! that term as a *hint*. The leader then skips its own entries of later terms than the hint's.
//! Each round trip thus skips at least one term.
//!
//! ```text
//! leader    1 1 4 4 4 4    The leader sends a heartbeat after (index 6, term 4).
//! follower  1 1 2 2 3 3    The follower skips term 3, and hints at (index 4, term 2). The leader
//!                          skips its entries of term 4, and retries after (index 2, term 1).
//! ```
//!
//! A hint may be too low, because some entries of the skipped term may match. They are then sent
//! again, which is harmless.

use super::{Application, Index, Log, Position};

impl<A: Application> Log<A> {
    /// At a follower: returns the last entry at which this log might match the leader's, given that
    /// the logs do not match at index `at`. For a log that is too short, that is its last entry.
    pub(super) fn conflict_hint(&self, at: Index) -> Position {
        let Some(conflicting) = self.position(at) else {
            return self.last();
        };
        let first = self.first_of(conflicting.term).unwrap_or(at);
        self.position(first.previous()).unwrap_or_default()
    }

    /// At the leader: returns the index of the last entry of this log that could match the log of a
    /// follower that sent `hint`. Terms never decrease along a log, so no entry of a later term
    /// than the hint's can match at or before the hint.
    pub(super) fn last_possible_match(&self, hint: Position) -> Index {
        let mut index = hint.index.min(self.last().index);
        while let Some(here) = self.position(index)
            && here.term > hint.term
        {
            index = index.previous();
        }
        index
    }
}
