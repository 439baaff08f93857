//! Leadership transfer (thesis §3.10). The leader refuses new commands, brings the transferee up to
//! date, and asks it to campaign at once. The transferee is then elected like any candidate.

use serde::{Deserialize, Serialize};

use super::election::Campaign;
use super::{Application, Event, Message, Raft, Refusal, Role, Term, Timer};
use quorate_machine::{CallId, NodeId, Outbox, State};

/// A transfer in progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Transfer {
    /// The call to answer.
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
    /// Handles a call to transfer the leadership.
    pub(super) fn on_transfer(
        &self,
        state: &mut State<Self>,
        call_id: CallId,
        to: NodeId,
        out: &mut Outbox<Self>,
    ) {
        let refuse = |refusal| Event::Refused { call_id, refusal };
        let fit = to != self.me && state.volatile.members.membership.voters.contains(to);
        let Role::Leader(leader) = &mut state.volatile.role else {
            return out.emit(refuse(Refusal::NotLeader));
        };
        if leader.transfer.is_some() {
            return out.emit(refuse(Refusal::TransferUnderWay));
        }
        if !fit {
            return out.emit(refuse(Refusal::Invalid));
        }
        leader.transfer = Some(Transfer { call_id, to });
        out.set_timer(Timer::Transfer);
        self.send_entries(state, to, out);
        self.hand_over(state, out);
    }

    /// Thesis §3.10: asks the transferee to campaign, once it has the whole log. Each heartbeat
    /// repeats the request, because it may be lost.
    ///
    /// Followers vote for a transferee in spite of their lease promises, so the leader gives up
    /// leases for the rest of its term. Even after the transfer has timed out, the transferee may
    /// still campaign.
    pub(super) fn hand_over(&self, state: &mut State<Self>, out: &mut Outbox<Self>) {
        let Role::Leader(leader) = &mut state.volatile.role else {
            return;
        };
        let Some(Transfer { to, .. }) = leader.transfer else {
            return;
        };
        let last = state.durable.log.last().index;
        let progress = leader.progress.get(&to);
        if progress.is_some_and(|progress| progress.matching == last) {
            if self.reads.by_lease() {
                leader.lease.end(out);
                leader.lease.given_up = true;
            }
            let term = state.durable.term;
            out.send(to, Message::TimeoutNow { term });
        }
    }

    /// Abandons a transfer that has not finished in time, so that the leader accepts commands again
    /// (thesis §3.10).
    pub(super) fn on_transfer_timeout(state: &mut State<Self>, out: &mut Outbox<Self>) {
        let Role::Leader(leader) = &mut state.volatile.role else {
            return;
        };
        if let Some(Transfer { call_id, .. }) = leader.transfer.take() {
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
        if self.is_stale(state, from, term, out) {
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
}
