//! Quorum checks (thesis §6.2).
//!
//! In the paper, a leader that is cut off leads until it hears of a higher term, and its clients
//! wait all that time. With quorum checks, a leader steps down once no majority answers it.

use super::{Application, Leadership, Leading, Raft, Timer};
use quorate_machine::{NodeId, NodeSet, Outbox, State};

impl<A: Application> Raft<A> {
    /// Schedules the first check of a new leader, if quorum checks are on.
    pub(super) fn start_quorum_checks(&self, out: &mut Outbox<Self>) {
        match self.leadership {
            Leadership::UntilDeposed => {}
            Leadership::CheckQuorum => out.set_timer(Timer::Quorum),
        }
    }

    /// Steps down if no majority has answered the leader since the previous check. A leader that
    /// was elected with a lengthened timeout may fail its first `grace_checks` checks.
    pub(super) fn on_quorum_check(&self, state: &mut State<Self>, out: &mut Outbox<Self>) {
        let Some(leading) = self.leading(state) else {
            return;
        };
        let leader = leading.leader;
        let membership = leading.members.membership;
        leader.next_catch_up_round(membership.learners, leading.commit);
        let mut heard = leader.heard;
        heard.insert(self.me);
        if membership.is_quorum(heard) {
            leader.heard = NodeSet::EMPTY;
            leader.grace_checks = 0;
            out.set_timer(Timer::Quorum);
        } else if leader.grace_checks > 0 {
            leader.grace_checks -= 1;
            out.set_timer(Timer::Quorum);
        } else {
            // The term and the vote are kept: the node must not vote again in the term that it led.
            self.become_follower(state, None, out);
        }
    }
}

impl<A: Application> Leading<'_, A> {
    /// Records that a member answered in the leader's term. The answer counts for the next quorum
    /// check, and for the reads and the lease that wait for `round`.
    pub(super) fn note_contact(&mut self, from: NodeId, round: u64) {
        if self.raft.leadership == Leadership::CheckQuorum {
            self.leader.heard.insert(from);
        }
        self.confirm_round(from, round);
    }
}
