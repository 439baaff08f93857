//! Durable state: the versions of each key (its *cell*), and the *digest*, which says up to which
//! time this node has seen the writes of each *origin* (the node that made a write).

use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::{Conflicts, Gossip, Key, Overwrites, Value};
use crate::values::clock::{Dot, Exhausted, Siblings, Stamp, Vector, Version};
use crate::values::group::{Group, hash};
use quorate_machine::{Map, NodeId};

/// The maximum length of a key, in bytes.
pub const KEY_BYTES_MAX: usize = 64;
/// The maximum length of a value, in bytes.
pub const VALUE_BYTES_MAX: usize = 384;
/// The default for [`Gossip::siblings_max`](super::Gossip::siblings_max).
pub const SIBLINGS_MAX: usize = 16;

/// The versions of one key. With [`Conflicts::LastWriterWins`] there is only one version, whose
/// `past` covers the versions that it has superseded at this node.
pub type Cell = Siblings<Value>;

quorate_machine::state! {
    /// State that survives a crash.
    #[derive(Default)]
    pub struct Durable {
        /// The digest: for each origin, the time up to which this node has seen all of that
        /// origin's writes. Each such write is in `cells`, was superseded, or was deleted by a
        /// tombstone that every member had seen. Only writes change the digest.
        pub seen: Vector,
        /// Versions of each key, including tombstones.
        pub cells: Map<Key, Cell>,
    }
}

/// Position of a write in the total order, by time and then by node. A write is later than every
/// write that its node had seen, so effects come after their causes.
pub fn stamp(dot: Dot) -> Stamp {
    Stamp {
        time: dot.counter,
        node: dot.node,
    }
}

/// The latest time in a vector.
pub(super) fn latest(vector: &Vector) -> u64 {
    vector.iter().map(|(_, time)| time).max().unwrap_or(0)
}

/// True if the vector has entries only for members.
pub(super) fn is_of(vector: &Vector, members: &Group) -> bool {
    vector.iter().all(|(node, _)| members.contains(node))
}

/// True if a member may have made this version: it names only members, fits a datagram, and is no
/// earlier than what it overwrites.
pub(super) fn is_sound(members: &Group, key: &str, version: &Version<Value>) -> bool {
    let Version { dot, past, value } = version;
    members.contains(dot.node)
        && is_of(past, members)
        && latest(past) <= dot.counter
        && !too_long(key, value.as_deref().unwrap_or_default())
}

pub(super) fn too_long(key: &str, value: &str) -> bool {
    key.len() > KEY_BYTES_MAX || value.len() > VALUE_BYTES_MAX
}

impl Durable {
    /// The versions of a key. The cell is empty if the key was never written, or if its tombstone
    /// has been removed.
    pub fn cell(&self, key: &str) -> Cell {
        self.cells.get(key).cloned().unwrap_or_default()
    }

    /// Values of a key, sorted by dot, as a get returns them.
    pub fn values(&self, key: &str) -> Vec<String> {
        let cell = self.cells.get(key).into_iter();
        cell.flat_map(Siblings::values).flatten().cloned().collect()
    }

    /// The next version of a key at `me`, later than every version that the node has seen or its
    /// client has read.
    pub(super) fn next_version(
        &self,
        me: NodeId,
        conflicts: Conflicts,
        key: &str,
        value: Value,
        overwrites: Overwrites,
    ) -> Result<Version<Value>, Exhausted> {
        let local = self.cell(key).context();
        let clock = latest(&self.seen).max(latest(&local));
        let read = match overwrites {
            Overwrites::Local => local,
            Overwrites::Read(context) => context,
        };
        let counter = clock.max(latest(&read)).checked_add(1).ok_or(Exhausted)?;
        let dot = Dot { node: me, counter };
        let past = match conflicts {
            Conflicts::LastWriterWins => Vector::new(),
            Conflicts::Siblings => read,
        };
        Ok(Version { dot, past, value })
    }

    /// Merges versions into the cell of a key, and returns true if that changed it. The version
    /// with the larger timestamp supersedes the other (Demers et al., §1.1). With siblings, a
    /// version supersedes only those that its client had read.
    pub(crate) fn take(
        &mut self,
        conflicts: Conflicts,
        key: &Key,
        received: &[Version<Value>],
        index: &mut Index,
    ) -> bool {
        let old = self.cell(key);
        let mut versions = old.versions().to_vec();
        for new in received {
            let is_known = |known: &Version<Value>| {
                known.dot == new.dot || conflicts.is_superseded(new, known)
            };
            // A write that the digest covers, and that is not stored, was superseded or deleted, so
            // this is a late copy. This check is what makes it safe to remove tombstones.
            if !self.seen.covers(new.dot) && !versions.iter().any(is_known) {
                versions.retain(|known| !conflicts.is_superseded(known, new));
                versions.push(new.clone());
            }
        }
        if let (Conflicts::LastWriterWins, [winner]) = (conflicts, &mut versions[..]) {
            // Record the losers in the winner's past, so that a peer that fetches the writes of a
            // loser's origin gets the winner.
            for other in old.versions().iter().chain(received) {
                winner.past.merge(&other.past);
                if other.dot != winner.dot {
                    winner.past.raise(other.dot.node, other.dot.counter);
                }
            }
        }
        versions != old.versions() && self.put(key, versions, index)
    }

    /// Replaces the versions of a key. Returns false, and changes nothing, if one of the versions
    /// overwrites another, which no correct member causes.
    fn put(&mut self, key: &Key, mut versions: Vec<Version<Value>>, index: &mut Index) -> bool {
        versions.sort_unstable_by_key(|version| version.dot);
        let Ok(cell) = Cell::try_from(versions) else {
            return false;
        };
        index.note_tombstones(key, &cell);
        let new = cell.context();
        let old = if new.is_empty() {
            self.cells.remove(key)
        } else {
            self.cells.insert(key.clone(), cell)
        };
        index.replace(key, &old.unwrap_or_default().context(), &new, &self.seen);
        true
    }

    /// Removes the tombstones of writes up to the time `stable`, which every member has seen.
    pub(super) fn collect(&mut self, stable: u64, index: &mut Index) {
        let stays =
            |version: &&Version<Value>| version.value.is_some() || version.dot.counter > stable;
        for key in index.with_tombstones.clone().keys() {
            let cell = self.cell(key);
            let left = cell.versions().iter().filter(stays);
            if left.clone().count() < cell.versions().len() {
                self.put(key, left.cloned().collect(), index);
            }
        }
    }
}

/// The time of the latest tombstone in these cells, or 0.
pub(super) fn latest_tombstone<'a>(cells: impl Iterator<Item = &'a Cell>) -> u64 {
    let tombstones = cells
        .flat_map(Cell::versions)
        .filter(|version| version.value.is_none());
    tombstones
        .map(|tombstone| tombstone.dot.counter)
        .max()
        .unwrap_or(0)
}

/// An origin's last write to a key. The order of the fields sorts writes by origin and then by
/// time, which [`Index::written`] relies on.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
struct LastWrite {
    origin: NodeId,
    time: u64,
    key: Key,
}

/// An index that is derived from the durable state, so that an exchange need not scan the store or
/// the digest.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Index {
    /// The time of each origin's last write to each key, even if that write is superseded. Entries
    /// are sorted by origin and time.
    writes: Map<LastWrite, ()>,
    /// The keys whose cells have a tombstone. A collection looks only at these.
    with_tombstones: Map<Key, ()>,
    /// For each block of the digest, the XOR of the hashes of its entries.
    hashes: Vec<u64>,
    /// For each origin, the XOR of the hashes of its *strays*. A stray is a write that is stored
    /// but not yet covered by the digest, because it arrived after a gap or in the cell of another
    /// write. If the origin dies, the write may remain a stray.
    pub(super) strays: Map<NodeId, u64>,
}

/// Omits the content, which can be derived from the durable state.
impl core::fmt::Debug for Index {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.write_str("Index")
    }
}

impl Index {
    /// Builds the index of a node's durable state.
    pub fn of(gossip: &Gossip, durable: &Durable) -> Self {
        let mut index = Self::default();
        let blocks = gossip
            .members
            .ids()
            .len()
            .div_ceil(gossip.block_size.max(1));
        index.hashes.resize(blocks, 0);
        for (origin, time) in durable.seen.iter() {
            index.rehash(gossip, origin, 0, time);
        }
        for (key, cell) in &durable.cells {
            index.replace(key, &Vector::new(), &cell.context(), &durable.seen);
            index.note_tombstones(key, cell);
        }
        index
    }

    /// Returns the hash of each block of the digest, including the block's strays.
    pub(super) fn summary(&self, gossip: &Gossip) -> Vec<u64> {
        let mut hashes = self.hashes.clone();
        for (origin, strays) in &self.strays {
            if let Some(rank) = gossip.members.rank(*origin) {
                hashes[rank / gossip.block_size.max(1)] ^= hash(*origin, *strays);
            }
        }
        hashes
    }

    /// Records whether the new cell of a key has a tombstone.
    fn note_tombstones(&mut self, key: &Key, cell: &Cell) {
        if cell.values().any(Option::is_none) {
            self.with_tombstones.insert(key.clone(), ());
        } else {
            self.with_tombstones.remove(key);
        }
    }

    fn toggle_strays(&mut self, origin: NodeId, hash: u64) {
        let strays = self.strays.remove(&origin).unwrap_or(0) ^ hash;
        self.strays
            .extend((strays != 0).then_some((origin, strays)));
    }

    /// Updates the hashes when the digest's entry for `origin` advances from `old` to `new`.
    pub(super) fn rehash(&mut self, gossip: &Gossip, origin: NodeId, old: u64, new: u64) {
        // The strays that the new entry covers are strays no longer.
        let covered = self
            .written(origin, old)
            .take_while(|write| write.0 <= new)
            .fold(0, |all, write| all ^ hash(origin, write.0));
        self.toggle_strays(origin, covered);
        if let Some(rank) = gossip.members.rank(origin) {
            self.hashes[rank / gossip.block_size.max(1)] ^= hash(origin, old) ^ hash(origin, new);
        }
    }

    fn replace(&mut self, key: &Key, old: &Vector, new: &Vector, seen: &Vector) {
        for (origin, time) in old
            .iter()
            .filter(|(origin, time)| new.get(*origin) != *time)
        {
            let key = key.clone();
            self.writes.remove(&LastWrite { origin, time, key });
            if time > seen.get(origin) {
                self.toggle_strays(origin, hash(origin, time));
            }
        }
        for (origin, time) in new
            .iter()
            .filter(|(origin, time)| old.get(*origin) != *time)
        {
            let key = key.clone();
            self.writes.insert(LastWrite { origin, time, key }, ());
            if time > seen.get(origin) {
                self.toggle_strays(origin, hash(origin, time));
            }
        }
    }

    /// The keys that `origin` last wrote after the time `after`, by increasing time.
    pub(super) fn written(&self, origin: NodeId, after: u64) -> impl Iterator<Item = (u64, &Key)> {
        let first = LastWrite {
            origin,
            time: after.saturating_add(1),
            key: Key::new(),
        };
        let writes = self.writes.range(first..);
        writes.map_while(move |(write, ())| {
            (write.origin == origin).then_some((write.time, &write.key))
        })
    }
}
