//! Pre-votes (thesis §4.2.3, §9.6).
//!
//! In the paper, a node that is cut off starts one term after another. When it returns, its high
//! term deposes a healthy leader. With pre-votes, the node first asks whether it could win, and
//! starts a term only if a majority says so. A node that hears from a leader does not say so.

use super::{Application, Campaign, Leadership, Message, Position, Raft, Role, Term};
use quorate_machine::{NodeId, NodeSet, Outbox, State};

impl<A: Application> Raft<A> {
    /// Asks the voters for pre-votes for the next term, without starting that term.
    pub(super) fn become_pre_candidate(&self, state: &mut State<Self>, out: &mut Outbox<Self>) {
        let votes = NodeSet::from_iter([self.me]);
        if state.volatile.members.membership.is_quorum(votes) {
            return self.become_candidate(state, Campaign::Timeout, out);
        }
        state.volatile.role = Role::PreCandidate { votes };
        let term = state.durable.term.next();
        let last = state.durable.log.last();
        // Only voters are asked, so a learner that is asked knows that its promotion was appended.
        let members = state.volatile.members.membership;
        let voters = members.everyone_but(self.me).difference(members.learners);
        out.broadcast(voters, &Message::RequestPreVote { term, last });
    }

    /// Grants a pre-vote if this node would vote for the sender in `term` and knows of no current
    /// leader. A pre-vote does not bind this node, so it is not recorded.
    pub(super) fn on_request_pre_vote(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        term: Term,
        last: Position,
        out: &mut Outbox<Self>,
    ) {
        // The sender is still in the term before `term`. If this node's term is higher than the
        // sender's, the sender has to learn of it. Otherwise a member with the longer log would
        // never ask for a term that a member with the higher term can grant, and neither could ever
        // become leader.
        if self.reject_if_stale(state, from, term.previous(), out) {
            return;
        }
        // A deposed leader that has appended the sender's removal no longer sends to the sender, so
        // it never gets a `Stale` reply with the sender's term. Without quorum checks it would
        // remain leader forever, and both it and its followers would refuse every pre-vote. So this
        // node adopts the sender's term.
        if self.leadership == Leadership::UntilDeposed {
            self.adopt_term(state, term.previous(), out);
        }
        let has_leader = match &state.volatile.role {
            Role::Follower { leader } => leader.is_some(),
            Role::PreCandidate { .. } | Role::Candidate { .. } => false,
            Role::Leader(_) => true,
        };
        if has_leader || state.volatile.promised || term <= state.durable.term {
            return;
        }
        if self.has_precedence(state, from, last) {
            return;
        }
        if last >= state.durable.log.last() {
            out.send(from, Message::PreVote { term });
        } else if state.volatile.members.membership.learners.contains(self.me) {
            // The sender has appended this learner's promotion and may need its vote, but the
            // learner has entries from a later leader that the sender lacks. If that leader is
            // down, it is possible that no voter can win. So the learner campaigns without counting
            // its own vote, as a removed node does. As leader, it overwrites the promotion with its
            // own entries, commits them and steps down.
            self.become_pre_candidate(state, out);
        }
    }

    /// Counts a pre-vote, and starts the election once a majority has granted one.
    pub(super) fn on_pre_vote(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        term: Term,
        out: &mut Outbox<Self>,
    ) {
        if term != state.durable.term.next() {
            return; // From an earlier attempt.
        }
        let Role::PreCandidate { votes } = &mut state.volatile.role else {
            return;
        };
        votes.insert(from);
        if state.volatile.members.membership.is_quorum(*votes) {
            self.become_candidate(state, Campaign::Timeout, out);
        }
    }
}
