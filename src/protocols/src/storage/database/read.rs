//! A read at its coordinator (Dynamo, §4.5).
//!
//! The coordinator asks all replicas and merges their answers. Once R replicas have answered, where
//! R follows from the read's [`Level`], the merge is the result. The result then goes through
//! [read repair](super::read_repair), which returns it.
//!
//! A *cell* is a key's value or tombstone, with its version. A replica's *fence* is the stamp of
//! the latest [tombstone collection](super::tombstone_collection) in which it has taken part.

use serde::{Deserialize, Serialize};

use super::operation::Operation;
use super::{
    Cell, Conflicts, Database, Failure, Fence, KEY_BYTES_MAX, Key, Level, Message, OperationId,
    Refusal, Repair, Stamp, Task, may_be_deleted,
};
use quorate_machine::{CallId, NodeId, NodeSet, Outbox, State};

/// A read that waits for answers.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Read {
    /// Key to read.
    pub key: Key,
    /// Replicas that answered.
    pub answered: NodeSet,
    /// The replicas whose answer already includes everything in `cell`, and so need no repair.
    pub holders: NodeSet,
    /// The merge of all answers so far.
    pub cell: Cell,
    /// The latest fence among the `holders`.
    pub as_of: Option<Stamp>,
    /// Latest stamp up to which an answering replica collected tombstones.
    pub swept: Option<Stamp>,
}

impl Database {
    /// Begins a read.
    pub(super) fn begin_read(
        &self,
        state: &mut State<Self>,
        call_id: CallId,
        key: Key,
        level: Level,
        out: &mut Outbox<Self>,
    ) -> Result<(), Refusal> {
        if key.len() > KEY_BYTES_MAX {
            return Err(Refusal::Malformed);
        }
        if self.conflicts == Conflicts::Agreement {
            return Err(Refusal::NotHere);
        }
        self.admit(&state.volatile, [&key].into_iter(), level)?;
        let operation = Operation::new(state, call_id, level);
        operation.set_timer(out);
        self.ask_replicas(state, operation, Read::new(key, Cell::Empty), out);
        Ok(())
    }

    /// Asks the replicas that have not answered, at first and with each retry. If this node is a
    /// replica it answers first, and that may be enough.
    pub(super) fn ask_replicas(
        &self,
        state: &mut State<Self>,
        operation: Operation,
        mut read: Read,
        out: &mut Outbox<Self>,
    ) {
        let readers = self.placement.readers(&read.key);
        if readers.contains(self.me) && read.awaits(self.me) {
            let cell = state.durable.table.cell(&read.key);
            read.add_answer(self.me, &cell, self.fence(state, &read.key));
            if self.has_enough_answers(operation.level, &read) {
                return self.end_read(state, operation, read, out);
            }
        }
        let request = Message::Read {
            operation: operation.id,
            key: read.key.clone(),
        };
        let others = self.others(readers);
        out.broadcast(others.iter().filter(|node| read.awaits(*node)), &request);
        operation.keep(state, Task::Read(read));
    }

    /// Merges a replica's answer into the result, and ends the read if R replicas have answered.
    pub(super) fn on_data(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        id: OperationId,
        cell: &Cell,
        fence: Option<Fence>,
        out: &mut Outbox<Self>,
    ) {
        let Some((operation, Task::Read(mut read))) = Operation::find(state, id) else {
            return; // The read has its answers already.
        };
        if !self.placement.readers(&read.key).contains(from) || !read.awaits(from) {
            return; // Only replicas count, each once.
        }
        read.add_answer(from, cell, fence);
        if self.has_enough_answers(operation.level, &read) {
            self.end_read(state, operation, read, out);
        } else {
            operation.keep(state, Task::Read(read));
        }
    }

    /// True if R replicas have answered.
    fn has_enough_answers(&self, level: Level, read: &Read) -> bool {
        self.placement.is_read(&read.key, level, read.answered)
    }

    /// Passes the result on to read repair, unless a collection of tombstones has put it in doubt.
    fn end_read(
        &self,
        state: &mut State<Self>,
        operation: Operation,
        read: Read,
        out: &mut Outbox<Self>,
    ) {
        if read.may_be_deleted() {
            self.read_again(state, operation, &read.key, out);
        } else {
            self.begin_repair(state, operation, Repair::of(read), out);
        }
    }

    /// Discards the answers of a read whose result [`may_be_deleted`], and asks again. The read
    /// gets a new number, so that delayed answers to the old one do not count.
    pub(super) fn read_again(
        &self,
        state: &mut State<Self>,
        mut operation: Operation,
        key: &str,
        out: &mut Outbox<Self>,
    ) {
        if !self.count_retry(&mut operation) {
            return operation.fail(state, Failure::TimedOut, out);
        }
        operation.end(state, out);
        operation.id = Self::next_id(state);
        operation.set_timer(out);
        let read = Read::new(key.into(), Cell::Empty);
        self.ask_replicas(state, operation, read, out);
    }
}

impl Read {
    /// A read that has no answers yet, and whose result will be no older than `cell`.
    pub(super) fn new(key: Key, cell: Cell) -> Self {
        Self {
            key,
            answered: NodeSet::EMPTY,
            holders: NodeSet::EMPTY,
            cell,
            as_of: None,
            swept: None,
        }
    }

    /// True if this replica has not answered yet.
    fn awaits(&self, replica: NodeId) -> bool {
        !self.answered.contains(replica)
    }

    /// Merges the cell of the replica `from` into the result.
    fn add_answer(&mut self, from: NodeId, theirs: &Cell, fence: Option<Fence>) {
        self.answered.insert(from);
        if !self.cell.covers(theirs) {
            self.cell.merge(theirs);
            // The merge has changed, so the earlier holders no longer have all of it.
            self.holders = NodeSet::EMPTY;
            self.as_of = None;
        }
        if theirs.covers(&self.cell) {
            self.holders.insert(from);
            self.as_of = self.as_of.max(fence.map(|fence| fence.upto));
        }
        self.swept = self.swept.max(fence.and_then(|fence| fence.swept));
    }

    fn may_be_deleted(&self) -> bool {
        may_be_deleted(&self.cell, self.as_of, self.swept)
    }
}
