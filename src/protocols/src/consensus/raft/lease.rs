//! Leases (thesis §6.4.1), under which a leader reads without first confirming its leadership. Such
//! a confirmation takes a *round*: numbered heartbeats that a majority answers (see `reading.rs`).
//!
//! A follower that answers a round also promises to vote for nobody until its election timer fires,
//! at least [`election_ms`](super::Timeouts::election_ms) later. The leader measures its lease from
//! the *start* of the round, before any follower received it, and shortens it by the permitted
//! clock drift. So during the lease the majority that answered elects no other leader, and the
//! leader may read without a round.
//!
//! Two cases need care. A follower that restarts cannot remember its promise, so it behaves as if
//! it had just made one. And the target of a leadership transfer is elected in spite of promises,
//! so a leader gives up leases for the rest of its term before it sends
//! [`TimeoutNow`](super::Message::TimeoutNow).

use serde::{Deserialize, Serialize};

use super::{Application, Campaign, Event, Leading, Raft, Timer};
use quorate_machine::{Outbox, State};

/// The lease of a leader, with the rounds that determine when it expires.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Lease {
    /// The round in progress that will grant a lease if a majority answers it in time.
    pub pending: Option<u64>,
    /// The round that granted the current lease, or `None` if the leader holds no lease.
    pub held: Option<u64>,
    /// True once the leader has asked a transferee to campaign. The transferee may do so at any
    /// later time, so the leader takes no further lease in this term.
    pub given_up: bool,
}

impl Lease {
    /// True if the invariant of a lease holds, for a leader whose latest round is `round`.
    pub(super) fn holds(&self, round: u64) -> bool {
        let none = self.pending.is_none() && self.held.is_none();
        let known = self.pending.max(self.held) <= Some(round);
        none || (known && !self.given_up && self.pending != self.held)
    }

    /// Ends the current lease, and keeps the round in progress from granting a new one.
    pub(super) fn end<A: Application>(&mut self, out: &mut Outbox<Raft<A>>) {
        for round in self.pending.iter().chain(&self.held) {
            out.cancel_timer(Timer::Lease(*round));
        }
        self.pending = None;
        if let Some(round) = self.held.take() {
            out.emit(Event::LeaseEnded { round });
        }
    }

    /// Starts or extends the lease, once a majority has answered `round`. Does nothing if `round`
    /// is not the pending round, for example because its timer has fired.
    pub(super) fn begin<A: Application>(&mut self, round: u64, out: &mut Outbox<Raft<A>>) {
        if self.pending.take_if(|pending| *pending == round).is_none() {
            return;
        }
        if let Some(before) = self.held.replace(round) {
            out.cancel_timer(Timer::Lease(before));
        }
        out.emit(Event::Leased { round });
    }
}

// The follower's promise.
impl<A: Application> Raft<A> {
    /// Promises the leader not to vote until the election timer fires, if leases are on.
    pub(super) fn make_lease_promise(&self, state: &mut State<Self>) {
        state.volatile.promised = self.reads.by_lease();
    }

    /// Ends the promise, because no lease can rely on it any longer.
    pub(super) fn end_lease_promise(state: &mut State<Self>) {
        state.volatile.promised = false;
    }

    /// True if this node must ignore a request for its vote, because a lease may rely on that.
    pub(super) fn is_bound_by_lease_promise(state: &State<Self>, campaign: Campaign) -> bool {
        match campaign {
            Campaign::Timeout => state.volatile.promised,
            // The leader gave up its lease before it asked the transferee to campaign, and the
            // leases of earlier leaders have expired.
            Campaign::Transfer => false,
        }
    }
}

// The leader's lease.
impl<A: Application> Leading<'_, A> {
    /// Starts a new round to renew the lease, when the heartbeat timer fires. No round starts if
    /// leases are off or given up, or if a read or a lease still waits for the current round.
    pub(super) fn renew_lease(&mut self, out: &mut Outbox<Raft<A>>) {
        if self.may_take_lease() && !self.leader.awaits_round() {
            self.begin_round(out);
        }
        self.answer_reads(out);
    }

    /// Starts the timer of the lease that the current round may grant. The round has just begun, so
    /// no follower has received it yet.
    pub(super) fn start_lease_timer(&mut self, out: &mut Outbox<Raft<A>>) {
        if !self.may_take_lease() {
            return;
        }
        let round = self.leader.round;
        if let Some(before) = self.leader.lease.pending.replace(round) {
            out.cancel_timer(Timer::Lease(before));
        }
        out.set_timer(Timer::Lease(round));
    }

    /// Ends the lease, and takes no further one in this term.
    pub(super) fn give_up_leases(&mut self, out: &mut Outbox<Raft<A>>) {
        if self.raft.reads.by_lease() {
            self.leader.lease.end(out);
            self.leader.lease.given_up = true;
        }
    }

    fn may_take_lease(&self) -> bool {
        self.raft.reads.by_lease() && !self.leader.lease.given_up
    }
}

impl<A: Application> Raft<A> {
    /// Handles the lease timer of `round`. A lease that the round granted expires, and the round
    /// can no longer grant one.
    pub(super) fn on_lease_timeout(
        &self,
        state: &mut State<Self>,
        round: u64,
        out: &mut Outbox<Self>,
    ) {
        let Some(leading) = self.leading(state) else {
            return;
        };
        let lease = &mut leading.leader.lease;
        lease.pending.take_if(|pending| *pending == round);
        if lease.held.take_if(|held| *held == round).is_some() {
            out.emit(Event::LeaseEnded { round });
        }
    }
}
