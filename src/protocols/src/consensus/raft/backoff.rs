//! Election timeouts that grow after failed elections.
//!
//! An election takes one round trip and two disk flushes: one for the candidate's own vote, and one
//! for the voter's. If an election takes longer than the election timeout, each candidate gives up
//! before its votes arrive (§5.6). So the timeout doubles for each failed election, that is, for
//! each term between that of the candidate's last log entry and the term in which it campaigns. The
//! candidate and the voters compute the same number of doublings from the vote request, and the
//! number survives their restarts.
//!
//! Only elections need the longer timeout. Once a leader sends heartbeats, they arrive at the usual
//! interval, however high the latency is. So a follower returns to the shortest timeout at the
//! first message from a leader, and detects the next failure without extra delay.
//!
//! A partition does not lengthen any timeout, because a failed pre-vote does not start a term.

use super::{Application, Position, Raft, Role, Term, Timer};
use quorate_machine::{NodeId, Outbox, State};

impl Timer {
    /// Returns the election timer whose delay is the election timeout doubled `doublings` times.
    pub fn election(doublings: u8) -> Self {
        match doublings {
            0 => Self::Election,
            1.. => Self::LongElection(doublings),
        }
    }
}

/// Returns the factor by which `doublings` doublings lengthen a timeout. It saturates at
/// `u32::MAX`.
pub(super) fn factor(doublings: u8) -> u32 {
    2_u32.saturating_pow(doublings.into())
}

impl<A: Application> Raft<A> {
    /// Returns how often the timeout doubles in the election for `term`, if the candidate's log
    /// ends at `last`. Each term in between counts as one failed election.
    pub(super) fn doublings(&self, term: Term, last: Position) -> u8 {
        let failed = term.0.saturating_sub(last.term.0).saturating_sub(1);
        let failed = u8::try_from(failed).unwrap_or(u8::MAX);
        failed.min(self.election_doublings_max)
    }

    /// Restarts the election timer, with the election timeout doubled `doublings` times.
    pub(super) fn set_election_timer(
        state: &mut State<Self>,
        doublings: u8,
        out: &mut Outbox<Self>,
    ) {
        let before = core::mem::replace(&mut state.volatile.doublings, doublings);
        // Each number of doublings is a different timer, so setting the new timer would not replace
        // the old one.
        if before != doublings {
            out.cancel_timer(Timer::election(before));
        }
        out.set_timer(Timer::election(doublings));
    }

    /// Restarts the election timer after it has fired, for the election that may begin now.
    pub(super) fn restart_election_timer(&self, state: &mut State<Self>, out: &mut Outbox<Self>) {
        // Pre-votes that arrive late also count for the next attempt, which asks for the same term.
        // So repeated attempts can use the shortest timeout, and the node soon notices when a
        // partition heals.
        let is_repeated = matches!(state.volatile.role, Role::PreCandidate { .. });
        let doublings = if self.may_campaign(state) && !is_repeated {
            self.doublings(state.durable.term.next(), state.durable.log.last())
        } else {
            0
        };
        Self::set_election_timer(state, doublings, out);
    }

    /// Gives a new candidate the whole of its timeout, if earlier elections have failed. The
    /// pre-votes may have used up most of it.
    pub(super) fn lengthen_election_timer(&self, state: &mut State<Self>, out: &mut Outbox<Self>) {
        let doublings = self.doublings(state.durable.term, state.durable.log.last());
        if doublings > 0 {
            Self::set_election_timer(state, doublings, out);
        }
    }

    /// Cancels the election timer, whatever its length.
    pub(super) fn cancel_election_timer(state: &mut State<Self>, out: &mut Outbox<Self>) {
        out.cancel_timer(Timer::election(state.volatile.doublings));
        state.volatile.doublings = 0;
    }

    /// Returns the number of quorum checks that the new leader of `term` may fail at first, if its
    /// log ends at `last`. The first answers to its entries may take as long as its election did.
    pub(super) fn grace_checks(&self, term: Term, last: Position) -> u32 {
        factor(self.doublings(term, last)) - 1
    }

    /// True if this node should refuse a pre-vote to `rival`, whose log ends at `last`. That is the
    /// case if this node is itself asking for pre-votes after a failed election, its log ends at
    /// the same position, and it has the lower id.
    ///
    /// Without this tie-break, two nodes whose requests cross would both campaign and split the
    /// vote. That is likely on a slow network, and costs a long timeout. The precedence holds only
    /// for the first attempt after a failed election, so a node that cannot win does not keep
    /// others from winning.
    pub(super) fn has_precedence(
        &self,
        state: &State<Self>,
        rival: NodeId,
        last: Position,
    ) -> bool {
        matches!(state.volatile.role, Role::PreCandidate { .. })
            && state.volatile.doublings > 0
            && self.me < rival
            && state.durable.log.last() == last
    }
}
