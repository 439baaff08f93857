//! Read repair: the coordinator writes a read's result back to the stale replicas (Dynamo, §5).
//!
//! Dynamo repairs after it has answered. Here, as with Cassandra's blocking read repair, a read
//! returns only once its result is at as many replicas as its level requires. Otherwise a quorum
//! could return a value that only one replica has, and a later quorum the value before it.

use serde::{Deserialize, Serialize};

use super::operation::Operation;
use super::{Cell, Database, Event, Key, Level, Read, ReadRepair, Stamp, Task};
use quorate_machine::{NodeId, NodeSet, Outbox, State};

/// A read that waits until enough replicas have its result.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Repair {
    /// Key that was read.
    pub key: Key,
    /// Replicas that have the result.
    pub holders: NodeSet,
    /// Result of the read.
    pub cell: Cell,
    /// The stamp of the latest tombstone collection that is known to have removed no tombstone
    /// newer than the result.
    pub as_of: Option<Stamp>,
    /// True once a replica has refused the result, because of a later collection.
    pub is_rejected: bool,
}

impl Repair {
    /// The repair of a read that has enough answers.
    pub(super) fn of(read: Read) -> Self {
        Self {
            key: read.key,
            holders: read.holders,
            cell: read.cell,
            // An empty result stands for any tombstone that has been collected.
            as_of: read.as_of.max(read.swept),
            is_rejected: false,
        }
    }
}

impl Database {
    /// Returns the result at once if enough replicas had it, and otherwise writes it back.
    pub(super) fn begin_repair(
        &self,
        state: &mut State<Self>,
        operation: Operation,
        repair: Repair,
        out: &mut Outbox<Self>,
    ) {
        if self.is_repaired(operation.level, &repair) {
            Self::return_read(state, operation, &repair, out);
        } else {
            self.write_back(state, operation, repair, out);
        }
    }

    /// Writes the result to the stale replicas, at first and with each retry. This node repairs its
    /// own cell first, because it is needed for the quorum if another replica is down.
    pub(super) fn write_back(
        &self,
        state: &mut State<Self>,
        operation: Operation,
        mut repair: Repair,
        out: &mut Outbox<Self>,
    ) {
        let key = &repair.key;
        let cell = &repair.cell;
        if self.is_replica(key) && repair.holders.insert(self.me) {
            if self.may_store(state, key, cell, repair.as_of).is_err() {
                return self.read_again(state, operation, key, out);
            }
            self.store(state, key, cell);
        }
        if self.is_repaired(operation.level, &repair) {
            return Self::return_read(state, operation, &repair, out);
        }
        let writes = [(key.clone(), cell.clone())];
        self.send_writes(operation.id, &writes, repair.as_of, repair.holders, out);
        operation.keep(state, Task::Repair(repair));
    }

    /// Counts a replica that has stored the result.
    pub(super) fn on_repaired(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        operation: Operation,
        mut repair: Repair,
        out: &mut Outbox<Self>,
    ) {
        repair.holders.insert(from);
        if self.is_repaired(operation.level, &repair) {
            Self::return_read(state, operation, &repair, out);
        } else {
            operation.keep(state, Task::Repair(repair));
        }
    }

    /// True if the result is at as many replicas as `level` requires, or need not be.
    fn is_repaired(&self, level: Level, repair: &Repair) -> bool {
        let Repair { key, holders, .. } = repair;
        self.read_repair == ReadRepair::Off
            || repair.cell == Cell::Empty
            || self.placement.is_written(key, level, *holders)
    }

    /// Answers the client.
    fn return_read(
        state: &mut State<Self>,
        operation: Operation,
        repair: &Repair,
        out: &mut Outbox<Self>,
    ) {
        let stamp = repair.cell.stamp();
        // Later writes of this node get later stamps than the version read. If the result is empty,
        // that version may be a tombstone which has been collected.
        if let Some(latest) = stamp.max(repair.as_of) {
            state.durable.time = state.durable.time.max(latest.time);
        }
        operation.end(state, out);
        out.emit(Event::Read {
            call_id: operation.call_id,
            values: repair.cell.values(),
            stamp,
            context: repair.cell.context(),
        });
    }
}
