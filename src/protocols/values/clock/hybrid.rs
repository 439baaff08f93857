//! The hybrid logical clock: close to physical time, and increasing along every chain of causes.

use core::fmt;

use serde::{Deserialize, Serialize};

use super::Exhausted;

/// The clock of one node: the time of its last event.
///
/// Physical time is an input, in any unit that all nodes share. It may stand still or be set back; the hybrid
/// clock still increases. Stored on disk, it also increases across a restart.
///
/// ```
/// use quorate_protocols::values::clock::Hybrid;
///
/// const DRIFT_MAX_MS: u64 = 500;
/// let (mut fast, mut slow) = (Hybrid::default(), Hybrid::default());
/// let sent = fast.tick(1_020)?;
/// let received = slow.receive(1_000, sent, DRIFT_MAX_MS).expect("20 ms are no drift");
/// assert!(sent < received);
/// assert!(slow.receive(1_000, fast.tick(9_000)?, DRIFT_MAX_MS).is_err());
/// # Ok::<(), quorate_protocols::values::clock::Exhausted>(())
/// ```
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Hybrid {
    latest: HybridTime,
}

/// A hybrid timestamp: the paper's pair (l, c), in lexicographic order. Two nodes may have equal timestamps;
/// together with the node, a timestamp identifies an event.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct HybridTime {
    /// The paper's l: the greatest physical time among the event and its causes.
    pub physical: u64,
    /// The paper's c: the length of the longest chain of causes at that physical time.
    pub counter: u32,
}

impl fmt::Debug for HybridTime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.physical, self.counter)
    }
}

/// Reason to reject a message. The clock did not change.
#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Serialize,
    Deserialize,
    thiserror::Error,
)]
pub enum Refusal {
    /// The sender's clock is further ahead of this node's physical time than allowed. Accepting it would
    /// advance this clock, and through it all others.
    #[error("the sender's clock is {ahead} ahead of physical time: set one of the two right")]
    Drift {
        /// Distance in units of physical time.
        ahead: u64,
    },
    /// The counter overflows until physical time passes the latest timestamp.
    #[error("{Exhausted}")]
    Exhausted,
}

/// Restores a clock after a restart, from the time of its last event or any later time.
impl From<HybridTime> for Hybrid {
    fn from(latest: HybridTime) -> Self {
        Self { latest }
    }
}

impl Hybrid {
    /// Time of the last event.
    pub fn latest(self) -> HybridTime {
        self.latest
    }

    /// Advances the clock for a local event or a send, at physical time `now`. A message carries the returned
    /// time.
    ///
    /// # Errors
    ///
    /// If the counter overflows and physical time has not passed the latest timestamp. Nothing changed.
    pub fn tick(&mut self, now: u64) -> Result<HybridTime, Exhausted> {
        // Fig. 5, send or local event.
        self.advance(now, self.latest)
    }

    /// Advances the clock for the receipt of a message sent at `sent`, at physical time `now`. Rejects a
    /// message more than `drift_max` ahead of `now`. A message may be arbitrarily old.
    ///
    /// # Errors
    ///
    /// See [`Refusal`]. Nothing changed.
    pub fn receive(
        &mut self,
        now: u64,
        sent: HybridTime,
        drift_max: u64,
    ) -> Result<HybridTime, Refusal> {
        let ahead = sent.physical.saturating_sub(now);
        if drift_max < ahead {
            return Err(Refusal::Drift { ahead });
        }
        // Fig. 5, receive event: the counter continues from the later of the two times, unless physical time
        // is later still. The paper's three cases (`physical` equal to both, to the own, or to the sender's)
        // follow from the lexicographic order.
        let latest = self.latest.max(sent);
        self.advance(now, latest)
            .map_err(|Exhausted| Refusal::Exhausted)
    }

    /// The earliest time after `latest` that is not behind physical time.
    fn advance(&mut self, now: u64, latest: HybridTime) -> Result<HybridTime, Exhausted> {
        self.latest = if latest.physical < now {
            HybridTime {
                physical: now,
                counter: 0,
            }
        } else {
            HybridTime {
                physical: latest.physical,
                counter: latest.counter.checked_add(1).ok_or(Exhausted)?,
            }
        };
        Ok(self.latest)
    }
}
