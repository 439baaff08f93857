//! The history variable of gossip. It records all acknowledged writes, and the latest writes that
//! each node and each client has seen. A write is identified by its *dot*: its node and its logical
//! time. A history of calls would not do, since a reply to a write does not have its dot.

use quorate_protocols::storage::gossip::{
    Call, Conflicts, Durable, Event, Gossip, Overwrites, Value,
};
use quorate_protocols::values::clock::{Dot, Version};

use super::KEY;
use crate::common::prelude::*;

pub(super) const CLIENT_NOT_BACK: Property = Property {
    name: "reads of a client do not go back",
    meaning: "A client never gets an older value than before, whichever nodes it calls.",
    // Gossip does not guarantee this.
};
pub(super) const EFFECTS_WIN: Property = Property {
    name: "effects win",
    meaning: "A write supersedes whatever its client had read or written at its node.",
};
pub(super) const NOT_BACK: Property = Property {
    name: "answers do not go back",
    meaning: "A node never answers with an older value than before.",
};

/// The history of the one key that the properties observe, and the properties that it violates.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct History {
    conflicts: Conflicts,
    pending: Map<CallId, Pending>,
    pub(super) writes: Vec<Version<Value>>,
    /// The latest writes that each node made or returned.
    at_node: Map<NodeId, Vec<Dot>>,
    /// The latest writes that each client made or read.
    at_client: Map<u64, Vec<Dot>>,
    pub(super) violations: Violations,
}

/// A client request that has not returned.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Pending {
    client: u64,
    /// The value that the client request writes, if it is a write.
    write: Option<Value>,
    /// True if the write overwrites none of its node's current values.
    is_blind: bool,
}

impl History {
    pub(super) fn new(conflicts: Conflicts) -> Self {
        Self {
            conflicts,
            pending: Map::new(),
            writes: Vec::new(),
            at_node: Map::new(),
            at_client: Map::new(),
            violations: Violations::default(),
        }
    }

    fn write(&self, dot: Dot) -> Option<&Version<Value>> {
        self.writes.iter().find(|write| write.dot == dot)
    }

    /// These writes in words.
    fn named(&self, dots: &[Dot]) -> String {
        let words = dots.iter().map(|dot| match self.write(*dot) {
            Some(Version {
                value: Some(value), ..
            }) => format!("the put of {value:?} ({dot:?})"),
            Some(_) | None => format!("the delete {dot:?}"),
        });
        words.collect::<Vec<_>>().join(" and ")
    }

    /// True if `new` supersedes `old`.
    fn supersedes(&self, old: Dot, new: Dot) -> bool {
        match (self.write(old), self.write(new)) {
            (Some(old), Some(new)) => self.conflicts.is_superseded(old, new),
            (None, _) | (_, None) => false,
        }
    }

    /// Those of `dots` that no other write among `dots` supersedes, sorted.
    fn latest(&self, dots: impl IntoIterator<Item = Dot>) -> Vec<Dot> {
        let all: Vec<Dot> = dots.into_iter().collect();
        let is_latest = |dot: &Dot| !all.iter().any(|other| self.supersedes(*dot, *other));
        let mut latest: Vec<Dot> = all.iter().copied().filter(is_latest).collect();
        latest.sort_unstable();
        latest.dedup();
        latest
    }

    /// The values of the latest of these writes, sorted.
    fn latest_values(&self, dots: impl IntoIterator<Item = Dot>) -> Vec<String> {
        let latest = self.latest(dots).into_iter();
        let mut values: Vec<String> = latest
            .filter_map(|dot| self.write(dot)?.value.clone())
            .collect();
        values.sort_unstable();
        values
    }

    /// True if the answer `now` is older than `before`: it has a superseded write, or it lacks a
    /// value that nothing supersedes.
    fn is_older(&self, before: &[Dot], now: &[Dot]) -> bool {
        let is_superseded = |dot: &Dot| before.iter().any(|new| self.supersedes(*dot, *new));
        let is_lost = |dot: &Dot| {
            let has_value = self.write(*dot).is_none_or(|write| write.value.is_some());
            let mut writes = self.writes.iter();
            !now.contains(dot) && has_value && !writes.any(|new| self.supersedes(*dot, new.dot))
        };
        now.iter().any(is_superseded) || before.iter().any(is_lost)
    }

    /// The writes that a node has received: those that its version vector `seen` covers, those that
    /// it stores, and those that a stored version supersedes.
    pub(super) fn received<'a>(&'a self, durable: &'a Durable) -> impl Iterator<Item = Dot> + 'a {
        let cell = durable.cell(KEY);
        let all = self.writes.iter().map(|write| write.dot);
        all.filter(move |dot| {
            let mut stored = cell.versions().iter().map(|version| version.dot);
            durable.seen.covers(*dot)
                || stored.any(|other| other == *dot || self.supersedes(*dot, other))
        })
    }

    /// The values that a node should return.
    pub(super) fn expected(&self, durable: &Durable) -> Vec<String> {
        self.latest_values(self.received(durable))
    }

    /// The values of the writes that no other write supersedes.
    pub(super) fn remaining(&self) -> Vec<String> {
        self.latest_values(self.writes.iter().map(|write| write.dot))
    }

    /// Records that `node` and `client` have seen these writes.
    fn see(&mut self, node: NodeId, client: u64, dots: &[Dot]) {
        let before = self.at_node.get(&node).into_iter().flatten();
        let latest = self.latest(before.chain(dots).copied());
        self.at_node.insert(node, latest);
        let before = self.at_client.get(&client).into_iter().flatten();
        let latest = self.latest(before.chain(dots).copied());
        self.at_client.insert(client, latest);
    }
}

impl<M: Machine<Call = Call, Event = Event>> Ghost<M> for History {
    fn on_call(&mut self, client: usize, _: NodeId, call: &Call) {
        if matches!(call, Call::Put { key, .. } if key != KEY) {
            return;
        }
        let Some(call_id) = Gossip::call_id(call) else {
            return;
        };
        let write = match call {
            Call::Put { value, .. } => Some(Some(value.clone())),
            Call::Delete { .. } => Some(None),
            Call::Get { .. } => None,
        };
        let is_blind = match call {
            Call::Put { overwrites, .. } | Call::Delete { overwrites, .. } => {
                *overwrites != Overwrites::Local
            }
            Call::Get { .. } => false,
        };
        let pending = Pending {
            client: client as u64,
            write,
            is_blind,
        };
        self.pending.insert(call_id, pending);
    }

    fn on_event(&mut self, node: NodeId, event: &Event) {
        let Some((call_id, _)) = Gossip::answered(event) else {
            return;
        };
        let Some(Pending {
            client,
            write,
            is_blind,
        }) = self.pending.remove(&call_id)
        else {
            return;
        };
        let marked = |evidence: Evidence| evidence.with_calls([call_id]);
        let before = self.at_node.get(&node).cloned().unwrap_or_default();
        match event {
            Event::Done { dot, past, .. } => {
                self.writes.push(Version {
                    dot: *dot,
                    past: past.clone(),
                    value: write.flatten(),
                });
                self.writes.sort_unstable_by_key(|write| write.dot);
                // With siblings, a blind write stays concurrent with its node's values. It must
                // supersede them only if the last writer wins.
                if !is_blind || self.conflicts == Conflicts::LastWriterWins {
                    let wins = before.iter().try_for_each(|old| {
                        require!(
                            self.supersedes(*old, *dot),
                            "At {node}, {} does not supersede {}, which {node} had made or \
                             returned before.",
                            self.named(&[*dot]),
                            self.named(&[*old])
                        )
                    });
                    self.violations.check(EFFECTS_WIN, wins.map_err(marked));
                }
                self.see(node, client, &[*dot]);
            }
            Event::Got { values, .. } => {
                let is_returned = |write: &&Version<Value>| {
                    write
                        .value
                        .as_ref()
                        .is_some_and(|value| values.contains(value))
                };
                let returned: Vec<Dot> = self
                    .writes
                    .iter()
                    .filter(is_returned)
                    .map(|write| write.dot)
                    .collect();
                let of_node = require!(
                    !self.is_older(&before, &returned),
                    "{node} returns {values:?}, after it has made or returned {}.",
                    self.named(&before)
                );
                self.violations.check(NOT_BACK, of_node.map_err(marked));
                let before = self.at_client.get(&client).cloned().unwrap_or_default();
                let of_client = require!(
                    !self.is_older(&before, &returned),
                    "Client {client} gets {values:?} from {node}, after it has made or read {}.",
                    self.named(&before)
                );
                self.violations
                    .check(CLIENT_NOT_BACK, of_client.map_err(marked));
                self.see(node, client, &returned);
            }
            Event::Refused { .. } => {}
        }
    }
}

impl fmt::Debug for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.writes.is_empty() {
            write!(f, "no writes")?;
        }
        for (place, version) in self.writes.iter().enumerate() {
            let separator = if place == 0 { "" } else { "; " };
            match &version.value {
                Some(value) => write!(f, "{separator}{value} is {:?}", version.dot)?,
                None => write!(f, "{separator}{:?} deletes", version.dot)?,
            }
            if !version.past.is_empty() {
                write!(f, " over {:?}", version.past)?;
            }
        }
        write!(f, "{}", self.violations)
    }
}
