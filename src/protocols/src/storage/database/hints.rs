//! Hints: a coordinator keeps a write for the replicas that have not acknowledged it, and sends it
//! again (hinted handoff; Dynamo, §4.6).
//!
//! In Dynamo a hint goes to another node in place of an unreachable replica. Here, as in Cassandra,
//! the coordinator itself keeps it, and it is durable *before* the write is first sent: a
//! coordinator that crashes after sending to one replica would otherwise leave the others without
//! the write. The write therefore reaches every replica even if the client request failed, provided
//! that its coordinator returns and the hint has not expired. Hints alone do not make replicas
//! converge: a coordinator that is lost takes its hints along, and hints expire after three hours,
//! as in Cassandra. A replica that has since collected later tombstones rejects the hint of a key
//! that it lacks. Anti-entropy covers all three cases.
//!
//! Two kinds of hint never expire. A *batch* (a write of several keys) must reach all its replicas
//! or none. And a node that has lost a key in a ring change may hold the only copy of a write at
//! consistency level ONE, so it keeps the key's *cell* (its value or tombstone, with its version)
//! as a hint until all new replicas have it.
//!
//! A node has room for a limited number of hints. Beyond it, a single write gets none. A batch gets
//! one only until anti-entropy can finish it, so a replica that stays down stops neither.

use alloc::vec::Vec;
use core::ops::Bound;

use serde::{Deserialize, Serialize};

use super::{Cell, Database, Durable, Hints, Key, OperationId, Placement, Timer, Value};
use quorate_machine::{Map, NodeId, NodeSet, Outbox, State};

/// A write that some replicas have not acknowledged.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Hint {
    /// Cells by key.
    pub writes: Vec<(Key, Cell)>,
    /// The replicas that have not acknowledged the write.
    pub missing: NodeSet,
    /// True if the hint never expires, as for a batch or for a cell handed over after a ring
    /// change.
    pub lasts: bool,
}

/// Progress of handing over the cells that this node no longer replicates.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Cleanup {
    /// No cells are left to hand over.
    #[default]
    Done,
    /// There may be cells to hand over after this key, or anywhere if the field is `None`.
    After(Option<Key>),
}

impl Database {
    /// True if a write may begin. A batch may need room for its hint; a single-key write can
    /// proceed without one.
    pub(super) fn has_room_for_hint(&self, state: &State<Self>, writes: &[(Key, Value)]) -> bool {
        let keys = || writes.iter().map(|(key, _)| key);
        writes.len() == 1
            || state.durable.hints.len() < self.hints_max() + self.limits.pending_max
            || self.others(self.all_replicas(keys())).is_empty()
            || self.is_whole_without_hint(keys(), self.me.into())
    }

    /// The number of hints beyond which this node keeps only those that nothing can replace.
    fn hints_max(&self) -> usize {
        match self.hints {
            Hints::Off => 0,
            Hints::Kept { max } => max as usize,
        }
    }

    /// True if anti-entropy will bring every key of a batch to its replicas, of which those in
    /// `stored` have it. A key must be at a majority, from which a ring change also copies it, or
    /// in this node's own table, which lasts as long as a hint does.
    fn is_whole_without_hint<'a>(
        &self,
        mut keys: impl Iterator<Item = &'a Key>,
        stored: NodeSet,
    ) -> bool {
        self.anti_entropy.is_some()
            && keys.all(|key| self.is_replica(key) || self.placement.is_agreed(key, stored))
    }

    /// True if the write reaches its replicas, or may be lost as a whole, without this hint.
    fn is_dispensable(&self, hint: &Hint) -> bool {
        let keys = || hint.writes.iter().map(|(key, _)| key);
        let stored = || self.all_replicas(keys()).difference(hint.missing);
        !hint.lasts || (hint.writes.len() > 1 && self.is_whole_without_hint(keys(), stored()))
    }

    /// Stores a hint of the write for the other replicas. This must be called before the write is
    /// first sent.
    pub(super) fn add_hint(
        &self,
        state: &mut State<Self>,
        operation: OperationId,
        writes: &[(Key, Cell)],
        out: &mut Outbox<Self>,
    ) {
        let replicas = self.all_replicas(writes.iter().map(|(key, _)| key));
        let hint = Hint {
            writes: writes.to_vec(),
            missing: self.others(replicas),
            lasts: writes.len() > 1,
        };
        let is_room = state.durable.hints.len() < self.hints_max();
        if hint.missing.is_empty() || (!is_room && self.is_dispensable(&hint)) {
            return;
        }
        if !hint.lasts {
            out.set_timer(Timer::Expire);
        }
        Self::put(state, operation, hint, out);
    }

    fn put(state: &mut State<Self>, operation: OperationId, hint: Hint, out: &mut Outbox<Self>) {
        // Set the timer only for the first hint. If every write restarted it, it might never fire.
        if state.durable.hints.is_empty() {
            out.set_timer(Timer::Deliver);
        }
        state.durable.hints.insert(operation, hint);
    }

    /// Removes a replica that has the write, or rejected it, from the hint. Drops the hint of a
    /// batch that no longer needs it, if there are too many.
    pub(super) fn remove_hint_for(
        &self,
        state: &mut State<Self>,
        operation: OperationId,
        replica: NodeId,
        out: &mut Outbox<Self>,
    ) {
        let are_too_many = state.durable.hints.len() > self.hints_max();
        let Some(hint) = state.durable.hints.get_mut(&operation) else {
            return;
        };
        hint.missing.remove(replica);
        if hint.missing.is_empty() || (are_too_many && hint.lasts && self.is_dispensable(hint)) {
            state.durable.hints.remove(&operation);
            self.rest(state, out);
        }
    }

    /// Cancels the timers that no hint needs any more.
    fn rest(&self, state: &State<Self>, out: &mut Outbox<Self>) {
        let hints = &state.durable.hints;
        if hints.is_empty() {
            out.cancel_timer(Timer::Deliver);
        }
        // To look through many hints at each acknowledgement would cost more than an idle timer.
        if hints.len() <= self.limits.pending_max && hints.values().all(|hint| hint.lasts) {
            out.cancel_timer(Timer::Expire);
        }
    }

    /// Sends hints again, oldest first, and to each replica a bounded number.
    pub(super) fn deliver_hints(&self, state: &State<Self>, out: &mut Outbox<Self>) {
        let delivered_max = self.limits.delivered_max;
        let mut sent: Map<NodeId, usize> = Map::new();
        for (operation, hint) in &state.durable.hints {
            let due: NodeSet = hint
                .missing
                .iter()
                .filter(|node| sent.get(node).is_none_or(|count| *count < delivered_max))
                .collect();
            if due.is_empty() {
                continue;
            }
            for node in due {
                let count = sent.get(&node).copied().unwrap_or_default();
                sent.insert(node, count + 1);
            }
            let replicas = self.all_replicas(hint.writes.iter().map(|(key, _)| key));
            self.send_writes(
                *operation,
                &hint.writes,
                None,
                replicas.difference(due),
                out,
            );
        }
        if !state.durable.hints.is_empty() {
            out.set_timer(Timer::Deliver);
        }
    }

    /// Directs hints to the replicas of the new placement: adds those that gained a key and removes
    /// those that lost it.
    pub(super) fn redirect_hints(
        &self,
        before: &Placement,
        state: &mut State<Self>,
        out: &mut Outbox<Self>,
    ) {
        let hints = state.durable.hints.iter();
        let kept: Vec<(OperationId, Hint)> = hints
            .map(|(operation, hint)| (*operation, hint.clone()))
            .collect();
        for (operation, mut hint) in kept {
            let mut replicas = NodeSet::EMPTY;
            for (key, _) in &hint.writes {
                let now = self.placement.replicas(key);
                let gained = now.difference(before.replicas(key));
                hint.missing = hint.missing.union(self.others(gained));
                replicas = replicas.union(now);
            }
            hint.missing = hint.missing.intersection(replicas);
            self.store_own(state, &hint.writes);
            if hint.missing.is_empty() {
                state.durable.hints.remove(&operation);
            } else {
                state.durable.hints.insert(operation, hint);
            }
        }
        self.rest(state, out);
    }

    /// Examines a bounded number of this node's cells after the key `after`, and turns those that
    /// it no longer replicates into hints for their replicas. Such cells cannot simply be dropped,
    /// because this node may have the only copy.
    pub(crate) fn hand_over(
        &self,
        state: &mut State<Self>,
        after: Option<&Key>,
        out: &mut Outbox<Self>,
    ) -> Cleanup {
        if state.durable.hints.len() >= self.limits.pending_max / 2 {
            // Too many hints are waiting, so try again later.
            return Cleanup::After(after.cloned());
        }
        let start = after.cloned().map_or(Bound::Unbounded, Bound::Excluded);
        let rest = state.durable.table.cells.range((start, Bound::Unbounded));
        let some: Vec<(Key, Cell)> = rest
            .take(self.limits.handover_keys_max)
            .map(|(key, cell)| (key.clone(), cell.clone()))
            .collect();
        let is_all = some.len() < self.limits.handover_keys_max;
        let last = some.last().map(|(key, _)| key.clone());
        for (key, cell) in some {
            if self.is_replica(&key) {
                continue;
            }
            let operation = Self::next_id(state);
            state.durable.table.cells.remove(&key);
            let missing = self.placement.replicas(&key);
            let hint = Hint {
                writes: alloc::vec![(key, cell)],
                missing,
                lasts: true,
            };
            self.send_writes(operation, &hint.writes, None, NodeSet::EMPTY, out);
            Self::put(state, operation, hint, out);
        }
        if is_all {
            Cleanup::Done
        } else {
            Cleanup::After(last)
        }
    }

    /// Drops all hints that expire.
    pub(super) fn expire_hints(&self, state: &mut State<Self>, out: &mut Outbox<Self>) {
        state.durable.hints.retain(|_, hint| hint.lasts);
        self.rest(state, out);
    }

    /// Sets the timers of the hints that a node finds on its disk after a boot.
    pub(super) fn set_hint_timers(durable: &Durable, out: &mut Outbox<Self>) {
        if !durable.hints.is_empty() {
            out.set_timer(Timer::Deliver);
        }
        if durable.hints.values().any(|hint| !hint.lasts) {
            out.set_timer(Timer::Expire);
        }
    }
}
