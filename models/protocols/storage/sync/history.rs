//! The entries that replicas have reported as stored.

use quorate_storage::sync::{Call, Entry, Event};
use quorate_values::clock::Stamp;

use super::{NO_RESURRECTION, NOTHING_BACK, ONE_VALUE};
use crate::prelude::*;

/// The history variable: the values that were written, and the versions that each replica stored.
#[derive(Clone, PartialEq, Eq, Hash, Default)]
pub(super) struct History {
    /// Values by key and version.
    pub(super) values: Map<(String, Stamp), Option<String>>,
    /// The latest version of each key that each replica stored.
    pub(super) stored: Map<(NodeId, String), Stamp>,
    /// The latest tombstone of each key that each replica stored.
    deleted: Map<(NodeId, String), Stamp>,
    pub(super) violations: Violations,
}

impl fmt::Debug for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.stored.is_empty() {
            write!(f, "nothing was stored")?;
        }
        for (place, ((node, key), version)) in self.stored.iter().enumerate() {
            let separator = if place == 0 { "" } else { "; " };
            let value = self.values.get(&(key.clone(), *version)).cloned().flatten();
            let value = value.unwrap_or_else(|| "nothing".into());
            write!(f, "{separator}{node} has {key} = {value} of {version:?}")?;
        }
        write!(f, "{}", self.violations)
    }
}

impl<M: Machine<Call = Call, Event = Event>> Ghost<M> for History {
    fn on_event(&mut self, node: NodeId, event: &Event) {
        if let Event::Stored { key, entry } = event {
            self.on_stored(node, key, entry);
        }
    }
}

impl History {
    fn on_stored(&mut self, node: NodeId, key: &str, Entry { version, value }: &Entry) {
        let here = (node, key.to_owned());
        let older = self.stored.insert(here.clone(), *version);
        self.violations.note(older > Some(*version), NOTHING_BACK);
        let of_version = (key.to_owned(), *version);
        let values = &mut self.values;
        let written = values.entry_or_insert_with(of_version, || value.clone());
        self.violations.note(written != value, ONE_VALUE);
        let deleted = self.deleted.get(&here).copied();
        let returned = value.is_some() && deleted > Some(*version);
        self.violations.note(returned, NO_RESURRECTION);
        if value.is_none() {
            self.deleted.insert(here, *version);
        }
    }
}
