//! The log: terms, indices, positions and entries.

use alloc::vec::Vec;
use core::fmt;

use serde::{Deserialize, Serialize};

use super::membership::{CurrentMembership, Membership};
use super::{Application, KeyValues, RequestId};
use quorate_machine::Seq;

/// A term, which has at most one leader (§5.1).
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Term(pub u64);

/// The index of an entry. The first is 1; index 0 precedes all entries.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Index(pub u64);

/// The term and index of an entry. Two logs that have an entry at the same position are equal up to
/// it (§5.3, Log Matching).
///
/// The order is that of §5.4.1: of two logs, the one whose last position is greater is more up to
/// date.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Position {
    /// The term of the entry.
    pub term: Term,
    /// The index of the entry.
    pub index: Index,
}

/// An entry of the log.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(bound = "")]
pub struct Entry<A: Application = KeyValues> {
    /// The term of the leader that created it.
    pub term: Term,
    /// The command to execute once it is committed.
    pub command: Command<A>,
}

/// The content of an entry.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(bound = "")]
pub enum Command<A: Application = KeyValues> {
    /// No effect. A leader appends it when its term starts (§8).
    NoOp,
    /// An operation on the store.
    Apply {
        /// Identifies the command, so that it takes effect once (§8).
        request_id: RequestId,
        /// The operation that the application executes once the entry is committed.
        operation: A::Operation,
    },
    /// The membership from this entry on, committed or not (§6; thesis §4.1).
    Members(Membership),
}

impl<A: Application> Entry<A> {
    /// Returns an upper bound on the [encoded](quorate_machine::encoding) size of the entry, in
    /// bytes. The numbers allow for the names of fields and variants, and for the largest integers.
    pub fn bytes(&self) -> usize {
        match &self.command {
            Command::NoOp => 30,
            Command::Apply { operation, .. } => 100 + A::operation_bytes(operation),
            // Each of the three sets is a list of up to 64 ids.
            Command::Members(_) => 270,
        }
    }
}

impl Term {
    /// The next term. The last possible term has none, and is returned unchanged.
    pub(super) fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }

    /// The previous term, or 0 for term 0.
    pub(super) fn previous(self) -> Self {
        Self(self.0.saturating_sub(1))
    }
}

impl Index {
    /// The previous index, or 0 for index 0.
    pub(super) fn previous(self) -> Self {
        Self(self.0.saturating_sub(1))
    }

    /// The next index.
    #[must_use]
    pub fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }
}

/// The log of one node: the entries after `base`.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(bound = "")]
pub struct Log<A: Application = KeyValues> {
    /// The last compacted entry.
    base: Position,
    entries: Seq<Entry<A>>,
}

impl<A: Application> Log<A> {
    /// The position of the last entry.
    pub fn last(&self) -> Position {
        let term = self.entries.last().map_or(self.base.term, |last| last.term);
        let index = Index(self.base.index.0.saturating_add(self.entries.len() as u64));
        Position { term, index }
    }

    /// Converts a log index to an offset in `entries`. Returns `None` for a compacted index.
    fn offset(&self, index: Index) -> Option<usize> {
        let before = index.0.checked_sub(self.base.index.0)?.checked_sub(1)?;
        usize::try_from(before).ok()
    }

    /// The entry at `index`, unless it is absent or compacted.
    pub fn get(&self, index: Index) -> Option<&Entry<A>> {
        self.entries.get(self.offset(index)?)
    }

    /// Returns the position of the entry at `index`. The log knows the positions of its entries and
    /// of its [base](Log::base), and no others.
    pub fn position(&self, index: Index) -> Option<Position> {
        if index == self.base.index {
            return Some(self.base);
        }
        let term = self.get(index)?.term;
        Some(Position { term, index })
    }

    /// True if the log has this entry, and so all entries before it.
    pub fn contains(&self, position: Position) -> bool {
        self.position(position.index) == Some(position)
    }

    /// Compares the log after the index `previous` with `entries`. Returns the last index up to
    /// which the two agree, and the rest of `entries`.
    pub(super) fn skip_shared<'e>(
        &self,
        previous: Index,
        mut entries: &'e [Entry<A>],
    ) -> (Index, &'e [Entry<A>]) {
        let mut last_shared = previous;
        while let [entry, rest @ ..] = entries
            && let Some(present) = self.get(last_shared.next())
            && present.term == entry.term
        {
            last_shared = last_shared.next();
            entries = rest;
        }
        (last_shared, entries)
    }

    /// Returns the position of the last compacted entry. The log holds the entries after it.
    pub fn base(&self) -> Position {
        self.base
    }

    /// At most `limit` entries after `index`.
    pub fn after(&self, index: Index, limit: u32) -> Vec<Entry<A>> {
        self.batch(index, limit, u32::MAX)
    }

    /// Returns at most `limit` entries after `index`, with a total size of at most `bytes_max`
    /// bytes. The first entry is returned even if it exceeds that size.
    pub(super) fn batch(&self, index: Index, limit: u32, bytes_max: u32) -> Vec<Entry<A>> {
        let mut bytes = 0;
        let mut batch = Vec::new();
        for entry in self.entries_after(index).take(limit as usize) {
            bytes += entry.bytes();
            if bytes >= bytes_max as usize && !batch.is_empty() {
                break;
            }
            batch.push(entry.clone());
        }
        batch
    }

    /// The entries after `index`, or none if the first of them is compacted.
    pub(super) fn entries_after(&self, index: Index) -> impl Iterator<Item = &Entry<A>> {
        let offset = self.offset(index.next());
        offset
            .into_iter()
            .flat_map(|offset| self.entries.suffix(offset))
    }

    /// All entries, in order.
    pub fn entries(&self) -> impl Iterator<Item = &Entry<A>> {
        self.entries.iter()
    }

    /// The index of the first entry of `term`, if there is one. Binary search: terms never decrease
    /// along a log.
    pub(crate) fn first_of(&self, term: Term) -> Option<Index> {
        let mut from = 0;
        let mut to = self.entries.len();
        while from < to {
            let middle = from + (to - from) / 2;
            if self.entries.get(middle)?.term < term {
                from = middle + 1;
            } else {
                to = middle;
            }
        }
        let found = self.entries.get(from)?.term == term;
        found.then(|| Index(self.base.index.0 + 1 + from as u64))
    }

    /// The latest membership among the entries up to `index`.
    pub fn members_at(&self, index: Index) -> Option<CurrentMembership> {
        self.members_between(self.base.index, index)
    }

    /// The latest membership among the entries after `previous`, up to `index`.
    pub(super) fn members_between(
        &self,
        previous: Index,
        index: Index,
    ) -> Option<CurrentMembership> {
        let start = self.offset(previous.next()).unwrap_or_default();
        let end = self.offset(index.next()).unwrap_or_default();
        let last = end.min(self.entries.len());
        (start..last).rev().find_map(|offset| {
            let index = Index(self.base.index.0 + 1 + offset as u64);
            match &self.entries.get(offset)?.command {
                Command::Members(membership) => Some(CurrentMembership {
                    index,
                    membership: *membership,
                }),
                Command::NoOp | Command::Apply { .. } => None,
            }
        })
    }

    /// Appends an entry.
    pub fn push(&mut self, entry: Entry<A>) {
        self.entries.push(entry);
    }

    /// Drops everything after `index`.
    pub fn truncate(&mut self, index: Index) {
        let kept = index.0.saturating_sub(self.base.index.0);
        self.entries
            .truncate(usize::try_from(kept).unwrap_or(usize::MAX));
    }

    /// Drops all entries up to `position`. If the log does not contain that position, the log is
    /// too short or has diverged from the snapshot, and is dropped entirely (§7).
    pub fn compact(&mut self, position: Position) {
        if !self.contains(position) {
            self.entries = Seq::default();
        } else if let Some(count) = self.offset(position.index.next()) {
            self.entries.drop_front(count);
        }
        self.base = position;
    }

    /// Returns the lowest index to which the log can be compacted so that the remaining entries up
    /// to `end` take at most `bytes_max` bytes.
    pub(super) fn base_within(&self, end: Index, bytes_max: usize) -> Index {
        let mut base = end;
        let mut bytes = 0;
        while let Some(entry) = self.get(base) {
            bytes += entry.bytes();
            if bytes > bytes_max {
                break;
            }
            base = base.previous();
        }
        base
    }

    /// The last index up to which two logs with the same base are equal.
    pub(super) fn shared_with(&self, other: &Self) -> Index {
        let shared = self.entries.shared_prefix(&other.entries);
        Index(self.base.index.0 + shared as u64)
    }
}

// States and traces are read by people: `3@t1` is the entry at index 3, of term 1.

impl fmt::Debug for Term {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "t{}", self.0)
    }
}

impl fmt::Debug for Index {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

impl fmt::Debug for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}@{:?}", self.index, self.term)
    }
}

impl<A: Application> fmt::Debug for Command<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoOp => f.write_str("no-op"),
            Self::Apply {
                request_id,
                operation,
            } => write!(f, "{request_id:?} {operation:?}"),
            Self::Members(membership) => write!(f, "{membership:?}"),
        }
    }
}

impl<A: Application> fmt::Debug for Entry<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}@{:?}", self.command, self.term)
    }
}

impl<A: Application> fmt::Debug for Log<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.base != Position::default() {
            write!(f, "..{:?} ", self.base)?;
        }
        self.entries.fmt(f)
    }
}
