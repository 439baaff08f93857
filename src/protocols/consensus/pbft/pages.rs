//! The state at a checkpoint, divided into pages that each fit into a message.
//!
//! Each page contains the digest of the next, so the digest of the first page is that of the whole
//! state. A checkpoint signs that digest, and `transfer.rs` sends the pages, whole or as patches.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::keys::{Digest, Keys};
use super::service::Service;
use super::statements::{Checkpoint, Entry, Page, Patch, Piece, Sequence, Start};
use quorate_values::bytes::Bytes;

/// The state at a checkpoint, divided into pages.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Snapshot {
    /// The values and client sessions after the checkpoint's sequence number was executed.
    pub service: Service,
    /// The start and the digest of each page.
    pub pages: Vec<(Start, Digest)>,
}

impl Service {
    /// Returns all entries from `start` on, in their order.
    fn entries_from(&self, start: &Start) -> impl Iterator<Item = Entry> + use<'_> {
        let (values, sessions) = match start {
            Start::Value(key) => (
                Some(self.values.rows().range(key.clone()..)),
                self.sessions.range(..),
            ),
            Start::Session(client) => (None, self.sessions.range(*client..)),
        };
        let values = values.into_iter().flatten();
        let values = values.map(|(key, value)| Entry::Value(key.clone(), value.clone()));
        let sessions = sessions.map(|(client, last)| Entry::Session(*client, last.clone()));
        values.chain(sessions)
    }

    /// Returns the entries of the page that begins at `start`, and the start of the next page if
    /// there is one. The entries take at most `bytes_max` bytes, except that a page always takes
    /// its first entry.
    pub fn entries(&self, start: &Start, bytes_max: usize) -> (Vec<Entry>, Option<Start>) {
        let mut bytes = 0;
        let mut entries = Vec::new();
        for entry in self.entries_from(start) {
            bytes += entry.bytes();
            if bytes > bytes_max && !entries.is_empty() {
                return (entries, Some(entry.start()));
            }
            entries.push(entry);
        }
        (entries, None)
    }

    /// Adds the content of a page.
    pub(super) fn add(&mut self, page: Page) {
        self.executed = page.executed;
        self.sessions.forget(page.forgotten);
        for entry in page.entries {
            match entry {
                Entry::Value(key, value) => self.values.restore_row(&key, Some(value)),
                Entry::Session(client, last) => self.sessions.insert(client, last),
            }
        }
    }
}

impl Snapshot {
    /// Divides a state into pages. Digests are computed from the last page to the first, because
    /// each page contains the digest of the next page.
    pub fn of(keys: &impl Keys, service: Service, page_bytes_max: usize) -> Self {
        let mut cut = Vec::new();
        let mut next = Some(Start::Value(Bytes::default()));
        while let Some(start) = next {
            let (entries, after) = service.entries(&start, page_bytes_max);
            debug_assert!(
                after.as_ref().is_none_or(|after| *after > start),
                "each page takes an entry, so this loop ends"
            );
            cut.push((start, entries));
            next = after;
        }
        let mut rest = None;
        let mut pages = Vec::with_capacity(cut.len());
        for (start, entries) in cut.into_iter().rev() {
            let page = Page {
                executed: service.executed,
                forgotten: service.sessions.forgotten(),
                entries,
                rest,
            };
            let digest = keys.digest(&page);
            pages.push((start, digest));
            rest = Some(digest);
        }
        pages.reverse();
        Self { service, pages }
    }

    /// The checkpoint that a replica with this state signs.
    pub fn checkpoint(&self) -> Checkpoint {
        let first = self.pages.first();
        Checkpoint {
            sequence: self.service.executed,
            digest: first.map_or(Digest([0; 32]), |(_, digest)| *digest),
        }
    }

    /// The page at `index`, if it exists. `page_bytes_max` must be that of [`Snapshot::of`].
    pub fn page(&self, index: u64, page_bytes_max: usize) -> Option<Page> {
        let index = usize::try_from(index).ok()?;
        let (start, _) = self.pages.get(index)?;
        let (entries, _) = self.service.entries(start, page_bytes_max);
        Some(Page {
            executed: self.service.executed,
            forgotten: self.service.sessions.forgotten(),
            entries,
            rest: self.pages.get(index + 1).map(|(_, digest)| *digest),
        })
    }

    /// Describes a page of a later state to a replica that has this state.
    pub(super) fn patch(&self, page: Page) -> Patch {
        let first = page.entries.first().map(Entry::start);
        let known = first.iter().flat_map(|it| self.service.entries_from(it));
        let mut known = known.peekable();
        let mut pieces = Vec::new();
        for entry in page.entries {
            let start = entry.start();
            let mut is_adjacent = true;
            while known.next_if(|old| old.start() < start).is_some() {
                is_adjacent = false;
            }
            if known.next_if_eq(&entry).is_none() {
                pieces.push(Piece::New(entry));
            } else if is_adjacent && let Some(Piece::Kept(_, count)) = pieces.last_mut() {
                *count += 1;
            } else {
                pieces.push(Piece::Kept(start, 1));
            }
        }
        Patch {
            forgotten: page.forgotten,
            pieces,
            rest: page.rest,
        }
    }

    /// Returns the page that `patch` describes, of the state after `executed`. Returns `None` if
    /// the entries do not fit into a page. The caller must verify the page's digest.
    pub(super) fn apply(&self, patch: Patch, executed: Sequence, bytes_max: usize) -> Option<Page> {
        let mut entries = Vec::new();
        let mut bytes = 0;
        let mut add = |entry: Entry| {
            bytes += entry.bytes();
            (bytes <= bytes_max || entries.is_empty()).then(|| entries.push(entry))
        };
        for piece in patch.pieces {
            match piece {
                Piece::New(entry) => add(entry)?,
                Piece::Kept(start, count) => {
                    let kept = self.service.entries_from(&start);
                    kept.take(count as usize).try_for_each(&mut add)?;
                }
            }
        }
        Some(Page {
            executed,
            forgotten: patch.forgotten,
            entries,
            rest: patch.rest,
        })
    }
}

/// An upper bound on the size of the numbers and length prefixes of an entry or a patch, in bytes.
const NUMBERS: usize = 64;

impl Page {
    /// Returns an upper bound on the encoded size of the entries, in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.entries.iter().map(Entry::bytes).sum()
    }
}

impl Patch {
    /// Returns an upper bound on the encoded size of the patch, in bytes.
    pub(super) fn bytes(&self) -> usize {
        let pieces = self.pieces.iter().map(|piece| match piece {
            Piece::New(entry) => entry.bytes(),
            Piece::Kept(Start::Value(key), _) => NUMBERS + key.len(),
            Piece::Kept(Start::Session(_), _) => NUMBERS,
        });
        NUMBERS + pieces.sum::<usize>()
    }
}

impl Entry {
    /// The position of the entry in a state.
    fn start(&self) -> Start {
        match self {
            Self::Value(key, _) => Start::Value(key.clone()),
            Self::Session(client, _) => Start::Session(*client),
        }
    }

    /// Returns an upper bound on the encoded size of the entry, in bytes.
    fn bytes(&self) -> usize {
        let chosen = match self {
            Self::Value(key, value) => key.len() + value.len(),
            Self::Session(_, last) => last.reply.bytes(),
        };
        NUMBERS + chosen
    }
}
