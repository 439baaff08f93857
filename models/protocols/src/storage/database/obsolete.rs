//! Obsolete messages of the database: see
//! [`ClusterModel::drop_obsolete`](quorate_checker::model::ClusterModel::drop_obsolete).
//!
//! A message is obsolete once it can no longer affect its sender or its receiver. A *cell* is a
//! replica's value or tombstone for one key, and a *stamp* is a timestamp. A *collection* is one
//! round of garbage collection of tombstones.

use quorate_protocols::storage::database::{
    Cell, Database, Durable, Key, Message, OperationId, Phase, Read, Repair, Reply, Stamp, Task,
    Volatile, Write, may_be_deleted,
};

use super::Model;
use crate::common::prelude::*;

/// The database's state at one node. The node may run the database alone, or a larger machine that
/// contains it.
#[derive(Clone, Copy)]
pub(crate) struct Replica<'a> {
    pub(crate) durable: Option<&'a Durable>,
    /// The volatile state, or `None` if the node is down.
    pub(crate) volatile: Option<&'a Volatile>,
}

/// Makes the model drop obsolete messages.
pub(super) fn dropped<G: Ghost<Variant<Database>>>(model: Model<G>) -> Model<G> {
    dropped_except(model, |_| false)
}

/// As [`dropped`], for a seeded bug that acts on the messages for which `matters` is true.
pub(super) fn dropped_except<G: Ghost<Variant<Database>>>(
    model: Model<G>,
    matters: impl Fn(&Message) -> bool + Send + Sync + 'static,
) -> Model<G> {
    model.drop_obsolete(
        |sent, from| Replica::new(from).is_obsolete_sent(sent),
        move |sent, to| !matters(sent.message) && Replica::new(to).is_obsolete_received(sent),
    )
}

impl<'a> Replica<'a> {
    fn new(node: &'a NodeState<Variant<Database>>) -> Self {
        Self {
            durable: node.durable(),
            volatile: node.up().map(|state| &state.volatile),
        }
    }

    /// True if the sender no longer waits for the message to be handled or answered.
    pub(crate) fn is_obsolete_sent(self, envelope: &Envelope<'_, Message>) -> bool {
        match envelope.message {
            Message::Write { operation, .. } => !self.awaits_written(*operation, envelope.to),
            Message::Read { operation, .. } => !self.awaits_data(*operation, envelope.to),
            Message::Prepare {
                operation, ballot, ..
            }
            | Message::Recall {
                operation, ballot, ..
            }
            | Message::Propose {
                operation, ballot, ..
            }
            | Message::Commit {
                operation, ballot, ..
            } => !self.awaits_in_ballot(*operation, *ballot, envelope),
            Message::Written { .. }
            | Message::Data { .. }
            | Message::Promised { .. }
            | Message::Recalled { .. }
            | Message::Accepted { .. }
            | Message::Committed { .. }
            | Message::Preempted { .. }
            | Message::TooOld { .. }
            | Message::Compare { .. }
            | Message::Children { .. }
            | Message::Entries { .. }
            | Message::Reserve { .. }
            | Message::Release { .. }
            | Message::Fenced { .. }
            | Message::Swept { .. } => true,
            Message::Fence { group, upto, .. } => !self.awaits_fenced(*group, *upto, envelope.to),
        }
    }

    /// True if the receiver ignores the message, or only answers it.
    pub(crate) fn is_obsolete_received(self, envelope: &Envelope<'_, Message>) -> bool {
        let Some(durable) = self.durable else {
            return true;
        };
        let covers_all = |cells: &[(Key, Cell)], as_of| {
            let mut cells = cells.iter();
            cells.all(|(key, cell)| covers(durable, key, cell, as_of))
        };
        let promise = |key| durable.promises.get(key);
        match envelope.message {
            Message::Read { .. } | Message::Recall { .. } => true,
            Message::Data { operation, .. } => !self.awaits_data(*operation, envelope.from),
            Message::Written { operation } => !self.awaits_written(*operation, envelope.from),
            Message::Write { writes, as_of, .. } => covers_all(writes, *as_of),
            Message::Prepare { key, ballot, .. } => {
                promise(key).is_some_and(|promise| *ballot <= promise.promised)
            }
            Message::Propose { key, ballot, .. } => promise(key).is_some_and(|promise| {
                let is_accepted = promise
                    .accepted
                    .iter()
                    .any(|accepted| accepted.ballot == *ballot);
                *ballot < promise.promised || (*ballot == promise.promised && is_accepted)
            }),
            Message::Commit {
                key,
                ballot,
                version,
                ..
            } => covers(durable, key, &Cell::Last(version.clone()), Some(*ballot)),
            Message::Promised {
                operation, ballot, ..
            }
            | Message::Recalled {
                operation, ballot, ..
            }
            | Message::Accepted { operation, ballot }
            | Message::Committed { operation, ballot } => {
                !self.awaits_in_ballot(*operation, *ballot, envelope)
            }
            Message::Preempted {
                operation, ballot, ..
            } => !self.can_be_preempted(*operation, *ballot),
            Message::TooOld { operation, .. } => match self.task(*operation) {
                Some(Task::Transact(transaction)) => match transaction.phase {
                    Phase::Commit { stored, .. } => stored.contains(envelope.from),
                    Phase::Wait
                    | Phase::Prepare { .. }
                    | Phase::Recall { .. }
                    | Phase::Propose { .. } => false,
                },
                _ => !self.awaits_written(*operation, envelope.from),
            },
            Message::Entries {
                cells,
                as_of,
                reply: Reply::Unwanted,
                ..
            } => covers_all(cells, as_of.values().max().copied()),
            // The answer depends on the cells of the receiver.
            Message::Entries {
                reply: Reply::Wanted,
                ..
            }
            | Message::Compare { .. }
            | Message::Children { .. }
            | Message::Reserve { .. }
            | Message::Release { .. } => false,
            Message::Swept { group, upto, .. } => durable
                .fences
                .get(group)
                .is_some_and(|fence| fence.swept >= Some(*upto)),
            Message::Fence { group, upto, .. } => {
                let fence = durable.fences.get(group);
                fence.is_some_and(|fence| fence.upto > *upto || fence.swept == Some(*upto))
            }
            Message::Fenced { group, asked, .. } => {
                !self.awaits_fenced(*group, *asked, envelope.from)
            }
        }
    }

    fn task(self, operation: OperationId) -> Option<&'a Task> {
        let pending = self.volatile?.pending.get(&operation.number)?;
        (self.durable?.incarnation == operation.incarnation).then_some(&pending.task)
    }

    /// True if the collector still waits for this replica to take part in the collection `upto`.
    fn awaits_fenced(self, group: NodeSet, upto: Stamp, replica: NodeId) -> bool {
        let collection = self
            .volatile
            .and_then(|volatile| volatile.collections.get(&group));
        collection.is_some_and(|collection| {
            collection.upto == upto && collection.missing.contains(replica)
        })
    }

    /// True if the coordinator still waits for the cell of this replica.
    fn awaits_data(self, operation: OperationId, replica: NodeId) -> bool {
        match self.task(operation) {
            Some(Task::Read(Read { answered, .. })) => !answered.contains(replica),
            Some(Task::Write(_) | Task::Repair(_) | Task::Transact(_)) | None => false,
        }
    }

    /// True if the coordinator still waits for this replica to store a write, or keeps a hint for
    /// it.
    fn awaits_written(self, operation: OperationId, replica: NodeId) -> bool {
        let hint = self
            .durable
            .and_then(|durable| durable.hints.get(&operation));
        let is_pending = match self.task(operation) {
            Some(Task::Write(Write { stored, .. })) => !stored.contains(replica),
            Some(Task::Repair(Repair { holders, .. })) => !holders.contains(replica),
            // The repair that may follow this read will use the same operation id.
            Some(Task::Read(_)) => true,
            Some(Task::Transact(_)) | None => false,
        };
        is_pending || hint.is_some_and(|hint| hint.missing.contains(replica))
    }

    /// True if the coordinator is still in this ballot, and waits for the message or for an answer
    /// to it.
    fn awaits_in_ballot(
        self,
        operation: OperationId,
        ballot: Stamp,
        envelope: &Envelope<'_, Message>,
    ) -> bool {
        let Some(Task::Transact(transaction)) = self.task(operation) else {
            return false;
        };
        if ballot < transaction.ballot {
            return false;
        }
        let Envelope { to, from, message } = envelope;
        match (&transaction.phase, message) {
            (Phase::Prepare { promised, .. }, Message::Promised { .. }) => {
                !promised.contains(*from)
            }
            (Phase::Recall { answered, .. }, Message::Recall { .. }) => !answered.contains(*to),
            (Phase::Recall { answered, .. }, Message::Recalled { .. }) => !answered.contains(*from),
            (Phase::Propose { accepted, .. }, Message::Accepted { .. }) => {
                !accepted.contains(*from)
            }
            (Phase::Commit { stored, .. }, Message::Commit { .. }) => !stored.contains(*to),
            (Phase::Commit { stored, .. }, Message::Committed { .. }) => !stored.contains(*from),
            // These messages belong to an earlier phase.
            (Phase::Recall { .. }, Message::Promised { .. })
            | (
                Phase::Propose { .. } | Phase::Commit { .. },
                Message::Promised { .. } | Message::Recall { .. } | Message::Recalled { .. },
            )
            | (
                Phase::Commit { .. },
                Message::Prepare { .. } | Message::Propose { .. } | Message::Accepted { .. },
            ) => false,
            // A replica that has answered may since have promised a later ballot, and would then
            // reject a duplicate of the request.
            _ => true,
        }
    }

    /// True if a rejection of this ballot would still affect the transaction: the ballot is the
    /// current one, and has not reached its commit phase.
    fn can_be_preempted(self, operation: OperationId, ballot: Stamp) -> bool {
        match self.task(operation) {
            Some(Task::Transact(transaction)) => {
                ballot == transaction.ballot && !matches!(transaction.phase, Phase::Commit { .. })
            }
            Some(Task::Write(_) | Task::Read(_) | Task::Repair(_)) | None => false,
        }
    }
}

/// True if storing `cell` will never change anything: the disk has this cell or a newer one, or has
/// collected a tombstone that may have deleted it. The models that drop messages have one key.
fn covers(durable: &Durable, key: &str, cell: &Cell, as_of: Option<Stamp>) -> bool {
    let swept = durable
        .fences
        .values()
        .filter_map(|fence| fence.swept)
        .max();
    // A tombstone that has outlasted its own collection elsewhere may be stored a second time.
    let may_return = cell.is_tombstone() && as_of > cell.stamp();
    may_be_deleted(cell, as_of, swept) || (durable.table.cell(key).covers(cell) && !may_return)
}
