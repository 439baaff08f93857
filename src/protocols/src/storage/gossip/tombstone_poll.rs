//! Removal of tombstones while the spanning tree is broken, by means of Golding's
//! acknowledgement vector.
//!
//! A tombstone is removed once its time is *stable*: every member is known to have seen all writes
//! up to that time. Normally a *sweep* (`tombstone_sweep.rs`) gathers that knowledge, but it needs
//! every link of one spanning tree. A node whose sweep is overdue therefore also *polls* the peer
//! of each anti-entropy exchange. The peer answers with its *tally* of acknowledgements, which has
//! an entry for each member that the peer has heard from, directly or indirectly. So
//! acknowledgements take any path that writes can take.
//!
//! A tally has O(N) entries, so a poll carries only a hash, and is answered only if the tallies
//! differ. A member enters a single time for itself, and does not change that entry until the
//! stable time advances. While a member is down the tallies thus become equal and polls go
//! unanswered, even if deletes continue.

use serde::{Deserialize, Serialize};

use super::store::latest;
use super::{Gossip, Message, Sweep};
use crate::values::clock::Vector;
use crate::values::group::hash;
use quorate_machine::{NodeId, Outbox, State};

/// A node's knowledge of the progress of individual members, gathered by polls. It holds only times
/// that are later than the stable time.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Tally {
    /// For each member, a time such that the member will make no further write at or before that
    /// time, and this node has seen all its writes up to that time.
    pub closed: Vector,
    /// The time up to which each member has seen the writes of all members.
    pub acknowledged: Vector,
}

impl Tally {
    /// The number of entries.
    pub fn entries(&self) -> usize {
        self.closed.iter().count() + self.acknowledged.iter().count()
    }

    /// The hash of the tally of a node with this stable time.
    pub fn hash_at(&self, stable: u64) -> u64 {
        let of = |times: &Vector| {
            let hashes = times.iter().map(|(member, time)| hash(member, time));
            hashes.fold(0, u64::wrapping_add)
        };
        // Nested, so that equal entries of the two vectors do not cancel each other.
        let closed = hash(NodeId(0), of(&self.closed).wrapping_add(stable));
        hash(NodeId(1), closed.wrapping_add(of(&self.acknowledged)))
    }
}

impl Gossip {
    /// Declares the sweep overdue, if a tombstone still waits for it.
    pub(super) fn begin_polling(sweep: &mut Sweep) {
        sweep.is_overdue = sweep.wanted > sweep.stable;
    }

    /// Asks the peer of an exchange for its tally, if the sweep is overdue.
    pub(super) fn poll(&self, state: &mut State<Self>, peer: NodeId, out: &mut Outbox<Self>) {
        if state.volatile.sweep.is_overdue {
            self.count_self(state, out);
        }
        // Counting this node may have completed the tally, which ends the polling.
        let sweep = &state.volatile.sweep;
        if sweep.is_overdue {
            let wanted = sweep.wanted;
            let hash = sweep.tally.hash_at(sweep.stable);
            out.send(peer, Message::Poll { wanted, hash });
        }
    }

    /// Answers a poll with this node's tally, unless the peer's tally has the same hash.
    pub(super) fn on_poll(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        wanted: u64,
        hash: u64,
        out: &mut Outbox<Self>,
    ) {
        // This node may have removed the tombstone, and lost its stable time in a crash.
        self.want(&mut state.volatile.sweep, wanted, out);
        self.count_self(state, out);
        let sweep = &state.volatile.sweep;
        if sweep.tally.hash_at(sweep.stable) == hash {
            return;
        }
        let closed = sweep.tally.closed.iter();
        let written =
            closed.map(|(member, time)| (member, time.min(state.durable.seen.get(member))));
        let answer = Message::Tally {
            stable: sweep.stable,
            tally: sweep.tally.clone(),
            written: written.filter(|(_, time)| *time > 0).collect(),
        };
        out.send(from, answer);
    }

    /// Adopts the stable time of a peer, and the entries of its tally that hold for this node, too.
    pub(super) fn on_tally(
        &self,
        state: &mut State<Self>,
        stable: u64,
        tally: &Tally,
        written: &Vector,
        out: &mut Outbox<Self>,
    ) {
        self.stabilize(state, stable.min(Self::clock(state)), out);
        let State { durable, volatile } = state;
        let sweep = &mut volatile.sweep;
        if sweep.wanted <= sweep.stable {
            return;
        }
        let stable = sweep.stable;
        let is_news =
            |(member, time): &(NodeId, u64)| self.members.contains(*member) && *time > stable;
        for (member, time) in tally.closed.iter().filter(is_news) {
            // Adopt the entry only if this node has seen the member's writes. Otherwise a write
            // that the tombstone deletes may still be on its way here. A later poll brings the
            // entry again.
            if written.get(member) <= durable.seen.get(member) {
                sweep.tally.closed.raise(member, time);
            }
        }
        for (member, time) in tally.acknowledged.iter().filter(is_news) {
            sweep.tally.acknowledged.raise(member, time);
        }
        self.count_self(state, out);
    }

    /// Enters this node in its tally, and removes the tombstones that all have acknowledged.
    fn count_self(&self, state: &mut State<Self>, out: &mut Outbox<Self>) {
        let clock = Self::clock(state);
        let stable = state.volatile.sweep.stable;
        if clock <= stable {
            return;
        }
        let tally = &mut state.volatile.sweep.tally;
        let least = |times: &Vector| {
            let members = self.members.ids().iter();
            members.fold(clock, |least, member| least.min(times.get(*member)))
        };
        if tally.closed.get(self.me) == 0 {
            tally.closed.raise(self.me, clock);
        }
        let complete = least(&tally.closed);
        if complete > stable {
            tally.acknowledged.raise(self.me, complete);
        }
        let acknowledged = least(&tally.acknowledged);
        self.stabilize(state, acknowledged, out);
    }

    /// Returns the time up to which this node can promise to make no further write: its logical
    /// clock, capped at the time of the latest tombstone that is waiting for removal.
    pub(super) fn clock(state: &State<Self>) -> u64 {
        latest(&state.durable.seen).min(state.volatile.sweep.wanted)
    }
}
