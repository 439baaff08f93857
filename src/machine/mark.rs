//! Detection of nodes that have lost their journal (write-ahead log), or rolled it back.
//!
//! Each node reports a [`Mark`] of its journal to its peers. The runtime uses the mark to reject a
//! node that returns without some of the writes that it acknowledged. The type is in this crate so
//! that the models `replace/*` check the same code that the runtime runs.

use serde::{Deserialize, Serialize};

/// The identity of a node's journal, and how far that journal has advanced.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Mark {
    /// The random number that was drawn when the journal was created.
    pub journal: u64,
    /// The number of durable commits to the journal. In a peer's record of the mark, `u64::MAX`
    /// means that the journal was caught rolled back, and is rejected permanently.
    pub commits: u64,
}

impl Mark {
    /// Checks `reported`, the first mark that a peer sends in a session, against `self`, the mark
    /// on record for that peer.
    ///
    /// `commits_min` is the commit count that was on record when the session began. The current
    /// count would be too strict, since newer reports may have arrived in other sessions meanwhile.
    ///
    /// # Errors
    ///
    /// If the peer is rejected, returns a description of what it came back with: a different
    /// journal, or an older copy of its own.
    pub fn judge(&mut self, reported: Self, commits_min: u64) -> Result<(), &'static str> {
        if self.journal != reported.journal {
            return Err("another journal");
        }
        if reported.commits < commits_min || self.commits == u64::MAX {
            // Reject this journal permanently. Its count may catch up later, but new commits do not
            // restore the lost ones.
            self.commits = u64::MAX;
            return Err("an older copy of its journal");
        }
        Ok(())
    }
}
