//! Reads without log entries (thesis §6.4).
//!
//! A leader may be deposed without knowing it, so it cannot simply read its store: a newer leader
//! may have committed writes that it lacks. `ReadIndex` rules that out with *rounds* of heartbeats.
//! A round is a number that the leader puts into its messages and that the followers repeat in
//! their replies.
//!
//! The leader notes its commit index and starts a round. If a majority answers the round in the
//! leader's term, no later leader had been elected when the round started. So every write that
//! completed before the read is at or below the noted index, and the store can answer once that
//! index is applied. The noted index must be at least the index of an entry of the leader's own
//! term: until such an entry is committed, the leader's commit index may lag behind what earlier
//! leaders committed. All reads that arrive during a round share the next round.
//!
//! A leader that holds a lease needs no round: see `lease.rs`.

use serde::{Deserialize, Serialize};

use super::{Application, Event, Index, KeyValues, Leader, Leading, Raft, Reads, Refusal};
use quorate_machine::{CallId, NodeId, NodeSet, Outbox, State};

/// A read in progress.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(bound = "")]
pub struct Read<A: Application = KeyValues> {
    /// The client request to answer.
    pub call_id: CallId,
    /// The query that the application must answer. For [`KeyValues`], this is a key. It is
    /// `None` if the client has asked only for the read index.
    pub key: Option<A::Query>,
    /// The read index: the leader answers only once it has applied the entry at this index.
    pub index: Index,
    /// The first round of heartbeats that starts after the read arrived.
    pub round: u64,
    /// True once a majority has answered `round` or a later round, or if the leader held a lease
    /// when the read arrived.
    pub confirmed: bool,
}

impl<A: Application> Raft<A> {
    /// Thesis §6.4, steps 1 to 3: notes the read index, and starts a round to confirm it.
    pub(super) fn on_read(
        &self,
        state: &mut State<Self>,
        call_id: CallId,
        key: Option<A::Query>,
        out: &mut Outbox<Self>,
    ) {
        let refuse = |refusal| Event::Refused { call_id, refusal };
        if self.reads == Reads::Log {
            return out.emit(refuse(Refusal::NoReads));
        }
        let Some(mut leading) = self.leading(state) else {
            return out.emit(refuse(Refusal::NotLeader));
        };
        if leading.leader.reads.len() >= self.pending_max {
            return out.emit(refuse(Refusal::Busy));
        }
        // Steps 1 and 2: the read index is the commit index. But the leader knows all committed
        // entries only once it has committed one of its own term, so that must be applied first.
        let index = leading.commit.max(leading.first_index_of_term());
        // Step 3: the read needs a round of heartbeats that starts after its arrival. A round in
        // progress is finished first; otherwise frequent reads would restart the round forever.
        let leader = &mut *leading.leader;
        let is_under_way = leader.reads.iter().any(|read| !read.confirmed);
        // While the leader holds a lease, no other node can commit entries (thesis §6.4.1).
        let is_leased = leader.lease.held.is_some();
        leader.reads.push(Read {
            call_id,
            key,
            index,
            round: leader.round.saturating_add(1),
            confirmed: is_leased,
        });
        if is_leased || is_under_way {
            return leading.answer_reads(out);
        }
        leading.begin_round(out);
        leading.answer_reads(out);
        leading.heartbeat(out);
    }
}

impl<A: Application> Leading<'_, A> {
    /// Returns the index of the first entry of the leader's term, which may not be appended yet. If
    /// that entry is compacted, returns the index of the last compacted one.
    fn first_index_of_term(&self) -> Index {
        if self.log.base().term == self.term {
            return self.log.base().index;
        }
        let first = self.log.first_of(self.term);
        first.unwrap_or_else(|| self.log.last().index.next())
    }

    /// Starts a new round of heartbeats. The caller sends the messages.
    pub(super) fn begin_round(&mut self, out: &mut Outbox<Raft<A>>) {
        self.leader.round = self.leader.round.saturating_add(1);
        self.leader.confirmed = NodeSet::from_iter([self.raft.me]);
        self.start_lease_timer(out);
    }

    /// Records that `from` answered `round`, if that is the current round and a read or a lease
    /// waits for it.
    pub(super) fn confirm_round(&mut self, from: NodeId, round: u64) {
        let leader = &mut *self.leader;
        if self.raft.reads != Reads::Log && round == leader.round && leader.awaits_round() {
            leader.confirmed.insert(from);
        }
    }

    /// Thesis §6.4, steps 4 and 5: answers the reads that are confirmed and whose index is applied.
    pub(super) fn answer_reads(&mut self, out: &mut Outbox<Raft<A>>) {
        let leader = &mut *self.leader;
        if !leader.awaits_round() && leader.reads.is_empty() {
            return;
        }
        let round = leader.round;
        if self.members.membership.is_quorum(leader.confirmed) {
            leader.lease.begin(round, out);
            for read in &mut leader.reads {
                read.confirmed |= read.round <= round;
            }
        }
        leader.reads.retain(|read| {
            let is_ready = read.confirmed && read.index <= self.commit;
            if is_ready {
                let Read { call_id, index, .. } = *read;
                out.emit(match &read.key {
                    Some(key) => {
                        let reply = self.store.values.read(key);
                        Event::Replied { call_id, reply }
                    }
                    None => Event::ReadIndex { call_id, index },
                });
            }
            !is_ready
        });
        // The reads that arrived during the round share the next one.
        let mut waiting = leader.reads.iter().filter(|read| !read.confirmed);
        if waiting.clone().next().is_some() && waiting.all(|read| read.round > round) {
            self.begin_round(out);
            self.heartbeat(out);
            self.answer_reads(out);
        }
    }
}

impl<A: Application> Leader<A> {
    /// True if a read or a pending lease waits for the current round.
    pub(super) fn awaits_round(&self) -> bool {
        let waits = |read: &Read<A>| read.round <= self.round && !read.confirmed;
        self.lease.pending == Some(self.round) || self.reads.iter().any(waits)
    }

    /// Abandons the reads in progress, at the end of the leadership.
    pub(super) fn abandon_reads(&self, out: &mut Outbox<Raft<A>>) {
        for read in &self.reads {
            let call_id = read.call_id;
            out.emit(Event::Abandoned { call_id });
        }
    }
}
