//! Detection of nodes that have lost their journal (write-ahead log), or rolled it back.
//!
//! Each node reports a [`Mark`] of its journal to its peers. The runtime uses the mark to reject a
//! node that returns without some of the writes that it acknowledged. The type is in this crate so
//! that the models `replace/*` check the same code that the runtime runs.

use core::fmt;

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

/// The reason why [`Mark::check`] rejects a peer.
///
/// The error prints as a noun phrase that completes the sentence "the peer came back with …".
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MarkError {
    /// The peer has a different journal than the one on record, as after the loss of its disk.
    OtherJournal {
        /// The [`Mark::journal`] on record.
        expected: u64,
        /// The [`Mark::journal`] that the peer reported.
        reported: u64,
    },
    /// The peer's journal has lost commits, now or at an earlier time.
    RolledBack {
        /// The [`Mark::commits`] that the peer reported.
        commits: u64,
    },
}

impl fmt::Display for MarkError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::OtherJournal { .. } => "another journal",
            Self::RolledBack { .. } => "an older copy of its journal",
        })
    }
}

impl core::error::Error for MarkError {}

impl Mark {
    /// Checks `reported`, the first mark that a peer sends in a session, against `self`, the mark
    /// on record for that peer.
    ///
    /// `commits_min` is the commit count that was on record when the session began. The current
    /// count would be too strict, since newer reports may have arrived in other sessions meanwhile.
    ///
    /// # Errors
    ///
    /// Fails if the peer came back with a different journal, or with an older copy of its own.
    pub fn check(&mut self, reported: Self, commits_min: u64) -> Result<(), MarkError> {
        if self.journal != reported.journal {
            return Err(MarkError::OtherJournal {
                expected: self.journal,
                reported: reported.journal,
            });
        }
        if reported.commits < commits_min || self.commits == u64::MAX {
            // Reject this journal permanently. Its count may catch up later, but new commits do not
            // restore the lost ones.
            self.commits = u64::MAX;
            return Err(MarkError::RolledBack {
                commits: reported.commits,
            });
        }
        Ok(())
    }
}
