//! The meaning of the implementation's states and messages in the terms of `raft.spec` and
//! `raft-members.spec`.
//!
//! The local state is what is on disk, with the role and the commit index. A leader of the full
//! Raft ([`Server`]) sends an entry before it has written that entry, so in the specification its
//! `end` can be ahead of its `last`, the last index on disk. A *fact* is what a message or a state
//! asserts. Once it is true, it stays true, and any node may use it.

pub mod commands;
pub mod reads;

use std::marker::PhantomData;

use quorate_checker::refinement::{StateRef, Step};
use quorate_machine::{Machine, NodeId, NodeSet};
use quorate_protocols::consensus::raft::server::{self, Server};
use quorate_protocols::consensus::raft::{
    Command, CurrentMembership, Durable, Entry, Event, Index, Leader, Log, Membership, Message,
    Position, Raft, Role, Term, Volatile,
};
use quorate_prover::{
    Abstraction, Quorum, Refinement, Suggestions, Value, View, encoded, hashed, pair,
};
pub use quorate_specs::RAFT as FIXED_VOTERS;
pub use quorate_specs::RAFT_MEMBERS as CHANGING_VOTERS;
pub use quorate_specs::RAFT_READS as READ_INDEX;

/// The choice between the two specifications.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Voters {
    /// [`FIXED_VOTERS`].
    Fixed,
    /// [`CHANGING_VOTERS`].
    Changing,
}

/// Returns the refinement check for the steps of [`Raft`], or of the [`Server`] that contains it.
pub fn refinement<M: HasRaft>(voters: Voters) -> Refinement<RaftAbstraction<M>> {
    let specification = match voters {
        Voters::Fixed => &FIXED_VOTERS,
        Voters::Changing => &CHANGING_VOTERS,
    };
    Refinement::new(specification, move |step: &Step<'_, M>| {
        [RaftAbstraction::new(step.machine, voters)]
    })
    .allow_untaken_actions()
}

/// [`Raft`], or the [`Server`] that contains it.
pub trait HasRaft: Machine<Durable = Durable, Message = Message, Event = Event> {
    /// Raft's settings.
    fn raft(&self) -> &Raft;
    /// Raft's part of the volatile state.
    fn volatile(volatile: &Self::Volatile) -> &Volatile;
    /// The log with the entries that a leader has sent but not yet written, if there are any.
    fn unwritten(volatile: &Self::Volatile) -> Option<&Log>;
}

impl HasRaft for Raft {
    fn raft(&self) -> &Raft {
        self
    }

    fn volatile(volatile: &Volatile) -> &Volatile {
        volatile
    }

    fn unwritten(_: &Volatile) -> Option<&Log> {
        None
    }
}

impl HasRaft for Server {
    fn raft(&self) -> &Raft {
        &self.raft
    }

    fn volatile(volatile: &server::Volatile) -> &Volatile {
        &volatile.raft
    }

    fn unwritten(volatile: &server::Volatile) -> Option<&Log> {
        volatile.unwritten.as_ref()
    }
}

/// The abstraction of one member.
#[derive(Debug, Hash)]
pub struct RaftAbstraction<M> {
    me: NodeId,
    /// The voters with which the cluster began.
    first: NodeSet,
    voters: Voters,
    machine: PhantomData<M>,
}

/// The last change of the members at or before some entry.
#[derive(Clone, Copy)]
struct Governing {
    index: Index,
    members: Value,
}

/// The value of the sort `members`: one bit for each voter. Learners do not count in any quorum.
fn members_value(membership: Membership) -> Value {
    let bits = |nodes: NodeSet| nodes.iter().map(|node| 1 << node.0).sum();
    let value = pair(bits(membership.outgoing), bits(membership.voters));
    encoded("members", value, &membership)
}

fn membership_of(value: Value) -> Membership {
    let nodes = |shift: u64| {
        let bits = value >> shift & Value::from(u64::MAX);
        let candidates = NodeSet::first(bits.bit_width() as usize).iter();
        candidates.filter(|node| bits >> node.0 & 1 == 1).collect()
    };
    Membership {
        outgoing: nodes(64),
        ..Membership::of(nodes(0))
    }
}

/// True if one configuration may follow the other: they differ in at most one voter (thesis §4.1),
/// or one is joint and the other is one of its two halves (§4.3).
fn is_close(one: Membership, other: Membership) -> bool {
    let is_half = |joint: Membership, half: NodeSet| half == joint.voters || half == joint.outgoing;
    match (one.is_joint(), other.is_joint()) {
        (false, false) => {
            let shared = one.voters.intersection(other.voters);
            one.voters.union(other.voters).len() <= shared.len() + 1
        }
        (true, false) => is_half(one, other.voters),
        (false, true) => is_half(other, one.voters),
        (true, true) => one == other,
    }
}

impl<M: HasRaft> RaftAbstraction<M> {
    /// The abstraction of this member, for one of the two specifications.
    pub fn new(member: &M, voters: Voters) -> Self {
        Self {
            me: member.raft().me,
            first: member.raft().members,
            voters,
            machine: PhantomData,
        }
    }

    /// The members that a snapshot names. Before the first change, it names none.
    fn governing(&self, members: Option<CurrentMembership>) -> Governing {
        let first = (Index(0), Membership::of(self.first));
        let (index, membership) =
            members.map_or(first, |members| (members.index, members.membership));
        let members = members_value(membership);
        Governing { index, members }
    }

    fn add_governing(&self, position: Position, governing: Governing, view: &mut View<'_>) {
        if self.voters == Voters::Changing {
            let Governing { index, members } = governing;
            view.fact(
                "governs",
                (position.index.0, position.term.0, index.0, members),
            );
        }
    }

    /// Adds what an entry contains. Returns the change of the members, if it is one.
    fn add_content(&self, index: u64, entry: &Entry, view: &mut View<'_>) -> Option<Governing> {
        view.fact("holds", (index, entry.term.0, hashed(&entry.command)));
        if self.voters == Voters::Fixed {
            return None;
        }
        let Command::Members(membership) = entry.command else {
            view.fact("plain", (index, entry.term.0));
            return None;
        };
        let (index, members) = (Index(index), members_value(membership));
        let position = Position {
            index,
            term: entry.term,
        };
        self.add_governing(position, Governing { index, members }, view);
        Some(Governing { index, members })
    }

    /// Adds the content of each entry of a log, and the configuration in force at that entry.
    fn add_contents(&self, durable: &Durable, log: &Log, view: &mut View<'_>) {
        let snapshot = &durable.snapshot;
        let mut governing = self.governing(snapshot.members);
        self.add_governing(snapshot.position, governing, view);
        for (entry, index) in log.entries().zip(log.base().index.0 + 1..) {
            let change = self.add_content(index, entry, view);
            // A log can keep entries that its snapshot covers. Their members are not known.
            if index > snapshot.position.index.0 {
                governing = change.unwrap_or(governing);
                let position = Position {
                    index: Index(index),
                    term: entry.term,
                };
                self.add_governing(position, governing, view);
            }
        }
    }

    /// Adds what the leader of `term` says by offering a snapshot.
    fn add_offer(
        &self,
        term: Term,
        position: Position,
        members: Option<CurrentMembership>,
        view: &mut View<'_>,
    ) {
        view.fact("entry", (term.0, position.index.0, position.term.0));
        view.fact("decided", (term.0, position.index.0));
        view.fact("reached", position.index.0);
        self.add_governing(position, self.governing(members), view);
    }

    fn add_leader(&self, durable: &Durable, leader: &Leader, proposed: &Log, view: &mut View<'_>) {
        let term = durable.term;
        view.local("leader", ());
        view.local("end", proposed.last().index.0);
        let unwritten = durable.log.last().index.0 + 1..=proposed.last().index.0;
        for position in unwritten.filter_map(|index| proposed.position(Index(index))) {
            view.fact("entry", (term.0, position.index.0, position.term.0));
        }
        for (follower, progress) in &leader.progress {
            if progress.matching > Index(0) {
                view.fact("stored", (*follower, term.0, progress.matching.0));
            }
            if let Some(sending) = &progress.sending {
                self.add_offer(
                    term,
                    sending.snapshot.position,
                    sending.snapshot.members,
                    view,
                );
            }
        }
    }
}

impl<M: HasRaft> Abstraction for RaftAbstraction<M> {
    type Machine = M;

    fn state(&self, state: &StateRef<'_, M>, view: &mut View<'_>) {
        let Durable {
            term,
            vote,
            snapshot,
            log,
            committed: _,
            spool: _,
        } = state.durable;
        view.local("term", term.0);
        vote.iter()
            .for_each(|candidate| view.local("voted", *candidate));
        view.local("last", log.last().index.0);
        view.local("last_term", log.last().term.0);
        view.local("log", (log.base().index.0, log.base().term.0));
        for (entry, index) in log.entries().zip(log.base().index.0 + 1..) {
            view.local("log", (index, entry.term.0));
        }
        let proposed = state.volatile.and_then(M::unwritten).unwrap_or(log);
        self.add_contents(state.durable, proposed, view);

        // A node applies each entry in the step in which it learns of the commit.
        let volatile = state.volatile.map(M::volatile);
        let commit = volatile
            .map_or(snapshot.position.index, |volatile| volatile.commit)
            .0;
        view.local("commit", commit);
        view.local("done", commit);
        view.fact("reached", commit);
        let Some(volatile) = volatile else {
            return;
        };
        // The node counts its quorums among these members, and does not look at its log for that.
        self.add_governing(
            proposed.last(),
            self.governing(Some(volatile.members)),
            view,
        );
        if let Some(receiving) = &volatile.receiving {
            let snapshot = &receiving.snapshot;
            self.add_governing(snapshot.position, self.governing(snapshot.members), view);
        }
        match &volatile.role {
            // A pre-vote binds nobody, so the specification has none.
            Role::Follower { .. } | Role::PreCandidate { .. } => {}
            Role::Candidate { votes } => {
                view.local("candidate", ());
                votes
                    .iter()
                    .for_each(|voter| view.fact("vote", (voter, term.0, self.me)));
            }
            Role::Leader(leader) => self.add_leader(state.durable, leader, proposed, view),
        }
    }

    fn message(&self, from: NodeId, to: NodeId, message: &M::Message, view: &mut View<'_>) {
        match message {
            Message::RequestVote { term, last }
            | Message::RequestVoteAsTransferee { term, last } => {
                view.fact("asks", (from, term.0, last.index.0, last.term.0));
            }
            Message::Vote { term } => view.fact("vote", (from, term.0, to)),
            Message::AppendEntries {
                term,
                previous,
                entries,
                commit,
                ..
            } => {
                view.fact("entry", (term.0, previous.index.0, previous.term.0));
                view.fact("decided", (term.0, commit.0));
                for (entry, index) in entries.iter().zip(previous.index.0 + 1..) {
                    view.fact("entry", (term.0, index, entry.term.0));
                    self.add_content(index, entry, view);
                }
            }
            Message::Appended { term, matching, .. } => {
                view.fact("stored", (from, term.0, matching.0));
            }
            Message::InstallSnapshot { term, chunk } => {
                self.add_offer(*term, chunk.position, chunk.members, view);
            }
            // The safety of the log does not depend on what these messages say.
            Message::RequestPreVote { .. }
            | Message::PreVote { .. }
            | Message::Stale { .. }
            | Message::Conflict { .. }
            | Message::Received { .. }
            | Message::TimeoutNow { .. }
            | Message::Forward(_)
            | Message::Answer(..)
            | Message::ReadIndex(..) => {}
        }
    }

    fn event(&self, event: &M::Event, step: &Step<'_, M>, view: &mut View<'_>) {
        // A leader that answers the client request of an entry says that the entry has been
        // applied, unless it only passes on the answer of an earlier leader.
        if let Event::Replied { call_id, .. } = event
            && !matches!(step.received, Some((_, Message::Answer(..))))
            && let Some(Role::Leader(leader)) = step
                .before
                .volatile
                .map(|volatile| &M::volatile(volatile).role)
            && let Some((index, _)) = leader
                .waiting
                .iter()
                .find(|(_, waiting)| *waiting == call_id)
        {
            view.fact("reached", index.0);
        }
        if let Event::Committed { index, entry, .. } = event {
            view.fact("applied", (index.0, hashed(&entry.command)));
            // This tells the refinement check what was proposed, if the step also compacts the
            // entry.
            self.add_content(index.0, entry, view);
        }
    }

    fn quorum(&self, name: &str, arguments: &[Value]) -> Option<Quorum> {
        let majority = |voters: NodeSet| Quorum::at_least(voters.majority(), voters);
        match (name, arguments) {
            ("majority", []) => Some(majority(self.first)),
            ("majority", [members]) => Some(match membership_of(*members) {
                joint if joint.is_joint() => majority(joint.voters).and(majority(joint.outgoing)),
                single => majority(single.voters),
            }),
            _ => None,
        }
    }

    fn relation(&self, name: &str, arguments: &[Value]) -> Option<bool> {
        let ("close", &[one, other]) = (name, arguments) else {
            return None;
        };
        Some(is_close(membership_of(one), membership_of(other)))
    }

    fn function(&self, name: &str, _: &[Value]) -> Option<Value> {
        (name == "first").then(|| members_value(Membership::of(self.first)))
    }

    /// The only member of a cluster can win a term and serve many client requests in one step. Its
    /// vote is the same before and after, so the refinement check would not try the action
    /// `advance` unless it is suggested.
    fn suggest(&self, step: &Step<'_, M>, suggestions: &mut Suggestions<'_>) {
        let term = step.after.durable.term;
        let role = step
            .after
            .volatile
            .map(|volatile| &M::volatile(volatile).role);
        if term > step.before.durable.term && matches!(role, Some(Role::Leader(_))) {
            suggestions.action("advance", term.0);
        }
        // One acknowledgement can commit entries among the old members, and then let a change
        // begin. The refinement check would try the change first, and could no longer commit them.
        let members =
            |state: &StateRef<'_, M>| state.volatile.map(|volatile| M::volatile(volatile).members);
        if let (Some(old), Some(new)) = (members(&step.before), members(&step.after))
            && old.index < new.index
            && self.voters == Voters::Changing
            && matches!(role, Some(Role::Leader(_)))
        {
            let command = hashed(&<Command>::Members(new.membership));
            let [from, to] = [old, new].map(|members| members_value(members.membership));
            let commit = step
                .after
                .volatile
                .map_or(0, |volatile| M::volatile(volatile).commit.0)
                .min(new.index.0 - 1);
            if step
                .before
                .volatile
                .is_some_and(|volatile| M::volatile(volatile).commit.0 < commit)
            {
                suggest_writes(step, commit, suggestions);
                suggestions.action("decide", (commit, old.index.0, term.0, from));
            }
            suggestions.action(
                "change",
                (new.index.0, old.index.0, term.0, from, to, command),
            );
        }
    }
}

/// Suggests that a leader writes the entries up to `commit` that it has only sent so far. It cannot
/// commit them before that.
fn suggest_writes<M: HasRaft>(step: &Step<'_, M>, commit: u64, suggestions: &mut Suggestions<'_>) {
    let Some(proposed) = step.before.volatile.and_then(M::unwritten) else {
        return;
    };
    let indices = step.before.durable.log.last().index.0..=commit;
    let positions: Vec<_> = indices
        .filter_map(|index| proposed.position(Index(index)))
        .collect();
    for (previous, next) in positions.iter().zip(positions.iter().skip(1)) {
        suggestions.action(
            "store",
            (previous.index.0, next.index.0, previous.term.0, next.term.0),
        );
    }
}
