//! Durable state of a node and its journal.

use alloc::string::String;
use alloc::vec::Vec;
use core::ops::RangeInclusive;

use serde::{Deserialize, Serialize};

use super::update::{Update, Version};
use quorate_machine::{Map, NodeId};
use quorate_values::clock::{Dot, Vector};

/// State that survives a crash.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Durable {
    /// Number of delivered updates of each node. A node delivers its own updates when it makes
    /// them.
    pub clock: Vector,
    /// Updates that each other member is known to have delivered.
    pub known: Map<NodeId, Vector>,
    /// Updates that all members are known to have delivered.
    pub stable: Vector,
    /// Delivered updates of all nodes that are not stable yet.
    pub log: Map<Dot, Update>,
    /// The winning version of each key.
    pub store: Map<String, Version>,
}

/// One journal entry.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Change {
    /// An update was delivered. The changes to the clock and the store that follow from it are not
    /// written separately.
    Delivered(Update),
    /// New vector of what a member has delivered.
    Known(NodeId, Vector),
    /// New stable vector. The log drops the updates that it counts.
    Stable(Vector),
    /// The clock has this new value, which cannot be derived from the updates in the log.
    Clock(Vector),
    /// A key has this new version, which cannot be derived from the updates in the log.
    Stored(Update),
}

impl quorate_machine::Durable for Durable {
    type Change = Change;

    fn changes_since(&self, older: &Self) -> Vec<Change> {
        let delivered = self.log.changed_since(&older.log);
        let mut changes: Vec<Change> = delivered
            .map(|(_, update)| Change::Delivered(update.clone()))
            .collect();
        let known = self.known.changed_since(&older.known);
        changes.extend(known.map(|(member, clock)| Change::Known(*member, clock.clone())));
        if self.stable != older.stable {
            changes.push(Change::Stable(self.stable.clone()));
        }
        // Replay the changes so far, to find what they do not reproduce. An update that has already
        // left the log, for example, still affects the clock and the store.
        let mut journal = older.clone();
        for change in &changes {
            journal.apply(change.clone());
        }
        if journal.clock != self.clock {
            changes.push(Change::Clock(self.clock.clone()));
        }
        let stored = self.store.changed_since(&journal.store);
        changes.extend(stored.map(|(key, version)| {
            Change::Stored(Update {
                key: key.clone(),
                version: version.clone(),
            })
        }));
        changes
    }

    fn apply(&mut self, change: Change) {
        match change {
            Change::Delivered(update) => self.take(update),
            Change::Known(member, clock) => {
                self.known.insert(member, clock);
            }
            Change::Stable(stable) => self.forget(stable),
            Change::Clock(clock) => self.clock = clock,
            Change::Stored(Update { key, version }) => {
                self.store.insert(key, version);
            }
        }
    }
}

/// The dots of the first `count` updates of a node.
pub(super) fn dots(node: NodeId, count: u64) -> RangeInclusive<Dot> {
    let dot = |counter| Dot { node, counter };
    dot(0)..=dot(count)
}

impl Durable {
    /// Counts and logs an update, and stores its version unless the key has a later one.
    pub(crate) fn take(&mut self, update: Update) {
        let Update { key, version } = &update;
        self.clock.merge(&version.stamp);
        let old = self.store.get(key.as_str());
        if old.is_none_or(|old| old.rank() < version.rank()) {
            self.store.insert(key.clone(), version.clone());
        }
        self.log.insert(version.dot(), update);
    }

    /// Returns the stable vector, which marks where the log starts, or `None` if the log is empty.
    pub(super) fn log_start(&self) -> Option<Vector> {
        (!self.log.is_empty()).then(|| self.stable.clone())
    }

    /// Records that `member` has delivered the updates in `clock`. Returns true if that adds to
    /// what was known.
    pub(crate) fn learn(&mut self, member: NodeId, clock: &Vector) -> bool {
        let known = self.known.get(&member);
        let is_news = !known.is_some_and(|known| known.dominates(clock)) && !clock.is_empty();
        if is_news {
            let known = self.known.entry_or_insert_with(member, Vector::new);
            known.merge(clock);
        }
        is_news
    }

    /// Drops the updates that `stable` counts from the log.
    pub(super) fn forget(&mut self, stable: Vector) {
        for (node, count) in stable.iter() {
            let ended = self.log.range(dots(node, count)).map(|(dot, _)| *dot);
            let ended: Vec<Dot> = ended.collect();
            for dot in ended {
                self.log.remove(&dot);
            }
        }
        self.stable = stable;
    }
}
