//! An index of what a replica has to clean up, so that no step needs to search the table for it.
//!
//! *Garbage* is the tombstone or the Paxos promise of a key without a value. A proposal is *open*
//! if the replica has accepted it, and has not yet seen it chosen or superseded.

use core::ops::Bound;

use serde::{Deserialize, Serialize};

use super::{Database, Durable, Key, Promise, Promises, Stamp, Tombstones};
use quorate_machine::{Map, NodeSet};

/// The keys that have something to clean up. The index is derived from the durable state.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Leftovers {
    /// For each replica set, the keys that have no value but a tombstone or a promise, ordered by
    /// the later stamp of the two. The map is empty unless tombstones are collected.
    pub garbage: Map<NodeSet, Map<(Stamp, Key), ()>>,
    /// The keys with an open proposal, and its ballot. The map is empty unless Paxos state is
    /// cleaned up (`Promises::Freed`).
    pub open: Map<Key, Stamp>,
}

impl Leftovers {
    /// The stamp of the newest garbage of each replica set.
    pub(super) fn newest_garbage(&self) -> Map<NodeSet, Stamp> {
        let groups = self.garbage.iter();
        groups
            .filter_map(|(group, keys)| Some((*group, keys.keys().next_back()?.0)))
            .collect()
    }

    /// The garbage of a replica set from `start` on, oldest first.
    pub(super) fn garbage_from(
        &self,
        group: NodeSet,
        start: Bound<(Stamp, Key)>,
    ) -> impl Iterator<Item = &(Stamp, Key)> {
        let keys = self.garbage.get(&group);
        let rest = keys.map(|keys| keys.range((start, Bound::Unbounded)));
        rest.into_iter().flatten().map(|(garbage, ())| garbage)
    }
}

impl Database {
    /// Builds the index of a whole disk.
    pub(super) fn leftovers(&self, durable: &Durable) -> Leftovers {
        let mut leftovers = Leftovers::default();
        self.update_leftovers(&mut leftovers, &Durable::default(), durable);
        leftovers
    }

    /// Updates the index after a step. The cost is that of the keys that changed since `before`.
    pub(super) fn update_leftovers(
        &self,
        index: &mut Leftovers,
        before: &Durable,
        after: &Durable,
    ) {
        let cells = &after.table.cells;
        let promises = &after.promises;
        let changed = cells
            .differences(&before.table.cells)
            .map(|(key, _)| key)
            .chain(promises.differences(&before.promises).map(|(key, _)| key));
        for key in changed {
            if self.promises == Promises::Freed {
                match promises.get(key).and_then(Promise::open_ballot) {
                    Some(ballot) => index.open.insert(key.clone(), ballot),
                    None => index.open.remove(key),
                };
            }
            let old = self.garbage_stamp(before, key);
            let new = self.garbage_stamp(after, key);
            if old == new || !self.is_replica(key) {
                continue;
            }
            let group = self.placement.replicas(key);
            let keys = index.garbage.entry_or_insert_with(group, Map::new);
            if let Some(old) = old {
                keys.remove(&(old, key.clone()));
            }
            if let Some(new) = new {
                keys.insert((new, key.clone()), ());
            }
            if keys.is_empty() {
                index.garbage.remove(&group);
            }
        }
    }

    /// The stamp that a collection must exceed to remove the key's garbage, or `None` if it has
    /// none.
    ///
    /// The promise of a key with a value is no garbage, since the live data bounds such promises. A
    /// key with an open proposal becomes garbage only once that proposal is finished.
    fn garbage_stamp(&self, durable: &Durable, key: &str) -> Option<Stamp> {
        let promise = durable.promises.get(key);
        if self.tombstones == Tombstones::Kept
            || durable.table.has_value(key)
            || promise.and_then(Promise::open_version).is_some()
        {
            return None;
        }
        let promised = promise.map(|promise| promise.promised);
        match durable.table.cells.get(key) {
            Some(tombstone) => tombstone.stamp().max(promised),
            None => promised.filter(|_| self.promises == Promises::Freed),
        }
    }
}
