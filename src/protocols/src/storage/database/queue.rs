//! The commands that wait for a key at one coordinator, and share a ballot.
//!
//! Two ballots of one key would preempt each other, so a node runs one transaction of a key at a
//! time. The commands that arrive meanwhile gather in the next one, which waits in [`Phase::Wait`].
//! The busier a key is, the more commands each of its ballots serves. A command joins a transaction
//! only before its first message, so the ballot's majority answers after every command has arrived.
//!
//! If that transaction is full, a further one waits behind it. They run in the order of their
//! numbers.

use alloc::boxed::Box;
use alloc::vec::Vec;

use super::operation::Operation;
use super::{
    Command, Conflicts, Database, KEY_BYTES_MAX, Phase, Refusal, Task, Transaction, VALUE_BYTES_MAX,
};
use crate::values::kv;
use quorate_machine::{Outbox, Seq, State};

impl Database {
    /// Puts a command into the last waiting transaction of its key, or else into a new one.
    pub(super) fn take_command(
        &self,
        state: &mut State<Self>,
        now: u64,
        command: Command,
        out: &mut Outbox<Self>,
    ) -> Result<(), Refusal> {
        if is_malformed(&command.operation) {
            return Err(Refusal::Malformed);
        }
        let has_id = command.request_id.is_some();
        if self.conflicts != Conflicts::Agreement || (has_id && self.clients_max == 0) {
            return Err(Refusal::NotHere);
        }
        let key = command.operation.key().clone();
        let last = queued(state, &key).last();
        let Some((operation, last)) = last.filter(|(_, last)| self.has_room(last, has_id)) else {
            // One busy key must leave room for the others.
            if queued(state, &key).count() >= self.limits.pending_max / 2 {
                return Err(Refusal::Busy);
            }
            return self.begin_transaction(state, now, key, Seq::from_iter([command]), out);
        };
        let mut transaction = Box::new(last.clone());
        // The record that detects a retry of the command bears the ballot's time, so the ballot
        // must be later than the request id's `since`.
        transaction.ballot = self.next_ballot(state, &key, now)?;
        transaction.commands.push(command);
        operation.keep(state, Task::Transact(transaction));
        Ok(())
    }

    /// True if a further command, with or without a request id, may join this transaction.
    fn has_room(&self, transaction: &Transaction, has_id: bool) -> bool {
        transaction.commands.len() < self.limits.commands_max
            && (!has_id || transaction.request_ids().count() < self.request_ids_max())
    }

    /// The maximum number of commands with request ids in one transaction.
    ///
    /// A replica [remembers](super::expired_request_ids) a record only if it stores some version
    /// that has it. So the records of one transaction must outlast several later ones, which the
    /// replica may get out of order.
    pub(super) fn request_ids_max(&self) -> usize {
        (self.clients_max as usize).div_ceil(4)
    }

    /// True if this node coordinates a transaction on the key.
    pub(super) fn has_transaction_on(state: &State<Self>, key: &str) -> bool {
        transactions_on(state, key).next().is_some()
    }

    /// Notes that a transaction has ended. If it was running, the next one of its key begins at the
    /// end of the step.
    pub(super) fn leave_queue(state: &mut State<Self>, ended: &Transaction) {
        if ended.phase != Phase::Wait {
            state.volatile.finished_keys.push(ended.key.clone());
        }
    }

    /// Begins the next queued transaction of each key whose transaction ended.
    pub(super) fn begin_queued(&self, state: &mut State<Self>, out: &mut Outbox<Self>) {
        while let Some(key) = state.volatile.finished_keys.pop() {
            let Some((operation, next)) = queued(state, &key).next() else {
                continue;
            };
            let next = Box::new(next.clone());
            // The transaction keeps its ballot if it can, and with it its place in the replicas'
            // queues (see `turn_taking.rs`).
            if Some(next.ballot) > self.promised(state, &key) {
                self.begin_phase(state, operation, next, Phase::prepare(), out);
            } else {
                self.begin_ballot(state, operation, next, out);
            }
        }
    }

    /// Gives later ballots to the queued transactions of a key, after the running one got one.
    pub(super) fn renew_queued_ballots(&self, state: &mut State<Self>, key: &str) {
        let behind: Vec<_> = queued(state, key)
            .map(|(operation, transaction)| (operation, Box::new(transaction.clone())))
            .collect();
        for (operation, mut transaction) in behind {
            if let Ok(ballot) = self.next_ballot(state, key, 0) {
                transaction.ballot = ballot;
                operation.keep(state, Task::Transact(transaction));
            }
        }
    }
}

/// True for a key or a value that is too long, and for a batch, since each key has its own Paxos.
fn is_malformed(operation: &kv::Operation) -> bool {
    matches!(operation, kv::Operation::Batch(_) | kv::Operation::Group(_))
        || operation.key().len() > KEY_BYTES_MAX
        || operation
            .values()
            .any(|value| value.len() > VALUE_BYTES_MAX)
}

/// The transactions on this key that wait behind another, in their order.
pub(super) fn queued<'a>(
    state: &'a State<Database>,
    key: &'a str,
) -> impl Iterator<Item = (Operation, &'a Transaction)> {
    transactions_on(state, key).filter(|(_, transaction)| transaction.phase == Phase::Wait)
}

fn transactions_on<'a>(
    state: &'a State<Database>,
    key: &'a str,
) -> impl Iterator<Item = (Operation, &'a Transaction)> {
    let all = state.volatile.pending.iter();
    all.filter_map(move |(number, pending)| match &pending.task {
        Task::Transact(transaction) if transaction.key == key => {
            Some((Operation::of(state, *number, pending), &**transaction))
        }
        Task::Transact(_) | Task::Write(_) | Task::Read(_) | Task::Repair(_) => None,
    })
}
