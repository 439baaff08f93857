//! The status of a node of Raft, and the watch on its changes.

use std::{fmt, io};

use quorate_machine::{NodeId, NodeSet, State};
use quorate_protocols::consensus::raft::server::Server;
use quorate_protocols::consensus::raft::{self, Application};
use quorate_udp::{Handle, StartError};
use tokio::sync::watch;

/// A node's view of itself and of its cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Status {
    /// The node's role.
    pub role: Role,
    /// The leader that the node knows of, which may be itself.
    pub leader: Option<NodeId>,
    /// The latest term that the node has seen.
    pub term: u64,
    /// The index of the last entry that the node has applied. After a start it is that of the
    /// node's snapshot, until a leader tells it what is committed.
    pub applied: u64,
    /// The members that vote, by the latest change in the node's log.
    pub voters: NodeSet,
    /// The members that get the log without a vote.
    pub learners: NodeSet,
    /// At a leader, how far the log of each other member has come. At any other node it is empty.
    pub followers: Followers,
    /// True once the node has applied its own removal. Only a leader is sure to get that far.
    pub is_removed: bool,
}

/// For each follower of a leader, voter or learner, the index of the last entry that it is known to
/// have stored. That is 0 until it has answered this leader.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Followers {
    nodes: NodeSet,
    /// By the ids of the nodes.
    stored: [u64; 64],
}

fn slot(node: NodeId) -> usize {
    usize::try_from(node.0).expect("an id is below 64")
}

impl Followers {
    fn of<A: Application>(role: &raft::Role<A>) -> Self {
        let mut followers = Self {
            nodes: NodeSet::EMPTY,
            stored: [0; 64],
        };
        if let raft::Role::Leader(leader) = role {
            for (node, progress) in &leader.progress {
                followers.nodes.insert(*node);
                followers.stored[slot(*node)] = progress.matching.0;
            }
        }
        followers
    }

    /// The index of one node, if it is a follower.
    pub fn get(&self, node: NodeId) -> Option<u64> {
        self.nodes.contains(node).then(|| self.stored[slot(node)])
    }

    /// Each follower with its index.
    pub fn iter(&self) -> impl Iterator<Item = (NodeId, u64)> {
        let with_index = |node: NodeId| (node, self.stored[slot(node)]);
        self.nodes.iter().map(with_index)
    }
}

impl fmt::Debug for Followers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

/// The role of a node of Raft.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// The node leads, unless it has yet to hear of a later term.
    Leader,
    /// The node takes entries from a leader, or waits for one. A learner has this role too.
    Follower,
    /// The node asks for votes.
    Candidate,
}

impl Status {
    fn of<A: Application>(me: NodeId, state: &State<Server<A>>) -> Self {
        let raft = &state.volatile.raft;
        Self {
            role: match raft.role {
                raft::Role::Leader(_) => Role::Leader,
                raft::Role::Follower { .. } => Role::Follower,
                raft::Role::PreCandidate { .. } | raft::Role::Candidate { .. } => Role::Candidate,
            },
            leader: raft.role.leader(me),
            term: state.durable.term.0,
            applied: raft.commit.0,
            voters: raft.members.membership.voters,
            learners: raft.members.membership.learners,
            followers: Followers::of(&raft.role),
            is_removed: false,
        }
    }
}

/// The status of a node from now on. The channel closes when the node stops.
pub(super) fn watch<A: Application>(
    node: &Handle<Server<A>>,
) -> Result<watch::Receiver<Status>, StartError> {
    let me = node.id();
    let stopped = |error| match node.shutdown() {
        Err(stop) => StartError::Stopped(stop),
        Ok(()) => io::Error::other(error).into(),
    };
    let first = node.inspect(move |state, _| Status::of(me, state));
    let (sender, receiver) = watch::channel(first.wait().map_err(stopped)?);
    // A new node applies lists of members that lack it, too.
    let (mut was_member, mut is_removed) = (false, false);
    let publish = move |state: &State<Server<A>>| {
        let raft = &state.volatile.raft;
        if raft.members.index <= raft.commit {
            let is_member = raft.members.membership.everyone().contains(me);
            was_member |= is_member;
            is_removed = was_member && !is_member;
        }
        let new = Status {
            is_removed,
            ..Status::of(me, state)
        };
        sender.send_if_modified(|status| std::mem::replace(status, new) != new);
        true
    };
    node.observe(publish).map_err(stopped)?;
    Ok(receiver)
}
