//! Membership changes (§6; thesis chapter 4).
//!
//! A change is a log entry, and each node uses the latest one in its log, *committed or not* (§6). Two nodes
//! may therefore use different memberships. Safety requires that any two majorities that can elect or commit
//! at the same time intersect. There are two ways to achieve that:
//!
//! - **One voter at a time** (thesis §4.1). A majority of n nodes and a majority of the same nodes plus or
//!   minus one always share a member, so the new membership can be used at once.
//! - **Joint consensus** (§6; thesis §4.3). An arbitrary change first installs a joint membership, in which
//!   every election and every commit needs a majority of the old voters *and* one of the new ones. Once that
//!   entry is committed, no old majority can decide alone any more, and the leader appends the new
//!   membership. A leader that is not part of it steps down when it is committed.
//!
//! Both need one change at a time, so a leader refuses a change while the previous one is uncommitted. That
//! is not sufficient for changes by different leaders, as Ongaro found in 2015 (*bug in single-server
//! membership changes*, raft-dev). Of the nodes 1 to 4, leader 1 appends "add 5", and only 5 receives it.
//! Node 2 is elected in the next term, appends "remove 1", and commits that with 3: a majority of {2, 3, 4}.
//! Then 1, 4 and 5, a majority of five, elect node 1, which lacks the committed entry. Hence a leader must
//! commit an entry of its own term before it changes the membership. In the example, at least three of the
//! nodes 1 to 4 then have a later entry than "add 5", and node 1 cannot win with a log that ends there.
//!
//! New nodes join as learners, which receive all entries but do not count, so that a majority never has to
//! wait for a node that is still catching up (thesis §4.2.1).
//!
//! A node whose disk is replaced is removed and added again, perhaps within one term. A delayed answer from before
//! would then tell the leader of entries that the node no longer has, and the leader would never send them again
//! (tikv/raft-rs, issue 571). So adding a node begins a new round, and its answers to earlier rounds are ignored.

use core::fmt;

use serde::{Deserialize, Serialize};

use super::{
    Application, Command, Durable, Event, Index, MemberChanges, Progress, Raft, Refusal, Role,
};
use quorate_machine::{CallId, NodeId, NodeSet, Outbox, State};

/// The voters and learners of a cluster.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Membership {
    /// The voters.
    pub voters: NodeSet,
    /// The previous voters, during joint consensus: a quorum needs a majority of them, too. Empty at any
    /// other time.
    pub outgoing: NodeSet,
    /// Nodes that receive all entries and have no vote.
    pub learners: NodeSet,
}

/// The membership that a node uses.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct CurrentMembership {
    /// The index of the entry that set it; 0 for the initial one.
    pub index: Index,
    /// The membership.
    pub membership: Membership,
}

/// A request to change the membership.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum MemberChange {
    /// Add a node as a learner.
    AddLearner(NodeId),
    /// Give a learner a vote. Only with [`MemberChanges::OneByOne`].
    Promote(NodeId),
    /// Remove a learner; with [`MemberChanges::OneByOne`], also a voter.
    Remove(NodeId),
    /// Replace all voters. Only with [`MemberChanges::Joint`].
    Replace(NodeSet),
}

impl Membership {
    /// A membership of voters only.
    pub fn of(voters: NodeSet) -> Self {
        Self {
            voters,
            ..Self::default()
        }
    }

    /// True if `nodes` contains a majority of the voters, and during joint consensus one of the previous
    /// voters.
    pub fn is_quorum(&self, nodes: NodeSet) -> bool {
        let majority = |of: NodeSet| of.majority() <= nodes.intersection(of).len();
        majority(self.voters) && (!self.is_joint() || majority(self.outgoing))
    }

    /// True during joint consensus.
    pub fn is_joint(&self) -> bool {
        !self.outgoing.is_empty()
    }

    /// True if the node has a vote.
    pub fn has_voter(&self, node: NodeId) -> bool {
        self.voters.contains(node) || self.outgoing.contains(node)
    }

    /// All voters and learners.
    pub fn everyone(&self) -> NodeSet {
        self.voters.union(self.outgoing).union(self.learners)
    }
}

/// One line, because states and traces are read by people.
impl fmt::Debug for Membership {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "members {}", self.voters)?;
        if self.is_joint() {
            write!(f, " and still {}", self.outgoing)?;
        }
        if !self.learners.is_empty() {
            write!(f, " learners {}", self.learners)?;
        }
        Ok(())
    }
}

impl<A: Application> Raft<A> {
    /// The membership as of an entry: from the log, the snapshot or the configuration, in this order.
    pub fn members_at(&self, durable: &Durable<A>, index: Index) -> CurrentMembership {
        let changed = durable.log.members_at(index).or(durable.snapshot.members);
        changed.unwrap_or(CurrentMembership {
            index: Index::default(),
            membership: Membership::of(self.members),
        })
    }

    /// Restores the membership from the log and the snapshot.
    pub fn reload_members(&self, state: &mut State<Self>) {
        state.volatile.members = self.members_at(&state.durable, state.durable.log.last().index);
    }

    /// §6: uses a membership as soon as its entry is in the log. A leader adjusts the set of nodes that it
    /// replicates to.
    pub(super) fn adopt_membership(
        &self,
        state: &mut State<Self>,
        index: Index,
        membership: Membership,
    ) {
        state.volatile.members = CurrentMembership { index, membership };
        let Role::Leader(leader) = &mut state.volatile.role else {
            return;
        };
        let mut others = membership.everyone();
        others.remove(self.me);
        leader.progress.retain(|node, _| others.contains(*node));
        for node in others {
            leader
                .progress
                .entry_or_insert_with(node, || Progress::new(index, leader.round));
        }
    }

    /// Handles a call to change the membership.
    pub(super) fn on_change(
        &self,
        state: &mut State<Self>,
        call_id: CallId,
        change: MemberChange,
        out: &mut Outbox<Self>,
    ) {
        match self.changed(state, change) {
            Ok(membership) => self.append_change(state, call_id, membership, out),
            Err(refusal) => out.emit(Event::Refused { call_id, refusal }),
        }
    }

    /// Appends a change that is [permitted](Raft::changed). The call returns once it is committed.
    pub(super) fn append_change(
        &self,
        state: &mut State<Self>,
        call_id: CallId,
        membership: Membership,
        out: &mut Outbox<Self>,
    ) {
        let index = state.durable.log.last().index.next();
        if let Role::Leader(leader) = &mut state.volatile.role {
            leader.waiting.insert(index, call_id);
        }
        self.propose(state, Command::Members(membership), out);
    }

    /// The membership after the change, or the reason why it is refused now.
    pub(super) fn changed(
        &self,
        state: &State<Self>,
        change: MemberChange,
    ) -> Result<Membership, Refusal> {
        let Role::Leader(leader) = &state.volatile.role else {
            return Err(Refusal::NotLeader);
        };
        if self.changes == MemberChanges::Never {
            return Err(Refusal::FixedMembers);
        }
        if leader.transfer.is_some() {
            return Err(Refusal::TransferUnderWay);
        }
        if self.pending_max <= leader.waiting.len() {
            return Err(Refusal::Busy);
        }
        let CurrentMembership { index, membership } = state.volatile.members;
        let commit = state.volatile.commit;
        // Thesis §4.1: one change at a time.
        if commit < index || membership.is_joint() {
            return Err(Refusal::ChangeUnderWay);
        }
        // The rule of 2015: see the module documentation.
        let committed = state.durable.log.position(commit);
        if committed.is_none_or(|position| position.term != state.durable.term) {
            return Err(Refusal::NoCommitInTerm);
        }
        // Thesis §4.2.1: a learner must have all committed entries before it is promoted, or commits would
        // wait for it.
        let caught_up = |node: &NodeId| {
            let progress = leader.progress.get(node);
            progress.is_some_and(|progress| commit <= progress.matching)
        };
        self.after(membership, change, caught_up)
            .ok_or(Refusal::Invalid)
    }

    /// The membership after the change, if that is valid.
    fn after(
        &self,
        before: Membership,
        change: MemberChange,
        caught_up: impl Fn(&NodeId) -> bool,
    ) -> Option<Membership> {
        let mut after = before;
        let single = self.changes == MemberChanges::OneByOne;
        match change {
            MemberChange::AddLearner(node) => {
                let known = self.members.union(self.spares).contains(node);
                (known && !before.everyone().contains(node))
                    .then(|| after.learners.insert(node))?;
            }
            MemberChange::Promote(node) => {
                let ready = single && before.learners.contains(node) && caught_up(&node);
                ready.then(|| after.learners.remove(node))?;
                after.voters.insert(node);
            }
            MemberChange::Remove(node) if before.learners.contains(node) => {
                after.learners.remove(node);
            }
            MemberChange::Remove(node) => {
                let others = before.voters.len() > 1;
                (single && others && before.voters.contains(node))
                    .then(|| after.voters.remove(node))?;
            }
            MemberChange::Replace(voters) => {
                let joint = self.changes == MemberChanges::Joint;
                let known = voters.is_subset(self.members.union(self.spares));
                let some = !voters.is_empty() && voters != before.voters;
                (joint && known && some).then_some(())?;
                after.voters = voters;
                after.outgoing = before.voters;
                after.learners = before.learners.difference(voters);
            }
        }
        Some(after)
    }

    /// Continues a committed change (§6): joint consensus is followed by the new membership, and a leader
    /// that is no longer a voter steps down.
    pub(super) fn complete_change(&self, state: &mut State<Self>, out: &mut Outbox<Self>) {
        let CurrentMembership { index, membership } = state.volatile.members;
        let log = &state.durable.log;
        let (commit, last) = (state.volatile.commit, log.last().index);
        let Role::Leader(leader) = &mut state.volatile.role else {
            return;
        };
        let committed = log.position(commit);
        let own = committed.is_some_and(|position| position.term == state.durable.term);
        if commit < index || !own {
            return;
        }
        if membership.is_joint() {
            if let Some(call_id) = leader.waiting.remove(&index) {
                leader.waiting.insert(last.next(), call_id);
            }
            let after = Membership {
                outgoing: NodeSet::EMPTY,
                ..membership
            };
            self.propose(state, Command::Members(after), out);
        } else if !membership.voters.contains(self.me) {
            self.become_follower(state, None, out);
        }
    }
}
