//! Leadership transfer (thesis §3.10). The leader refuses new commands, brings the transferee up to
//! date, and asks it to campaign at once. The transferee is then elected like any candidate.

use serde::{Deserialize, Serialize};

use super::{
    Application, Campaign, Event, Leader, Leading, Message, Position, Raft, Refusal, Role, Term,
    Timer,
};
use quorate_machine::{CallId, NodeId, Outbox, State};

/// A transfer in progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Transfer {
    /// The client request to answer.
    pub call_id: CallId,
    /// The transferee: the voter that is to become leader.
    pub to: NodeId,
}

/// The result of a transfer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Outcome {
    /// This node is no longer the leader, most likely because the transferee is.
    Yielded,
    /// The transferee did not take over in time. This node remains the leader.
    TimedOut,
}

impl<A: Application> Raft<A> {
    /// Handles a client request to transfer the leadership.
    pub(super) fn on_transfer(
        &self,
        state: &mut State<Self>,
        call_id: CallId,
        to: NodeId,
        out: &mut Outbox<Self>,
    ) {
        let refuse = |refusal| Event::Refused { call_id, refusal };
        let Some(mut leading) = self.leading(state) else {
            return out.emit(refuse(Refusal::NotLeader));
        };
        if leading.leader.transfer.is_some() {
            return out.emit(refuse(Refusal::TransferUnderWay));
        }
        if to == self.me || !leading.members.membership.voters.contains(to) {
            return out.emit(refuse(Refusal::Invalid));
        }
        leading.leader.transfer = Some(Transfer { call_id, to });
        out.set_timer(Timer::Transfer);
        leading.send_entries(to, out);
        leading.continue_transfer(out);
    }

    /// Abandons a transfer that has not finished in time, so that the leader accepts commands again
    /// (thesis §3.10).
    pub(super) fn on_transfer_timeout(&self, state: &mut State<Self>, out: &mut Outbox<Self>) {
        let Some(leading) = self.leading(state) else {
            return;
        };
        if let Some(Transfer { call_id, .. }) = leading.leader.transfer.take() {
            out.emit(Event::Transferred {
                call_id,
                outcome: Outcome::TimedOut,
            });
        }
    }

    /// Handles `TimeoutNow`: the transferee campaigns as if its election timer had fired (thesis
    /// §3.10). It skips the pre-vote, because members that have a leader would refuse it.
    pub(super) fn on_timeout_now(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        term: Term,
        out: &mut Outbox<Self>,
    ) {
        if self.reject_if_stale(state, from, term, out) {
            return;
        }
        self.adopt_term(state, term, out);
        let leads = matches!(state.volatile.role, Role::Leader(_));
        if leads || !state.volatile.members.membership.has_voter(self.me) {
            return;
        }
        Self::set_election_timer(state, 0, out);
        self.become_candidate(state, Campaign::Transfer, out);
    }

    /// Returns the transferee's request for votes. With leases, the request must say that it comes
    /// from a transferee, because only then may a follower vote in spite of its promise.
    pub(super) fn request_as_transferee(&self, term: Term, last: Position) -> Message<A> {
        if self.reads.by_lease() {
            Message::RequestVoteAsTransferee { term, last }
        } else {
            Message::RequestVote { term, last }
        }
    }
}

impl<A: Application> Leading<'_, A> {
    /// Asks the transferee to campaign, if a transfer is under way and the transferee has the whole
    /// log. Each heartbeat repeats the request, because it may be lost.
    pub(super) fn continue_transfer(&mut self, out: &mut Outbox<Raft<A>>) {
        if let Some(Transfer { to, .. }) = self.leader.transfer
            && let Some(progress) = self.leader.progress.get(&to)
            && progress.matching == self.log.last().index
        {
            // Followers vote for a transferee in spite of their lease promises, and the transferee
            // may still campaign after the transfer has timed out.
            self.give_up_leases(out);
            out.send(to, Message::TimeoutNow { term: self.term });
        }
    }
}

impl<A: Application> Leader<A> {
    /// Answers the client request of a transfer that is under way, at the end of the leadership.
    pub(super) fn yield_transfer(&self, out: &mut Outbox<Raft<A>>) {
        if let Some(Transfer { call_id, .. }) = self.transfer {
            let outcome = Outcome::Yielded;
            out.emit(Event::Transferred { call_id, outcome });
            out.cancel_timer(Timer::Transfer);
        }
    }
}
