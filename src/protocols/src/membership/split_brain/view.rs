//! One node's view of which nodes reach which, and the decision that follows from it: whether the
//! node's *side* of a partition stays active.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use quorate_machine::{Map, NodeId, NodeSet};

/// The maximum number of members that may be joining or leaving at once. [`resolve`] tries every
/// subset of them, and with more than this many it finds no side that may stay.
pub const CHANGES_MAX: usize = 8;

/// The members that one node knows, in three disjoint sets. The rosters of two nodes that nobody
/// has removed differ by at most one [`Stage`](super::Stage) for each member, even across a
/// partition.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Roster {
    /// The full members, which count towards the size of a side.
    pub up: NodeSet,
    /// The joining members. Other nodes may count them already.
    pub joining: NodeSet,
    /// The leaving members. Other nodes may have removed them already.
    pub leaving: NodeSet,
}

impl Roster {
    /// All known members.
    pub fn known(&self) -> NodeSet {
        self.up.union(self.joining).union(self.leaving)
    }

    /// Enumerates the sets of counted members that this node or any other may be using: `up`, plus
    /// any subset of the joining and leaving members. Returns `None` if there are too many.
    fn possible(&self) -> Option<impl Iterator<Item = NodeSet> + use<>> {
        let unsure: Vec<NodeId> = self.joining.union(self.leaving).iter().collect();
        let up = self.up;
        (unsure.len() <= CHANGES_MAX).then(|| {
            (0..1_u32 << unsure.len()).map(move |chosen| {
                let chosen = unsure
                    .iter()
                    .enumerate()
                    .filter(|(bit, _)| chosen >> bit & 1 == 1);
                up.union(chosen.map(|(_, node)| *node).collect())
            })
        })
    }
}

/// The view of one node.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct View {
    /// The node whose view this is.
    pub me: NodeId,
    /// The members that the node knows.
    pub roster: Roster,
    /// The reachable nodes, this one included. Each maps to the nodes that it reported as reachable
    /// in its last heartbeat.
    pub reports: Map<NodeId, NodeSet>,
}

impl View {
    /// This node's side: the nodes that all reach one another, this node among them. `None` if the
    /// node reaches some nodes only through others.
    ///
    /// A node that reaches only some of the reachable nodes is on no side. Two sides with a common
    /// member are the same side, because the common member would have reported the difference.
    pub fn side(&self) -> Option<NodeSet> {
        let heard: NodeSet = self.reports.keys().copied().collect();
        let mut all = NodeSet::EMPTY;
        let mut by_all = heard;
        let mut hear_all = NodeSet::EMPTY;
        for (node, reachable) in &self.reports {
            all = all.union(*reachable);
            by_all = by_all.intersection(*reachable);
            if heard.is_subset(*reachable) {
                hear_all.insert(*node);
            }
        }
        // A reachable node reaches one that this node does not.
        let is_between = !all.is_subset(heard);
        let side = by_all.intersection(hear_all);
        (!is_between && side.contains(self.me)).then_some(side)
    }

    /// True if every known member is reachable and reaches every other.
    pub fn is_whole(&self) -> bool {
        let known = self.roster.known();
        known.iter().all(|node| {
            self.reports
                .get(&node)
                .is_some_and(|reachable| known.is_subset(*reachable))
        })
    }
}

/// The rule that decides which side of a partition stays active.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Strategy {
    /// A side with at least the given number `q` of members stays active. Every side stops if none
    /// is that large. Every side also stops if the cluster has more than `2q - 1` members, since
    /// two sides could then be that large.
    StaticQuorum(u32),
    /// A side stays active if it has more than half of the members, or exactly half including the
    /// member with the lowest id. Every side stops if none is that large, as with three equal
    /// sides.
    KeepMajority,
    /// The side of the oldest member stays active. The list orders the members by age, oldest
    /// first. Every side stops if the oldest member is alone, [leaves](Alone::Leaves) for that
    /// reason, and the other members are not all on one side.
    KeepOldest(Vec<NodeId>, Alone),
    /// Every side stops as soon as any member is unreachable.
    DownAll,
    /// The side that acquires a lease from an external authority stays active. A side with a
    /// majority asks first. Every side stops if none acquires the lease.
    LeaseMajority,
}

/// The rule for an oldest member that is alone on its side.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Alone {
    /// The oldest member stays active even when it is alone.
    Stays,
    /// The oldest member stops, and the others stay active if they are all on one side.
    Leaves,
}

/// The decision of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Verdict {
    /// The node's side stays active.
    Stay,
    /// The node stops.
    Leave,
    /// The node's side stays active if it acquires the lease, for which it asks at once or after a
    /// delay.
    Contend(Turn),
}

/// The order in which sides ask for the lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Turn {
    /// The side asks at once.
    First,
    /// The side asks after a delay, during which a side with a majority can acquire the lease.
    Second,
}

/// Decides, from a stable view, whether this node's side stays active. A node that is on no side
/// stops under every strategy. So the whole cluster stops if every node reaches some others only
/// indirectly.
///
/// A side stays active only if it would do so for every set of members that the unreachable nodes
/// might be using. The rosters of two sides differ by at most one stage for each member, so there
/// is a set that both sides consider possible. For any single set of members, no strategy keeps two
/// sides.
pub fn resolve(strategy: &Strategy, view: &View) -> Verdict {
    let Some(side) = view.side() else {
        return Verdict::Leave;
    };
    let by = |keeps: &dyn Fn(NodeSet) -> bool| {
        let possible = view.roster.possible();
        possible.is_some_and(|mut possible| possible.all(keeps))
    };
    match strategy {
        Strategy::LeaseMajority if by(&|members| has_majority(members, side)) => {
            Verdict::Contend(Turn::First)
        }
        Strategy::LeaseMajority => Verdict::Contend(Turn::Second),
        Strategy::StaticQuorum(_)
        | Strategy::KeepMajority
        | Strategy::KeepOldest(..)
        | Strategy::DownAll => {
            if by(&|members| keeps(strategy, members, side)) {
                Verdict::Stay
            } else {
                Verdict::Leave
            }
        }
    }
}

/// True if `strategy` keeps `side` active in a cluster with exactly these members.
fn keeps(strategy: &Strategy, members: NodeSet, side: NodeSet) -> bool {
    let ours = members.intersection(side);
    let theirs = members.difference(side);
    match strategy {
        Strategy::StaticQuorum(size) => {
            let size = usize::try_from(*size).unwrap_or(usize::MAX);
            size > 0 && members.len() < size.saturating_mul(2) && ours.len() >= size
        }
        Strategy::KeepMajority => has_majority(members, side),
        Strategy::KeepOldest(seniority, alone) => {
            let Some(oldest) = seniority.iter().find(|node| members.contains(**node)) else {
                return false;
            };
            let is_ours = ours.contains(*oldest);
            let (with_oldest, others) = if is_ours {
                (ours, theirs)
            } else {
                (theirs, ours)
            };
            let is_alone = with_oldest.len() == 1 && !others.is_empty();
            match alone {
                Alone::Leaves if is_alone => !is_ours,
                Alone::Stays | Alone::Leaves => is_ours,
            }
        }
        Strategy::DownAll => !members.is_empty() && theirs.is_empty(),
        Strategy::LeaseMajority => false, // Decided by `resolve`.
    }
}

/// True if the side has more than half of the members, or exactly half including the lowest id.
fn has_majority(members: NodeSet, side: NodeSet) -> bool {
    let ours = members.intersection(side);
    let theirs = members.difference(side);
    let lowest = members.iter().next();
    ours.len() > theirs.len()
        || ours.len() == theirs.len() && lowest.is_some_and(|lowest| ours.contains(lowest))
}
