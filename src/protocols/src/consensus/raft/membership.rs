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
//! *round* when it adds a node (it raises a number that its messages carry and that replies
//! repeat), and ignores that node's replies to earlier rounds.

use core::fmt;

use serde::{Deserialize, Serialize};

use super::{
    Application, Command, Durable, Event, Index, Leading, MemberChanges, Message, Progress, Raft,
    Refusal, Role, Term, Volatile,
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
        let majority = |of: NodeSet| nodes.intersection(of).len() >= of.majority();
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

    /// All voters and learners except `node`.
    pub(super) fn everyone_but(&self, node: NodeId) -> NodeSet {
        let mut others = self.everyone();
        others.remove(node);
        others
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

// The membership that a node uses.
impl<A: Application> Raft<A> {
    /// True if messages from `node` are accepted. Only the initial members and the spares take
    /// part. This node's current membership is not consulted, because it may be older than the
    /// sender's (thesis §4.1).
    pub(super) fn is_peer(&self, node: NodeId) -> bool {
        node != self.me && self.members.union(self.spares).contains(node)
    }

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
    pub(super) fn reload_members(&self, state: &mut State<Self>) {
        state.volatile.members = self.members_at(&state.durable, state.durable.log.last().index);
    }

    /// Switches to the membership in the last entry, if it has one. A follower has just appended
    /// that entry, and a membership takes effect as soon as it is in the log (§6).
    pub(super) fn adopt_received_membership(state: &mut State<Self>) {
        let index = state.durable.log.last().index;
        if let Some(entry) = state.durable.log.get(index)
            && let Command::Members(membership) = entry.command
        {
            state.volatile.members = CurrentMembership { index, membership };
        }
    }

    /// Returns to the previous membership, if the entry of the current one has just been deleted.
    pub(super) fn revert_deleted_membership(&self, state: &mut State<Self>) {
        if state.volatile.members.index > state.durable.log.last().index {
            self.reload_members(state);
        }
    }

    /// True if this node is a voter, or was a voter before a membership change that it does not yet
    /// know to be committed.
    ///
    /// A removed node may still be needed (thesis §4.2.2). Suppose that the leader of a two-node
    /// cluster appends its own removal, and loses its leadership before the other node has that
    /// entry. The other node needs the removed node's vote, and cannot get it with the shorter log.
    /// So the removed node campaigns, without counting its own vote, commits the change and steps
    /// down. A restart loses the commit index, so a removed node may campaign again. Pre-votes keep
    /// it from disturbing the leader.
    pub(super) fn may_campaign(&self, state: &State<Self>) -> bool {
        let members = state.volatile.members;
        let previous = || self.members_at(&state.durable, members.index.previous());
        members.membership.has_voter(self.me)
            || members.index > state.volatile.commit && previous().membership.has_voter(self.me)
    }

    /// Handles the election timeout of a node that may not campaign.
    pub(super) fn wait_as_non_voter(&self, state: &mut State<Self>, out: &mut Outbox<Self>) {
        // A learner that adopted the term of a failed election ignores the leader of the previous
        // term. If stale messages are not answered, that leader would not learn of the higher term
        // from this node, so this node announces the term.
        let term = state.durable.term;
        if !self.answers_stale() && term > Term(1) {
            let mut peers = self.members.union(self.spares);
            peers.remove(self.me);
            out.broadcast(peers, &Message::Stale { term });
        }
        self.become_follower(state, None, out);
    }
}

// Changing the membership.
impl<A: Application> Raft<A> {
    /// Handles a client request to change the membership. The request is answered once the change
    /// is committed.
    pub(super) fn on_change(
        &self,
        state: &mut State<Self>,
        call_id: CallId,
        change: MemberChange,
        out: &mut Outbox<Self>,
    ) {
        let refuse = |refusal| Event::Refused { call_id, refusal };
        let Some(mut leading) = self.leading(state) else {
            return out.emit(refuse(Refusal::NotLeader));
        };
        let membership = match leading.admit_change(change) {
            Ok(membership) => membership,
            Err(refusal) => return out.emit(refuse(refusal)),
        };
        leading.append_for_call(call_id, Command::Members(membership), out);
        self.replicate(state, out);
    }

    /// Takes the next step once a membership change is committed (§6). After a joint membership,
    /// the leader appends the new membership. A leader that is no longer a voter steps down.
    pub(super) fn complete_change(&self, state: &mut State<Self>, out: &mut Outbox<Self>) {
        let Some(mut leading) = self.leading(state) else {
            return;
        };
        let CurrentMembership { index, membership } = *leading.members;
        if index > leading.commit || !leading.has_committed_in_term() {
            return;
        }
        if membership.is_joint() {
            // The client request now waits for the second entry, which completes the change.
            let waiting = &mut leading.leader.waiting;
            if let Some(call_id) = waiting.remove(&index) {
                waiting.insert(leading.log.last().index.next(), call_id);
            }
            let after = Membership {
                outgoing: NodeSet::EMPTY,
                ..membership
            };
            leading.append(Command::Members(after), out);
            self.replicate(state, out);
        } else if !membership.voters.contains(self.me) {
            self.become_follower(state, None, out);
        }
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
}

impl<A: Application> Leading<'_, A> {
    /// Returns the membership that `change` would produce, or the reason to refuse the change now.
    pub(super) fn admit_change(&self, change: MemberChange) -> Result<Membership, Refusal> {
        if self.raft.changes == MemberChanges::Never {
            return Err(Refusal::FixedMembers);
        }
        self.admit_call()?;
        // Thesis §4.1: one change at a time.
        let CurrentMembership { index, membership } = *self.members;
        if index > self.commit || membership.is_joint() {
            return Err(Refusal::ChangeUnderWay);
        }
        // The module documentation shows how a committed entry could be lost without this rule.
        if !self.has_committed_in_term() {
            return Err(Refusal::NoCommitInTerm);
        }
        let after = self
            .raft
            .after(membership, change)
            .ok_or(Refusal::Invalid)?;
        // Thesis §4.2.1: commits would wait for a new voter that is far behind.
        if let MemberChange::Promote(learner) = change
            && let Some(progress) = self.leader.progress.get(&learner)
            && !self.raft.has_caught_up(progress, self.commit)
        {
            return Err(Refusal::LearnerBehind {
                learner,
                matching: progress.matching,
                commit: self.commit,
            });
        }
        Ok(after)
    }

    /// True if the leader has committed an entry of its own term.
    fn has_committed_in_term(&self) -> bool {
        let committed = self.log.position(self.commit);
        committed.is_some_and(|position| position.term == self.term)
    }

    /// Switches to the membership in the entry that the leader has just appended, if that entry has
    /// one (§6). The leader also adjusts the set of nodes that it replicates to.
    pub(super) fn adopt_appended_membership(&mut self, out: &mut Outbox<Raft<A>>) {
        let index = self.log.last().index;
        let command = self.log.get(index).map(|entry| &entry.command);
        let Some(&Command::Members(membership)) = command else {
            return;
        };
        // Adding a node begins a new round, so that the leader can ignore the node's replies from
        // before it was added.
        let before = self.members.membership.everyone();
        if !membership.everyone().is_subset(before) {
            self.begin_round(out);
        }
        *self.members = CurrentMembership { index, membership };
        let followers = self.followers();
        let round = self.leader.round;
        let progress = &mut self.leader.progress;
        progress.retain(|node, _| followers.contains(*node));
        for node in followers {
            progress.entry_or_insert_with(node, || Progress::new(index, round));
        }
        self.leader.track_learners(membership.learners, index);
    }
}

impl<A: Application> Volatile<A> {
    /// True if `message` is a follower's reply to a round from before this node, as the leader,
    /// added the follower.
    pub(super) fn precedes_joining(&self, from: NodeId, message: &Message<A>) -> bool {
        if let Message::Appended { round, .. }
        | Message::Conflict { round, .. }
        | Message::Received { round, .. } = message
            && let Role::Leader(leader) = &self.role
            && let Some(progress) = leader.progress.get(&from)
        {
            return *round < progress.first_round;
        }
        false
    }
}
