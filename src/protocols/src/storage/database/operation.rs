//! Operations at their coordinator, which is whichever node receives a client request.
//!
//! Writes, reads and transactions are admitted, numbered, retried and ended in the same way. A
//! handler [finds](Operation::find) its operation once, and gets a copy of the [`Task`] to pass on.
//! The work ends with [`Operation::keep`], which stores the changed task, or with the operation's
//! end. A handler that does neither has ignored its input.

use alloc::boxed::Box;
use core::fmt;

use serde::{Deserialize, Serialize};

use super::table::tick;
use super::{
    Database, Event, Failure, Key, Level, OperationId, Read, Refusal, Repair, Stamp, Timer,
    Transaction, Volatile, Write,
};
use crate::values::clock::HybridTime;
use quorate_machine::{CallId, Outbox, State};

/// One operation under way at its coordinator.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Pending {
    /// The client request that a write or a read answers. It is 0 for a transaction, whose commands
    /// each have their own.
    pub call_id: CallId,
    /// The number of replicas that must answer.
    pub level: Level,
    /// Retries so far, if they are limited.
    pub retries: u32,
    /// Progress of the operation.
    pub task: Task,
}

/// Progress of an operation.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Task {
    /// A write waits for acknowledgements.
    Write(Write),
    /// A read waits for answers.
    Read(Read),
    /// A read waits until enough replicas have its result.
    Repair(Repair),
    /// A transaction on one key.
    Transact(Box<Transaction>),
}

/// Omits the name of a variant where it would only repeat the name of the struct.
impl fmt::Debug for Task {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Write(write) => write.fmt(f),
            Self::Read(read) => read.fmt(f),
            Self::Repair(repair) => repair.fmt(f),
            Self::Transact(transaction) => f.debug_tuple("Transact").field(transaction).finish(),
        }
    }
}

/// The operation that a handler works on: its id, and its [`Pending`] without the task.
#[derive(Clone, Copy)]
pub(super) struct Operation {
    pub(super) id: OperationId,
    pub(super) call_id: CallId,
    pub(super) level: Level,
    pub(super) retries: u32,
}

impl Operation {
    /// A new operation, which has no timer yet.
    pub(super) fn new(state: &mut State<Database>, call_id: CallId, level: Level) -> Self {
        Self {
            id: Database::next_id(state),
            call_id,
            level,
            retries: 0,
        }
    }

    /// The operation that is stored as `pending` under this number.
    pub(super) fn of(state: &State<Database>, number: u64, pending: &Pending) -> Self {
        Self {
            id: Database::operation_id(state, number),
            call_id: pending.call_id,
            level: pending.level,
            retries: pending.retries,
        }
    }

    /// Returns the operation with this id and a copy of its task. Returns `None` if the operation
    /// has ended, or is from before a restart.
    pub(super) fn find(state: &State<Database>, id: OperationId) -> Option<(Self, Task)> {
        if id.incarnation != state.durable.incarnation {
            return None;
        }
        let pending = state.volatile.pending.get(&id.number)?;
        Some((Self::of(state, id.number, pending), pending.task.clone()))
    }

    /// Starts the wait for the next retry.
    pub(super) fn set_timer(self, out: &mut Outbox<Database>) {
        out.set_timer(Timer::Retry(self.id.number));
    }

    /// Stores the operation with its progress, to wait for further answers.
    pub(super) fn keep(self, state: &mut State<Database>, task: Task) {
        let pending = Pending {
            call_id: self.call_id,
            level: self.level,
            retries: self.retries,
            task,
        };
        state.volatile.pending.insert(self.id.number, pending);
    }

    /// Forgets the operation and its timer.
    pub(super) fn end(self, state: &mut State<Database>, out: &mut Outbox<Database>) {
        out.cancel_timer(Timer::Retry(self.id.number));
        state.volatile.pending.remove(&self.id.number);
    }

    /// Ends a write or a read, and tells the client why.
    pub(super) fn fail(
        self,
        state: &mut State<Database>,
        failure: Failure,
        out: &mut Outbox<Database>,
    ) {
        self.end(state, out);
        let call_id = self.call_id;
        out.emit(Event::Failed { call_id, failure });
    }
}

impl Database {
    /// Refuses a client request if this node has too many operations in progress, or if too few
    /// replicas are unsuspected to meet the level.
    pub(super) fn admit<'a>(
        &self,
        volatile: &Volatile,
        mut keys: impl Iterator<Item = &'a Key>,
        level: Level,
    ) -> Result<(), Refusal> {
        if volatile.pending.len() >= self.limits.pending_max {
            return Err(Refusal::Busy);
        }
        // Suspicions can only cause a client request to be refused. They never lower the number of
        // replicas that it needs.
        let can_answer = |key: &Key| {
            let there = self.placement.replicas(key).difference(volatile.suspects);
            self.placement.is_written(key, level, there)
        };
        if keys.all(can_answer) {
            Ok(())
        } else {
            Err(Refusal::Unavailable)
        }
    }

    /// Issues a stamp that is later than every stamp that this node has issued or seen, and later
    /// than `after`.
    pub(super) fn next_stamp(
        &self,
        state: &mut State<Self>,
        now: u64,
        after: HybridTime,
    ) -> Result<Stamp, Refusal> {
        let time = tick(state.durable.time.max(after), now).ok_or(Refusal::Exhausted)?;
        state.durable.time = time;
        Ok(Stamp {
            time,
            writer: self.me,
        })
    }

    /// Retries an operation, because its requests or the answers may be lost.
    pub(super) fn retry(&self, state: &mut State<Self>, number: u64, out: &mut Outbox<Self>) {
        let id = Self::operation_id(state, number);
        let Some((mut operation, task)) = Operation::find(state, id) else {
            return;
        };
        if let Task::Repair(repair) = &task
            && repair.is_rejected
        {
            return self.read_again(state, operation, &repair.key, out);
        }
        if !self.count_retry(&mut operation) {
            return self.time_out(state, operation, &task, out);
        }
        operation.set_timer(out);
        match task {
            Task::Write(write) => self.retry_write(state, operation, write, out),
            Task::Read(read) => self.ask_replicas(state, operation, read, out),
            Task::Repair(repair) => self.write_back(state, operation, repair, out),
            Task::Transact(transaction) => {
                self.retry_transaction(state, operation, transaction, out);
            }
        }
    }

    /// Counts a retry. Returns false if none is left.
    pub(super) fn count_retry(&self, operation: &mut Operation) -> bool {
        let may = self.retries_max.is_none_or(|max| operation.retries < max);
        if may && self.retries_max.is_some() {
            operation.retries += 1;
        }
        may
    }

    /// Fails an operation that has no retries left.
    pub(super) fn time_out(
        &self,
        state: &mut State<Self>,
        operation: Operation,
        task: &Task,
        out: &mut Outbox<Self>,
    ) {
        match task {
            Task::Write(_) | Task::Read(_) | Task::Repair(_) => {
                operation.fail(state, Failure::TimedOut, out);
            }
            Task::Transact(transaction) => self.give_up(state, operation, transaction, out),
        }
    }

    /// Issues the id of a new operation.
    pub(super) fn next_id(state: &mut State<Self>) -> OperationId {
        let id = Self::operation_id(state, state.volatile.next);
        state.volatile.next += 1;
        id
    }

    /// The id of this node's operation with the given number.
    pub(super) fn operation_id(state: &State<Self>, number: u64) -> OperationId {
        OperationId {
            incarnation: state.durable.incarnation,
            number,
        }
    }
}
