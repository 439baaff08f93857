//! The hybrid logical clock, which stays close to physical time and respects happens-before.
//!
//! "The paper" here is Kulkarni et al., *Logical Physical Clocks*, OPODIS 2014.

use core::fmt;

use serde::{Deserialize, Serialize};

use super::Exhausted;

/// The clock of one node: the time of its last event.
///
/// The caller supplies physical time, in any unit that all nodes share. The hybrid clock increases
/// even if physical time stops or is set back. If the clock is stored on disk, it also increases
/// across restarts.
///
/// ```
/// use quorate::protocols::values::clock::Hybrid;
///
/// const DRIFT_MAX_MS: u64 = 500;
/// let mut fast = Hybrid::default();
/// let mut slow = Hybrid::default();
/// let sent = fast.tick(1_020)?;
/// let received = slow.receive(1_000, sent, DRIFT_MAX_MS).expect("20 ms are no drift");
/// assert!(sent < received);
/// assert!(slow.receive(1_000, fast.tick(9_000)?, DRIFT_MAX_MS).is_err());
/// # Ok::<(), quorate::protocols::values::clock::Exhausted>(())
/// ```
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Hybrid {
    latest: HybridTime,
}

/// A hybrid timestamp: the pair (l, c) of Kulkarni et al., ordered lexicographically. Events at two
/// nodes may have equal timestamps, so it takes a timestamp and a node to identify an event.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct HybridTime {
    /// The paper's l: the greatest physical time of the event and of all events that happen before
    /// it.
    pub physical: u64,
    /// The paper's c: the length of the longest causal chain of earlier events with the same
    /// `physical` time.
    pub counter: u32,
}

impl fmt::Debug for HybridTime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.physical, self.counter)
    }
}

/// The reason why a received timestamp was rejected. The clock is left unchanged.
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
    /// The sender's clock is too far ahead of this node's physical time. Accepting the timestamp
    /// would push this node's clock ahead, and through its messages all other clocks.
    #[error("the sender's clock is {ahead} ahead of physical time: set one of the two right")]
    Drift {
        /// The amount by which the sender's timestamp is ahead, in units of physical time.
        ahead: u64,
    },
    /// The logical counter would overflow. Timestamps are available again once physical time has
    /// passed the latest timestamp.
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

    /// Advances the clock for a local event or a send, at physical time `now`. Returns the event's
    /// timestamp, which a sent message should carry.
    ///
    /// # Errors
    ///
    /// Fails, and changes nothing, if the counter would overflow before physical time has passed
    /// the latest timestamp.
    pub fn tick(&mut self, now: u64) -> Result<HybridTime, Exhausted> {
        // Fig. 5 of the paper, send or local event.
        self.advance(now, self.latest)
    }

    /// Advances the clock for the receipt, at physical time `now`, of a message with the timestamp
    /// `sent`. The message may be arbitrarily old.
    ///
    /// # Errors
    ///
    /// Fails, and changes nothing, if `sent` is more than `drift_max` ahead of `now`, or if the
    /// counter would overflow.
    pub fn receive(
        &mut self,
        now: u64,
        sent: HybridTime,
        drift_max: u64,
    ) -> Result<HybridTime, Refusal> {
        let ahead = sent.physical.saturating_sub(now);
        if ahead > drift_max {
            return Err(Refusal::Drift { ahead });
        }
        // Fig. 5 of the paper, receive event. The counter continues from the later of the two
        // timestamps, unless physical time is later still. Taking the lexicographic maximum covers
        // the paper's three cases, in which the new `physical` equals this node's, the sender's, or
        // both.
        let latest = self.latest.max(sent);
        self.advance(now, latest)
            .map_err(|Exhausted| Refusal::Exhausted)
    }

    /// Sets the clock to the earliest timestamp that is after `latest` and not behind `now`.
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

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn an_exhausted_hybrid_counter_waits_for_physical_time() {
        let end = HybridTime {
            physical: 5,
            counter: u32::MAX,
        };
        let mut own = Hybrid::from(end);
        assert_eq!(own.tick(5), Err(Exhausted));
        assert_eq!(own.latest(), end);
        let mut other = Hybrid::default();
        assert_eq!(other.receive(5, end, 0), Err(Refusal::Exhausted));
        assert_eq!(other, Hybrid::default());
        let next = HybridTime {
            physical: 6,
            counter: 0,
        };
        assert_eq!(own.tick(6), Ok(next));
        assert_eq!(other.receive(6, end, 0), Ok(next));
    }

    #[test]
    fn a_message_is_refused_if_its_sender_is_too_far_ahead() {
        let sent = HybridTime {
            physical: 10,
            counter: 0,
        };
        let mut clock = Hybrid::default();
        let refusal = Refusal::Drift { ahead: 4 };
        assert_eq!(clock.receive(6, sent, 3), Err(refusal));
        assert_eq!(clock, Hybrid::default());
        let received = HybridTime { counter: 1, ..sent };
        assert_eq!(clock.receive(7, sent, 3), Ok(received));
    }

    /// Fig. 5 of the paper, word for word: the receipt of `sent` after `last`, at physical time
    /// `now`.
    fn figure_five(last: (u64, u32), now: u64, sent: (u64, u32)) -> (u64, u32) {
        let l = last.0.max(sent.0).max(now);
        let c = if l == last.0 && l == sent.0 {
            last.1.max(sent.1) + 1
        } else if l == last.0 {
            last.1 + 1
        } else if l == sent.0 {
            sent.1 + 1
        } else {
            0
        };
        (l, c)
    }

    fn hybrid_time((physical, counter): (u64, u32)) -> HybridTime {
        HybridTime { physical, counter }
    }

    proptest! {
        #[test]
        fn hybrid_clocks_follow_figure_five(
            last in (0..4_u64, 0..4_u32),
            now in 0..5_u64,
            sent in (0..6_u64, 0..4_u32),
            drift_max in 0..4_u64,
        ) {
            let start = Hybrid::from(hybrid_time(last));
            let mut clock = start;
            let received = clock.receive(now, hybrid_time(sent), drift_max);
            if now + drift_max < sent.0 {
                let ahead = sent.0 - now;
                prop_assert_eq!(received, Err(Refusal::Drift { ahead }));
                prop_assert_eq!(clock, start);
            } else {
                let expected = hybrid_time(figure_five(last, now, sent));
                prop_assert_eq!(received, Ok(expected));
                prop_assert_eq!(clock.latest(), expected);
                prop_assert!(start.latest() < expected && hybrid_time(sent) < expected);
            }
            // Fig. 5, send or local event.
            let expected = if now <= last.0 { (last.0, last.1 + 1) } else { (now, 0) };
            let mut clock = start;
            prop_assert_eq!(clock.tick(now), Ok(hybrid_time(expected)));
        }
    }
}
