//! Partitions of the network: the links that are down, and the nodes that can still reach each
//! other.

use std::fmt;

use quorate_machine::{NodeId, NodeSet};

use crate::values::permutation::Permutation;

/// A partition of the network.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Partition {
    /// No message passes between these nodes and the others, in either direction.
    Split(NodeSet),
    /// Messages from these nodes to the others are lost. Messages in the other direction arrive.
    Mute(NodeSet),
    /// No message passes between this node and the others, in either direction.
    Isolate(NodeId),
    /// Two sides cannot reach each other, but both can exchange messages with one bridge node.
    Bridge {
        /// The nodes of one side. All remaining nodes, except the bridge, form the other side.
        side: NodeSet,
        /// The node that both sides reach.
        bridge: NodeId,
    },
    /// This node receives nothing, but what it sends arrives.
    Deaf(NodeId),
    /// These two nodes do not reach each other. Both reach all other nodes.
    Link(NodeId, NodeId),
    /// One direction of one link is down.
    OneWay {
        /// The node whose messages are lost.
        from: NodeId,
        /// The node that does not receive them.
        to: NodeId,
    },
}

impl Partition {
    /// True if nothing gets from `from` to `to`.
    pub fn blocks(&self, from: NodeId, to: NodeId) -> bool {
        match self {
            Self::Split(side) => side.contains(from) != side.contains(to),
            Self::Mute(side) => side.contains(from) && !side.contains(to),
            Self::Isolate(node) => (from == *node) != (to == *node),
            Self::Bridge { side, bridge } => {
                from != *bridge && to != *bridge && side.contains(from) != side.contains(to)
            }
            Self::Deaf(node) => to == *node && from != *node,
            Self::Link(one, other) => [(*one, *other), (*other, *one)].contains(&(from, to)),
            Self::OneWay {
                from: sender,
                to: receiver,
            } => from == *sender && to == *receiver,
        }
    }

    /// True if messages get through between the two nodes in both directions.
    pub fn connects(&self, one: NodeId, other: NodeId) -> bool {
        !self.blocks(one, other) && !self.blocks(other, one)
    }

    /// The `members` that are [connected](Partition::connects) to a majority of `members`, counting
    /// themselves. These are the nodes that could lead, or gather a quorum.
    pub fn with_majority(&self, members: NodeSet) -> NodeSet {
        let has_majority = |node: &NodeId| {
            let connected = members.iter().filter(|other| self.connects(*node, *other));
            connected.count() >= members.majority()
        };
        members.iter().filter(has_majority).collect()
    }

    /// The members [with a majority](Partition::with_majority) that are also connected to every
    /// other member with a majority. Whichever node leads, these nodes can follow it.
    ///
    /// ```
    /// # use quorate_checker::prelude::*;
    /// let [a, b, c] = [0, 1, 2].map(NodeId);
    /// let members = NodeSet::first(3);
    /// assert_eq!(Partition::Link(a, b).with_majority(members), members);
    /// assert_eq!(Partition::Link(a, b).well_connected(members), NodeSet::from_iter([c]));
    /// assert_eq!(Partition::Deaf(a).well_connected(members), NodeSet::from_iter([b, c]));
    /// ```
    pub fn well_connected(&self, members: NodeSet) -> NodeSet {
        let able = self.with_majority(members);
        let reaches_all = |node: &NodeId| able.iter().all(|other| self.connects(*node, other));
        able.iter().filter(reaches_all).collect()
    }

    /// Lists every partition that affects a single link or a single node among `nodes`: each link
    /// down, each direction of a link down, and each node deaf (it can send but not receive), mute
    /// (the reverse) or isolated. Three nodes have 18 such partitions, and five have 45. The list
    /// is meant for
    /// [`ClusterModel::tolerates_partitions`](crate::model::ClusterModel::tolerates_partitions).
    pub fn partial(nodes: NodeSet) -> Vec<Self> {
        let mut partitions = Vec::new();
        for node in nodes {
            partitions.push(Self::Deaf(node));
            partitions.push(Self::Mute(NodeSet::from_iter([node])));
            partitions.push(Self::Isolate(node));
        }
        for from in nodes {
            for to in nodes.iter().filter(|to| *to != from) {
                partitions.push(Self::OneWay { from, to });
                if from < to {
                    partitions.push(Self::Link(from, to));
                }
            }
        }
        partitions
    }

    /// Lists every [`Partition::Isolate`], [`Partition::Split`], [`Partition::Mute`] and
    /// [`Partition::Bridge`] of `count` nodes, for a model that lets the adversary choose the
    /// partition. Naming either side of a split or a bridge gives the same partition, so only one
    /// of the two is listed. A split with a single node on one side is listed as `Isolate`.
    ///
    /// Fewer than two nodes have no partitions. More than 16 have millions, and get an empty list
    /// too, which [`ClusterModel::partitions`](crate::model::ClusterModel::partitions) refuses.
    pub fn all(count: u64) -> Vec<Self> {
        if !(2..=16).contains(&count) {
            return Vec::new();
        }
        let sides = |sizes: std::ops::RangeInclusive<usize>| {
            (1..(1_u64 << count) - 1)
                .map(move |bits| {
                    (0..count)
                        .map(NodeId)
                        .filter(|n| bits >> n.0 & 1 == 1)
                        .collect()
                })
                .filter(move |side: &NodeSet| sizes.contains(&side.len()))
        };
        let members = usize::try_from(count).unwrap_or(usize::MAX);
        // To isolate either of two nodes is the same partition.
        let isolated = if count == 2 { 1 } else { count };
        let mut partitions: Vec<Self> = (0..isolated).map(|n| Self::Isolate(NodeId(n))).collect();
        let canonical = |side: &NodeSet| side.contains(NodeId(0));
        partitions.extend(
            sides(2..=members.saturating_sub(2))
                .filter(canonical)
                .map(Self::Split),
        );
        partitions.extend(sides(1..=members - 1).map(Self::Mute));
        for bridge in (0..count).map(NodeId) {
            let first = NodeId(u64::from(bridge.0 == 0));
            let halves = sides(1..=members.saturating_sub(2))
                .filter(|side| side.contains(first) && !side.contains(bridge));
            partitions.extend(halves.map(|side| Self::Bridge { side, bridge }));
        }
        partitions
    }
}

impl fmt::Display for Partition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Split(side) => write!(f, "{side} and the others are cut off from each other"),
            Self::Mute(side) => write!(f, "the others receive nothing from {side}"),
            Self::Isolate(node) => write!(f, "{node} is cut off"),
            Self::Bridge { side, bridge } => {
                write!(
                    f,
                    "{side} and the others reach each other through {bridge} alone"
                )
            }
            Self::Deaf(node) => write!(f, "{node} receives nothing"),
            Self::Link(one, other) => write!(f, "{one} and {other} do not reach each other"),
            Self::OneWay { from, to } => write!(f, "{to} receives nothing from {from}"),
        }
    }
}

impl Permutation {
    /// Permutes the nodes of `partition`, and returns the index of the result among `partitions`,
    /// if it is there.
    pub(crate) fn find_partition(
        &self,
        partitions: &[Partition],
        partition: &Partition,
    ) -> Option<usize> {
        let all = NodeSet::first(self.len());
        partitions.iter().position(|other| {
            all.iter().all(|from| {
                let agrees =
                    |to| partition.blocks(from, to) == other.blocks(self.node(from), self.node(to));
                all.iter().all(agrees)
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn no_two_of_all_partitions_block_the_same_links() {
        for count in 2..6 {
            let nodes = || (0..count).map(NodeId);
            let links = || nodes().flat_map(|from| nodes().map(move |to| (from, to)));
            let partitions = Partition::all(count);
            let blocked = |partition: &Partition| {
                links()
                    .map(|(from, to)| partition.blocks(from, to))
                    .collect()
            };
            let distinct: BTreeSet<Vec<bool>> = partitions.iter().map(blocked).collect();
            assert_eq!(distinct.len(), partitions.len(), "{count} nodes");
        }
    }

    #[test]
    fn the_partial_partitions_are_distinct_and_leave_a_well_connected_node() {
        for (count, expected) in [(3, 18), (4, 30), (5, 45)] {
            let all = NodeSet::first(count);
            let blocked = |partition: &Partition| {
                let pairs = all
                    .iter()
                    .flat_map(|from| all.iter().map(move |to| (from, to)));
                pairs
                    .filter(|(from, to)| partition.blocks(*from, *to))
                    .collect::<Vec<_>>()
            };
            let partitions = Partition::partial(all);
            assert_eq!(
                partitions
                    .iter()
                    .map(blocked)
                    .collect::<BTreeSet<_>>()
                    .len(),
                expected
            );
            assert!(
                partitions
                    .iter()
                    .all(|partition| !partition.well_connected(all).is_empty())
            );
        }
    }
}
