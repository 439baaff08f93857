//! The poll by which a leader checks that the cluster would still have a quorum after a change of
//! voters.
//!
//! A membership takes effect as soon as it is appended. If no majority of its voters is running,
//! the entry cannot be committed, no later change can undo it, and no leader is elected again (etcd
//! issue 6420). etcd decides whether to refuse such a change from the age of each member's
//! connection, and so misses a member that died a moment ago. Here the leader begins a round of
//! heartbeats, as for a read, and appends the change only when a majority of the new voters has
//! answered *that* round.
//!
//! The poll misses two cases, and in both the cluster continues once the fault ends. First, a voter
//! may fail after its answer, which is the same as failing just after the change. Second, a leader
//! that removes itself knows that it can reach the remaining voters, but not that they can reach
//! each other.

use quorate_machine::{CallId, NodeId, NodeSet, Outbox, State};
use serde::{Deserialize, Serialize};

use super::super::{Application, Command, MemberChange, Membership, Refusal};
use super::{Event, Message, Server, Timer};

/// A change of the voters that waits for a majority of the new voters to answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Poll {
    /// The client request to answer.
    pub call_id: CallId,
    /// The membership after the change.
    pub membership: Membership,
    /// The first round of heartbeats that began after the client request.
    pub round: u64,
    /// The leader, and the nodes that have answered that round or a later one.
    pub answered: NodeSet,
}

impl<A: Application> Server<A> {
    /// Handles a client request to change the membership: refuses the change, appends it, or begins
    /// a poll.
    pub(super) fn on_change(
        &self,
        state: &mut State<Self>,
        call_id: CallId,
        change: MemberChange,
        out: &mut Outbox<Self>,
    ) {
        let answered = NodeSet::from_iter([self.raft.me]);
        let mut poll = None;
        self.run(state, out, |state, out| {
            let refuse = |refusal| Event::Refused { call_id, refusal };
            let Some(mut leading) = self.raft.leading(state) else {
                return out.emit(refuse(Refusal::NotLeader));
            };
            let membership = match leading.admit_change(change) {
                Ok(membership) => membership,
                Err(refusal) => return out.emit(refuse(refusal)),
            };
            // A change of the learners alone leaves every quorum as it is.
            let before = leading.members.membership;
            if membership.voters == before.voters || membership.is_quorum(answered) {
                leading.append_for_call(call_id, Command::Members(membership), out);
                return self.raft.replicate(state, out);
            }
            // Joint consensus may name nodes that get no heartbeats yet. If the quorum depends on
            // them, they must become learners first (thesis §4.2.1).
            if !membership.is_quorum(before.everyone()) {
                return out.emit(no_quorum(call_id, membership, before.everyone()));
            }
            leading.begin_round(out);
            leading.heartbeat(out);
            poll = Some(Poll {
                call_id,
                membership,
                round: leading.leader.round,
                answered,
            });
        });
        if poll.is_some() {
            state.volatile.poll = poll;
            out.set_timer(Timer::Poll);
        }
    }

    /// Records `from` as having answered the poll or the handover, if `message` replies to a round
    /// that began after it.
    pub(super) fn count_answer(state: &mut State<Self>, from: NodeId, message: &Message<A>) {
        if let Message::Appended { term, round, .. }
        | Message::Conflict { term, round, .. }
        | Message::Received { term, round, .. } = message
            && *term == state.durable.term
        {
            if let Some(poll) = &mut state.volatile.poll
                && *round >= poll.round
            {
                poll.answered.insert(from);
            }
            if let Some(handover) = &mut state.volatile.handover
                && *round >= handover.round
            {
                handover.answered.insert(from);
            }
        }
    }

    /// Appends the change once enough voters have answered, or refuses it if the leadership ended.
    pub(super) fn settle_poll(&self, state: &mut State<Self>, out: &mut Outbox<Self>) {
        let leads = self.leader(state) == Some(self.raft.me);
        let is_over = |poll: &mut Poll| !leads || poll.membership.is_quorum(poll.answered);
        let Some(poll) = state.volatile.poll.take_if(is_over) else {
            return;
        };
        out.cancel_timer(Timer::Poll);
        let call_id = poll.call_id;
        if !leads {
            let refusal = Refusal::NotLeader;
            return out.emit(Event::Refused { call_id, refusal });
        }
        // The change is still permitted: no other change and no transfer begins during a poll.
        self.run(state, out, |state, out| {
            if let Some(mut leading) = self.raft.leading(state) {
                leading.append_for_call(call_id, Command::Members(poll.membership), out);
                self.raft.replicate(state, out);
            }
        });
    }

    /// Refuses the change, because too few voters have answered in time.
    pub(super) fn on_poll_timeout(state: &mut State<Self>, out: &mut Outbox<Self>) {
        if let Some(poll) = state.volatile.poll.take() {
            out.emit(no_quorum(poll.call_id, poll.membership, poll.answered));
        }
    }
}

/// Returns the event that refuses a change to `membership`, because the nodes that `answered` are
/// not a quorum of it.
fn no_quorum<A: Application>(
    call_id: CallId,
    membership: Membership,
    answered: NodeSet,
) -> Event<A> {
    let voters = membership.voters.union(membership.outgoing);
    let silent = voters.difference(answered);
    let refusal = Refusal::NoQuorumAfterChange { voters, silent };
    Event::Refused { call_id, refusal }
}
