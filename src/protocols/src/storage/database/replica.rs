//! Writes and reads at a replica (Dynamo, §4.5): it stores newer cells, and answers with its own. A
//! *cell* is a key's value or tombstone, with its version.

use alloc::vec::Vec;

use super::{
    Cell, Database, KEY_BYTES_MAX, Key, Message, OperationId, Stamp, WRITE_BYTES_MAX,
    WRITE_KEYS_MAX,
};
use quorate_machine::{NodeId, Outbox, State};

impl Database {
    /// Stores the newer cells and acknowledges them. One rejected cell rejects the whole write.
    pub(super) fn on_write(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        operation: OperationId,
        writes: &[(Key, Cell)],
        as_of: Option<Stamp>,
        out: &mut Outbox<Self>,
    ) {
        if is_oversized(writes) {
            return; // No correct coordinator sends this, and no answer could carry it.
        }
        let mine: Vec<&(Key, Cell)> = writes
            .iter()
            .filter(|(key, _)| self.is_replica(key))
            .collect();
        if mine.is_empty() {
            // This node replicates none of the keys, so its acknowledgement would not count.
            return;
        }
        for (key, cell) in &mine {
            if let Err(fence) = self.may_store(state, key, cell, as_of) {
                return out.send(from, Message::TooOld { operation, fence });
            }
        }
        for (key, cell) in mine {
            self.store(state, key, cell);
        }
        // The acknowledgement leaves only after the disk has the write, like every output of a
        // step.
        out.send(from, Message::Written { operation });
    }

    /// Answers with the cell of the key.
    pub(super) fn on_read(
        &self,
        state: &State<Self>,
        from: NodeId,
        operation: OperationId,
        key: &str,
        out: &mut Outbox<Self>,
    ) {
        if !self.placement.readers(key).contains(self.me) {
            return; // This node does not serve reads of the key, and its cell may be stale.
        }
        let answer = Message::Data {
            operation,
            cell: state.durable.table.cell(key),
            fence: self.fence(state, key),
        };
        out.send(from, answer);
    }

    /// Stores those of `writes` for which this coordinator is itself a replica. They need no check
    /// against collected tombstones, because this node's new stamps are later than all its
    /// collections. Older writes come here only after a ring change, and a ring that can change
    /// collects no tombstones.
    pub(super) fn store_own(&self, state: &mut State<Self>, writes: &[(Key, Cell)]) {
        for (key, cell) in writes.iter().filter(|(key, _)| self.is_replica(key)) {
            self.store(state, key, cell);
        }
    }

    /// Merges a cell and advances the clock.
    pub(super) fn store(&self, state: &mut State<Self>, key: &str, cell: &Cell) {
        self.keep_expired(state, key, cell.version());
        state.durable.table.merge(key, cell);
        if let Some(stamp) = cell.stamp() {
            state.durable.time = state.durable.time.max(stamp.time);
            Self::settle(state, key, stamp);
        }
    }

    /// True if this node replicates the key, and a correct node could send it.
    pub(super) fn is_valid_key(&self, key: &str) -> bool {
        key.len() <= KEY_BYTES_MAX && self.is_replica(key)
    }
}

fn is_oversized(writes: &[(Key, Cell)]) -> bool {
    let bytes: usize = writes
        .iter()
        .map(|(key, cell)| key.len() + cell.bytes())
        .sum();
    // Each coordinator keeps the siblings that it knows within the limit, but a read repair sends
    // those of all coordinators together.
    let coordinators = writes
        .iter()
        .map(|(_, cell)| cell.context().iter().count())
        .fold(1, usize::max);
    writes.len() > WRITE_KEYS_MAX
        || bytes > coordinators * WRITE_BYTES_MAX + KEY_BYTES_MAX
        || writes.iter().any(|(key, _)| key.len() > KEY_BYTES_MAX)
}
