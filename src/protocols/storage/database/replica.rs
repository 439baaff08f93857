//! Replicas: store newer cells and answer reads.

use alloc::vec::Vec;

use super::{
    Cell, Database, KEY_BYTES_MAX, Key, Message, OperationId, Stamp, WRITE_BYTES_MAX,
    WRITE_KEYS_MAX,
};
use quorate_machine::{NodeId, Outbox, State};

/// Decision about a cell that a coordinator sends. See the [fences](super::sweep).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Admission {
    /// Merge the cell into the table.
    Taken,
    /// Acknowledge the cell without storing it, because it is a tombstone that this replica has
    /// already collected.
    Gone,
    /// Reject the cell, because it is no later than the fence with this stamp.
    TooOld(Stamp),
}

impl Database {
    /// Stores the newer cells and acknowledges them. One rejected cell rejects the whole write.
    pub(super) fn on_write(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        operation: OperationId,
        writes: &[(Key, Cell)],
        out: &mut Outbox<Self>,
    ) {
        if is_oversized(writes) {
            return; // No correct coordinator sends this, and no answer could carry it.
        }
        let mine: Vec<&(Key, Cell)> = (writes.iter())
            .filter(|(key, _)| self.is_replica(key))
            .collect();
        if mine.is_empty() {
            // This node replicates none of the keys, so its acknowledgement would not count.
            return;
        }
        let admissions: Vec<Admission> = (mine.iter())
            .map(|(key, cell)| self.admission(state, key, cell))
            .collect();
        for admission in &admissions {
            if let Admission::TooOld(fence) = *admission {
                out.send(from, Message::TooOld { operation, fence });
                return;
            }
        }
        for ((key, cell), admission) in mine.into_iter().zip(admissions) {
            if admission == Admission::Taken {
                Self::store(state, key, cell);
            }
        }
        // The acknowledgement leaves only after the disk has the write: see `Sealed`.
        out.send(from, Message::Written { operation });
    }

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
        let (cell, swept) = self.local_answer(state, key);
        out.send(
            from,
            Message::Data {
                operation,
                cell,
                swept,
            },
        );
    }

    /// Cell of the key at this replica, and the stamp up to which its tombstones were collected.
    pub(super) fn local_answer(&self, state: &State<Self>, key: &str) -> (Cell, Option<Stamp>) {
        let fence = state.durable.fences.get(&self.placement.replicas(key));
        (
            state.durable.table.cell(key),
            fence.and_then(|fence| fence.swept),
        )
    }

    /// Stores those of `writes` for which this coordinator is itself a replica. No fence is
    /// checked, because this node's new stamps are later than its fences.
    pub(super) fn store_own(&self, state: &mut State<Self>, writes: &[(Key, Cell)]) {
        for (key, cell) in writes.iter().filter(|(key, _)| self.is_replica(key)) {
            Self::store(state, key, cell);
        }
    }

    /// Stores the result of this coordinator's read in its own table. Returns false if this node is
    /// not a replica of the key, or if its fence rejects the cell.
    pub(super) fn repair_own(&self, state: &mut State<Self>, key: &str, cell: &Cell) -> bool {
        let admission = self
            .is_replica(key)
            .then(|| self.admission(state, key, cell));
        if admission == Some(Admission::Taken) {
            Self::store(state, key, cell);
        }
        matches!(admission, Some(Admission::Taken | Admission::Gone))
    }

    /// Merges a cell and advances the clock. Returns true if the cell was new.
    pub(super) fn store(state: &mut State<Self>, key: &str, cell: &Cell) -> bool {
        let is_news = state.durable.table.merge(key, cell);
        if let Some(stamp) = cell.stamp() {
            state.durable.time = state.durable.time.max(stamp.time);
            Self::settle(state, key, stamp);
        }
        is_news
    }

    fn admission(&self, state: &State<Self>, key: &str, cell: &Cell) -> Admission {
        let fence = state.durable.fences.get(&self.placement.replicas(key));
        let (Some(fence), Some(stamp)) = (fence, cell.stamp()) else {
            return Admission::Taken;
        };
        let here = state.durable.table.cell(key);
        if here.covers(cell) || fence.upto < stamp {
            return Admission::Taken;
        }
        // All replicas had this tombstone when it was collected, so nothing older is left for it to
        // delete.
        if cell.is_tombstone() && here == Cell::Empty && Some(stamp) <= fence.swept {
            return Admission::Gone;
        }
        Admission::TooOld(fence.upto)
    }
}

fn is_oversized(writes: &[(Key, Cell)]) -> bool {
    let bytes: usize = (writes.iter())
        .map(|(key, cell)| key.len() + cell.bytes())
        .sum();
    writes.len() > WRITE_KEYS_MAX
        || bytes > WRITE_BYTES_MAX + KEY_BYTES_MAX
        || writes.iter().any(|(key, _)| key.len() > KEY_BYTES_MAX)
}
