//! The meaning of Figure 2's state and messages in the terms of `raft.spec`.

use quorate_checker::refinement::{StateRef, Step};
use quorate_machine::protocol::{Answer, Member, Numbered};
use quorate_machine::{NodeId, NodeSet};
use quorate_papers::raft::{Index, Message, Raft, Role};
use quorate_prover::{Abstraction, Quorum, Refinement, Suggestions, Value, View, hashed};
pub use quorate_specs::RAFT as SPECIFICATION;

/// Returns the check that each step of a server refines the specification.
pub(super) fn refinement() -> Refinement<Figure2> {
    Refinement::new(&SPECIFICATION, |step: &Step<'_, Member<Raft>>| {
        [Figure2 {
            me: step.node,
            members: step.machine.members,
        }]
    })
    .allow_untaken_actions()
}

/// The abstraction of one server.
#[derive(Debug, Hash)]
pub(super) struct Figure2 {
    me: NodeId,
    members: NodeSet,
}

/// Pairs each of the entries that follow `previous` with its index.
fn indexed<T>(
    previous: Index,
    entries: impl IntoIterator<Item = T>,
) -> impl Iterator<Item = (u64, T)> {
    (previous as u64 + 1..).zip(entries)
}

impl Abstraction for Figure2 {
    type Machine = Member<Raft>;

    fn state(&self, state: &StateRef<'_, Member<Raft>>, view: &mut View<'_>) {
        let term = state.durable.current_term;
        let log = &state.durable.log;
        let (last_term, last) = state.durable.last();
        view.local("term", term);
        if let Some(candidate) = state.durable.voted_for {
            view.local("voted", candidate);
        }
        view.local("last", last as u64);
        view.local("last_term", last_term);
        view.local("log", (0_u64, 0_u64));
        for (index, entry) in indexed(0, log) {
            view.local("log", (index, entry.term));
            view.fact("holds", (index, entry.term, hashed(&entry.command)));
        }

        let Some(volatile) = state.volatile else {
            return;
        };
        view.local("commit", volatile.commit_index as u64);
        view.local("done", volatile.last_applied as u64);
        for (index, entry) in indexed(0, log).take(volatile.last_applied) {
            view.fact("applied", (index, hashed(&entry.command)));
        }
        match &volatile.role {
            Role::Follower => {}
            Role::Candidate(votes) => {
                view.local("candidate", ());
                for voter in *votes {
                    view.fact("vote", (voter, term, self.me));
                }
            }
            Role::Leader(leader) => {
                view.local("leader", ());
                view.local("end", last as u64);
                for (follower, progress) in &leader.followers {
                    if progress.match_index > 0 {
                        view.fact("stored", (*follower, term, progress.match_index as u64));
                    }
                }
            }
        }
    }

    fn message(&self, from: NodeId, to: NodeId, message: &Message, view: &mut View<'_>) {
        match *message {
            Message::RequestVote {
                term,
                last_log_index,
                last_log_term,
            } => view.fact("asks", (from, term, last_log_index as u64, last_log_term)),
            Message::RequestVoteResult { term, vote_granted } => {
                if vote_granted {
                    view.fact("vote", (from, term, to));
                }
            }
            Message::AppendEntries {
                term,
                prev_log_index,
                prev_log_term,
                ref entries,
                leader_commit,
            } => {
                view.fact("entry", (term, prev_log_index as u64, prev_log_term));
                view.fact("decided", (term, leader_commit as u64));
                for (index, entry) in indexed(prev_log_index, entries) {
                    view.fact("entry", (term, index, entry.term));
                    view.fact("holds", (index, entry.term, hashed(&entry.command)));
                }
            }
            Message::AppendEntriesResult {
                term,
                success,
                index,
            } => {
                if success {
                    view.fact("stored", (from, term, index as u64));
                }
            }
        }
    }

    /// The specification has no clients. Linearizability checks the replies.
    fn event(
        &self,
        _: &Numbered<Answer<Option<u64>>>,
        _: &Step<'_, Member<Raft>>,
        _: &mut View<'_>,
    ) {
    }

    fn quorum(&self, name: &str, _: &[Value]) -> Option<Quorum> {
        (name == "majority").then(|| Quorum::at_least(self.members.majority(), self.members))
    }

    /// The only server of a cluster wins a term in the step that begins it. Its vote may be the
    /// same before and after that step, so the refinement check would not try the action `advance`
    /// unless it is suggested.
    fn suggest(&self, step: &Step<'_, Member<Raft>>, suggestions: &mut Suggestions<'_>) {
        let term = step.after.durable.current_term;
        if self.members.len() == 1 && term > step.before.durable.current_term {
            suggestions.action("advance", term);
        }
    }
}
