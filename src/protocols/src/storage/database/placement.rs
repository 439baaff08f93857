//! The replicas of each key (Dynamo, §4.2 and §4.3), and the sets of them that form a quorum.

use super::view::{VIRTUAL_NODES, View, WriteQuorum, Writers};
use super::{Database, Key, Level};
use crate::values::ring::{Member, Rack, Ring, RingError};
use quorate_machine::NodeSet;

/// Placement of keys on nodes.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Placement {
    /// Full replication: these nodes have all keys.
    Full(NodeSet),
    /// Placement by consistent hashing. During a ring change, writes go to both the old and the new
    /// replicas, and the [`WriteQuorum`] decides when they are acknowledged.
    Ring(View, WriteQuorum),
}

impl From<Ring> for Placement {
    fn from(ring: Ring) -> Self {
        Self::Ring(View::Settled(ring), WriteQuorum::BothRings)
    }
}

impl Placement {
    /// Places each key on `factor` of the `members` by consistent hashing. For members in several
    /// racks, build a [`Ring`], and convert it with `into`.
    ///
    /// # Errors
    ///
    /// Fails if `factor` is 0 or exceeds the number of members.
    pub fn ring(members: NodeSet, factor: u32) -> Result<Self, RingError> {
        let member = |node| (node, Member::new(node, Rack(0), VIRTUAL_NODES));
        Ring::new(factor, members.iter().map(member)).map(Self::from)
    }

    /// Nodes that get writes of the key: its replicas and, during a ring change, its pending
    /// replicas (the nodes that are gaining the key).
    pub fn replicas(&self, key: &str) -> NodeSet {
        self.writers(key).all()
    }

    /// The key's replicas in the old ring and in the new ring.
    fn writers(&self, key: &str) -> Writers {
        match self {
            Self::Full(members) => Writers {
                old: *members,
                new: *members,
            },
            Self::Ring(view, _) => view.writers(key),
        }
    }

    /// Nodes that answer reads of the key.
    pub fn readers(&self, key: &str) -> NodeSet {
        match self {
            Self::Full(members) => *members,
            Self::Ring(view, _) => view.readers(key),
        }
    }

    /// True if a write of the key may be acknowledged at this level once the nodes in `stored` have
    /// it.
    pub(crate) fn is_written(&self, key: &str, level: Level, stored: NodeSet) -> bool {
        let write_quorum = match self {
            Self::Full(_) => WriteQuorum::BothRings,
            Self::Ring(_, write_quorum) => *write_quorum,
        };
        self.writers(key).is_enough(write_quorum, level, stored)
    }

    /// True if `answered` suffices for a read of the key at this level.
    pub fn is_read(&self, key: &str, level: Level, answered: NodeSet) -> bool {
        level.is_met(answered, self.readers(key))
    }

    /// True if `nodes` include a majority of the key's replicas in the old ring and a majority in
    /// the new ring.
    pub(crate) fn is_agreed(&self, key: &str, nodes: NodeSet) -> bool {
        let both = WriteQuorum::BothRings;
        let level = Level::Quorum;
        self.writers(key).is_enough(both, level, nodes)
    }

    /// True if `group` is exactly the replica set of some keys, and no ring change is under way.
    pub(crate) fn is_group(&self, group: NodeSet) -> bool {
        match self {
            Self::Full(members) => *members == group,
            Self::Ring(View::Settled(ring), _) => ring
                .tokens()
                .any(|(place, _)| ring.replica_set(place) == group),
            Self::Ring(View::Announced { .. } | View::Switched { .. }, _) => false,
        }
    }

    /// All nodes that replicate something, pending replicas included.
    pub fn members(&self) -> NodeSet {
        match self {
            Self::Full(members) => *members,
            Self::Ring(view, _) => view.old().members().union(view.next().members()),
        }
    }
}

impl Database {
    /// Union of the replicas of these keys.
    pub(super) fn all_replicas<'a>(&self, keys: impl Iterator<Item = &'a Key>) -> NodeSet {
        keys.fold(NodeSet::EMPTY, |all, key| {
            all.union(self.placement.replicas(key))
        })
    }

    /// True if this node replicates the key.
    pub(super) fn is_replica(&self, key: &str) -> bool {
        self.placement.replicas(key).contains(self.me)
    }

    /// The given nodes, without this one.
    pub(super) fn others(&self, nodes: NodeSet) -> NodeSet {
        nodes.iter().filter(|node| *node != self.me).collect()
    }
}
