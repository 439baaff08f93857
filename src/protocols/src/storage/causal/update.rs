//! Versions and updates, with their order and their delivery condition.

use alloc::string::String;
use core::fmt;

use serde::{Deserialize, Serialize};

use crate::values::clock::{Dot, Stamp, Vector};
use quorate_machine::{NodeId, NodeSet};

/// The maximum length of a key, in bytes. The longest key, value and stamp together fit in one
/// datagram.
pub const KEY_BYTES_MAX: usize = 128;
/// The maximum length of a value, in bytes.
pub const VALUE_BYTES_MAX: usize = 512;
/// Limit on the updates that one node makes. A count then takes at most six bytes on the wire, so
/// that the stamp of 64 members fits a datagram, and the sum of 64 counts cannot overflow.
pub const COUNT_MAX: u64 = (1 << 42) - 1;

/// A written value and its vector clock.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Version {
    /// The node at which the value was written.
    pub origin: NodeId,
    /// The number of updates of each node that the origin had delivered, including this update. The
    /// origin's own entry is thus the update's sequence number, and the other entries describe its
    /// causes.
    pub stamp: Vector,
    /// The value that was written.
    pub value: String,
}

/// The version of a key, as it is broadcast.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the types of the fields explain them")]
pub struct Update {
    pub key: String,
    /// The key's new value, with its origin and its vector clock.
    pub version: Version,
}

impl fmt::Debug for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} by {:?} {:?}", self.value, self.dot(), self.stamp)
    }
}

impl fmt::Debug for Update {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} = {:?}", self.key, self.version)
    }
}

impl Version {
    /// Identifies the update.
    pub fn dot(&self) -> Dot {
        Dot {
            node: self.origin,
            counter: self.stamp.get(self.origin),
        }
    }

    /// Returns the version's position in a total order of all updates that respects causality. Of
    /// concurrent versions of a key, the last in this order wins.
    ///
    /// The position is a Lamport stamp whose time is the sum of the vector's counts. An effect
    /// counts everything that its cause counts, and also itself, so its sum is larger.
    pub fn rank(&self) -> Stamp {
        let counts = self.stamp.iter().map(|(_, count)| count);
        Stamp {
            time: counts.fold(0, u64::saturating_add),
            node: self.origin,
        }
    }

    /// True if a node that has delivered the updates in `clock` can deliver this update next: the
    /// node has all its causes, and it is the next update of its origin.
    pub fn is_next(&self, clock: &Vector) -> bool {
        // Birman et al., §5.1, the delay of a message m from p_i at p_j: until VT(m)[k] =
        // VT(p_j)[k] + 1 for k = i, and VT(m)[k] <= VT(p_j)[k] for all others.
        let dot = self.dot();
        clock.get(dot.node).checked_add(1) == Some(dot.counter)
            && self
                .stamp
                .iter()
                .all(|(node, count)| node == dot.node || count <= clock.get(node))
    }
}

impl Update {
    /// True if one of `members` may have made this update, and a datagram can carry it.
    pub fn is_sound(&self, members: NodeSet) -> bool {
        let Version { origin, stamp, .. } = &self.version;
        self.fits() && stamp.get(*origin) > 0 && is_counted(stamp, members)
    }

    /// True if key and value are within their limits.
    pub fn fits(&self) -> bool {
        self.key.len() <= KEY_BYTES_MAX && self.version.value.len() <= VALUE_BYTES_MAX
    }
}

/// True if the vector counts only updates of members, within [`COUNT_MAX`].
pub(super) fn is_counted(vector: &Vector, members: NodeSet) -> bool {
    vector
        .iter()
        .all(|(node, count)| members.contains(node) && count <= COUNT_MAX)
}
