//! The volatile state of a node, and the view of that state in which a leader acts.

use alloc::boxed::Box;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::{
    Application, CatchUp, CurrentMembership, InFlight, Index, KeyValues, Lease, Log, Pace, Raft,
    Read, Receiving, Sending, Snapshot, Store, Term, Transfer,
};
use quorate_machine::{CallId, Map, NodeId, NodeSet, State};

/// The state that a crash destroys (Figure 2, volatile state on all servers).
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(bound = "")]
pub struct Volatile<A: Application = KeyValues> {
    /// The role in the current term.
    pub role: Role<A>,
    /// `commitIndex`: the last entry that is known to be committed. An entry is applied in the step
    /// that commits it, so this is `lastApplied` as well.
    pub commit: Index,
    /// The result of the applied entries.
    pub store: Store<A>,
    /// The membership in use: from the log, the snapshot or the configuration, in this order.
    pub members: CurrentMembership,
    /// The snapshot that is being received.
    pub receiving: Option<Box<Receiving<A>>>,
    /// True while a leader may hold a lease that relies on this node. The node then votes for
    /// nobody until its election timer fires. The flag is true after a restart, because the node
    /// may have made a promise before the crash. Without leases, it is always false.
    pub promised: bool,
    /// The number of times that the timeout of the current election timer is doubled: see
    /// [`Timer::election`](super::Timer::election).
    pub doublings: u8,
}

/// The role of a node (Figure 4).
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(bound = "")]
pub enum Role<A: Application = KeyValues> {
    /// Follows the leader of its term, if there is one.
    Follower {
        /// The leader whose message arrived since the election timer was last set. Kept only with
        /// [`Elections::PreVote`](super::Elections::PreVote), to refuse pre-votes.
        leader: Option<NodeId>,
    },
    /// Asks whether it could win an election (thesis §9.6).
    PreCandidate {
        /// The nodes that would vote for it.
        votes: NodeSet,
    },
    /// Campaigns for the leadership.
    Candidate {
        /// The nodes that voted for it.
        votes: NodeSet,
    },
    /// Leads the term.
    Leader(Leader<A>),
}

/// The state of a leader (Figure 2, volatile state on leaders). The paper's algorithm needs only
/// `progress`, and `waiting` to answer its clients.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(bound = "")]
pub struct Leader<A: Application = KeyValues> {
    /// Replication progress of each other member.
    pub progress: Map<NodeId, Progress<A>>,
    /// The members that answered since the last quorum check. Empty without
    /// [`Leadership::CheckQuorum`](super::Leadership::CheckQuorum).
    pub heard: NodeSet,
    /// The number of quorum checks that may still fail before the first one passes. A leader whose
    /// election needed a longer timeout has to wait as long for the first answers to its entries.
    pub grace_checks: u32,
    /// The ids of the unanswered client requests, by the index of the entry whose application
    /// answers them.
    pub waiting: Map<Index, CallId>,
    /// Reads in progress, oldest first.
    pub reads: Vec<Read<A>>,
    /// The number of the latest round of heartbeats.
    pub round: u64,
    /// The members that have answered the latest round.
    pub confirmed: NodeSet,
    /// The lease that allows reads without a round.
    pub lease: Lease,
    /// The transfer in progress.
    pub transfer: Option<Transfer>,
}

/// Replication progress of one follower. The first two fields are those of Figure 2.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(bound = "")]
pub struct Progress<A: Application = KeyValues> {
    /// `matchIndex`: the last entry that the follower is known to have.
    pub matching: Index,
    /// `nextIndex`: the next entry to send.
    pub next: Index,
    /// The flow control state, if the leader pipelines.
    pub pace: Pace,
    /// The unanswered messages with entries, oldest first, if the leader pipelines.
    pub in_flight: Vec<InFlight>,
    /// The snapshot to send before any entry.
    pub sending: Option<Box<Sending<A>>>,
    /// True from the follower's first answer to a snapshot until it lacks only recent entries.
    /// Meanwhile, compaction keeps the entries that the follower needs, up to `kept_max`.
    pub is_catching_up: bool,
    /// The round of heartbeats in which the follower was added. Its answers to earlier rounds are
    /// ignored, because they may describe a disk that has since been replaced.
    pub first_round: u64,
    /// For a learner, the round by which the leader decides whether it may be promoted.
    pub catch_up: Option<CatchUp>,
}

impl<A: Application> Progress<A> {
    pub(super) fn new(next: Index, first_round: u64) -> Self {
        Self {
            matching: Index::default(),
            next,
            pace: Pace::Probing,
            in_flight: Vec::new(),
            sending: None,
            is_catching_up: false,
            first_round,
            catch_up: None,
        }
    }
}

impl<A: Application> Leader<A> {
    /// Applies `change` to the progress of each follower.
    pub(super) fn change_progress(&mut self, mut change: impl FnMut(&mut Progress<A>)) {
        for follower in self.progress.keys().copied().collect::<NodeSet>() {
            self.progress.get_mut(&follower).map(&mut change);
        }
    }
}

/// The state of a node that is known to lead. A handler tests the role once, by [`Raft::leading`],
/// and the things that only a leader does are methods of this type.
///
/// No such method commits an entry, because a commit can end the leadership: a leader steps down
/// once its own removal is committed. So after a commit, a handler has to test the role again.
pub(super) struct Leading<'a, A: Application> {
    pub(super) raft: &'a Raft<A>,
    pub(super) leader: &'a mut Leader<A>,
    pub(super) term: Term,
    pub(super) log: &'a mut Log<A>,
    pub(super) commit: Index,
    pub(super) members: &'a mut CurrentMembership,
    pub(super) snapshot: &'a Snapshot<A>,
    pub(super) store: &'a Store<A>,
}

impl<A: Application> Raft<A> {
    /// Returns this node as the leader, or `None` if it has another role.
    pub(super) fn leading<'a>(&'a self, state: &'a mut State<Self>) -> Option<Leading<'a, A>> {
        let Role::Leader(leader) = &mut state.volatile.role else {
            return None;
        };
        Some(Leading {
            raft: self,
            leader,
            term: state.durable.term,
            log: &mut state.durable.log,
            commit: state.volatile.commit,
            members: &mut state.volatile.members,
            snapshot: &state.durable.snapshot,
            store: &state.volatile.store,
        })
    }

    /// Returns this node as the leader of `term`. A reply counts only in the term of its request.
    pub(super) fn leading_in<'a>(
        &'a self,
        state: &'a mut State<Self>,
        term: Term,
    ) -> Option<Leading<'a, A>> {
        self.leading(state).filter(|leading| leading.term == term)
    }
}

impl<A: Application> Leading<'_, A> {
    /// Returns all voters and learners except the leader.
    pub(super) fn followers(&self) -> NodeSet {
        self.members.membership.everyone_but(self.raft.me)
    }
}

impl<A: Application> Role<A> {
    /// The leader, as far as the node `me` knows in this role.
    pub fn leader(&self, me: NodeId) -> Option<NodeId> {
        match self {
            Self::Leader(_) => Some(me),
            Self::Follower { leader } => *leader,
            Self::PreCandidate { .. } | Self::Candidate { .. } => None,
        }
    }
}
