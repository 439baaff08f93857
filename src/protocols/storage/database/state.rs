//! The state of a node: what survives a crash, and what does not.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::{
    Cell, Collection, Fence, Hint, Key, Leftovers, Limits, OperationId, Pending, Promise, Stamp,
    Table, Ticket,
};
use crate::expired::Expired;
use quorate_machine::{Map, NodeId, NodeSet};
use quorate_values::clock::HybridTime;
use quorate_values::merkle::keyed::KeyedTree;

/// State that survives a crash.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Durable {
    /// Number of boots.
    pub incarnation: u64,
    /// Hybrid clock: the latest time that this node issued or saw.
    pub time: HybridTime,
    /// Cells of this replica.
    pub table: Table,
    /// Writes kept for other replicas, by the operation that wrote them.
    pub hints: Map<OperationId, Hint>,
    /// Paxos acceptor state, by key.
    pub promises: Map<Key, Promise>,
    /// The fence of each replica set that this node belongs to, for collecting tombstones.
    pub fences: Map<NodeSet, Fence>,
}

/// One change of the durable state.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Change {
    /// New boot number.
    Incarnation(u64),
    /// New clock reading.
    Time(HybridTime),
    /// New cell of a key. [`Cell::Empty`] removes it.
    Cell(Key, Cell),
    /// New hint of an operation. `None` removes it.
    Hint(OperationId, Option<Hint>),
    /// New acceptor state of a key.
    Promise(Key, Promise),
    /// New fence of a replica set.
    Fence(NodeSet, Fence),
    /// Removal of the acceptor state of a key.
    PromiseFreed(Key),
}

impl quorate_machine::Durable for Durable {
    type Change = Change;

    fn changes_since(&self, older: &Self) -> Vec<Change> {
        let mut changes = Vec::new();
        if self.incarnation != older.incarnation {
            changes.push(Change::Incarnation(self.incarnation));
        }
        if self.time != older.time {
            changes.push(Change::Time(self.time));
        }
        let cells = &self.table.cells;
        for (key, cell) in cells.changed_since(&older.table.cells) {
            changes.push(Change::Cell(key.clone(), cell.clone()));
        }
        for key in cells.removed_since(&older.table.cells) {
            changes.push(Change::Cell(key.clone(), Cell::Empty));
        }
        for (operation, hint) in self.hints.changed_since(&older.hints) {
            changes.push(Change::Hint(*operation, Some(hint.clone())));
        }
        for operation in self.hints.removed_since(&older.hints) {
            changes.push(Change::Hint(*operation, None));
        }
        for (key, promise) in self.promises.changed_since(&older.promises) {
            changes.push(Change::Promise(key.clone(), promise.clone()));
        }
        for key in self.promises.removed_since(&older.promises) {
            changes.push(Change::PromiseFreed(key.clone()));
        }
        for (group, fence) in self.fences.changed_since(&older.fences) {
            changes.push(Change::Fence(*group, *fence));
        }
        changes
    }

    fn apply(&mut self, change: Change) {
        match change {
            Change::Incarnation(incarnation) => self.incarnation = incarnation,
            Change::Time(time) => self.time = time,
            Change::Cell(key, Cell::Empty) => {
                self.table.cells.remove(&key);
            }
            Change::Cell(key, cell @ (Cell::Last(_) | Cell::Siblings(_))) => {
                self.table.cells.insert(key, cell);
            }
            Change::Hint(operation, None) => {
                self.hints.remove(&operation);
            }
            Change::Hint(operation, Some(hint)) => {
                self.hints.insert(operation, hint);
            }
            Change::Promise(key, promise) => {
                self.promises.insert(key, promise);
            }
            Change::Fence(group, fence) => {
                self.fences.insert(group, fence);
            }
            Change::PromiseFreed(key) => {
                self.promises.remove(&key);
            }
        }
    }
}

/// State that a crash loses.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Volatile {
    /// Number of the next operation.
    pub next: u64,
    /// Operations under way, by number.
    pub pending: Map<u64, Pending>,
    /// Keys whose transaction ended during this step, so that the next one in their queue may
    /// begin. Empty between steps.
    pub finished_keys: Vec<Key>,
    /// Nodes that the failure detector suspects.
    pub suspects: NodeSet,
    /// Collections of tombstones that this node has begun, by replica set.
    pub collections: Map<NodeSet, Collection>,
    /// The keys that have garbage to collect or a proposal to finish.
    pub leftovers: Leftovers,
    /// For each replica set, the newest stamp that was ready for collection when `Timer::Collect`
    /// last fired. Collection waits for the next firing, so that the fence does not reject a delete
    /// that is still in progress.
    pub aged: Map<NodeSet, Stamp>,
    /// By key, the ballots of proposals that were open when `Timer::Finish` last fired, up to a
    /// limit. A proposal that is still open at the next firing counts as orphaned.
    pub undecided: Map<Key, Stamp>,
    /// For each key with a ballot under way, the coordinators in the order of their turns. A
    /// coordinator has at most two tickets for a key.
    pub queues: Map<Key, Vec<Ticket>>,
    /// The coordinators for which this replica does not wait, because their turns took too long.
    pub slow: NodeSet,
    /// The completion records that this replica has seen its keys expire.
    pub expired: Expired,
    /// For each other replica, the Merkle tree of the cells shared with it. Empty without
    /// anti-entropy.
    pub trees: Map<NodeId, KeyedTree<u64>>,
}

impl Volatile {
    /// True if the pending operations are within their limit and have valid numbers, and no
    /// finished key is left over from a step.
    pub(crate) fn is_sound(&self, limits: Limits) -> bool {
        let Self {
            next,
            pending,
            finished_keys,
            ..
        } = self;
        pending.len() <= limits.pending_max
            && pending.keys().all(|number| number < next)
            && finished_keys.is_empty()
    }
}
