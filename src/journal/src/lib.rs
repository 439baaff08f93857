//! The write-ahead log that keeps the [durable state](quorate_machine::Durable) of a node.
//!
//! ```
//! use quorate_journal::{Directory, Identity, Journal, Start};
//! use quorate_machine::{Durable, NodeId};
//!
//! quorate_machine::state! {
//!     #[derive(Default)]
//!     struct Ballot { term: u64 }
//! }
//!
//! # let directory = tempfile::tempdir()?;
//! # let path = directory.path();
//! let identity = Identity {
//!     cluster: 1,
//!     protocol: "election".into(),
//!     parameters_digest: 0,
//!     node: NodeId(0),
//! };
//! let open = |start| {
//!     let directory = Directory::lock(path, start)?;
//!     Journal::<Ballot>::open(Box::new(directory), &identity, start)
//! };
//!
//! let (mut journal, old) = open(Start::Bootstrap)?;
//! let new = Ballot { term: 7 };
//! journal.commit(&new.changes_since(&old), &new)?;
//! journal.close()?;
//! drop(journal);
//!
//! let (_journal, recovered) = open(Start::Recover)?;
//! assert_eq!(recovered, new);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! # Snapshots and segments
//!
//! A journal consists of a *snapshot*, which holds the state after some commit, and *segments*,
//! which hold one record for each later commit. A new node has no snapshot.
//!
//! When the segments have outgrown the snapshot, a new segment begins, and the state before it is
//! written as the next snapshot, in the background. Meanwhile, commits continue in the new segment.
//! Once the snapshot is durable, all older files are removed: `snapshot.3` replaces all files
//! before `journal.3`. So the files stay below about six times the size of a snapshot, plus a few
//! MiB. No snapshot is begun while the state [needs](Durable::needs_journal) the segments.
//!
//! A crash may tear the last record, which was never acknowledged. Recovery cuts that record off.
//! Any other fault may have destroyed acknowledged changes, so the journal is refused and left as
//! it is. `format.rs` gives the layout of the files, and explains how the two are told apart.
//! After [`Journal::close`], no record counts as torn until there is another commit.
//!
//! A commit fails if the files were moved, removed or replaced while the journal is open, because
//! the next start would not find it.
//!
//! A directory is of one moment. If an older copy was written over it, so that files of both are
//! left, recovery gives the state of that copy, or refuses the journal.
//!
//! # Notes
//!
//! The host of a machine can keep a few [notes](Journal::set_note) of its own beside the state, in
//! the same commits. So no restore can bring back the one without the other.
//!
//! # Edited types
//!
//! Changes are stored [by name](quorate_machine::encoding), so the next release of a program may
//! edit its types. If a stored change no longer fits, the journal is refused, and the error names
//! the part.
//!
//! There is no change for a field that still has its default, and the next release may have another
//! default. So a journal, and each snapshot, begins with the default value itself. If the program's
//! default differs from the stored one, the first commit writes the whole state anew. So it does
//! if a key of a `Map` is stored under [another name](quorate_machine::encoding::Spellings).
//!
//! # Memory
//!
//! The journal holds at most two records in memory. Each is a commit, or about 256 KiB of a
//! snapshot. A change is never split, and has at most 4 GiB. While it is encoded or decoded, it is
//! in memory about three times, because the encoding checks its own result.
//!
//! # Platforms
//!
//! A [`Directory`] needs Unix, and is tested only on Linux. It opens the directory as a file to
//! flush it, which fails on Windows.

mod block_reader;
mod directory;
mod error;
mod format;
mod recovery;
mod snapshot;
mod storage;
mod writer;

use std::fmt;
use std::marker::PhantomData;

use quorate_machine::encoding::{Spellings, Undecodable, encode};
use quorate_machine::{Codec, Durable, NodeId};

pub use directory::Directory;
pub use error::{JournalError, Problem};
pub use storage::{FileName, Fill, ReadSeek, Storage};

use recovery::Stored;
use snapshot::WholeState;
use writer::Writer;

/// The version of the layout of the files that are written, and the oldest one that is read.
const FORMAT_VERSION: u32 = 7;
const FORMAT_VERSION_MIN: u32 = 6;

/// The owner of a journal. A journal is refused unless all four labels match.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The id of the cluster.
    pub cluster: u64,
    /// The name of the protocol. Only its first 255 bytes are stored and compared.
    pub protocol: String,
    /// A checksum of the parameters on which all members must agree, such as the quorum sizes.
    pub parameters_digest: u32,
    /// The node that writes the journal.
    pub node: NodeId,
}

/// Whether a node has run before. The journal cannot infer that from an empty disk: a node that has
/// lost its disk would come back without the votes and writes that it has acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Start {
    /// The node has run before, so its journal must exist.
    Recover,
    /// The node has never run, so its journal must not exist.
    Bootstrap,
}

/// The counters of a journal, which begin at 0 when it is opened, and its present size.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Statistics {
    /// The commits that were written.
    pub commits: u64,
    /// The present length of the segments, without the zeros that are written ahead of the records.
    /// It falls when a snapshot is complete.
    pub bytes: u64,
    /// The snapshots that were written.
    pub snapshots: u64,
    /// The snapshots that could not be written.
    pub failed_snapshots: u64,
}

/// An open journal of the state `D`.
///
/// Dropping it drops its storage. A [`Directory`] then waits for a running snapshot, and releases
/// its lock.
pub struct Journal<D> {
    /// All that does not depend on `D`, and so is compiled only once.
    writer: Writer,
    codec: Codec,
    state: PhantomData<fn(D) -> D>,
}

impl<D: Durable> Journal<D> {
    /// Creates or recovers the journal in `storage`, and returns it with the state that it holds.
    ///
    /// # Errors
    ///
    /// With [`Start::Bootstrap`], if there is a journal already. With [`Start::Recover`], if the
    /// journal is missing, belongs to another node, is damaged, or does not fit `D`. Its files are
    /// then left unchanged.
    pub fn open(
        storage: Box<dyn Storage>,
        identity: &Identity,
        start: Start,
    ) -> Result<(Self, D), JournalError> {
        let mut state = D::default();
        let default = encode(&state);
        let mut apply =
            |stored: Stored<'_>, spellings: &mut Spellings| -> Result<(), Undecodable> {
                match stored {
                    Stored::Default(bytes) => state = spellings.decode_default(bytes)?,
                    Stored::Change(bytes) => state.apply(spellings.decode_change(bytes)?),
                }
                Ok(())
            };
        let journal = Self {
            writer: Writer::open(storage, identity, start, default, &mut apply)?,
            codec: Codec::Checked,
            state: PhantomData,
        };
        Ok((journal, state))
    }

    /// Makes `changes` durable atomically: after a crash either all or none of them are there.
    /// Without changes, there is nothing to flush.
    ///
    /// `state` is the state after `changes`. A snapshot of it is begun when one is due.
    ///
    /// # Errors
    ///
    /// If a change cannot be encoded, in which case nothing is written, or if the changes may not
    /// be durable. The node must then stop, and all later commits fail.
    pub fn commit(&mut self, changes: &[D::Change], state: &D) -> Result<(), JournalError> {
        let codec = self.codec;
        let can_compact = !state.needs_journal();
        let is_replaced =
            can_compact && changes.iter().any(D::is_bulky) && self.writer.replace_all();
        let changes = if is_replaced { &[] } else { changes };
        let mut encoded = changes.iter().map(|change| codec.encode(change));
        let whole = || can_compact.then(|| whole_state(state.clone(), codec));
        self.writer.commit(&mut encoded, &whole)
    }

    /// Adds a note to the next commit, which is then written even if it has no changes. The note
    /// replaces any other with this key, which has at most 255 bytes.
    pub fn set_note(&mut self, key: &[u8], value: Vec<u8>) {
        self.writer.set_note(key, value);
    }

    /// The value of each note.
    pub fn notes(&self) -> impl Iterator<Item = &[u8]> {
        self.writer.notes()
    }

    /// Checks that the journal's files are still in their place, as each flush does.
    ///
    /// # Errors
    ///
    /// If they were moved, removed or replaced. The node must then stop.
    pub fn check(&self) -> Result<(), JournalError> {
        self.writer.check()
    }

    /// Sets the checks with which changes are encoded, which are all of them at first.
    pub fn set_codec(&mut self, codec: Codec) {
        self.codec = codec;
    }

    /// Records that all commits so far are complete, for a node that stops cleanly. Recovery then
    /// refuses the journal if any of them is missing, even one that looks like a torn write.
    ///
    /// # Errors
    ///
    /// If a commit has failed, or if the record may not be durable. That loses no commit.
    pub fn close(&mut self) -> Result<(), JournalError> {
        self.writer.close()
    }

    /// Sets the least length of the segments at which a snapshot is due, which is 1 MiB at first.
    /// Four times the length of the last snapshot is added to it. A tiny value lets a simulation
    /// compact often; on a real disk it would cost four more flushes every few commits.
    pub fn set_growth(&mut self, bytes: u64) {
        self.writer.set_growth(bytes);
    }

    /// Returns the journal's counters.
    pub fn statistics(&self) -> Statistics {
        self.writer.statistics()
    }
}

impl<D> fmt::Debug for Journal<D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Journal")
            .field("path", &self.writer.path())
            .field("codec", &self.codec)
            .field("statistics", &self.writer.statistics())
            .finish()
    }
}

fn whole_state<D: Durable>(state: D, codec: Codec) -> WholeState {
    Box::new(move |write| {
        let mut written = write(encode(&D::default())?);
        state.into_changes(&mut |change| {
            if written.is_ok() {
                let encoded = codec.encode(&change);
                drop(change);
                written = encoded.map_err(Problem::from).and_then(&mut *write);
            }
        });
        written
    })
}
