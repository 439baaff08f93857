//! The entries that replicas have reported as stored.
//!
//! A history of calls would not do: the properties are about the entries that come from peers too.

use quorate_protocols::storage::merkle_sync::{Call, Entry, Event};
use quorate_protocols::values::clock::Stamp;

use crate::common::prelude::*;

pub(super) const NO_RESURRECTION: Property = Property {
    name: "no resurrection",
    meaning: "A deleted key does not return unless it is written again.",
};

/// The history variable: the versions that each replica stored.
#[derive(Clone, PartialEq, Eq, Hash, Default)]
pub(super) struct History {
    /// The number of acknowledged writes.
    pub(super) writes: usize,
    /// The entry with the highest version that each replica has ever stored under each key.
    pub(super) stored: Map<(NodeId, String), Entry>,
    /// The highest version of a tombstone that each replica has ever stored under each key.
    deleted: Map<(NodeId, String), Stamp>,
    pub(super) violations: Violations,
}

impl fmt::Debug for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.stored.is_empty() {
            write!(f, "nothing was stored")?;
        }
        for (place, ((node, key), entry)) in self.stored.iter().enumerate() {
            let version = entry.version;
            let separator = if place == 0 { "" } else { "; " };
            write!(f, "{separator}{node} has stored {key} of {version:?}")?;
        }
        write!(f, "{}", self.violations)
    }
}

impl<M: Machine<Call = Call, Event = Event>> Ghost<M> for History {
    fn on_event(&mut self, node: NodeId, event: &Event) {
        match event {
            Event::Stored { key, entry } => self.on_stored(node, key, entry),
            Event::Done { .. } => self.writes += 1,
            Event::Got { .. } | Event::Refused { .. } => {}
        }
    }
}

impl History {
    fn on_stored(&mut self, node: NodeId, key: &str, entry: &Entry) {
        let Entry { version, value } = entry;
        let here = (node, key.to_owned());
        // An older entry must not replace the record of a newer one, which is the evidence.
        if self.stored.get(&here).map(|highest| highest.version) < Some(*version) {
            self.stored.insert(here.clone(), entry.clone());
        }
        if let (Some(value), Some(deleted)) = (value, self.deleted.get(&here)) {
            let is_newer = require!(
                deleted <= version,
                "{node} stores {value:?} of {version:?} under the key {key:?}, which it has \
                 deleted at the later version {deleted:?}."
            );
            self.violations.check(NO_RESURRECTION, is_newer);
        }
        if value.is_none() && self.deleted.get(&here) < Some(version) {
            self.deleted.insert(here, *version);
        }
    }
}
