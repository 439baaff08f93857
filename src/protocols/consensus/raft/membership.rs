//! Membership changes (§6; thesis chapter 4).
//!
//! A change is a log entry, and each node uses the latest one in its log, *committed or not* (§6).
//! Two nodes may therefore use different memberships. Safety requires that any two majorities that
//! can elect or commit at the same time intersect. There are two ways to achieve that:
//!
//! - **One voter at a time** (thesis §4.1). A majority of n nodes and a majority of the same nodes
//!   plus or minus one always share a member, so the new membership can be used at once.
//! - **Joint consensus** (§6; thesis §4.3). An arbitrary change first installs a joint membership,
//!   in which every election and every commit needs a majority of the old voters *and* one of the
//!   new ones. Once that entry is committed, no old majority can decide alone any more, and the
//!   leader appends the new membership. A leader that is not part of it steps down when it is
//!   committed.
//!
//! Both methods allow only one change at a time, so a leader refuses a change while the previous
//! one is uncommitted. That rule is not sufficient for changes by different leaders, as Ongaro
//! found in 2015 (*bug in single-server membership changes*, raft-dev). In a cluster of the nodes 1
//! to 4, leader 1 appends "add 5", and only node 5 receives the entry. Node 2 is elected in the
//! next term, appends "remove 1", and commits that entry with node 3, because the two are a
//! majority of {2, 3, 4}. Then nodes 1, 4 and 5, a majority of five, elect node 1, which lacks the
//! committed entry. Hence a leader must commit an entry of its own term before it changes the
//! membership. In the example, at least three of the nodes 1 to 4 then have a later entry than "add
//! 5", and node 1 cannot win with a log that ends at "add 5".
//!
//! New nodes join as learners, which receive all entries but count towards no quorum. So a majority
//! never has to wait for a node that is still catching up (thesis §4.2.1).
//!
//! A node whose disk is replaced is removed and added again, perhaps within one term. A delayed
//! reply from before the replacement would then acknowledge entries that the node no longer has,
//! and the leader would never send them again (tikv/raft-rs, issue 571). So the leader begins a new
//! round of heartbeats when it adds a node, and ignores that node's replies to earlier rounds.

use core::fmt;

use serde::{Deserialize, Serialize};

use super::{
    Application, Command, Durable, Event, Index, MemberChanges, Progress, Raft, Refusal, Role,
};
use quorate_machine::{CallId, NodeId, NodeSet, Outbox, State};

/// The voters and learners of a cluster.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Membership {
    /// The nodes that vote and count towards a quorum. During joint consensus, these are the new
    /// voters.
    pub voters: NodeSet,
    /// The old voters during joint consensus, when a quorum needs a majority of them as well. The
    /// set is empty at any other time.
    pub outgoing: NodeSet,
    /// Nodes that receive all entries and have no vote.
    pub learners: NodeSet,
}

/// The membership that a node uses, with the index of the log entry that set it.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct CurrentMembership {
    /// The index of the entry that set the membership, or 0 for the initial membership.
    pub index: Index,
    /// The voters and learners from that entry on.
    pub membership: Membership,
}

/// A request to change the membership.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum MemberChange {
    /// Add a node as a learner.
    AddLearner(NodeId),
    /// Make a learner a voter. This is permitted only with [`MemberChanges::OneByOne`], and only if
    /// the learner has [caught up](super::CatchUp).
    Promote(NodeId),
    /// Remove a learner. With [`MemberChanges::OneByOne`], a voter other than the last one can be
    /// removed too.
    Remove(NodeId),
    /// Replace the set of voters. This is permitted only with [`MemberChanges::Joint`].
    Replace(NodeSet),
}

impl Membership {
    /// Returns a membership with these voters and no learners.
    pub fn of(voters: NodeSet) -> Self {
        Self {
            voters,
            ..Self::default()
        }
    }

    /// True if `nodes` contains a majority of the voters. During joint consensus, `nodes` must also
    /// contain a majority of the old voters.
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

/// Prints the membership on one line, to keep states and traces readable.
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
    /// Returns the membership in force at `index`. That is the latest one in the log up to `index`,
    /// or else the snapshot's, or else the initial one from the configuration.
    pub fn members_at(&self, durable: &Durable<A>, index: Index) -> CurrentMembership {
        let changed = durable.log.members_at(index).or(durable.snapshot.members);
        changed.unwrap_or(CurrentMembership {
            index: Index::default(),
            membership: Membership::of(self.members),
        })
    }

    /// Restores the membership from the log and the snapshot.
    pub(crate) fn reload_members(&self, state: &mut State<Self>) {
        state.volatile.members = self.members_at(&state.durable, state.durable.log.last().index);
    }

    /// Switches to the membership of the entry at `index`, which takes effect as soon as it is in
    /// the log (§6). A leader also adjusts the set of nodes that it replicates to.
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
        leader.track_learners(membership.learners, index);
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

    /// Appends a membership change that has been [checked](Raft::changed). The call is answered
    /// once the change is committed.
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

    /// Returns the membership that `change` would produce, or the reason to refuse the change now.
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
        // A leader must commit an entry of its own term first. The module documentation shows how a
        // committed entry could be lost otherwise.
        let committed = state.durable.log.position(commit);
        if committed.is_none_or(|position| position.term != state.durable.term) {
            return Err(Refusal::NoCommitInTerm);
        }
        let after = self.after(membership, change).ok_or(Refusal::Invalid)?;
        // Thesis §4.2.1: commits would wait for a new voter that is far behind.
        if let MemberChange::Promote(learner) = change
            && let Some(progress) = leader.progress.get(&learner)
            && !self.has_caught_up(progress, commit)
        {
            return Err(Refusal::LearnerBehind {
                learner,
                matching: progress.matching,
                commit,
            });
        }
        Ok(after)
    }

    /// Applies `change` to the membership `before`. Returns `None` if the change is invalid.
    fn after(&self, before: Membership, change: MemberChange) -> Option<Membership> {
        let mut after = before;
        let single = self.changes == MemberChanges::OneByOne;
        match change {
            MemberChange::AddLearner(node) => {
                let known = self.members.union(self.spares).contains(node);
                (known && !before.everyone().contains(node))
                    .then(|| after.learners.insert(node))?;
            }
            MemberChange::Promote(node) => {
                (single && before.learners.contains(node)).then(|| after.learners.remove(node))?;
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

    /// Takes the next step once a membership change is committed (§6). After a joint membership,
    /// the leader appends the new membership. A leader that is no longer a voter steps down.
    pub(super) fn complete_change(&self, state: &mut State<Self>, out: &mut Outbox<Self>) {
        let CurrentMembership { index, membership } = state.volatile.members;
        let log = &state.durable.log;
        let commit = state.volatile.commit;
        let last = log.last().index;
        let Role::Leader(leader) = &mut state.volatile.role else {
            return;
        };
        let committed = log.position(commit);
        let own = committed.is_some_and(|position| position.term == state.durable.term);
        if commit < index || !own {
            return;
        }
        if membership.is_joint() {
            // The call now waits for the second entry, which completes the change.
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
