//! Durable state: versions by key, and the epoch that the node has joined.

use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;
use core::ops::Bound;

use serde::{Deserialize, Serialize};

use super::too_long;
use super::{Cap, Message, SPREAD_BYTES_MAX, Timer};
use quorate_machine::{Map, NodeId, Outbox, State};
use quorate_values::clock::Stamp;
use quorate_values::kv::Records;

/// A period with at most one leader. Epochs are ordered by number, then by leader. Every node
/// starts in the default epoch, and in a leaderless setting stays there.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Epoch {
    /// One more than the largest number that its leader had seen.
    pub number: u64,
    /// The leader; `None` in the default epoch.
    pub leader: Option<NodeId>,
}

/// Orders the versions of a key: by epoch, then by Lamport stamp.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Tag {
    /// Epoch of the write.
    pub epoch: Epoch,
    /// Time and node of the write; `None` for the initial version.
    pub stamp: Option<Stamp>,
}

/// A value or a tombstone, with its tag. The default is the initial version of every key.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Version {
    /// Position in the order of versions.
    pub tag: Tag,
    /// The value; `None` if the key is absent.
    pub value: Option<String>,
    /// The completion records of the commands on this key. The `moment` of each record is a Lamport
    /// time.
    pub sessions: Records<u64>,
}

// Traces print these types, so their `Debug` forms are short.

impl fmt::Debug for Epoch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.leader {
            Some(leader) => write!(f, "{} of {leader}", self.number),
            None => write!(f, "initial"),
        }
    }
}

impl fmt::Debug for Tag {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.stamp {
            Some(stamp) => write!(f, "{stamp:?}")?,
            None => write!(f, "0")?,
        }
        match self.epoch.leader {
            Some(_) => write!(f, " in epoch {:?}", self.epoch),
            None => Ok(()),
        }
    }
}

impl fmt::Debug for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.value {
            Some(value) => write!(f, "{value:?} at {:?}", self.tag)?,
            None => write!(f, "nothing at {:?}", self.tag)?,
        }
        for (client, last) in self.sessions.range(..) {
            write!(f, ", c{client}{last:?}")?;
        }
        match self.sessions.forgotten() {
            0 => Ok(()),
            forgotten => write!(f, ", forgotten up to {forgotten}"),
        }
    }
}

impl Tag {
    /// Lamport time of the write.
    pub fn time(self) -> u64 {
        self.stamp.map_or(0, |stamp| stamp.time)
    }
}

/// State that survives a crash.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Durable {
    /// Number of boots, which makes operation ids unique.
    pub incarnation: u64,
    /// The latest epoch that this node has joined. It rejects leaders of earlier ones.
    pub epoch: Epoch,
    /// Lamport clock: at least the time of every tag that this node has seen.
    pub time: u64,
    /// The latest version of each key that this node received or created.
    pub versions: Map<String, Version>,
}

/// One journal entry.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Change {
    /// The node booted, and this is its new incarnation number.
    Booted(u64),
    /// The node claimed or joined this epoch.
    Joined(Epoch),
    /// New Lamport time.
    Time(u64),
    /// New version of a key.
    Version(String, Version),
}

impl quorate_machine::Durable for Durable {
    type Change = Change;

    fn changes_since(&self, older: &Self) -> Vec<Change> {
        let mut changes = Vec::new();
        if self.incarnation != older.incarnation {
            changes.push(Change::Booted(self.incarnation));
        }
        if self.epoch != older.epoch {
            changes.push(Change::Joined(self.epoch));
        }
        if self.time != older.time {
            changes.push(Change::Time(self.time));
        }
        let versions = self.versions.changed_since(&older.versions);
        changes
            .extend(versions.map(|(key, version)| Change::Version(key.clone(), version.clone())));
        changes
    }

    fn apply(&mut self, change: Change) {
        match change {
            Change::Booted(incarnation) => self.incarnation = incarnation,
            Change::Joined(epoch) => self.epoch = epoch,
            Change::Time(time) => self.time = time,
            Change::Version(key, version) => {
                self.versions.insert(key, version);
            }
        }
    }
}

impl Durable {
    /// The version of `key` at this node.
    pub fn version(&self, key: &str) -> Version {
        self.versions.get(key).cloned().unwrap_or_default()
    }

    /// Advances the Lamport clock to the time of a tag. The clock does not tick, because receiving
    /// a version needs no stamp of its own.
    pub(super) fn observe(&mut self, tag: Tag) {
        self.time = self.time.max(tag.time());
    }

    /// Stores `version` unless the present one is at least as late.
    pub(crate) fn keep(&mut self, key: &str, version: &Version) {
        self.observe(version.tag);
        if self.version(key).tag < version.tag {
            self.versions.insert(key.into(), version.clone());
        }
    }

    /// Creates a version with a later tag than any tag that this node has seen.
    pub(super) fn mint(
        &mut self,
        me: NodeId,
        value: Option<String>,
        sessions: Records<u64>,
    ) -> Version {
        // Only a forged time reaches the maximum. It must not cause a panic.
        self.time = self.time.saturating_add(1);
        let stamp = Stamp {
            time: self.time,
            node: me,
        };
        Version {
            tag: Tag {
                epoch: self.epoch,
                stamp: Some(stamp),
            },
            value,
            sessions,
        }
    }

    /// True if the tag is no later than this node's epoch and clock, as every tag that it has seen
    /// must be.
    pub(super) fn has_observed(&self, tag: Tag) -> bool {
        tag.epoch <= self.epoch && tag.time() <= self.time
    }
}

impl Cap {
    /// Sends the next batch of versions to `peer`, and starts over after the last one.
    pub(super) fn spread(state: &mut State<Self>, peer: NodeId, out: &mut Outbox<Self>) {
        let after = match state.volatile.spread.get(&peer) {
            Some(key) => Bound::Excluded(key.clone()),
            None => Bound::Unbounded,
        };
        let mut versions: Vec<(String, Version)> = Vec::new();
        let mut bytes = 0;
        let mut is_complete = true;
        for (key, version) in state.durable.versions.range((after, Bound::Unbounded)) {
            // The 48 bytes are an allowance for the encoded tag and the length prefixes.
            bytes += key.len() + version.value.as_deref().map_or(0, str::len) + 48;
            if bytes > SPREAD_BYTES_MAX && !versions.is_empty() {
                is_complete = false;
                break;
            }
            versions.push((key.clone(), version.clone()));
        }
        match versions.last() {
            Some((last, _)) if !is_complete => {
                state.volatile.spread.insert(peer, last.clone());
            }
            Some(_) | None => {
                state.volatile.spread.remove(&peer);
            }
        }
        if !versions.is_empty() {
            out.send(peer, Message::Spread { versions });
        }
        out.set_timer(Timer::Spread(peer));
    }

    /// Stores the versions of an anti-entropy batch that are later than the present ones.
    pub(super) fn on_spread(&self, state: &mut State<Self>, versions: &[(String, Version)]) {
        if !self.spreads() {
            return; // Anti-entropy does not run in this setting.
        }
        for (key, version) in versions {
            let is_valid = version.tag.epoch == Epoch::default();
            if is_valid && !too_long(key, version.value.as_deref().unwrap_or_default()) {
                state.durable.keep(key, version);
            }
        }
    }
}
