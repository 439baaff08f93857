//! Actions: the single steps of a world.

use std::fmt;

use quorate_machine::{NodeId, NodeSet};

use crate::input::AnyEnvelope;
use crate::value::{AnyValue, Shared};

/// One step of a world. The adversary chooses among those that are possible.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Action {
    /// A client makes its next call.
    Call {
        /// The client: the place of its script.
        client: usize,
        /// The node it calls.
        node: NodeId,
    },
    /// A message arrives. It stays in the network, for it may arrive again.
    Deliver(Shared<AnyEnvelope>),
    /// A timer fires.
    Fire {
        /// The node.
        node: NodeId,
        /// The timer.
        timer: AnyValue,
    },
    /// A node crashes.
    Crash(NodeId),
    /// A node restarts from its disk.
    Restart {
        /// The node.
        node: NodeId,
        /// The number of acknowledged writes that the disk has lost.
        lost: usize,
    },
    /// The network is cut: the place of the cut in the world's list.
    Cut(usize),
    /// The cut heals.
    Heal,
    /// A Byzantine node sends a message, which arrives at once.
    Forge(Shared<AnyEnvelope>),
}

impl Action {
    /// The node at which the action happens, if it is one.
    pub(crate) fn node(&self) -> Option<NodeId> {
        match self {
            Self::Call { node, .. }
            | Self::Fire { node, .. }
            | Self::Restart { node, .. }
            | Self::Crash(node) => Some(*node),
            Self::Deliver(envelope) | Self::Forge(envelope) => Some(envelope.to),
            Self::Cut(_) | Self::Heal => None,
        }
    }
}

/// A partition of the network.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Cut {
    /// These nodes and the others do not reach each other.
    Split(NodeSet),
    /// These nodes do not reach the others, but are reached by them.
    Mute(NodeSet),
    /// This node and the others do not reach each other.
    Isolate(NodeId),
    /// These nodes and the others reach each other through one node alone.
    Bridge {
        /// One side.
        side: NodeSet,
        /// The node that both sides reach.
        bridge: NodeId,
    },
}
impl Cut {
    /// True if nothing gets from `from` to `to`.
    pub fn blocks(&self, from: NodeId, to: NodeId) -> bool {
        match self {
            Self::Split(side) => side.contains(from) != side.contains(to),
            Self::Mute(side) => side.contains(from) && !side.contains(to),
            Self::Isolate(node) => (from == *node) != (to == *node),
            Self::Bridge { side, bridge } => {
                from != *bridge && to != *bridge && side.contains(from) != side.contains(to)
            }
        }
    }

    /// Every cut of `count` nodes of the four kinds, each once: what a world lists when it leaves
    /// the choice to the adversary. A split and a bridge are the same seen from both sides; cutting
    /// one node off is a split of it.
    ///
    /// Fewer than two nodes have no cuts. More than 16 have millions, and get an empty list too,
    /// which [`World::cuts`](crate::world::World::cuts) refuses.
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
        let mut cuts: Vec<Self> = (0..count).map(|n| Self::Isolate(NodeId(n))).collect();
        let canonical = |side: &NodeSet| side.contains(NodeId(0));
        cuts.extend(
            sides(2..=members.saturating_sub(2))
                .filter(canonical)
                .map(Self::Split),
        );
        cuts.extend(sides(1..=members - 1).map(Self::Mute));
        for bridge in (0..count).map(NodeId) {
            let first = NodeId(u64::from(bridge.0 == 0));
            let halves = sides(1..=members.saturating_sub(2))
                .filter(|side| side.contains(first) && !side.contains(bridge));
            cuts.extend(halves.map(|side| Self::Bridge { side, bridge }));
        }
        cuts
    }
}

impl fmt::Display for Cut {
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
        }
    }
}

impl Action {
    /// The action as a sentence without its full stop. `cuts` are those of its world.
    pub fn sentence(&self, cuts: &[Cut]) -> String {
        match self {
            Self::Call { client, node } => format!("client {client} calls {node}"),
            Self::Deliver(sent) => {
                format!(
                    "{} receives from {}: {:?}",
                    sent.to, sent.from, sent.message
                )
            }
            Self::Fire { node, timer } => format!("{node}'s timer fires: {timer:?}"),
            Self::Crash(node) => format!("{node} crashes"),
            Self::Restart { node, lost: 0 } => format!("{node} restarts from its disk"),
            Self::Restart { node, lost: 1 } => {
                format!("{node} restarts; its disk has lost the last write it acknowledged")
            }
            Self::Restart { node, lost } => {
                format!("{node} restarts; its disk has lost the last {lost} writes it acknowledged")
            }
            Self::Cut(cut) => match cuts.get(*cut) {
                Some(cut) => format!("the network is cut: {cut}"),
                None => format!("the network is cut in way {cut}"),
            },
            Self::Heal => "the network heals".into(),
            Self::Forge(sent) => {
                format!("{} forges to {}: {:?}", sent.from, sent.to, sent.message)
            }
        }
    }
}
