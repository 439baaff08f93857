//! Rules that tell the model checker which Raft messages are obsolete, so that it can drop them. A
//! running member does not use these rules.
//!
//! Each rule relies on a value that only grows. One is the term of a node. Within a term, the
//! others are the votes of a candidate, the match index of each follower, and the entries that a
//! follower shares with its leader. Of these values, a crash loses only the votes and the match
//! indices, and after a crash the node neither campaigns nor leads in that term. A crash also loses
//! the commit index. So if nodes may crash, a message that could advance the commit index after a
//! restart is not obsolete.

use alloc::vec::Vec;

use super::{
    Application, Durable, Elections, Flow, Index, Leader, Leadership, Message, Position, Raft,
    Reads, Role, Term, Volatile,
};
use quorate_machine::NodeId;

/// The durable state of a node, and its volatile state if the node is up.
pub type View<'a, A> = (Option<&'a Durable<A>>, Option<&'a Volatile<A>>);

/// The facts about a model's settings on which the rules depend.
#[derive(Clone, Copy)]
pub struct Rules {
    /// True if a reply matters only for counting votes, replicas of an entry or confirmations of a
    /// round of heartbeats, and stale messages get no reply. This holds without pre-votes, leases
    /// and quorum checks.
    only_counts: bool,
    no_crashes: bool,
    is_pipelined: bool,
}

impl Rules {
    /// Returns the rules for a model with the settings of `raft` and at most `crashes` crashes.
    pub fn new<A: Application>(raft: &Raft<A>, crashes: u32) -> Self {
        let by_lease = matches!(raft.reads, Reads::Lease { .. });
        Self {
            only_counts: raft.elections == Elections::Direct
                && !by_lease
                && raft.leadership == Leadership::UntilDeposed,
            no_crashes: crashes == 0,
            is_pipelined: raft.flow != Flow::StopAndWait,
        }
    }

    /// True if no reply to `message` can affect its sender, whose state is `from`.
    pub fn obsolete_at_sender<A: Application>(
        self,
        message: &Message<A>,
        to: NodeId,
        from: View<'_, A>,
    ) -> bool {
        let (term, matching, round) = match message {
            Message::RequestVote { term, .. } | Message::RequestVoteAsTransferee { term, .. } => {
                return !awaits_vote(from, *term, to);
            }
            Message::AppendEntries {
                term,
                previous,
                entries,
                round,
                ..
            } => (*term, last_index(*previous, entries.len()), *round),
            Message::InstallSnapshot { term, chunk } => (*term, chunk.position.index, chunk.round),
            Message::RequestPreVote { .. }
            | Message::PreVote { .. }
            | Message::Vote { .. }
            | Message::Stale { .. }
            | Message::Appended { .. }
            | Message::Conflict { .. }
            | Message::Received { .. }
            | Message::Forward(_)
            | Message::Answer(..)
            | Message::ReadIndex(..)
            | Message::TimeoutNow { .. } => return true,
        };
        match leader_of(from, term) {
            Some(leader) if self.only_counts => {
                !awaits_match(leader, to, matching) && !awaits_round(leader, to, round)
            }
            leader => leader.is_none(),
        }
    }

    /// True if the receiver, whose state is `to`, would ignore `message` or only reply to it.
    pub fn obsolete_at_receiver<A: Application>(
        self,
        message: &Message<A>,
        from: NodeId,
        to: View<'_, A>,
    ) -> bool {
        let now = to.0.map_or_default(|durable| durable.term);
        match message {
            Message::RequestPreVote { .. }
            | Message::Forward(_)
            | Message::Answer(..)
            | Message::ReadIndex(..)
            | Message::RequestVoteAsTransferee { .. } => false,
            Message::PreVote { term } | Message::Stale { term } => *term <= now,
            Message::RequestVote { term, .. } => {
                let has_voted = to.0.is_some_and(|durable| durable.vote.is_some());
                self.only_counts && (*term < now || (*term == now && has_voted))
            }
            Message::Vote { term } => *term <= now && !awaits_vote(to, *term, from),
            Message::AppendEntries {
                term,
                previous,
                entries,
                commit,
                ..
            } => {
                let terms: Vec<Term> = entries.iter().map(|entry| entry.term).collect();
                self.only_counts
                    && (*term < now
                        || *term == now && follows(to) && self.has(to, *previous, &terms, *commit))
            }
            Message::InstallSnapshot { term, chunk } => {
                self.only_counts
                    && (*term < now
                        || *term == now && follows(to) && chunk.position.index <= self.commit(to))
            }
            Message::TimeoutNow { term } => *term < now && self.only_counts,
            Message::Appended {
                term,
                matching,
                round,
            } => leader_of(to, *term).is_none_or(|leader| {
                self.only_counts
                    && !awaits_match(leader, from, *matching)
                    && !awaits_round(leader, from, *round)
            }),
            Message::Conflict {
                term, at, round, ..
            } => leader_of(to, *term).is_none_or(|leader| {
                // After a conflict, a pipelining leader may advance `next` beyond `at` again, so
                // `next <= at` does not make the conflict obsolete.
                let is_known = leader.progress.get(&from).is_none_or(|progress| {
                    *at <= progress.matching || (!self.is_pipelined && progress.next <= *at)
                });
                self.only_counts && !awaits_round(leader, from, *round) && is_known
            }),
            Message::Received {
                term,
                position,
                round,
                ..
            } => leader_of(to, *term).is_none_or(|leader| {
                self.only_counts
                    && !awaits_round(leader, from, *round)
                    && !awaits_match(leader, from, position.index)
            }),
        }
    }

    /// True if the node has the entry `previous`, followed by entries with these `terms`, and knows
    /// that those of them up to `commit` are committed.
    fn has<A: Application>(
        self,
        node: View<'_, A>,
        previous: Position,
        terms: &[Term],
        commit: Index,
    ) -> bool {
        let Some(durable) = node.0 else {
            return false;
        };
        // Compacted entries are committed, so they are the same on every node.
        let base = durable.log.base().index;
        let has = |position: Position| position.index < base || durable.log.contains(position);
        let mut entries = (previous.index.0 + 1..).map(Index).zip(terms);
        has(previous)
            && entries.all(|(index, term)| has(Position { term: *term, index }))
            && commit.min(last_index(previous, terms.len())) <= self.commit(node)
    }

    /// Returns the commit index that the node cannot lose. If the node may crash, that is the index
    /// of its snapshot.
    fn commit<A: Application>(self, node: View<'_, A>) -> Index {
        match node.1 {
            Some(state) if self.no_crashes => state.commit,
            Some(_) | None => {
                let snapshot = node.0.map(|durable| durable.snapshot.position.index);
                snapshot.unwrap_or_default()
            }
        }
    }
}

fn last_index(previous: Position, entries: usize) -> Index {
    Index(previous.index.0 + entries as u64)
}

/// Returns the node's leader state, if the node is the leader of `term`.
fn leader_of<A: Application>(node: View<'_, A>, term: Term) -> Option<&Leader<A>> {
    let state = node.1?;
    match &state.role {
        Role::Leader(leader) if node.0.is_some_and(|durable| durable.term == term) => Some(leader),
        Role::Leader(_)
        | Role::Follower { .. }
        | Role::PreCandidate { .. }
        | Role::Candidate { .. } => None,
    }
}

/// True if the node is a follower, or will restart as one.
fn follows<A: Application>(node: View<'_, A>) -> bool {
    let state = node.1;
    state.is_none_or(|state| matches!(state.role, Role::Follower { .. }))
}

/// True if the node is a candidate in `term` and has not yet counted the vote of `voter`.
fn awaits_vote<A: Application>(node: View<'_, A>, term: Term, voter: NodeId) -> bool {
    node.1.is_some_and(|state| match &state.role {
        Role::Candidate { votes } => {
            node.0.is_some_and(|durable| durable.term == term) && !votes.contains(voter)
        }
        Role::Follower { .. } | Role::PreCandidate { .. } | Role::Leader(_) => false,
    })
}

/// True if the leader does not know that the follower has the entries up to `matching`.
fn awaits_match<A: Application>(leader: &Leader<A>, follower: NodeId, matching: Index) -> bool {
    let progress = leader.progress.get(&follower);
    progress.is_some_and(|progress| progress.matching < matching)
}

/// True if a read or a lease of the leader waits for the follower's answer to this round.
fn awaits_round<A: Application>(leader: &Leader<A>, follower: NodeId, round: u64) -> bool {
    (leader.lease.pending == Some(round) || !leader.reads.is_empty())
        && leader.round == round
        && !leader.confirmed.contains(follower)
}
