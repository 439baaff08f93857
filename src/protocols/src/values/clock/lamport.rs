//! Lamport's logical clock: a counter that respects happens-before.
//!
//! IR1 and IR2 are the implementation rules of Lamport, *Time, Clocks, and the Ordering of Events
//! in a Distributed System*, CACM 21(7), 1978.

use core::fmt;

use serde::{Deserialize, Serialize};

use super::Exhausted;
use quorate_machine::NodeId;

/// The clock of one node: the time of its last event, 0 before the first.
///
/// ```
/// use quorate::protocols::values::clock::Lamport;
/// use quorate::machine::NodeId;
///
/// let mut here = Lamport::default();
/// let mut there = Lamport::default();
/// let sent = here.tick(NodeId(0))?;
/// let received = there.receive(NodeId(1), sent)?;
/// assert!(sent < received);
/// # Ok::<(), quorate::protocols::values::clock::Exhausted>(())
/// ```
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Lamport(u64);

/// The timestamp of an event. Stamps are totally ordered, by time and then by node, and this order
/// is consistent with happens-before. Lamport's paper writes the order as ⇒.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Stamp {
    /// Time of the event.
    pub time: u64,
    /// The node at which the event happened. Of two events with equal times, the one at the smaller
    /// node id comes first.
    pub node: NodeId,
}

impl fmt::Debug for Stamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.time, self.node)
    }
}

impl Lamport {
    /// Time of the last event.
    pub fn time(self) -> u64 {
        self.0
    }

    /// Advances the clock for a local event or a send at the node `me`. Returns the event's stamp,
    /// which a sent message should carry.
    ///
    /// # Errors
    ///
    /// Fails, and changes nothing, if the time would overflow.
    pub fn tick(&mut self, me: NodeId) -> Result<Stamp, Exhausted> {
        // IR1: the clock is incremented between any two successive events.
        self.0 = self.0.checked_add(1).ok_or(Exhausted)?;
        Ok(Stamp {
            time: self.0,
            node: me,
        })
    }

    /// Advances the clock for the receipt at `me` of a message with stamp `sent`.
    ///
    /// # Errors
    ///
    /// Fails, and changes nothing, if the time would overflow.
    pub fn receive(&mut self, me: NodeId, sent: Stamp) -> Result<Stamp, Exhausted> {
        // IR2(b): the new time is at least the clock's value, and greater than the message's time.
        // The receipt is itself an event, so its time is greater than both.
        let mut later = Self(self.0.max(sent.time));
        let stamp = later.tick(me)?;
        *self = later;
        Ok(stamp)
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn lamports_clock_is_one_more_than_the_larger(
            moves in vec(prop_oneof![Just(None), (0..9_u64).prop_map(Some)], 0..20),
        ) {
            let mut clock = Lamport::default();
            let mut expected = 0;
            for sent in moves {
                expected = 1 + expected.max(sent.unwrap_or(0));
                let stamp = match sent {
                    None => clock.tick(NodeId(1)),
                    Some(time) => clock.receive(NodeId(1), Stamp { time, node: NodeId(0) }),
                };
                prop_assert_eq!(stamp, Ok(Stamp { time: expected, node: NodeId(1) }));
                prop_assert_eq!(clock.time(), expected);
            }
        }

        #[test]
        fn stamps_are_ordered_by_time_and_then_by_node(
            one in (0..3_u64, 0..3_u64),
            other in (0..3_u64, 0..3_u64),
        ) {
            let stamp = |(time, node)| Stamp { time, node: NodeId(node) };
            prop_assert_eq!(stamp(one).cmp(&stamp(other)), one.cmp(&other));
        }
    }
}
