//! The durable state of a node.

use alloc::string::String;
use alloc::vec::Vec;
use core::ops::RangeInclusive;

use super::update::{Update, Version};
use crate::values::clock::{Dot, Vector};
use quorate_machine::{Map, NodeId};

quorate_machine::state! {
    /// State that survives a crash.
    #[derive(Default)]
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
}

/// The ids (*dots*: origin and sequence number) of the first `count` updates of a node.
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
            let ended: Vec<Dot> = self
                .log
                .range(dots(node, count))
                .map(|(dot, _)| *dot)
                .collect();
            for dot in ended {
                self.log.remove(&dot);
            }
        }
        self.stable = stable;
    }
}
