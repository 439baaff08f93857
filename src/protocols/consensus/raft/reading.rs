//! Reads without log entries: `ReadIndex` (thesis §6.4) and leases (thesis §6.4.1).
//!
//! A leader may be deposed without knowing it, so it cannot simply read its store: a newer leader
//! may have committed writes that it lacks. Both methods rule that out with *rounds* of heartbeats.
//! A round is a number that the leader puts into its messages and that the followers repeat in
//! their replies.
//!
//! **`ReadIndex`.** The leader notes its commit index and starts a round. If a majority answers the
//! round in the leader's term, no later leader had been elected when the round started. So every
//! write that completed before the read is at or below the noted index, and the store can answer
//! once that index is applied. The noted index must be at least the index of an entry of the
//! leader's own term: until such an entry is committed, the leader's commit index may lag behind
//! what earlier leaders committed. All reads that arrive during a round share the next round.
//!
//! **Leases.** A follower that answers a round also promises to vote for nobody until its election
//! timer fires, at least [`election_ms`](super::Timeouts::election_ms) later. The leader measures
//! its lease from the *start* of the round, before any follower received it, and shortens it by the
//! permitted clock drift. So during the lease the majority that answered elects no other leader,
//! and the leader may read without a round.
//!
//! Two cases need care. A follower that restarts cannot remember its promise, so it behaves as if
//! it had just made one. And the target of a leadership transfer is elected in spite of promises,
//! so a leader gives up leases for the rest of its term before it sends
//! [`TimeoutNow`](super::Message::TimeoutNow).

use serde::{Deserialize, Serialize};

use super::{Application, Event, Index, KeyValues, Leader, Raft, Reads, Refusal, Role, Timer};
use quorate_machine::{CallId, NodeSet, Outbox, State};

/// A read in progress.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(bound = "")]
pub struct Read<A: Application = KeyValues> {
    /// The call to answer.
    pub call_id: CallId,
    /// The query that the application must answer. For [`KeyValues`], this is a key.
    pub key: A::Query,
    /// The read index: the leader answers only once it has applied the entry at this index.
    pub index: Index,
    /// The first round of heartbeats that starts after the read arrived.
    pub round: u64,
    /// True once a majority has answered `round` or a later round, or if the leader held a lease
    /// when the read arrived.
    pub confirmed: bool,
}

/// The lease of a leader (thesis §6.4.1), with the rounds that determine when it expires.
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
    fn begin<A: Application>(&mut self, round: u64, out: &mut Outbox<Raft<A>>) {
        if self.pending.take_if(|pending| *pending == round).is_none() {
            return;
        }
        if let Some(before) = self.held.replace(round) {
            out.cancel_timer(Timer::Lease(before));
        }
        out.emit(Event::Leased { round });
    }
}

impl<A: Application> Raft<A> {
    /// Handles a call to read a key.
    pub(super) fn on_read(
        &self,
        state: &mut State<Self>,
        call_id: CallId,
        key: A::Query,
        out: &mut Outbox<Self>,
    ) {
        let refuse = |refusal| Event::Refused { call_id, refusal };
        match self.reads {
            Reads::Log => return out.emit(refuse(Refusal::NoReads)),
            Reads::ReadIndex | Reads::Lease { .. } => {}
        }
        let commit = state.volatile.commit;
        let term = state.durable.term;
        let log = &state.durable.log;
        let Role::Leader(leader) = &mut state.volatile.role else {
            return out.emit(refuse(Refusal::NotLeader));
        };
        if self.pending_max <= leader.reads.len() {
            return out.emit(refuse(Refusal::Busy));
        }
        // Thesis §6.4, step 1: the leader knows all committed entries only once it has committed
        // one of its own term, so such an entry must be applied first.
        let own = if log.base().term == term {
            log.base().index
        } else {
            log.first_of(term)
                .unwrap_or_else(|| log.last().index.next())
        };
        let index = commit.max(own);
        // While the leader holds a lease, no other node can commit entries (thesis §6.4.1).
        let leased = leader.lease.held.is_some();
        // Steps 2 and 3: the read needs a round of heartbeats that starts after its arrival. A
        // round in progress is finished first; otherwise frequent reads would restart the round
        // forever.
        let under_way = (leader.reads.iter()).any(|read| !read.confirmed);
        leader.reads.push(Read {
            call_id,
            key,
            index,
            round: leader.round.saturating_add(1),
            confirmed: leased,
        });
        if leased || under_way {
            return self.answer_reads(state, out);
        }
        self.begin_round(state, out);
        self.answer_reads(state, out);
        self.heartbeat(state, out);
    }

    /// Starts a new round of heartbeats; the caller sends the messages. With leases, the lease
    /// timer starts here, before any follower receives the round.
    pub(super) fn begin_round(&self, state: &mut State<Self>, out: &mut Outbox<Self>) {
        let Role::Leader(leader) = &mut state.volatile.role else {
            return;
        };
        leader.round = leader.round.saturating_add(1);
        leader.confirmed = NodeSet::from_iter([self.me]);
        if !self.reads.by_lease() || leader.lease.given_up {
            return;
        }
        if let Some(before) = leader.lease.pending.replace(leader.round) {
            out.cancel_timer(Timer::Lease(before));
        }
        out.set_timer(Timer::Lease(leader.round));
    }

    /// Starts a new round to renew the lease, when the heartbeat timer fires. No round starts if
    /// leases are off or given up, or if a read or a lease still waits for the current round.
    pub(super) fn renew_lease(&self, state: &mut State<Self>, out: &mut Outbox<Self>) {
        let Role::Leader(leader) = &state.volatile.role else {
            return;
        };
        let free = !leader.lease.given_up && !is_awaited(leader);
        if self.reads.by_lease() && free {
            self.begin_round(state, out);
        }
        self.answer_reads(state, out);
    }

    /// Handles the lease timer of `round`. A lease that the round granted expires, and the round
    /// can no longer grant one.
    pub(super) fn on_lease_timeout(state: &mut State<Self>, round: u64, out: &mut Outbox<Self>) {
        let Role::Leader(leader) = &mut state.volatile.role else {
            return;
        };
        let lease = &mut leader.lease;
        lease.pending.take_if(|pending| *pending == round);
        if lease.held.take_if(|held| *held == round).is_some() {
            out.emit(Event::LeaseEnded { round });
        }
    }

    /// Records that `from` answered `round`, if that is the current round and a read or a lease
    /// waits for it.
    pub(super) fn confirm(
        &self,
        leader: &mut Leader<A>,
        from: quorate_machine::NodeId,
        round: u64,
    ) {
        match self.reads {
            Reads::Log => {}
            Reads::ReadIndex | Reads::Lease { .. } => {
                if round == leader.round && is_awaited(leader) {
                    leader.confirmed.insert(from);
                }
            }
        }
    }

    /// Thesis §6.4, steps 4 and 5: answers the reads that are confirmed and whose index is applied.
    pub(super) fn answer_reads(&self, state: &mut State<Self>, out: &mut Outbox<Self>) {
        let commit = state.volatile.commit;
        let store = &state.volatile.store;
        let members = &state.volatile.members.membership;
        let Role::Leader(leader) = &mut state.volatile.role else {
            return;
        };
        if !is_awaited(leader) && leader.reads.is_empty() {
            return;
        }
        let round = leader.round;
        if members.is_quorum(leader.confirmed) {
            leader.lease.begin(round, out);
            for read in &mut leader.reads {
                read.confirmed |= read.round <= round;
            }
        }
        leader.reads.retain(|read| {
            let ready = read.confirmed && read.index <= commit;
            if ready {
                out.emit(Event::Replied {
                    call_id: read.call_id,
                    reply: store.values.read(&read.key),
                });
            }
            !ready
        });
        // The reads that arrived during the round share the next one.
        let mut waiting = leader.reads.iter().filter(|read| !read.confirmed);
        if waiting.clone().next().is_some() && waiting.all(|read| round < read.round) {
            self.begin_round(state, out);
            self.heartbeat(state, out);
            self.answer_reads(state, out);
        }
    }
}

/// True if a read or a pending lease waits for the current round.
fn is_awaited<A: Application>(leader: &Leader<A>) -> bool {
    let waits = |read: &Read<A>| read.round <= leader.round && !read.confirmed;
    leader.lease.pending == Some(leader.round) || leader.reads.iter().any(waits)
}
