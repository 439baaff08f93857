//! Elections, and the promises that fence off old leaders.

use super::{Action, Event, Leader, Message, Phase, Purpose, Refusal, Role, Store, Term, Timer};
use quorate_machine::{NodeId, NodeSet, Outbox, State};

impl Store {
    /// Starts a campaign after an election timeout.
    pub(super) fn on_election_timeout(&self, state: &mut State<Self>, out: &mut Outbox<Self>) {
        if let Role::Leader(_) = state.volatile.role {
            return; // Leaders do not set this timer.
        }
        out.set_timer(Timer::Election);
        let Some(next) = state.durable.term.0.checked_add(1) else {
            return; // Only a forged term reaches the maximum.
        };
        Self::promise(state, Term(next), out);
        state.durable.vote = Some(self.me);
        let votes = NodeSet::from_iter([self.me]);
        state.volatile.role = Role::Candidate { votes };
        if self.is_majority(votes) {
            return self.become_leader(state, out);
        }
        out.broadcast(self.others(), &Message::RequestVote { term: Term(next) });
    }

    /// Promises `term` if it is later than this member's term. Returns false if `term` is older, in
    /// which case the message that carries it must be rejected.
    pub(super) fn admits(state: &mut State<Self>, term: Term, out: &mut Outbox<Self>) -> bool {
        if state.durable.term < term {
            Self::promise(state, term, out);
        }
        state.durable.term == term
    }

    /// Persists the promise of a later term. From now on this member rejects older leaders, and no
    /// longer leads itself.
    fn promise(state: &mut State<Self>, term: Term, out: &mut Outbox<Self>) {
        debug_assert!(state.durable.term < term, "a promise is never taken back");
        state.durable.term = term;
        state.durable.vote = None;
        out.emit(Event::Promised { term });
        Self::step_down(state, out);
    }

    /// Becomes a follower that knows no leader. If this member was the leader, it answers its
    /// pending requests. It cannot lead this term again, because each campaign is for a later term.
    pub(super) fn step_down(state: &mut State<Self>, out: &mut Outbox<Self>) {
        let follower = Role::Follower { leader: None };
        match core::mem::replace(&mut state.volatile.role, follower) {
            Role::Follower { .. } | Role::Candidate { .. } => {}
            Role::Leader(leader) => {
                out.cancel_timer(Timer::Heartbeat);
                out.set_timer(Timer::Election);
                resign(&leader, out);
            }
        }
    }

    /// Votes at most once per term (Raft, §5.2). Any candidate may win, because a leader inquires
    /// before it serves. So there is no log comparison as in §5.4.1.
    pub(super) fn on_request_vote(
        state: &mut State<Self>,
        from: NodeId,
        term: Term,
        out: &mut Outbox<Self>,
    ) {
        if !Self::admits(state, term, out) {
            return;
        }
        if state.durable.vote.is_some_and(|vote| vote != from) {
            return; // Voted for another candidate.
        }
        if state.durable.vote.is_none() {
            state.durable.vote = Some(from);
            // Restart the timeout, to give the candidate time to win.
            out.set_timer(Timer::Election);
        }
        out.send(from, Message::Vote { term });
    }

    /// Counts a vote. A majority of votes makes the candidate the leader.
    pub(super) fn on_vote(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        term: Term,
        out: &mut Outbox<Self>,
    ) {
        if term != state.durable.term {
            return; // A vote of an older term.
        }
        let Role::Candidate { votes } = &mut state.volatile.role else {
            return; // The election is over.
        };
        votes.insert(from);
        if self.is_majority(*votes) {
            self.become_leader(state, out);
        }
    }

    fn become_leader(&self, state: &mut State<Self>, out: &mut Outbox<Self>) {
        let term = state.durable.term;
        debug_assert_eq!(state.durable.vote, Some(self.me), "it voted for itself");
        state.volatile.role = Role::Leader(Leader::default());
        out.cancel_timer(Timer::Election);
        out.set_timer(Timer::Heartbeat);
        out.emit(Event::Elected { term });
        out.broadcast(self.others(), &Message::Heartbeat { term });
    }

    /// Follows the leader of the term, and restarts the election timeout.
    pub(super) fn on_heartbeat(
        state: &mut State<Self>,
        from: NodeId,
        term: Term,
        out: &mut Outbox<Self>,
    ) {
        if !Self::admits(state, term, out) {
            return;
        }
        match &mut state.volatile.role {
            Role::Leader(_) => return, // Invalid: a term has one leader.
            role @ (Role::Follower { .. } | Role::Candidate { .. }) => {
                *role = Role::Follower { leader: Some(from) };
            }
        }
        out.set_timer(Timer::Election);
    }
}

/// Answers the pending requests of a deposed leader.
fn resign(leader: &Leader, out: &mut Outbox<Store>) {
    for work in leader.work.values() {
        for (place, request) in work.requests.iter().enumerate() {
            let call_id = request.call_id;
            let under_way = match work.phase {
                // No record of this request has been written yet.
                Phase::Inquiring { .. }
                | Phase::Preparing {
                    purpose: Purpose::Finish,
                    ..
                } => false,
                Phase::Preparing {
                    purpose: Purpose::Request,
                    ..
                } => place < work.group && request.action != Action::Get,
            };
            out.emit(if under_way {
                // The request's record may be on some disks, where the next leader may find it.
                Event::Unknown { call_id }
            } else {
                let refusal = Refusal::NotLeader { leader: None };
                Event::Refused { call_id, refusal }
            });
        }
    }
}
