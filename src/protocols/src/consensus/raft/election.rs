//! Leader election (§5.2), with the restriction on who can win (§5.4.1).

use super::{
    Application, Command, Elections, Event, FirstEntry, Leader, Message, Position, Progress, Raft,
    Role, Term, Timer,
};
use quorate_machine::{NodeId, NodeSet, Outbox, State};

/// The reason why a node campaigns.
#[derive(Clone, Copy)]
pub(super) enum Campaign {
    /// The node's election timer fired.
    Timeout,
    /// The leader is transferring its leadership to the node.
    Transfer,
}

impl<A: Application> Raft<A> {
    /// Figure 2, followers: if the election timeout elapses without `AppendEntries` from the leader
    /// and without granting a vote, convert to candidate. Candidates: if it elapses, start a new
    /// election.
    pub(super) fn on_election_timeout(&self, state: &mut State<Self>, out: &mut Outbox<Self>) {
        if let Role::Leader(_) = state.volatile.role {
            return; // A leader has no election timer.
        }
        // This is Figure 2's "reset election timer" for the election that may begin below.
        self.restart_election_timer(state, out); // With back-off: see `backoff.rs`.
        Self::end_lease_promise(state);
        if !self.may_campaign(state) {
            return self.wait_as_non_voter(state, out);
        }
        match self.elections {
            Elections::Direct => self.become_candidate(state, Campaign::Timeout, out), // §5.2
            Elections::PreVote => self.become_pre_candidate(state, out), // Thesis §9.6
        }
    }

    /// Figure 2, candidates: on conversion to candidate, start an election (§5.2).
    pub(super) fn become_candidate(
        &self,
        state: &mut State<Self>,
        campaign: Campaign,
        out: &mut Outbox<Self>,
    ) {
        // Increment currentTerm.
        let term = state.durable.term.next();
        if term == state.durable.term {
            return; // The last possible term, reached only by forged messages.
        }
        state.durable.term = term;

        // Vote for self. A single voter needs no other vote.
        state.durable.vote = Some(self.me);
        let votes = NodeSet::from_iter([self.me]);
        state.volatile.role = Role::Candidate { votes };
        Self::end_lease_promise(state);
        let membership = state.volatile.members.membership;
        if membership.is_quorum(votes) {
            return self.become_leader(state, out);
        }

        // Reset the election timer. That was done when this attempt began, by `on_election_timeout`
        // or, in a transfer, by `on_timeout_now`. With pre-votes, the attempt began a round trip
        // ago, and the candidate usually has only the rest of that timeout.
        //
        // Back-off is the exception. This call does nothing unless earlier elections have failed,
        // and then it restarts the timer with a longer timeout: see `backoff.rs`.
        self.lengthen_election_timer(state, out);

        // Send RequestVote to all other servers.
        let last = state.durable.log.last();
        let request = match campaign {
            Campaign::Timeout => Message::RequestVote { term, last },
            Campaign::Transfer => self.request_as_transferee(term, last),
        };
        out.broadcast(membership.everyone_but(self.me), &request);
    }

    /// Figure 2, `RequestVote`, receiver implementation.
    pub(super) fn on_request_vote(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        (term, last): (Term, Position),
        campaign: Campaign,
        out: &mut Outbox<Self>,
    ) {
        // 1. Reply false if term < currentTerm (§5.1).
        if self.reject_if_stale(state, from, term, out) {
            return;
        }
        if Self::is_bound_by_lease_promise(state, campaign) {
            return;
        }
        self.adopt_term(state, term, out);

        // 2. If votedFor is null or candidateId, and the candidate's log is at least as up to date
        //    as the receiver's, grant the vote (§5.2, §5.4.1). Positions compare by term and then
        //    by index, which is the paper's "up to date".
        let may_vote = state.durable.vote.is_none_or(|vote| vote == from);
        let is_up_to_date = last >= state.durable.log.last();
        if may_vote && is_up_to_date {
            state.durable.vote = Some(from);
            // Granting a vote restarts the election timer (§5.2). The timeout doubles for each
            // election that failed before this one, usually none, so that the voter waits as long
            // as the candidate does: see `backoff.rs`.
            let doublings = self.doublings(term, last);
            Self::set_election_timer(state, doublings, out);
            // The vote is sent only once it is durable, like every output of a step.
            out.send(from, Message::Vote { term });
        }
    }

    /// Figure 2, candidates: with votes from a majority of the servers, become leader (§5.2).
    pub(super) fn on_vote(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        term: Term,
        out: &mut Outbox<Self>,
    ) {
        if term != state.durable.term {
            return; // From another election.
        }
        let Role::Candidate { votes } = &mut state.volatile.role else {
            return;
        };
        votes.insert(from);
        if state.volatile.members.membership.is_quorum(*votes) {
            self.become_leader(state, out);
        }
    }

    /// Figure 2, leaders: upon election, initialize `nextIndex` and `matchIndex`, and send a first
    /// `AppendEntries` to each server (§5.2).
    fn become_leader(&self, state: &mut State<Self>, out: &mut Outbox<Self>) {
        let term = state.durable.term;
        let last = state.durable.log.last();
        let membership = state.volatile.members.membership;

        // nextIndex is the last index plus one, and matchIndex is 0: the leader assumes that each
        // follower has its whole log, until the follower reports a conflict (§5.3).
        let next = last.index.next();
        let followers = membership.everyone_but(self.me).iter();
        let mut leader = Leader {
            progress: followers
                .map(|node| (node, Progress::new(next, 0)))
                .collect(),
            grace_checks: self.grace_checks(term, last),
            ..Leader::default()
        };
        leader.track_learners(membership.learners, next);
        state.volatile.role = Role::Leader(leader);
        out.emit(Event::Elected { term, last });

        Self::cancel_election_timer(state, out);
        out.set_timer(Timer::Heartbeat);
        self.start_quorum_checks(out);

        // The first message is an empty heartbeat (§5.2), or carries a no-op (§8).
        match self.first_entry {
            FirstEntry::Client => {
                // The role was set above, so this cannot fail. It only borrows the leader's state.
                if let Some(mut leading) = self.leading(state) {
                    leading.heartbeat(out);
                }
            }
            FirstEntry::NoOp => self.propose(state, Command::NoOp, out),
        }
    }
}
