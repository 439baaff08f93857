//! A node's view of the hash ring, and the replicas that serve reads and writes in that view.
//!
//! A ring change is first *announced* (writes go to the old and the new ring), then *switched*
//! (reads go to the new ring), and finally *settled* (only the new ring is used). A *pending*
//! replica is a node that gains keys in the change.

use alloc::vec::Vec;
use core::fmt;

use serde::{Deserialize, Serialize};

use super::level::Level;
use crate::values::ring::{Epoch, Member, Move, Rack, Ring, RingError, Token, moves};
use quorate_machine::{NodeId, NodeSet};

/// The number of tokens (virtual nodes) of each member of a deployment.
pub const VIRTUAL_NODES: u32 = 16;
/// The maximum number of tokens (virtual nodes) that a joining node may have.
pub const VIRTUAL_NODES_MAX: u32 = 256;

/// Step of a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Step {
    /// No change is under way.
    Settled,
    /// Writes go to both rings, reads to the old one.
    Announced,
    /// Writes go to both rings, reads to the new one.
    Switched,
}

/// Position in the sequence of steps. Later stages are larger.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Stage {
    /// Epoch of the last settled ring.
    pub epoch: Epoch,
    /// Step of the change to the next ring.
    pub step: Step,
}

impl Stage {
    /// Returns the stage after the next step. A `proposal` during an announced change aborts that
    /// change, and leads straight to the next settled stage. Returns `None` if the epoch would
    /// overflow.
    pub fn after(self, proposal: Option<Proposal>) -> Option<Self> {
        let next = self.next()?;
        if self.step == Step::Announced && proposal.is_some() {
            next.next()
        } else {
            Some(next)
        }
    }

    /// Stage after this one, unless the change is aborted. `None` after the last epoch.
    pub fn next(self) -> Option<Self> {
        let Self { epoch, step } = self;
        Some(match step {
            Step::Settled => Self {
                epoch,
                step: Step::Announced,
            },
            Step::Announced => Self {
                epoch,
                step: Step::Switched,
            },
            Step::Switched => Self {
                epoch: Epoch(epoch.0.checked_add(1)?),
                step: Step::Settled,
            },
        })
    }
}

impl fmt::Debug for Stage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let step = match self.step {
            Step::Settled => "settled",
            Step::Announced => "announced",
            Step::Switched => "switched",
        };
        write!(f, "{:?} {step}", self.epoch)
    }
}

/// Proposed change of the ring.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Proposal {
    /// A node joins.
    Join {
        /// The node that joins.
        node: NodeId,
        /// Rack of the node.
        rack: Rack,
        /// The number of tokens, capped at [`VIRTUAL_NODES_MAX`]. The tokens are derived from the
        /// node's id.
        virtual_nodes: u32,
    },
    /// A member leaves.
    Leave {
        /// The member that leaves.
        node: NodeId,
    },
}

impl Proposal {
    /// Node that joins or leaves.
    pub fn node(&self) -> NodeId {
        let (Self::Join { node, .. } | Self::Leave { node }) = self;
        *node
    }

    /// Ring after the change.
    ///
    /// # Errors
    ///
    /// Fails if the resulting ring would be invalid: see [`Ring::joined`] and [`Ring::left`].
    pub fn after(&self, ring: &Ring) -> Result<Ring, RingError> {
        match *self {
            Self::Join {
                node,
                rack,
                virtual_nodes,
            } => {
                let virtual_nodes = virtual_nodes.min(VIRTUAL_NODES_MAX);
                ring.joined(node, &Member::new(node, rack, virtual_nodes))
            }
            Self::Leave { node } => ring.left(node),
        }
    }
}

/// One node's view of the ring: the current ring and, during a change, the next one.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum View {
    /// No change is under way.
    Settled(Ring),
    /// A change was announced.
    Announced {
        /// The current ring, which still serves reads.
        old: Ring,
        /// The next ring, which already receives writes.
        new: Ring,
    },
    /// Reads have switched to the next ring.
    Switched {
        /// The previous ring, which still receives writes.
        old: Ring,
        /// The next ring, which now serves reads.
        new: Ring,
    },
}

/// Prints the stage, which determines the rings.
impl fmt::Debug for View {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.stage(), f)
    }
}

impl View {
    /// The epoch of the last settled ring, and how far the change to the next ring has come.
    pub fn stage(&self) -> Stage {
        let (ring, step) = match self {
            Self::Settled(ring) => (ring, Step::Settled),
            Self::Announced { old, .. } => (old, Step::Announced),
            Self::Switched { old, .. } => (old, Step::Switched),
        };
        let epoch = ring.epoch();
        Stage { epoch, step }
    }

    /// The ring that currently serves reads.
    fn read_by(&self) -> &Ring {
        match self {
            Self::Settled(ring) => ring,
            Self::Announced { old, .. } => old,
            Self::Switched { new, .. } => new,
        }
    }

    /// The members of the ring that currently serves reads.
    pub fn members(&self) -> NodeSet {
        self.read_by().members()
    }

    /// Last settled ring.
    pub fn old(&self) -> &Ring {
        match self {
            Self::Settled(ring) => ring,
            Self::Announced { old, .. } | Self::Switched { old, .. } => old,
        }
    }

    /// Next ring, or the current one if no change is under way.
    pub fn next(&self) -> &Ring {
        match self {
            Self::Settled(ring) => ring,
            Self::Announced { new, .. } | Self::Switched { new, .. } => new,
        }
    }

    /// Replicas that answer reads of the key.
    pub fn readers(&self, key: &str) -> NodeSet {
        self.read_by().replica_set(Token::of(key.as_bytes()))
    }

    /// Replicas that get writes of the key.
    pub fn writers(&self, key: &str) -> Writers {
        let token = Token::of(key.as_bytes());
        match self {
            Self::Settled(ring) => {
                let replicas = ring.replica_set(token);
                Writers {
                    old: replicas,
                    new: replicas,
                }
            }
            Self::Announced { old, new } | Self::Switched { old, new } => Writers {
                old: old.replica_set(token),
                new: new.replica_set(token),
            },
        }
    }

    /// Ranges whose replicas change.
    pub fn moves(&self) -> Vec<Move> {
        match self {
            Self::Settled(_) => Vec::new(),
            Self::Announced { old, new } | Self::Switched { old, new } => moves(old, new),
        }
    }

    /// Old replicas of the keys that a node gains. Empty unless a change is announced.
    pub fn sources(&self, node: NodeId) -> NodeSet {
        if !matches!(self, Self::Announced { .. }) {
            return NodeSet::EMPTY;
        }
        let moves = self.moves().into_iter();
        let its = moves.filter(|one| one.gains().contains(node));
        its.fold(NodeSet::EMPTY, |all, one| all.union(one.old))
    }

    /// Ranges that an old replica sends to a pending one.
    pub(crate) fn given(&self, from: NodeId, to: NodeId) -> Vec<Move> {
        if !matches!(self, Self::Announced { .. }) {
            return Vec::new(); // Keys are streamed only after the announcement.
        }
        let mut given = self.moves();
        given.retain(|one| one.gains().contains(to) && one.old.contains(from));
        given
    }

    /// Nodes that gain keys.
    pub(crate) fn pending(&self) -> NodeSet {
        self.moves().into_iter().flat_map(Move::gains).collect()
    }

    /// True if this change may be announced while the nodes in `unreachable` do not answer.
    ///
    /// The stream of a moving range needs a majority of its old replicas, and its writes need a
    /// majority of the new ones too. A member that gains keys must answer, or the change would only
    /// block the removal of that member. A joining node may be started later.
    pub(crate) fn tolerates(&self, unreachable: NodeSet) -> bool {
        let has_majority =
            |replicas: NodeSet| replicas.difference(unreachable).len() >= replicas.majority();
        let gaining_members = self.pending().intersection(self.old().members());
        gaining_members.is_disjoint(unreachable)
            && self
                .moves()
                .iter()
                .all(|one| has_majority(one.old) && has_majority(one.new))
    }

    /// True if the change may take its next step, now that the nodes in `ready` have done their
    /// part of the stage.
    pub(crate) fn may_advance(&self, ready: NodeSet) -> bool {
        match self {
            Self::Settled(_) => false,
            Self::Announced { .. } => self.pending().is_subset(ready),
            // Reads can no longer find a quorum in the old ring, so writes need not reach that
            // ring.
            Self::Switched { .. } => self
                .moves()
                .iter()
                .all(|one| ready.intersection(one.old).len() >= one.old.majority()),
        }
    }

    /// Returns the view after the next step, or `None` if the step is not valid. If the ring is
    /// settled, a `proposal` is announced. If a change is announced, the opposite `proposal` aborts
    /// it. Without a proposal, the change in progress moves on.
    pub fn advanced(&self, proposal: Option<Proposal>) -> Option<Self> {
        match (self, proposal) {
            (Self::Settled(ring), Some(proposal)) => Some(Self::Announced {
                old: ring.clone(),
                new: proposal.after(ring).ok()?,
            }),
            (Self::Announced { old, new }, None) => Some(Self::Switched {
                old: old.clone(),
                new: new.clone(),
            }),
            (Self::Switched { new, .. }, None) => Some(Self::Settled(new.clone())),
            (Self::Announced { old, new }, Some(proposal)) => {
                let is_opposite = proposal.after(new).ok()?.members() == old.members();
                is_opposite.then_some(Self::Settled(old.renewed().ok()?))
            }
            (Self::Settled(_), None) | (Self::Switched { .. }, Some(_)) => None,
        }
    }
}

/// The rule that decides when a write is acknowledged during a ring change. Both rules keep the
/// guarantees.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum WriteQuorum {
    /// The write needs enough old replicas for its level, and also enough new replicas.
    BothRings,
    /// The write needs as many acknowledgements as its level requires of the old ring, plus one for
    /// each pending replica, from any of the old and new replicas. This is Cassandra's rule.
    PlusPending,
}

/// Replicas that get writes of a key. Both sets are equal if the key does not move.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Writers {
    /// The key's replicas in the old ring.
    pub old: NodeSet,
    /// The key's replicas in the new ring.
    pub new: NodeSet,
}

impl Writers {
    /// The key's replicas in either ring.
    pub fn all(self) -> NodeSet {
        self.old.union(self.new)
    }

    /// True if `stored` suffices to acknowledge a write at this level.
    pub fn is_enough(self, write_quorum: WriteQuorum, level: Level, stored: NodeSet) -> bool {
        let Self { old, new } = self;
        match write_quorum {
            WriteQuorum::BothRings => level.is_met(stored, old) && level.is_met(stored, new),
            WriteQuorum::PlusPending => {
                let needed = level.needed(old.len()) + new.difference(old).len();
                stored.intersection(self.all()).len() >= needed
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Under either rule, an acknowledged write intersects each quorum that may read it, before the
    /// change and after it.
    #[test]
    fn acknowledgements_are_a_quorum_of_both_rings_under_either_rule() {
        let set = |bits: u64| {
            let nodes = (0..6_u64).filter(move |node| bits & (1 << node) != 0);
            nodes.map(NodeId).collect::<NodeSet>()
        };
        let threes: Vec<NodeSet> = (0..64).map(set).filter(|set| set.len() == 3).collect();
        let pairs = threes
            .iter()
            .flat_map(|old| threes.iter().map(move |new| (*old, *new)));
        for (old, new) in pairs {
            for stored in (0..64).map(set) {
                let is_enough = |rule| {
                    let writers = Writers { old, new };
                    writers.is_enough(rule, Level::Quorum, stored)
                };
                let both = is_enough(WriteQuorum::BothRings);
                let is_quorum = |set: NodeSet| set.intersection(stored).len() >= 2;
                assert_eq!(both, is_quorum(old) && is_quorum(new));
                assert!(both || !is_enough(WriteQuorum::PlusPending));
            }
        }
    }
}
