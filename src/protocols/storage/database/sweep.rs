//! Tombstone collection by fences.
//!
//! A tombstone may be removed only once no older value can return: from a replica that was away,
//! from a hint, or from a delayed message. Cassandra waits for `gc_grace_seconds` (ten days) and
//! relies on an operator to run repair within that time. This protocol needs no clock and no bound
//! on delays. It works on a *group*, all replicas of some keys, and on a stamp: that of the group's
//! newest tombstone.
//!
//! 1. [`Timer::Collect`] fires at a replica. It raises its *fence* to the stamp and asks the others
//!    to do so. A fenced replica rejects every older write of a coordinator ([`Message::TooOld`])
//!    and every older ballot. Anti-entropy among the replicas of the group still brings it older
//!    cells.
//! 2. Each replica answers with a digest of its cells up to the fence. Once all digests are equal,
//!    no replica lacks a tombstone that another one has, and each older write still under way will
//!    meet a fence.
//! 3. All replicas drop their tombstones up to the fence. The fence stays, as *swept*: from now on
//!    it also rejects older cells of other replicas, which may come from delayed anti-entropy
//!    messages. One stamp for each group replaces a tombstone for each deleted key.
//!
//! Two details matter. A replica refuses to raise its fence past a version that it accepted in a
//! transaction and has not seen chosen, since a later ballot may still choose it. And a group is
//! fenced only up to the tombstones that were there when the timer last fired, so that the fence
//! does not reject the deletes themselves. An open proposal would thus stop all collection in its
//! group if its coordinator died, so the replica [finishes it](super::orphans).
//!
//! The replica keeps refusing even if a later proposal *displaces* (replaces) the accepted version.
//! Replicas that were fenced earlier can still accept that version in a later ballot, so it may
//! have been chosen after they sent their digests. Only this replica then keeps the collection from
//! discarding it. The replica remembers the version's stamp until it stores a cell as new as its
//! last accepted ballot, or until a ballot of its own succeeds.
//!
//! A collection also frees the promises that its fence has passed. A transaction that finds no
//! value leaves a promise and no tombstone, so such a promise causes a collection too.
//!
//! Fences order writes by stamp. Messages from an old epoch of the ring are kept out by the *stage*
//! that they carry: see [`crate::rebalance`], which collects no tombstones if it has
//! spares.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::repair::digest_of;
use super::{Cell, Database, Key, Message, Promise, Promises, Stamp, Timer};
use quorate_machine::{Map, NodeId, NodeSet, Outbox, State};

/// One replica's barrier against old writes, for the keys of one replica set. It lets tombstones be
/// removed without an old write bringing a deleted value back.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Fence {
    /// The replica rejects coordinators' writes and ballots with stamps up to this one.
    pub upto: Stamp,
    /// The stamp up to which all replicas were equal and have dropped their tombstones. Cells with
    /// stamps up to this one are rejected, whoever sends them.
    pub swept: Option<Stamp>,
}

/// Collection that this replica has begun.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Sweep {
    /// Stamp of the fence.
    pub upto: Stamp,
    /// Digest of this replica's cells up to the fence.
    pub digest: u64,
    /// Replicas that are fenced and have the same digest.
    pub matching: NodeSet,
}

impl Database {
    /// Begins a collection for each group, up to the newest tombstone or needless promise that the
    /// group had when the timer last fired.
    pub(super) fn collect(&self, state: &mut State<Self>, out: &mut Outbox<Self>) {
        out.set_timer(Timer::Collect);
        let newest = self.newest_garbage(state);
        // A later write may have replaced the tombstone for which a collection began.
        (state.volatile.sweeps).retain(|group, _| newest.contains_key(group));
        let aged = core::mem::replace(&mut state.volatile.aged, newest);
        for (group, upto) in &aged {
            if state.volatile.aged.contains_key(group) {
                self.sweep(state, *group, *upto, out);
            }
        }
    }

    /// Newest stamp in each group of a tombstone, or of a promise for a key without a value.
    fn newest_garbage(&self, state: &State<Self>) -> Map<NodeSet, Stamp> {
        let mut newest: Map<NodeSet, Stamp> = Map::new();
        let mut note = |key: &Key, stamp: Stamp| {
            let upto = newest.entry_or_insert_with(self.placement.replicas(key), || stamp);
            *upto = stamp.max(*upto);
        };
        let table = &state.durable.table;
        for (key, cell) in &table.cells {
            if let Some(stamp) = cell.stamp().filter(|_| cell.is_tombstone()) {
                note(key, stamp);
            }
        }
        if self.promises == Promises::Freed {
            // Promises of keys with a value are bounded by the amount of live data, so they do not
            // trigger a collection.
            for (key, promise) in &state.durable.promises {
                if !table.has_value(key) {
                    note(key, promise.promised);
                }
            }
        }
        newest
    }

    /// Raises the fence of this replica and asks the rest of the group to do so.
    fn sweep(&self, state: &mut State<Self>, group: NodeSet, upto: Stamp, out: &mut Outbox<Self>) {
        if !group.contains(self.me) || !self.raise_fence(state, group, upto) {
            return;
        }
        let digest = self.digest_upto(state, group, upto);
        let matching = [self.me].into_iter().collect();
        let begun = Sweep {
            upto,
            digest,
            matching,
        };
        let same = |sweep: &Sweep| (sweep.upto, sweep.digest) == (upto, digest);
        if !state.volatile.sweeps.get(&group).is_some_and(same) {
            state.volatile.sweeps.insert(group, begun);
        }
        let others = group.iter().filter(|node| *node != self.me);
        out.broadcast(others, &Message::Fence { group, upto });
        self.end_sweep(state, group, out);
    }

    /// Raises the fence. Returns false if this replica accepted an older version in a transaction
    /// that may still be chosen, or may have been chosen without being stored here.
    fn raise_fence(&self, state: &mut State<Self>, group: NodeSet, upto: Stamp) -> bool {
        let is_undecided = |(key, promise): (&Key, &Promise)| {
            let open = promise.open_version().map(|it| it.stamp);
            let displaced = state.durable.displaced.get(key).copied();
            open.into_iter().chain(displaced).any(|it| it <= upto)
                && self.placement.replicas(key) == group
        };
        if state.durable.promises.iter().any(is_undecided) {
            return false;
        }
        let fence = Fence { upto, swept: None };
        let fence = state.durable.fences.entry_or_insert_with(group, || fence);
        fence.upto = fence.upto.max(upto);
        // This node's next stamps are later than its fence.
        state.durable.time = state.durable.time.max(upto.time);
        true
    }

    /// Raises this replica's fence at another replica's request, and answers with its digest.
    pub(super) fn on_fence(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        group: NodeSet,
        upto: Stamp,
        out: &mut Outbox<Self>,
    ) {
        if !self.is_group(group, from) {
            return; // The two nodes are not replicas of such a group.
        }
        let swept = state
            .durable
            .fences
            .get(&group)
            .and_then(|fence| fence.swept);
        if let Some(swept) = swept {
            // The sender may have missed the end of that collection, even if it asks for a later
            // one. Its digest would then include tombstones that this replica rejects forever.
            out.send(from, Message::Swept { group, upto: swept });
            if upto <= swept {
                return;
            }
        }
        if self.raise_fence(state, group, upto) {
            let digest = self.digest_upto(state, group, upto);
            out.send(
                from,
                Message::Fenced {
                    group,
                    upto,
                    digest,
                },
            );
        }
    }

    /// Counts a fenced replica, if its digest equals this replica's.
    pub(super) fn on_fenced(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        group: NodeSet,
        upto: Stamp,
        theirs: u64,
        out: &mut Outbox<Self>,
    ) {
        if !self.is_group(group, from) {
            return;
        }
        let digest = self.digest_upto(state, group, upto);
        let Some(sweep) = state.volatile.sweeps.get_mut(&group) else {
            return; // The collection has ended, or a crash lost it.
        };
        if sweep.upto != upto {
            return; // This answers an earlier collection.
        }
        if sweep.digest != digest {
            // This replica's cells have changed since it asked, so the earlier answers matched a
            // different state and no longer count.
            sweep.digest = digest;
            sweep.matching = [self.me].into_iter().collect();
        }
        if theirs == digest {
            sweep.matching.insert(from);
            self.end_sweep(state, group, out);
        }
    }

    /// Drops the tombstones once all replicas are fenced and equal.
    fn end_sweep(&self, state: &mut State<Self>, group: NodeSet, out: &mut Outbox<Self>) {
        let Some(sweep) = state.volatile.sweeps.get(&group).copied() else {
            return;
        };
        if sweep.matching != group {
            return;
        }
        let upto = sweep.upto;
        self.drop_tombstones(state, group, upto);
        let others = group.iter().filter(|node| *node != self.me);
        out.broadcast(others, &Message::Swept { group, upto });
    }

    pub(super) fn on_swept(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        group: NodeSet,
        upto: Stamp,
    ) {
        if self.is_group(group, from) {
            self.drop_tombstones(state, group, upto);
        }
    }

    /// Removes the group's tombstones up to `upto`, and records that stamp as swept in the fence.
    pub(crate) fn drop_tombstones(&self, state: &mut State<Self>, group: NodeSet, upto: Stamp) {
        let is_done = |sweep: &Sweep| sweep.upto <= upto;
        if state.volatile.sweeps.get(&group).is_some_and(is_done) {
            state.volatile.sweeps.remove(&group);
        }
        let swept = Some(upto);
        let fence = Fence { upto, swept };
        let fence = state.durable.fences.entry_or_insert_with(group, || fence);
        fence.upto = fence.upto.max(upto);
        fence.swept = fence.swept.max(swept);
        state.durable.time = state.durable.time.max(upto.time);
        let cells = &mut state.durable.table.cells;
        cells.retain(|key, cell| {
            let goes = cell.is_tombstone() && cell.stamp() <= swept;
            !goes || self.placement.replicas(key) != group
        });
        // A version accepted up to the fence was either chosen and removed with the tombstones, or
        // will never be chosen.
        let keys = state.durable.promises.keys();
        let keys: Vec<Key> = keys
            .filter(|key| self.placement.replicas(key) == group)
            .cloned()
            .collect();
        for key in keys {
            Self::settle(state, &key, upto);
            self.free_promise(state, &key, upto);
        }
    }

    /// True for a cell that is no later than the last collection, and is therefore rejected whoever
    /// sends it.
    pub(super) fn is_swept(&self, state: &State<Self>, key: &str, cell: &Cell) -> bool {
        let fence = state.durable.fences.get(&self.placement.replicas(key));
        let swept = fence.and_then(|fence| fence.swept);
        cell.stamp().is_some() && cell.stamp() <= swept
    }

    /// True if `group` is the replica set of some keys and includes this node and `other`.
    fn is_group(&self, group: NodeSet, other: NodeId) -> bool {
        [self.me, other].iter().all(|node| group.contains(*node)) && self.placement.is_group(group)
    }

    /// Digest of this replica's cells of the group up to the stamp.
    fn digest_upto(&self, state: &State<Self>, group: NodeSet, upto: Stamp) -> u64 {
        let is_there = |(key, cell): &(&Key, &Cell)| {
            cell.stamp().is_some_and(|stamp| stamp <= upto) && self.placement.replicas(key) == group
        };
        digest_of(state.durable.table.cells.iter().filter(is_there))
    }
}
