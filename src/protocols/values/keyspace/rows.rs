//! The rows of a keyspace, and the compact form in which they are kept.
//!
//! An entry of a [`FastMap`] takes about 100 bytes besides its content, which is more than a
//! typical key and value. So once the map has grown, short rows are *packed*: adjacent rows share a
//! *page*, which is one entry of the map. Any other row is *loose*: it is an entry of its own, so a
//! long value is shared with the log and with replies, and never copied.
//!
//! Journals, snapshots and state transfers carry the entries of the map unchanged. The division
//! into pages depends on the order of the writes, which is the same at all replicas.

use alloc::vec::Vec;
use core::hash::{Hash, Hasher};
use core::iter;
use core::ops::{Deref, Range};

use quorate_machine::FastMap;

use crate::bytes::Bytes;

/// The first byte of every row of a [`Table`]. This byte never occurs in UTF-8 text, so text keys
/// need no escaping.
pub(super) const ESCAPE: u8 = 0xff;
/// The prefix of every page's name, which sorts after every row. The rest of the name is an upper
/// bound on the rows in the page.
const PAGE: [u8; 2] = [ESCAPE, 0xff];
/// The overhead that is charged for each row besides its content, in bytes.
pub(super) const ROW_BYTES: u64 = 16;

/// The kinds of rows other than plain keys. Such a row begins with [`ESCAPE`], followed by the
/// table's number as one byte. Numbers in rows are big-endian, so that they sort numerically.
#[derive(Clone, Copy)]
pub(super) enum Table {
    /// The values of keys that begin with [`ESCAPE`].
    Escaped,
    /// The deadline of each key that has one.
    Deadlines,
    /// An index of the deadlines, sorted by time and then by key.
    ByDeadline,
    /// For each watched key, the number of its latest watch. The key's stamp, which is the number
    /// of its first watch since it was last written, follows that number if the two differ.
    Stamps,
    /// An index of the watched keys, sorted by the number of their latest watch.
    ByStamp,
    /// One row: the number of the last watch.
    LastWatch,
    /// The size of each long reply that a session remembers, by moment and client.
    Replies,
    /// One row: the quota, unless it is the default.
    Quota,
    /// One row, while expired keys wait for their removal: see [`Backlog`](super::Backlog).
    Backlog,
}

impl Table {
    pub(super) fn row(self, key: &[u8]) -> Bytes {
        Bytes::concat(&[&[ESCAPE, self as u8], key])
    }

    /// The rows of this table from `first` on.
    pub(super) fn rows_from(self, first: &[u8]) -> Range<Bytes> {
        self.row(first)..Bytes::from(&[ESCAPE, self as u8 + 1])
    }

    pub(super) fn has(self, row: &[u8]) -> bool {
        row.starts_with(&[ESCAPE, self as u8])
    }
}

/// Splits a big-endian `u64` off the front of `bytes`.
pub(super) fn split_number(bytes: &[u8]) -> Option<(u64, &[u8])> {
    bytes
        .split_first_chunk()
        .map(|(number, rest)| (u64::from_be_bytes(*number), rest))
}

/// The thresholds for packing rows into pages. They affect memory and speed, but never a reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Packing {
    /// Short rows are packed only once the map has this many entries. A smaller keyspace gains
    /// nothing from packing, and is easier to read in a trace without it.
    pub entries_min: usize,
    /// The size above which a page is split, in bytes. A write that changes the length of a
    /// page copies it.
    pub page_bytes_max: usize,
}

/// The counts and total sizes of the rows, by their purpose.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Totals {
    pub(super) keys: u64,
    pub(super) key_bytes: u64,
    pub(super) deadline_bytes: u64,
    pub(super) watches: u64,
    pub(super) watch_bytes: u64,
    pub(super) reply_bytes: u64,
}

/// Addition or subtraction. Both wrap, because the rows of a damaged snapshot may hold any number.
type Change = fn(u64, u64) -> u64;

impl Totals {
    fn change(&mut self, row: &[u8], value: &[u8], change: Change) {
        let bytes = ROW_BYTES + (row.len() + value.len()) as u64;
        if row.first() != Some(&ESCAPE) || Table::Escaped.has(row) {
            self.keys = change(self.keys, 1);
            self.key_bytes = change(self.key_bytes, bytes);
        } else if Table::Deadlines.has(row) || Table::ByDeadline.has(row) {
            self.deadline_bytes = change(self.deadline_bytes, bytes);
        } else if Table::Stamps.has(row) || Table::ByStamp.has(row) {
            self.watches = change(self.watches, Table::Stamps.has(row).into());
            self.watch_bytes = change(self.watch_bytes, bytes);
        } else if Table::Replies.has(row) {
            let size = split_number(value).map_or(0, |(size, _)| size);
            self.reply_bytes = change(self.reply_bytes, size);
        }
    }

    /// Like [`Totals::change`], but for all rows in one entry of the map.
    fn change_entry(&mut self, name: &[u8], content: &[u8], change: Change) {
        if name.starts_with(&PAGE) {
            unpack(content).for_each(|(row, value)| self.change(row, value, change));
        } else {
            self.change(name, content, change);
        }
    }
}

/// The value of a row.
#[derive(Clone, Copy)]
pub(super) enum Value<'a> {
    Loose(&'a Bytes),
    Packed(&'a [u8]),
}

impl Value<'_> {
    pub(super) fn to_bytes(self) -> Bytes {
        match self {
            Self::Loose(value) => value.clone(),
            Self::Packed(value) => value.into(),
        }
    }
}

impl Deref for Value<'_> {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match self {
            Self::Loose(value) => value,
            Self::Packed(value) => value,
        }
    }
}

/// Encodes a row for a page: one byte for each of the two lengths, then the row, then its value.
/// Returns `None` if the row or the value is longer than 255 bytes.
fn pack(row: &[u8], value: &[u8]) -> Option<Vec<u8>> {
    let lengths = [row.len().try_into().ok()?, value.len().try_into().ok()?];
    Some([&lengths, row, value].concat())
}

fn packed_len((row, value): (&[u8], &[u8])) -> usize {
    2 + row.len() + value.len()
}

/// The rows of a page with their values, in order.
fn unpack(mut page: &[u8]) -> impl Iterator<Item = (&[u8], &[u8])> {
    iter::from_fn(move || {
        let ([row_len, value_len], rest) = page.split_first_chunk()?;
        let (row, rest) = rest.split_at_checked((*row_len).into())?;
        let (value, rest) = rest.split_at_checked((*value_len).into())?;
        page = rest;
        Some((row, value))
    })
}

/// Searches a page for `row`. Returns the offset at which the row is or would be inserted, and its
/// value if it is present.
fn seek<'a>(page: &'a [u8], row: &[u8]) -> (usize, Option<&'a [u8]>) {
    let mut offset = 0;
    for (other, value) in unpack(page) {
        if row <= other {
            return (offset, (row == other).then_some(value));
        }
        offset += packed_len((other, value));
    }
    (offset, None)
}

fn page_name(bound: &[u8]) -> Bytes {
    Bytes::concat(&[&PAGE, bound])
}

/// An ordered map from rows to values. Each row is either loose or in one page.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Rows {
    entries: FastMap<Bytes, Bytes>,
    /// A cache, which is derived from `entries`.
    totals: Totals,
}

impl Hash for Rows {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.entries.hash(state);
    }
}

impl From<FastMap<Bytes, Bytes>> for Rows {
    fn from(entries: FastMap<Bytes, Bytes>) -> Self {
        let mut totals = Totals::default();
        for (name, content) in &entries {
            totals.change_entry(name, content, u64::wrapping_add);
        }
        Self { entries, totals }
    }
}

impl Rows {
    /// Builds the pages of rows that come in increasing order, without copying any page twice.
    pub(super) fn from_sorted<'a>(
        rows: impl Iterator<Item = (&'a [u8], Value<'a>)>,
        packing: Packing,
    ) -> Self {
        let mut entries = FastMap::new();
        let mut page = Vec::new();
        for (row, value) in rows {
            match pack(row, &value).filter(|_| packing.entries_min <= entries.len()) {
                Some(packed) => page.extend(packed),
                None => drop(entries.insert(row.into(), value.to_bytes())),
            }
            if page.len() > packing.page_bytes_max / 2 {
                entries.insert(page_name(row), Bytes::from(&page));
                page.clear();
            }
        }
        if !page.is_empty() {
            entries.insert(page_name(&PAGE), Bytes::from(&page));
        }
        entries.into()
    }

    pub(super) fn entries(&self) -> &FastMap<Bytes, Bytes> {
        &self.entries
    }

    pub(super) fn totals(&self) -> &Totals {
        &self.totals
    }

    /// Sets or removes an entry of the map: a loose row, or a whole page.
    pub(super) fn set_entry(&mut self, name: &Bytes, content: Option<Bytes>) {
        let old = match content {
            Some(content) => {
                self.totals.change_entry(name, &content, u64::wrapping_add);
                self.entries.insert(name.clone(), content)
            }
            None => self.entries.remove(name),
        };
        if let Some(old) = old {
            self.totals.change_entry(name, &old, u64::wrapping_sub);
        }
    }

    pub(super) fn get(&self, row: &Bytes) -> Option<Value<'_>> {
        // In a large keyspace most rows are packed, so the page is searched first.
        let page = self.entries.first_from(&page_name(row));
        match page.and_then(|(_, page)| seek(page, row).1) {
            Some(value) => Some(Value::Packed(value)),
            None => self.entries.get(row).map(Value::Loose),
        }
    }

    /// The number with which the value of a row begins.
    pub(super) fn number(&self, row: &Bytes) -> Option<u64> {
        Some(split_number(&self.get(row)?)?.0)
    }

    /// The rows in a range with their values, in order.
    pub(super) fn range(
        &self,
        rows: Range<Bytes>,
    ) -> impl Iterator<Item = (&[u8], Value<'_>)> + use<'_> {
        let mut loose = self.entries.range(rows.clone()).peekable();
        let pages = self.entries.range(page_name(&rows.start)..);
        let Range { start, end } = rows;
        let mut packed = pages
            .flat_map(|(_, page)| unpack(page))
            .skip_while(move |(row, _)| **row < *start)
            .take_while(move |(row, _)| **row < *end)
            .peekable();
        iter::from_fn(move || {
            let next_loose = loose.peek().map(|(row, _)| &row[..]);
            match packed.next_if(|(row, _)| next_loose.is_none_or(|other| *row < other)) {
                Some((row, value)) => Some((row, Value::Packed(value))),
                None => loose
                    .next()
                    .map(|(row, value)| (&row[..], Value::Loose(value))),
            }
        })
    }

    /// Sets or removes a row.
    pub(super) fn set(&mut self, row: &Bytes, value: Option<Bytes>, packing: Packing) {
        let packs = packing.entries_min <= self.entries.len();
        let packed = value.as_ref().filter(|_| packs);
        let packed = packed.and_then(|value| pack(row, value));
        let was_packed = self.set_packed(row, packed.as_deref().unwrap_or_default(), packing);
        // The row may move between a page and an entry of its own.
        let loose = value.filter(|_| packed.is_none());
        if loose.is_some() || !was_packed {
            self.set_entry(row, loose);
        }
    }

    /// Replaces a row in its page by `packed`, which is empty to remove the row. Returns true if
    /// the page had the row.
    fn set_packed(&mut self, row: &[u8], packed: &[u8], packing: Packing) -> bool {
        let found = self.entries.first_from(&page_name(row));
        let page = found.map_or(&[][..], |(_, page)| page);
        let (start, old) = seek(page, row);
        let was_packed = old.is_some();
        if !was_packed && packed.is_empty() {
            return false;
        }
        let mut end = start;
        if let Some(old) = old {
            end += packed_len((row, old));
            self.totals.change(row, old, u64::wrapping_sub);
        }
        for (row, value) in unpack(packed) {
            self.totals.change(row, value, u64::wrapping_add);
        }
        // Every row sorts below the bound `PAGE`, so a page with that bound takes all rows after
        // the last page.
        let name = found.map_or_else(|| page_name(&PAGE), |(name, _)| name.clone());
        if end - start != packed.len() {
            let page = Bytes::concat(&[&page[..start], packed, &page[end..]]);
            self.store_page(name, page, packing);
        } else if let Some(page) = self.entries.get_mut(&name) {
            page.make_mut()[start..end].copy_from_slice(packed);
        }
        was_packed
    }

    /// Stores a changed page. A page that is too long is split, and a short page is merged with the
    /// next one.
    fn store_page(&mut self, mut name: Bytes, mut page: Bytes, packing: Packing) {
        if page.is_empty() {
            self.entries.remove(&name);
            return;
        }
        if page.len() < packing.page_bytes_max / 4
            && let after = Bytes::concat(&[&name, &[0]])
            && let Some((next_name, next)) = self.entries.first_from(&after)
        {
            page = Bytes::concat(&[&page, next]);
            let joined = core::mem::replace(&mut name, next_name.clone());
            self.entries.remove(&joined);
        }
        if page.len() > packing.page_bytes_max {
            let ends = unpack(&page).scan(0, |end, (row, value)| {
                *end += packed_len((row, value));
                Some((row, *end))
            });
            let cuts = ends.filter(|(_, end)| *end < page.len());
            if let Some((row, end)) = cuts.min_by_key(|(_, end)| end.abs_diff(page.len() / 2)) {
                self.entries.insert(page_name(row), page[..end].into());
                page = page[end..].into();
            }
        }
        self.entries.insert(name, page);
    }
}
