//! The queue of transactions on one key at one coordinator.
//!
//! Two ballots of one key would preempt each other, so a node runs one transaction of a key at a
//! time. The others wait in [`Phase::Wait`], in the order of their numbers.

use alloc::boxed::Box;
use alloc::vec::Vec;

use super::operation::Operation;
use super::{Database, Phase, Task, Transaction};
use quorate_machine::{Outbox, State};

impl Database {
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
            // The transaction keeps its ballot if it can, and with it its place among the turns.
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
        Task::Transact(it) if it.key == key => {
            Some((Operation::of(state, *number, pending), &**it))
        }
        Task::Transact(_) | Task::Write(_) | Task::Read(_) | Task::Repair(_) => None,
    })
}
