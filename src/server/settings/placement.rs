//! The settings that place keys on a hash ring: the replication factor and the racks.

use std::collections::BTreeMap;

use quorate_machine::{NodeId, NodeSet};

use super::profile::{Profile, Replication};

/// The replication factor of a cluster that sets none, and has at least this many members.
const FACTOR_DEFAULT: u32 = 3;

/// The validated replication factor and racks of a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Placement {
    /// The number of replicas of each key: at least 1, and at most the number of initial members.
    pub factor: u32,
    /// The members and spares of each rack. The racks are ordered by their lowest ids, so that
    /// their names do not affect where a key is stored.
    pub racks: Vec<NodeSet>,
}

/// An error in the settings `replication_factor` and `racks`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PlacementError {
    /// The protocol with this name has no hash ring.
    #[error(
        "{0} has no hash ring: leave out `replication_factor` and `racks`, which only database \
         supports"
    )]
    NoRing(&'static str),
    /// The factor is 0, or there are too few members for it.
    #[error(
        "`replication_factor` is {factor}: give a number from 1 to {members}, which is the number \
         of members that are not spares"
    )]
    Factor {
        /// The rejected replication factor.
        factor: u32,
        /// The number of members that are not spares.
        members: u32,
    },
    /// The rack with this name lists no member.
    #[error("the rack `{0}` is empty: list its members, or leave it out")]
    EmptyRack(String),
    /// A rack (first field) lists an id (second field) that no member has.
    #[error("the rack `{0}` lists the id {1}, which is not among the members: correct `racks`")]
    UnknownMember(String, u64),
    /// A member is listed more than once.
    #[error("{0} is listed twice in `racks`: put each member into exactly one rack")]
    ListedTwice(NodeId),
    /// Racks are given, and none of them lists these members.
    #[error("no rack lists {0}: put each member and each spare into a rack, or leave out `racks`")]
    Unlisted(NodeSet),
}

impl Placement {
    /// Validates the settings for a cluster with these initial `members` and `spares`.
    pub(super) fn new(
        protocol: Profile,
        members: NodeSet,
        spares: NodeSet,
        factor: Option<u32>,
        racks: Option<&BTreeMap<String, Vec<u64>>>,
    ) -> Result<Self, PlacementError> {
        if protocol.replication != Replication::Ring && (factor.is_some() || racks.is_some()) {
            return Err(PlacementError::NoRing(protocol.name));
        }
        let nodes = members.union(spares);
        let members = u32::try_from(members.len()).unwrap_or(u32::MAX);
        let factor = factor.unwrap_or(FACTOR_DEFAULT.min(members));
        if !(1..=members).contains(&factor) {
            return Err(PlacementError::Factor { factor, members });
        }
        let racks = match racks {
            None => vec![nodes],
            Some(racks) => partition(nodes, racks)?,
        };
        Ok(Self { factor, racks })
    }

    /// The number of replicas that form a majority of a key's replicas.
    pub fn quorum(&self) -> usize {
        self.factor as usize / 2 + 1
    }
}

/// Checks that `racks` list each of `nodes` exactly once, and orders them by their lowest ids.
fn partition(
    nodes: NodeSet,
    racks: &BTreeMap<String, Vec<u64>>,
) -> Result<Vec<NodeSet>, PlacementError> {
    let mut listed = NodeSet::EMPTY;
    let mut sets: Vec<NodeSet> = Vec::new();
    for (name, ids) in racks {
        if ids.is_empty() {
            return Err(PlacementError::EmptyRack(name.clone()));
        }
        for node in ids.iter().copied().map(NodeId) {
            if !nodes.contains(node) {
                return Err(PlacementError::UnknownMember(name.clone(), node.0));
            }
            if listed.contains(node) {
                return Err(PlacementError::ListedTwice(node));
            }
            listed.insert(node);
        }
        sets.push(ids.iter().copied().map(NodeId).collect());
    }
    if listed != nodes {
        return Err(PlacementError::Unlisted(nodes.difference(listed)));
    }
    sets.sort_by_key(|rack| rack.iter().next());
    Ok(sets)
}
