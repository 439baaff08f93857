//! Sessions: a client carries the versions it has seen from node to node (Terry et al., PDIS 1994).

use alloc::string::String;

use serde::{Deserialize, Serialize};

use super::{Cell, Database, Key, Stamp, Tombstones};
use quorate_machine::{Map, NodeSet};
use quorate_values::clock::{HybridTime, Vector};

/// The maximum number of keys in a [`Token`].
pub const TOKEN_KEYS_MAX: usize = 16;

/// Versions that a client has read and written. The client sends its token with each call and
/// merges the token of the answer. Calls with the empty token belong to no session.
///
/// A token has at most [`TOKEN_KEYS_MAX`] keys, those with the latest stamps. For older keys it
/// keeps only the time, so that later writes still get later stamps. With siblings it always has
/// the key that was used last, and a write to a key that it lacks overwrites nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Token {
    /// Latest time of everything seen.
    pub time: HybridTime,
    /// Versions seen, by key.
    pub seen: Map<Key, Seen>,
}

/// Versions seen of one key.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Seen {
    /// Latest stamp seen, with last-writer-wins.
    pub stamp: Option<Stamp>,
    /// Causal context, with siblings.
    pub context: Vector,
    /// Replicas that are known to have had the version of `stamp`. The set is empty unless
    /// tombstones are collected.
    pub holders: NodeSet,
}

impl Seen {
    /// True if `cell` is at least as new as these versions.
    pub fn is_in(&self, cell: &Cell) -> bool {
        self.stamp <= cell.stamp() && cell.context().dominates(&self.context)
    }

    /// True if a read of the session may return `cell`, the newest cell of the replicas `answered`.
    ///
    /// An empty cell is either older than the version seen, or is what remains of a later
    /// tombstone. Only a replica that had the version can show the latter. If the version was seen
    /// at a quorum, every quorum includes one.
    pub fn allows(&self, cell: &Cell, answered: NodeSet) -> bool {
        self.is_in(cell) || (*cell == Cell::Empty && !self.holders.is_disjoint(answered))
    }
}

impl Token {
    /// Versions seen of `key`.
    pub fn of(&self, key: &str) -> Seen {
        self.seen.get(key).cloned().unwrap_or_default()
    }

    /// Records that this cell was read or written, and that the replicas `holders` had it.
    pub fn saw(&mut self, key: &str, cell: &Cell, holders: NodeSet) {
        let new = Seen {
            stamp: cell.stamp(),
            context: cell.context(),
            holders: cell.stamp().map_or(NodeSet::EMPTY, |_| holders),
        };
        let Some(stamp) = new.stamp else {
            self.note(key, new);
            return;
        };
        self.time = self.time.max(stamp.time);
        self.note(key, new);
    }

    /// Merges the token of an answer.
    pub fn merge(&mut self, answer: &Self) {
        self.time = self.time.max(answer.time);
        for (key, seen) in &answer.seen {
            self.note(key, seen.clone());
        }
    }

    fn note(&mut self, key: &str, new: Seen) {
        if new == Seen::default() {
            return;
        }
        let seen = self
            .seen
            .entry_or_insert_with(String::from(key), Seen::default);
        if new.stamp > seen.stamp {
            seen.stamp = new.stamp;
            seen.holders = new.holders;
        } else if new.stamp == seen.stamp {
            seen.holders = seen.holders.union(new.holders);
        }
        seen.context.merge(&new.context);
        if self.seen.len() > TOKEN_KEYS_MAX {
            // Siblings have no stamps, and the session is most likely to overwrite the key that it
            // has just used.
            let all = self.seen.iter();
            let oldest = all.min_by_key(|(other, seen)| (seen.stamp, other.as_str() == key));
            if let Some(key) = oldest.map(|(key, _)| key.clone()) {
                self.seen.remove(&key);
            }
        }
    }
}

impl Database {
    /// The holders that a session must remember. It needs them only if tombstones are collected.
    pub(super) fn holders_for_session(&self, holders: NodeSet) -> NodeSet {
        match self.tombstones {
            Tombstones::Collected => holders,
            Tombstones::Kept => NodeSet::EMPTY,
        }
    }
}
