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
            && 0 < state.volatile.doublings
            && self.me < rival
            && state.durable.log.last() == last
    }
}
