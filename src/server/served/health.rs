//! The operators' view of a machine: whether it would serve, who leads, and what it stores.

use std::collections::BTreeMap;

use quorate_machine::{Machine, NodeId, NodeSet, State};
use quorate_protocols::values::clock::Vector;
use quorate_protocols::values::keyspace::{Keyspace, WATCHES_MAX};

use super::status::{Line, MachineStatus};

/// A machine that operators monitor. A machine with glue says whether it is ready. The rest fills
/// `INFO`, the metrics and the log.
pub trait Health: Machine {
    /// True if a member finds out that it lags only when it sees a new write. The leader of an idle
    /// cluster then makes writes that change nothing. This needs a keyspace.
    const NEEDS_WRITES_TO_CATCH_UP: bool = false;
    /// False if the server cannot tell which members the machine needs. A member then reports whom
    /// it reaches, but not that it is ready, has caught up, or may stop.
    const KNOWS_ITS_QUORUMS: bool = true;

    /// True if this member would serve a command, or redirect it to the member that does.
    /// `reachable` contains this member and the members to which its links work in both directions.
    fn is_ready(&self, state: &State<Self>, reachable: NodeSet) -> bool;

    /// True if this member would serve a command through others, though it reaches no quorum.
    /// `others` are the reachable members, each with the members that are reachable from there.
    fn is_ready_through(&self, _: &State<Self>, _others: &BTreeMap<NodeId, NodeSet>) -> bool {
        false
    }

    /// True if `members` could serve commands without any other member, perhaps after an election.
    fn is_quorum(&self, state: &State<Self>, members: NodeSet) -> bool {
        self.is_ready(state, members)
    }

    /// The node's view of who leads, if the protocol has leaders. The server logs each change. This
    /// is called after every batch, so it must take constant time.
    fn leadership(&self, _: &State<Self>) -> Option<Leadership> {
        None
    }

    /// The node's position, if the protocol has a log that a member can lag behind. Such a member
    /// counts for readiness only once it has caught up. Return `None` either always or never.
    fn progress(&self, _: &State<Self>) -> Option<Progress> {
        None
    }

    /// The digest of what this node has applied, if all members apply the same in the same order.
    /// They then compare it. This is called after every batch, so it must take constant time.
    fn applied(&self, _: &State<Self>) -> Option<Applied> {
        None
    }

    /// A member that has asked this one to give up a committed entry, with that entry's position.
    fn contradiction(&self, _: &State<Self>) -> Option<(NodeId, u64)> {
        None
    }

    /// The reason why this node takes no snapshots, so that its log grows, if there is one.
    fn snapshot_fault(&self, _: &State<Self>) -> Option<String> {
        None
    }

    /// If this node leads and can transfer its leadership, the best of `candidates` to take over.
    /// A member that is asked to stop then gives itself the command `TransferLeadership`.
    fn successor(&self, _: &State<Self>, _candidates: NodeSet) -> Option<NodeId> {
        None
    }

    /// The node's state for operators and their commands. `INFO` and the metrics print it.
    fn status(_: &State<Self>) -> MachineStatus {
        MachineStatus::default()
    }

    /// The items that the node keeps besides live data, for `INFO` and the metrics.
    fn stored(&self, _: &State<Self>) -> Vec<Stored> {
        Vec::new()
    }

    /// The machine's own counters, for operators.
    fn counters(&self) -> Vec<Line> {
        Vec::new()
    }
}

/// A node's position, as a number that grows with the writes and that all members count alike.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Progress {
    /// The position up to which this node has applied the writes.
    pub reached: u64,
    /// The position that, by this node's knowledge, a member needs in order to have caught up.
    pub goal: u64,
}

impl Progress {
    /// The progress of a node that knows of nothing beyond its own position.
    pub fn at(position: u64) -> Self {
        Self {
            reached: position,
            goal: position,
        }
    }

    /// The progress of a node with this version vector. The sum of a vector is only an estimate:
    /// writes that the others lack make up for writes that this node lacks.
    pub(super) fn of_vector(vector: &Vector) -> Self {
        let counts = vector.iter().map(|(_, count)| count);
        Self::at(counts.fold(0, u64::saturating_add))
    }
}

/// The digest of all that a node has applied up to a position.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Applied {
    /// The position, which all members count alike.
    pub position: u64,
    /// A hash that is equal at all members, unless their data differs.
    pub digest: u64,
    /// The latest hash of the state, if the digest covers only the commands.
    pub checksum: Option<StateChecksum>,
}

/// A hash of the state of a user's state machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct StateChecksum {
    /// Identifies the executable. Another release may encode an equal state in other bytes.
    pub program: u64,
    /// The count of commands after which the state was hashed.
    pub command_count: u64,
    /// The hash of the encoded state.
    pub hash: u64,
}

impl Applied {
    /// Compares the data of two members at one position. Returns `None` if that has to wait, since
    /// they have hashed their states after different commands.
    pub(crate) fn agrees_with(&self, other: &Self) -> Option<bool> {
        if self.digest != other.digest {
            return Some(false);
        }
        match self.checksum.zip(other.checksum) {
            Some((ours, theirs)) if ours.program == theirs.program => {
                (ours.command_count == theirs.command_count).then_some(ours.hash == theirs.hash)
            }
            Some(_) | None => Some(true),
        }
    }
}

/// A node's view of who leads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Leadership {
    /// The node's own role, such as `follower`.
    pub role: &'static str,
    /// The leader, which may be the node itself. `None` if the node knows of none.
    pub leader: Option<NodeId>,
    /// The number that grows with each election.
    pub term: u64,
    /// The protocol's word for that number, such as `term` or `view`.
    pub term_name: &'static str,
}

/// The number of items of one kind that a node keeps besides live data, such as its tombstones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stored {
    /// The name of the items, as a plural in snake case. `INFO` and the metrics show it after
    /// `stored_`.
    pub name: &'static str,
    /// The number of items now.
    pub count: usize,
    /// The reason why the number does not grow without end.
    pub limit: Limit,
}

/// The reason why the number of some [`Stored`] items does not grow without end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Limit {
    /// The protocol frees them: none is left in an idle cluster whose members all run and reach
    /// each other.
    Freed,
    /// Some may stay in an idle cluster, but never more than this.
    AtMost(usize),
    /// Nothing frees them. Each key that was ever written may keep a bounded number of them.
    PerKey,
}

impl Stored {
    /// The number of items that the protocol has yet to free.
    pub fn uncollected(&self) -> usize {
        match self.limit {
            Limit::Freed => self.count,
            Limit::AtMost(bound) => self.count.saturating_sub(bound),
            Limit::PerKey => 0,
        }
    }

    /// Items that are [freed](Limit::Freed).
    pub fn freed(name: &'static str, count: usize) -> Self {
        let limit = Limit::Freed;
        Self { name, count, limit }
    }

    /// Items of which [at most](Limit::AtMost) `bound` stay.
    pub fn at_most(name: &'static str, count: usize, bound: usize) -> Self {
        let limit = Limit::AtMost(bound);
        Self { name, count, limit }
    }

    /// Items that stay [for each key](Limit::PerKey).
    pub fn per_key(name: &'static str, count: usize) -> Self {
        let limit = Limit::PerKey;
        Self { name, count, limit }
    }
}

/// Counts the keys for which a keyspace keeps a version stamp because of `WATCH`.
pub(super) fn stored_watches(keyspace: &Keyspace) -> Stored {
    let bound = usize::try_from(WATCHES_MAX).unwrap_or(usize::MAX);
    Stored::at_most("watches", keyspace.watches(), bound)
}

/// A version vector as text for operators.
pub(super) fn format_vector(vector: &Vector) -> String {
    let counts = vector
        .iter()
        .map(|(node, count)| std::format!("{node} {count}"));
    let counts: Vec<String> = counts.collect();
    if counts.is_empty() {
        return "nothing".into();
    }
    counts.join("; ")
}

/// True if `reachable` includes a majority of `members`.
pub(super) fn has_majority(members: NodeSet, reachable: NodeSet) -> bool {
    members.majority() <= members.intersection(reachable).len()
}
