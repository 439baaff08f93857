//! A write at its coordinator (Dynamo, §4.5).
//!
//! The coordinator makes the new version, stores it if it is a replica itself, and sends it to all
//! other replicas. The write returns once W replicas have it, where W follows from its [`Level`].

use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::operation::Operation;
use super::{
    Cell, Conflicts, Database, Event, KEY_BYTES_MAX, Key, Level, Message, OperationId, QuorumMode,
    Refusal, Stamp, Task, VALUE_BYTES_MAX, Value, Version, WRITE_BYTES_MAX, WRITE_KEYS_MAX,
};
use crate::values::clock::{HybridTime, Vector};
use quorate_machine::{CallId, NodeId, NodeSet, Outbox, State};

/// A write that waits for acknowledgements.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Write {
    /// Cells by key.
    pub writes: Vec<(Key, Cell)>,
    /// The nodes that have stored the write. With a sloppy quorum, this includes the
    /// coordinator once its hint counts, even if it is not a replica.
    pub stored: NodeSet,
}

impl Database {
    /// Begins a write: makes its versions, stores them here, and sends them to all replicas.
    #[expect(clippy::too_many_arguments, reason = "a call has as many parts")]
    pub(super) fn begin_write(
        &self,
        state: &mut State<Self>,
        call_id: CallId,
        now: u64,
        writes: &[(Key, Value)],
        level: Level,
        context: &Vector,
        out: &mut Outbox<Self>,
    ) -> Result<(), Refusal> {
        self.admit_write(state, writes, level)?;
        let cells = match self.conflicts {
            Conflicts::LastWriterWins => {
                let stamp = self.next_stamp(state, now, HybridTime::default())?;
                stamped(writes, stamp)
            }
            Conflicts::Siblings => self.write_sibling(state, writes, context)?,
            Conflicts::Agreement => return Err(Refusal::NotHere),
        };
        let write = self.store_locally(state, cells);
        let operation = Operation::new(state, call_id, level);
        self.add_hint(state, operation.id, &write.writes, out); // §4.6
        operation.set_timer(out);
        self.send_and_await(state, operation, write, out);
        Ok(())
    }

    /// Sends a write to the other replicas. All of them get it, even if this one alone is enough.
    pub(super) fn send_and_await(
        &self,
        state: &mut State<Self>,
        operation: Operation,
        write: Write,
        out: &mut Outbox<Self>,
    ) {
        self.send_writes(operation.id, &write.writes, None, write.stored, out);
        self.await_acknowledgements(state, operation, write, out);
    }

    /// Counts a replica's acknowledgement of a write, a read repair or a hint.
    pub(super) fn on_written(
        &self,
        state: &mut State<Self>,
        from: NodeId,
        id: OperationId,
        out: &mut Outbox<Self>,
    ) {
        self.remove_hint_for(state, id, from, out);
        match Operation::find(state, id) {
            Some((operation, Task::Write(mut write))) => {
                write.stored.insert(from);
                self.await_acknowledgements(state, operation, write, out);
            }
            Some((operation, Task::Repair(repair))) => {
                self.on_repaired(state, from, operation, repair, out);
            }
            // The operation has returned. No correct replica sends `Written` for the other tasks.
            None | Some((_, Task::Read(_) | Task::Transact(_))) => {}
        }
    }

    /// Returns the write if W replicas have it, and otherwise lets it wait.
    fn await_acknowledgements(
        &self,
        state: &mut State<Self>,
        operation: Operation,
        write: Write,
        out: &mut Outbox<Self>,
    ) {
        if self.is_stored(operation.level, &write) {
            Self::return_write(state, operation, &write, out);
        } else {
            operation.keep(state, Task::Write(write));
        }
    }

    /// True if each key of the write is at as many replicas as `level` requires.
    fn is_stored(&self, level: Level, write: &Write) -> bool {
        let stored = write.stored;
        write.writes.iter().all(|(key, _)| match self.quorum_mode {
            QuorumMode::Strict => self.placement.is_written(key, level, stored),
            QuorumMode::Sloppy => self.is_sloppy_quorum(key, level, stored),
        })
    }

    /// Answers the client.
    fn return_write(
        state: &mut State<Self>,
        operation: Operation,
        write: &Write,
        out: &mut Outbox<Self>,
    ) {
        // All keys of a write have the same stamp.
        let stamp = write.writes.first().and_then(|(_, cell)| cell.stamp());
        operation.end(state, out);
        let call_id = operation.call_id;
        out.emit(Event::Wrote { call_id, stamp });
    }

    /// Sends the write again to the replicas that have not acknowledged it.
    pub(super) fn retry_write(
        &self,
        state: &mut State<Self>,
        operation: Operation,
        mut write: Write,
        out: &mut Outbox<Self>,
    ) {
        if self.has_stand_in(state, operation.id) {
            write.stored.insert(self.me);
            if self.is_stored(operation.level, &write) {
                return Self::return_write(state, operation, &write, out);
            }
        }
        self.send_writes(operation.id, &write.writes, None, write.stored, out);
        operation.keep(state, Task::Write(write));
    }

    /// Refuses a write that is malformed, or that this node cannot take on now.
    fn admit_write(
        &self,
        state: &State<Self>,
        writes: &[(Key, Value)],
        level: Level,
    ) -> Result<(), Refusal> {
        if is_malformed(writes) {
            return Err(Refusal::Malformed);
        }
        self.admit(&state.volatile, writes.iter().map(|(key, _)| key), level)?;
        if !self.has_room_for_hint(state, writes) {
            return Err(Refusal::NoRoomForHint);
        }
        Ok(())
    }

    /// Stores the cells of which this node is a replica. Returns the write, which no other node has
    /// acknowledged yet.
    pub(super) fn store_locally(&self, state: &mut State<Self>, writes: Vec<(Key, Cell)>) -> Write {
        self.store_own(state, &writes);
        let mut stored = NodeSet::EMPTY;
        if writes.iter().any(|(key, _)| self.is_replica(key)) {
            stored.insert(self.me);
        }
        Write { writes, stored }
    }

    /// Sends each replica its part of the write, except those in `stored`.
    pub(super) fn send_writes(
        &self,
        operation: OperationId,
        writes: &[(Key, Cell)],
        as_of: Option<Stamp>,
        stored: NodeSet,
        out: &mut Outbox<Self>,
    ) {
        let replicas = self.all_replicas(writes.iter().map(|(key, _)| key));
        for node in self.others(replicas.difference(stored)) {
            let writes = writes
                .iter()
                .filter(|(key, _)| self.placement.replicas(key).contains(node))
                .cloned()
                .collect();
            let request = Message::Write {
                operation,
                writes,
                as_of,
            };
            out.send(node, request);
        }
    }
}

/// The cells of a write under last-writer-wins. All its keys get the same stamp.
fn stamped(writes: &[(Key, Value)], stamp: Stamp) -> Vec<(Key, Cell)> {
    let cell = |value: &Value| {
        Cell::Last(Version {
            stamp,
            value: value.clone(),
            lineage: None,
        })
    };
    writes
        .iter()
        .map(|(key, value)| (key.clone(), cell(value)))
        .collect()
}

fn is_malformed(writes: &[(Key, Value)]) -> bool {
    let value_bytes = |value: &Value| value.as_ref().map_or(0, String::len);
    let bytes: usize = writes
        .iter()
        .map(|(key, value)| key.len() + value_bytes(value))
        .sum();
    let is_twice = |(place, (key, _)): (usize, &(Key, Value))| {
        writes[..place].iter().any(|(other, _)| other == key)
    };
    let is_too_long = |(key, value): &(Key, Value)| {
        key.len() > KEY_BYTES_MAX || value_bytes(value) > VALUE_BYTES_MAX
    };
    writes.is_empty()
        || writes.len() > WRITE_KEYS_MAX
        || bytes > WRITE_BYTES_MAX
        || writes.iter().any(is_too_long)
        || writes.iter().enumerate().any(is_twice)
}
