//! The data of a replica: a *cell* for each key, which holds its value or tombstone with its
//! version, and the timestamps (*stamps*) that order writes.

use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;

use serde::{Deserialize, Serialize};

use super::Key;
use crate::values::clock::{Hybrid, HybridTime, Siblings, Vector};
use crate::values::kv::Records;
use quorate_machine::{Map, NodeId};

/// Position of a write in the total order: by time, then by writer. The coordinator gives each
/// write one stamp, and no two writes share one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Stamp {
    /// The coordinator's hybrid logical time when it issued the stamp.
    pub time: HybridTime,
    /// The coordinator that issued the stamp, which breaks ties between equal times.
    pub writer: NodeId,
}

impl fmt::Debug for Stamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}@{}", self.time, self.writer)
    }
}

impl Stamp {
    /// The stamp's time, packed into one number by [`moment`], as [`Records`] uses it.
    pub fn moment(self) -> u64 {
        moment(self.time)
    }
}

/// Packs a hybrid time into one number, called a *moment*, that preserves the order. The high 48
/// bits hold the physical time, which is enough for milliseconds, and the low 16 bits hold the
/// counter. No stamp is issued beyond these ranges: a full counter carries into the physical time.
pub fn moment(HybridTime { physical, counter }: HybridTime) -> u64 {
    let counter = u64::from(counter).min(COUNTER_MAX);
    (physical.min(PHYSICAL_MAX) << COUNTER_BITS) | counter
}

/// Extracts the physical time from a packed [`moment`].
pub fn physical(moment: u64) -> u64 {
    moment >> COUNTER_BITS
}

/// Next time of a hybrid clock, with a greater [`moment`] than `latest`. `None` if there is no such
/// moment.
///
/// While the clock is ahead of `now`, its physical part does not advance. That can last arbitrarily
/// long, so the counter must be able to carry into the physical part.
pub(super) fn tick(latest: HybridTime, now: u64) -> Option<HybridTime> {
    let carried = physical(moment(latest).checked_add(1)?);
    let time = Hybrid::from(latest).tick(now.max(carried)).ok()?;
    (time.physical <= PHYSICAL_MAX).then_some(time)
}

const PHYSICAL_MAX: u64 = u64::MAX >> COUNTER_BITS;
const COUNTER_BITS: u32 = 16;
const COUNTER_MAX: u64 = (1 << COUNTER_BITS) - 1;

/// A written value. `None` is a tombstone.
pub type Value = Option<String>;

/// The value that a write or a transaction has given to a key.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Version {
    /// Position in the total order.
    pub stamp: Stamp,
    /// Written value.
    pub value: Value,
    /// The past of a version that a transaction has made. A plain write has none.
    pub lineage: Option<Box<Lineage>>,
}

/// All that a version says about the versions from which it descends. A coordinator learns from it
/// whether its own proposal was chosen, and whether a command was executed before.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Lineage {
    /// For each coordinator, the time of the latest version that it has made, among this version
    /// and its ancestors. This is a version vector.
    pub made: Map<NodeId, HybridTime>,
    /// The stamp up to which tombstones had been collected when the first ancestor was written to
    /// the then absent key. Nothing is known of versions before that stamp.
    pub swept: Option<Stamp>,
    /// The latest commands that had request ids, with their replies (RIFL's completion records).
    /// Each record is dated by the [`moment`] of its version.
    pub completions: Records<u64>,
}

impl Lineage {
    /// The lineage on which a new version builds. `current` is the key's version, and `swept` the
    /// stamp up to which tombstones have been collected. An absent key may have had a lineage that
    /// went with its tombstone.
    pub(super) fn after(current: Option<&Version>, swept: Option<Stamp>) -> Self {
        if let Some(lineage) = current.and_then(|version| version.lineage.as_deref()) {
            return lineage.clone();
        }
        let mut completions = Records::default();
        completions.forget(swept.map_or(0, Stamp::moment));
        Self {
            made: Map::new(),
            swept,
            completions,
        }
    }

    /// True if the version with this stamp is the latest ancestor that its coordinator has made.
    pub fn names(&self, stamp: Stamp) -> bool {
        self.made.get(&stamp.writer) == Some(&stamp.time)
    }

    /// False if the version with this stamp is certain to be no ancestor.
    pub fn may_include(&self, stamp: Stamp) -> bool {
        Some(&stamp.time) <= self.made.get(&stamp.writer) || Some(stamp) < self.swept
    }
}

impl fmt::Debug for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.value {
            Some(value) => write!(f, "{value:?} of {:?}", self.stamp)?,
            None => write!(f, "deleted at {:?}", self.stamp)?,
        }
        let Some(completions) = self.completions() else {
            return Ok(());
        };
        for (client, last) in completions.range(..) {
            write!(f, ", c{client}{last:?}")?;
        }
        match completions.forgotten() {
            0 => Ok(()),
            forgotten => write!(f, ", forgotten up to {forgotten}"),
        }
    }
}

impl Version {
    /// The completion records, if a transaction has made this version.
    pub fn completions(&self) -> Option<&Records<u64>> {
        self.lineage.as_ref().map(|lineage| &lineage.completions)
    }

    /// Approximate size in a message, in bytes: value and lineage.
    pub fn size(&self) -> usize {
        let value = self.value.as_ref().map_or(0, String::len);
        let Some(lineage) = &self.lineage else {
            return value;
        };
        let records = lineage
            .completions
            .range(..)
            .map(|(_, record)| COMPLETION_BYTES + record.reply.bytes());
        value + lineage.made.len() * STAMP_BYTES + records.sum::<usize>()
    }
}

/// The approximate size of a completion record without the value in its reply, in bytes.
const COMPLETION_BYTES: usize = 40;
/// The approximate size of a stamp, in bytes.
const STAMP_BYTES: usize = 10;

/// State of a key at a replica.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Cell {
    /// No write, or a collected tombstone.
    #[default]
    Empty,
    /// The version with the largest stamp.
    Last(Version),
    /// Concurrent writes that no other has overwritten.
    Siblings(Siblings<Value>),
}

impl fmt::Debug for Cell {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Empty => f.write_str("nothing"),
            Self::Last(version) => fmt::Debug::fmt(version, f),
            Self::Siblings(siblings) => fmt::Debug::fmt(siblings, f),
        }
    }
}

impl Cell {
    /// Merges another replica's cell: keeps the larger stamp, or all siblings that no other
    /// overwrites. Cells of different kinds come from nodes with different configurations and are
    /// not merged.
    pub fn merge(&mut self, other: &Self) {
        match (&mut *self, other) {
            (Self::Empty, _) => *self = other.clone(),
            (Self::Last(mine), Self::Last(theirs)) if mine.stamp < theirs.stamp => {
                *mine = theirs.clone();
            }
            (Self::Siblings(mine), Self::Siblings(theirs)) => mine.merge(theirs),
            (Self::Last(_) | Self::Siblings(_), _) => {}
        }
    }

    /// True if merging `other` into this cell would change nothing.
    pub fn covers(&self, other: &Self) -> bool {
        let mut merged = self.clone();
        merged.merge(other);
        merged == *self
    }

    /// The stamp of the last write, or `None` for an empty cell or for siblings.
    pub fn stamp(&self) -> Option<Stamp> {
        match self {
            Self::Last(version) => Some(version.stamp),
            Self::Empty | Self::Siblings(_) => None,
        }
    }

    /// The last write, or `None` for an empty cell or for siblings.
    pub fn version(&self) -> Option<&Version> {
        match self {
            Self::Last(version) => Some(version),
            Self::Empty | Self::Siblings(_) => None,
        }
    }

    /// The cell's values: one for a plain value, possibly several for siblings, and none for a
    /// tombstone or an empty cell.
    pub fn values(&self) -> Vec<String> {
        match self {
            Self::Empty => Vec::new(),
            Self::Last(version) => version.value.iter().cloned().collect(),
            Self::Siblings(siblings) => siblings.values().flatten().cloned().collect(),
        }
    }

    /// Causal context of a read of this cell, with siblings.
    pub fn context(&self) -> Vector {
        match self {
            Self::Siblings(siblings) => siblings.context(),
            Self::Empty | Self::Last(_) => Vector::new(),
        }
    }

    /// True if the cell is a tombstone. A cell of siblings never counts as one.
    pub fn is_tombstone(&self) -> bool {
        self.version()
            .is_some_and(|version| version.value.is_none())
    }

    /// Size of the values, in bytes.
    pub fn bytes(&self) -> usize {
        self.values().iter().map(String::len).sum()
    }

    /// Approximate size in a message, in bytes: values and lineage.
    pub fn size(&self) -> usize {
        match self {
            Self::Last(version) => version.size(),
            Self::Empty | Self::Siblings(_) => self.bytes(),
        }
    }
}

quorate_machine::state! {
    /// Cells of one replica.
    #[derive(Default)]
    pub struct Table {
        /// Cells by key. An absent key is [`Cell::Empty`].
        pub cells: Map<Key, Cell>,
    }
}

impl Table {
    /// Returns a copy of the cell of `key`, which is [`Cell::Empty`] if the table has none.
    pub fn cell(&self, key: &str) -> Cell {
        self.cells.get(key).cloned().unwrap_or_default()
    }

    /// True if `key` has a cell that is not a tombstone.
    pub fn has_value(&self, key: &str) -> bool {
        self.cells.get(key).is_some_and(|cell| !cell.is_tombstone())
    }

    /// Merges `cell` into the cell of `key`. Returns true if that changed it.
    pub fn merge(&mut self, key: &str, cell: &Cell) -> bool {
        let mut merged = self.cell(key);
        merged.merge(cell);
        if self.cells.get(key) == Some(&merged) || merged == Cell::Empty {
            return false;
        }
        self.cells.insert(key.into(), merged);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn moments_tell_apart_the_stamps_of_one_millisecond() {
        let at = |physical, counter| moment(HybridTime { physical, counter });
        assert!(at(1, 0) < at(1, 1) && at(1, 1) < at(2, 0));
    }
}
