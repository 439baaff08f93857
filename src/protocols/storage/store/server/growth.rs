//! Lets the election timeout grow, so that slow links and disks still permit an election.
//!
//! An election takes a round trip and two flushes. A member whose timeout is shorter gives up each
//! campaign before the votes arrive. So the timeout doubles with each failed election. It also
//! doubles when a leader is lost, because that leader may only have been slow.
//!
//! The election timer and the quorum check keep their normal delays, and an *extension* timer
//! follows when they expire. So a member can tell whether it still needs the longer timeout, and
//! returns to the shortest one only after a long time without an extension. If the first heartbeat
//! reset the timeout instead, the members would depose every leader whose heartbeats wait for a
//! slow disk.

use quorate_machine::Outbox;
use serde::{Deserialize, Serialize};

use super::Server;
use crate::store::Timer;

/// The growth of the election timeout of one member.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Growth {
    /// The number of times that the timeout has been doubled. While it is not 0, [`Timer::Shrink`]
    /// is set.
    pub doublings: u32,
    /// True while [`Timer::Extension`] runs in place of the election timer or the quorum check.
    pub is_extended: bool,
}

impl Growth {
    /// Doubles the timeout, unless it has reached its limit.
    pub(super) fn double(&mut self, doublings_max: u32, out: &mut Outbox<Server>) {
        if self.doublings < doublings_max {
            self.doublings += 1;
            out.set_timer(Timer::Shrink);
        }
    }

    /// Starts an extension and returns true. Returns false if the timeout has not grown, in which
    /// case it has already expired.
    pub(super) fn extend(&mut self, out: &mut Outbox<Server>) -> bool {
        let doublings = self.doublings;
        if doublings == 0 {
            return false;
        }
        self.is_extended = true;
        out.set_timer(Timer::Extension { doublings });
        out.set_timer(Timer::Shrink);
        true
    }

    /// Cancels the extension, if one runs.
    pub(super) fn end_extension(&mut self, out: &mut Outbox<Server>) {
        if core::mem::take(&mut self.is_extended) {
            let doublings = self.doublings;
            out.cancel_timer(Timer::Extension { doublings });
        }
    }

    /// Returns to the shortest timeout if a leader is known and no extension is running. Otherwise
    /// sets the timer to check again later.
    pub(super) fn shrink(&mut self, has_leader: bool, out: &mut Outbox<Server>) {
        if has_leader && !self.is_extended {
            self.doublings = 0;
        } else if self.doublings > 0 {
            out.set_timer(Timer::Shrink);
        }
    }
}
