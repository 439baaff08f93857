//! The state of a node: what survives a crash, and what does not.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::{
    Collection, Fence, Hint, Key, Leftovers, Limits, OperationId, Pending, Promise, Stamp, Table,
    Ticket,
};
use crate::storage::expired_records::Expired;
use crate::values::clock::HybridTime;
use crate::values::merkle::keyed::KeyedTree;
use quorate_machine::{Map, NodeId, NodeSet};

quorate_machine::state! {
    /// State that survives a crash.
    #[derive(Default)]
    pub struct Durable {
        /// Number of boots.
        pub incarnation: u64,
        /// Hybrid clock: the latest time that this node issued or saw.
        pub time: HybridTime,
        /// The data of this replica: each key's value or tombstone, with its version.
        pub table: Table,
        /// Writes kept for other replicas, by the operation that wrote them.
        pub hints: Map<OperationId, Hint>,
        /// Paxos acceptor state, by key.
        pub promises: Map<Key, Promise>,
        /// For each replica set that this node belongs to, its *fence*: the stamps of its latest
        /// tombstone collections. The node refuses earlier ballots.
        pub fences: Map<NodeSet, Fence>,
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
    /// By key, the ballots of proposals that were accepted but undecided (*open*) when
    /// `Timer::Finish` last fired, up to a limit. A proposal that is still open at the next firing
    /// counts as orphaned.
    pub undecided: Map<Key, Stamp>,
    /// For each key with a ballot under way, the coordinators in the order of their turns. A
    /// coordinator has at most two places in a key's queue.
    pub queues: Map<Key, Vec<Ticket>>,
    /// The coordinators for which this replica does not wait, because their turns took too long.
    pub slow: NodeSet,
    /// The completion records (clients' last commands and replies) that have expired from this
    /// replica's keys. They still serve to detect retries.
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
