//! The database's part in a change of the ring, which [`crate::storage::rebalance`] decides and
//! drives.

use alloc::vec::Vec;

use super::operation::Operation;
use super::{Cell, Database, Phase, Placement, Promise, Read, Repair, Task};
use quorate_machine::{Outbox, State};

impl Database {
    /// Adapts to a new placement: redirects hints to the new replicas and restarts every operation
    /// under way.
    pub(crate) fn on_placement_change(
        &self,
        before: &Placement,
        state: &mut State<Self>,
        out: &mut Outbox<Self>,
    ) {
        self.redirect_hints(before, state, out);
        self.free_foreign_promises(&mut state.durable);
        Self::clear_queues(state, out);
        self.restart_operations(state, out);
        self.begin_queued(state, out);
        self.set_replica_timers(out);
        state.volatile.trees = self.trees(&state.durable.table.cells);
        state.volatile.leftovers = self.leftovers(&state.durable);
    }

    /// Restarts all operations after a change of the placement, because answers counted under the
    /// old placement are no longer valid. A write keeps its stamp. An operation with no retries
    /// left fails.
    fn restart_operations(&self, state: &mut State<Self>, out: &mut Outbox<Self>) {
        let numbers: Vec<u64> = state.volatile.pending.keys().copied().collect();
        for number in numbers {
            let id = Self::operation_id(state, number);
            if let Some((operation, task)) = Operation::find(state, id) {
                self.restart(state, operation, task, out);
            }
        }
    }

    fn restart(
        &self,
        state: &mut State<Self>,
        mut operation: Operation,
        task: Task,
        out: &mut Outbox<Self>,
    ) {
        if !self.count_retry(&mut operation) {
            return self.time_out(state, operation, &task, out);
        }
        match task {
            Task::Write(write) => {
                let write = self.store_locally(state, write.writes);
                self.send_and_await(state, operation, write, out);
            }
            // The new read starts from the result found so far.
            Task::Read(Read { key, cell, .. }) | Task::Repair(Repair { key, cell, .. }) => {
                self.ask_replicas(state, operation, Read::new(key, cell), out);
            }
            // Still queued: nothing was sent yet.
            Task::Transact(transaction) if transaction.phase == Phase::Wait => {
                operation.keep(state, Task::Transact(transaction));
            }
            Task::Transact(transaction) => self.begin_ballot(state, operation, transaction, out),
        }
    }

    /// Merges an old replica's value and acceptor state for a key into this node, which is gaining
    /// the key.
    pub(crate) fn merge_streamed(
        &self,
        state: &mut State<Self>,
        key: &str,
        cell: &Cell,
        promise: Option<&Promise>,
    ) {
        self.store(state, key, cell);
        if let Some(promise) = promise {
            Self::merge_promise(state, key, promise);
        }
    }
}
