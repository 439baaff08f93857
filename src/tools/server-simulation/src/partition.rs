//! The partitions of the simulated network, and of the nemesis.

use std::fmt::{self, Display};

use fastrand::Rng;
use quorate_machine::{NodeId, NodeSet};

/// Links that drop all messages. The default has none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Partition {
    senders: NodeSet,
    receivers: NodeSet,
    is_one_way: bool,
}

impl Partition {
    /// Separates `victim`, and perhaps other nodes with it, from the rest. A third of the
    /// partitions are one-way, and some leave out nodes, which then reach both sides.
    pub(crate) fn draw(nodes: NodeSet, victim: NodeId, rng: &mut Rng) -> Self {
        let mut others: Vec<NodeId> = nodes.difference(victim.into()).iter().collect();
        rng.shuffle(&mut others);
        let (companions, rest) = others.split_at(rng.usize(..(others.len() / 2).max(1)));
        let bridges = usize::from(rest.len() > 1 && rng.u8(..4) == 0);
        let mut sides = [
            companions.iter().copied().chain([victim]).collect(),
            rest[bridges..].iter().copied().collect(),
        ];
        rng.shuffle(&mut sides);
        Self {
            senders: sides[0],
            receivers: sides[1],
            is_one_way: rng.u8(..3) == 0,
        }
    }

    pub(crate) fn drops(&self, from: NodeId, to: NodeId) -> bool {
        let crosses = |from, to| self.senders.contains(from) && self.receivers.contains(to);
        crosses(from, to) || (!self.is_one_way && crosses(to, from))
    }
}

impl Display for Partition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let back = if self.is_one_way { "" } else { ", or back" };
        write!(
            f,
            "partition: nothing gets from {:?} to {:?}{back}",
            self.senders, self.receivers
        )
    }
}
