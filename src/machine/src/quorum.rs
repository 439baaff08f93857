//! Read and write quorums.
//!
//! Quorum sizes refer to the fixed *membership*, never to the nodes that are currently reachable.
//! If a majority of the reachable nodes sufficed, an isolated node could acknowledge writes alone.

use core::fmt;

use serde::{Deserialize, Serialize};

use crate::NodeId;
use crate::NodeSet;

/// A set of members, and the sizes of its read and write quorums.
///
/// With N members, read quorums of size R and write quorums of size W, [`Quorums::new`] requires
/// R + W > N. Gifford, *Weighted Voting for Replicated Data* (SOSP 1979) also requires that two
/// write quorums intersect (2W > N). That is unnecessary here, because every writer first learns
/// the latest version from a *read* quorum.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
pub struct Quorums {
    members: NodeSet,
    read: u32,
    write: u32,
}

/// The reason why the requested sizes do not form a quorum system.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QuorumError {
    /// There are no members.
    NoMembers,
    /// A quorum has size 0, so it would be complete before any member had answered.
    Empty,
    /// A quorum is larger than the membership.
    TooLarge {
        /// The requested size.
        size: usize,
        /// The number of members.
        members: usize,
    },
    /// A read quorum and a write quorum could be disjoint, because the sum of their sizes does not
    /// exceed the number of members.
    Disjoint {
        /// The requested size of a read quorum.
        read: usize,
        /// The requested size of a write quorum.
        write: usize,
        /// The number of members.
        members: usize,
    },
}

impl fmt::Display for QuorumError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoMembers => write!(f, "there are no members: list at least one"),
            Self::Empty => write!(f, "a quorum of 0 asks nobody: make it at least 1"),
            Self::TooLarge { size, members } => write!(
                f,
                "a quorum of {size} can never answer among {members} members: make it at most \
                 {members}"
            ),
            Self::Disjoint {
                read,
                write,
                members,
            } => write!(
                f,
                "a read quorum of {read} and a write quorum of {write} need not meet among \
                 {members} members: their sum must be at least {}",
                members + 1
            ),
        }
    }
}

impl core::error::Error for QuorumError {}

impl Quorums {
    /// Creates a quorum system in which any `read` members form a read quorum, and any `write`
    /// members form a write quorum.
    ///
    /// # Errors
    ///
    /// Fails if there are no members, if a size is 0 or exceeds the number of members, or if a read
    /// quorum and a write quorum could be disjoint.
    pub fn new(members: NodeSet, read: usize, write: usize) -> Result<Self, QuorumError> {
        let count = members.len();
        if count == 0 {
            return Err(QuorumError::NoMembers);
        }
        let smaller = read.min(write);
        let larger = read.max(write);
        if smaller == 0 {
            return Err(QuorumError::Empty);
        }
        if count < larger {
            return Err(QuorumError::TooLarge {
                size: larger,
                members: count,
            });
        }
        if read + write <= count {
            return Err(QuorumError::Disjoint {
                read,
                write,
                members: count,
            });
        }
        Ok(Self::unchecked(members, read, write))
    }

    /// Creates quorums of a majority, for reads and for writes.
    ///
    /// # Errors
    ///
    /// Returns [`QuorumError::NoMembers`] if `members` is empty.
    pub fn majority(members: NodeSet) -> Result<Self, QuorumError> {
        Self::new(members, members.majority(), members.majority())
    }

    /// Creates quorums without validating their sizes. This is only for models that show what goes
    /// wrong when quorums do not intersect.
    pub fn unchecked(members: NodeSet, read: usize, write: usize) -> Self {
        let size = |size: usize| u32::try_from(size).unwrap_or(u32::MAX);
        Self {
            members,
            read: size(read),
            write: size(write),
        }
    }

    /// The nodes whose answers count towards a quorum.
    pub fn members(&self) -> NodeSet {
        self.members
    }

    /// True if `node` is a member. Answers of other nodes do not count.
    pub fn contains(&self, node: NodeId) -> bool {
        self.members.contains(node)
    }

    /// True if the members in `answered` form a read quorum.
    pub fn can_read(&self, answered: NodeSet) -> bool {
        self.counted(answered) >= self.read as usize
    }

    /// True if the members in `answered` form a write quorum.
    pub fn can_write(&self, answered: NodeSet) -> bool {
        self.counted(answered) >= self.write as usize
    }

    fn counted(&self, answered: NodeSet) -> usize {
        answered.intersection(self.members).len()
    }
}

impl<'de> Deserialize<'de> for Quorums {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        #[derive(Deserialize)]
        struct Sizes {
            members: NodeSet,
            read: u32,
            write: u32,
        }
        let sizes = Sizes::deserialize(deserializer)?;
        // A derived decoder would skip this validation, and accept quorums that do not intersect.
        Self::new(sizes.members, sizes.read as usize, sizes.write as usize)
            .map_err(serde::de::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quorums_that_do_not_intersect_are_refused() {
        let members = NodeSet::first(3);
        let refused = Quorums::new(members, 1, 2);
        let disjoint = QuorumError::Disjoint {
            read: 1,
            write: 2,
            members: 3,
        };
        assert_eq!(refused, Err(disjoint));
        assert_eq!(Quorums::new(members, 0, 3), Err(QuorumError::Empty));
        let too_large = QuorumError::TooLarge {
            size: 4,
            members: 3,
        };
        assert_eq!(Quorums::new(members, 1, 4), Err(too_large));
        assert_eq!(
            Quorums::majority(NodeSet::EMPTY),
            Err(QuorumError::NoMembers)
        );
        assert!(Quorums::majority(members).is_ok());
    }
}
