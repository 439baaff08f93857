//! The journal: the durable changes of a node, in order.
//!
//! A journal consists of a *snapshot*, which holds the state after some commit, and *segments*,
//! which hold one record for each later commit. A new node has no snapshot. Recovery applies all
//! records to an empty state.
//!
//! When the segments have outgrown the snapshot, a new segment begins, and the state before it is
//! written as the next snapshot. Meanwhile, commits continue in the new segment. Once the snapshot
//! is durable, all older files are removed.
//!
//! Snapshots and segments have the same format. `snapshot.3` replaces all files before `journal.3`.
//!
//! | header, bytes | content |
//! |---|---|
//! | 8 | `quorate` and a line feed |
//! | 4 | version of the format |
//! | 8, 8, 4 | cluster, node, digest of the cluster's parameters |
//! | 8 | count of commits before this file |
//! | 1, any | length of the protocol's name, and the name |
//! | up to 7 | zeros, to a multiple of 8 with the checksum |
//! | 4 | CRC-32 of all before it |
//!
//! | record, bytes | content |
//! |---|---|
//! | 4 | length of the changes |
//! | 8 | in a segment, the number of the commit; in a snapshot, the count of records that follow |
//! | 4 | CRC-32 of the changes and their padding |
//! | 4 | CRC-32 of the 16 bytes before it |
//! | any | the changes, in postcard |
//! | up to 7 | zeros, to a multiple of 8 |
//!
//! Numbers are little-endian. A segment is filled with zeros ahead of its last record, because
//! overwriting a file flushes several times faster than growing it.
//!
//! # Torn or damaged
//!
//! A crash during a write leaves some sectors of the last record written and others not, in any
//! order. That write was never acknowledged, so the record is cut off. Any other fault may have
//! destroyed acknowledged changes. The journal is then refused, because the node would come back
//! without state that others rely on. Faults in a segment before the last are always refused: the
//! next segment begins only after the last record is acknowledged.
//!
//! To tell a torn write from damage, records are *whitened*: each word of 8 bytes is XORed with a
//! number derived from its offset. A written word is then zero with a probability of 2^-64, so a
//! sector of zeros was never written. An invalid record counts as torn if both of these conditions
//! hold:
//!
//! - A sector in the invalid part of the record is all zeros.
//! - No valid record follows, as the next one is written only after this one is acknowledged.
//!
//! This relies on disks writing a sector of 512 bytes completely or not at all.
//!
//! A truncated or missing file is detected too. The zeros ahead of the last record are durable
//! before a record overwrites them, and at least one word of them always remains. So no crash makes
//! the last segment end within a record or right after one: such a file was cut short, and is
//! refused. The zeros of a segment are trimmed once it has a successor. If that successor is lost,
//! the segment therefore looks cut short, and is refused too.
//!
//! Files are written under another name, flushed and renamed, so no snapshot and no header is ever
//! torn.
//!
//! # Memory
//!
//! Files are read and written in blocks, and each change is applied as soon as it is decoded. Only
//! a commit of at most [`RECORD_BYTES_MAX`] is encoded in memory. A longer one, such as a snapshot
//! that the node has received, is written as the first record of a new segment. A record has at
//! most 4 GiB.
//!
//! A type that asks serde for borrowed strings (`deserialize_str`, `deserialize_bytes`) makes
//! recovery hold the rest of its record in memory. `String` and `deserialize_byte_buf` do not.

use std::fmt;

use crate::Identity;
use quorate_machine::{Durable, NodeId};
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};

mod directory;
mod flush;
mod format;
mod large_changes;
mod storage;
mod stream;

use directory::{Directory, make_directory, write_zeros};
pub use flush::{BATCHES_IN_FLIGHT_MAX, Flush, JournalStatistics, Writer};
use format::{
    Apply, HEADER_BYTES_MAX, VERSION, WORD_BYTES, check_header, encode_header, encode_record,
    measure, record_bytes, replay, restore, write_record,
};
use large_changes::LargeChanges;
pub use storage::{FileName, Fill, ReadSeek, Storage};
use stream::{Source, Window, blocks};

// Public only for the simulator, which runs group commit without a thread, and for
// `quorate salvage`, which reads a journal without changing it.
#[doc(hidden)]
pub use {
    directory::names,
    flush::{CommitQueue, Group, PendingBatch, write_group},
};

/// The least size of the segments at which a snapshot is due, in bytes. The actual threshold is
/// this plus four times the size of the last snapshot.
pub const GROWTH_BYTES_MIN: u64 = 1 << 20;
/// The longest record that is encoded in memory and appended to a segment, in bytes. A longer one
/// begins a new segment, which costs two more flushes but needs neither a buffer nor zeros.
pub const RECORD_BYTES_MAX: usize = 8 << 20;
/// The least and the greatest number of zero bytes that are written ahead of the last record.
/// Writing more at once would delay a commit.
const AHEAD_BYTES_MIN: u64 = 1 << 16;
const AHEAD_BYTES_MAX: u64 = 1 << 22;
/// The maximum number of changes in one record of a snapshot.
const CHANGES_MAX: usize = 4096;

/// The advice for a journal that is missing, incomplete or damaged.
const REPLACE: &str = "put the original back; with less than it acknowledged, the node must not \
    take part under its id";

/// An open journal. A journal in a directory is locked for as long as it is open.
#[derive(Debug)]
pub struct Journal {
    storage: Box<dyn Storage>,
    place: PathBuf,
    identity: Identity,
    /// The number of the segment that is being written.
    segment: u64,
    /// The end of the last record in that segment.
    end: u64,
    /// The length of that segment's file, including the zeros ahead.
    length: u64,
    commits: u64,
    /// Length of the earlier segments that no snapshot covers.
    earlier_bytes: u64,
    /// The part of `earlier_bytes` that the snapshot in progress will cover.
    covered_bytes: u64,
    snapshot_bytes: u64,
    growth_bytes: u64,
    snapshot_running: bool,
    /// The length of the segments when the last snapshot failed, or 0 if it succeeded. The next
    /// attempt waits until the segments have grown well beyond this length.
    failed_at_bytes: u64,
    failed: bool,
    record: Vec<u8>,
    /// `None` if the journal is not to warn of large changes, or has done so.
    large_changes: Option<LargeChanges>,
}

/// A journal that was opened, with its content.
#[derive(Debug)]
pub struct Recovered<D> {
    /// The journal, ready for further commits.
    pub journal: Journal,
    /// The state after all its records.
    pub durable: D,
    /// Bytes of a torn record that were cut off.
    pub torn_bytes: usize,
}

/// A snapshot that has yet to be written. It may be written on any thread, and the journal keeps
/// growing until then.
#[must_use = "the journal grows until one is written"]
#[derive(Debug)]
pub struct Snapshot<D> {
    storage: Box<dyn Storage>,
    place: PathBuf,
    identity: Identity,
    number: u64,
    commits: u64,
    durable: D,
}

/// The proof that a snapshot is durable.
#[must_use = "pass it to `Journal::snapshot_written`"]
#[derive(Debug)]
pub struct WrittenSnapshot {
    bytes: u64,
}

/// The reason why a journal cannot be used.
#[derive(Debug)]
pub struct JournalError {
    /// The directory, or the file in it.
    pub path: PathBuf,
    /// The reason why `path` cannot be used.
    pub problem: Problem,
}

/// The problem with a journal. If the problem is found while the journal is read, the files are
/// left unchanged.
#[derive(Debug)]
pub enum Problem {
    /// There is no journal, and the node was not started as a new one.
    Missing,
    /// One of the journal's files is missing.
    MissingFile,
    /// A new journal was to be created, but one exists already.
    Exists,
    /// Another process has the journal open.
    Locked,
    /// The file has another format.
    NotAJournal,
    /// The format is from an earlier version. Earlier formats cannot be read.
    OlderFormat,
    /// The format is from a later version.
    NewerFormat(u32),
    /// The journal belongs to another cluster.
    OtherCluster(u64),
    /// The journal belongs to another node.
    OtherNode(NodeId),
    /// The journal belongs to another protocol, or another version of its encoding.
    OtherProtocol(String),
    /// The journal was written with other members or quorum sizes.
    OtherParameters,
    /// The file is damaged.
    Damaged {
        /// Offset of the damage.
        offset: usize,
        /// Description of the damage.
        how: &'static str,
    },
    /// The journal cannot be read, created or locked.
    Unusable(io::Error),
    /// A write or flush failed. The journal holds all earlier commits, and perhaps this one.
    Unwritable(io::Error),
    /// An earlier write failed, so this one was not tried.
    Failed,
}

impl fmt::Display for JournalError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let path = self.path.display();
        match &self.problem {
            Problem::Missing => write!(
                f,
                "there is no journal in {path}: if this node never ran, start it once with \
                 `Start::Bootstrap`; if it did, {REPLACE}"
            ),
            Problem::MissingFile => {
                write!(f, "the file {path} of the journal is missing: {REPLACE}")
            }
            Problem::Exists => write!(
                f,
                "there is a journal in {path} already: start with `Start::Recover` to use it"
            ),
            Problem::Locked => write!(
                f,
                "the journal {path} is in use by another process: stop that one first"
            ),
            Problem::NotAJournal => write!(
                f,
                "{path} is no journal of quorate: give this node's own directory"
            ),
            Problem::OlderFormat => write!(
                f,
                "the journal {path} is of an earlier format, which this program does not read: \
                 run the older program that wrote it"
            ),
            Problem::NewerFormat(version) => write!(
                f,
                "the journal {path} has format {version} and this program knows {VERSION}: run the \
                 newer program that wrote it"
            ),
            Problem::OtherCluster(cluster) => self.is_of(f, "cluster", cluster),
            Problem::OtherNode(node) => self.is_of(f, "id", &node.0),
            Problem::OtherProtocol(protocol) => write!(
                f,
                "the journal {path} is of {protocol}, another protocol or encoding: give this \
                 node's own directory, or run the program that wrote it"
            ),
            Problem::OtherParameters => write!(
                f,
                "the journal {path} was written with other members or parameters of the protocol: \
                 set them back, for what was acknowledged under those may be missed under these"
            ),
            Problem::Damaged { offset, how } => write!(
                f,
                "the journal {path} is damaged at byte {offset} ({how}) and was left as it is: \
                 {REPLACE}"
            ),
            Problem::Unusable(error) => write!(f, "the journal {path} cannot be used: {error}"),
            Problem::Unwritable(error) => self.is_unwritable(f, error),
            Problem::Failed => write!(f, "an earlier write to the journal {path} failed"),
        }
    }
}

impl JournalError {
    fn is_of(
        &self,
        f: &mut fmt::Formatter<'_>,
        field: &str,
        theirs: &dyn fmt::Display,
    ) -> fmt::Result {
        write!(
            f,
            "the journal {} is of another node, whose {field} is {theirs}: give this node's own \
             directory",
            self.path.display()
        )
    }

    fn is_unwritable(&self, f: &mut fmt::Formatter<'_>, error: &io::Error) -> fmt::Result {
        let path = self.path.display();
        // ENFILE and EMFILE, which have no `ErrorKind`.
        if cfg!(unix) && matches!(error.raw_os_error(), Some(23 | 24)) {
            write!(
                f,
                "there is no file descriptor left for the journal {path} ({error}): raise `ulimit \
                 -n` and start again; nothing that was acknowledged is lost"
            )
        } else if error.kind() == ErrorKind::FileTooLarge {
            write!(
                f,
                "the journal {path} has reached the limit of a file's size ({error}): raise \
                 `ulimit -f` and start again; nothing that was acknowledged is lost"
            )
        } else if [ErrorKind::StorageFull, ErrorKind::QuotaExceeded].contains(&error.kind()) {
            write!(
                f,
                "the disk of the journal {path} is full ({error}): make room and start again; \
                 nothing that was acknowledged is lost"
            )
        } else {
            write!(
                f,
                "the journal {path} could not be written ({error}): see to the disk and start \
                 again; nothing was sent that rests on the failed write"
            )
        }
    }
}

impl std::error::Error for JournalError {}

impl Journal {
    /// Creates the journal of a new node, and its directory if needed.
    ///
    /// # Errors
    ///
    /// If there is a journal already, which is never changed, or if it cannot be written.
    pub fn create(directory: &Path, identity: &Identity) -> Result<Self, JournalError> {
        Self::create_on(make(directory)?, directory.into(), identity)
    }

    /// Opens the journal of a node that ran before, and recovers its state.
    ///
    /// # Errors
    ///
    /// If the journal is missing, belongs to another node, or is damaged. Its files are then left
    /// unchanged.
    pub fn open<D: Durable>(
        directory: &Path,
        identity: &Identity,
    ) -> Result<Recovered<D>, JournalError> {
        recovering(|apply| Self::recover_directory(directory, identity, apply))
    }

    fn recover_directory(
        directory: &Path,
        identity: &Identity,
        apply: Apply<'_>,
    ) -> Result<Recovered<()>, JournalError> {
        // This check comes before the lock, because locking creates a file, and a directory that
        // was named by mistake must be left unchanged.
        let names = names(directory).map_err(Problem::Unusable);
        if names.map_err(fails(directory))?.is_empty() {
            return Err(fails(directory)(Problem::Missing));
        }
        let storage = Directory::lock(directory).map_err(fails(directory))?;
        let opened = Self::recover(storage.share(), directory.into(), identity, apply)?;
        let taken = storage.take_over();
        taken.map_err(|error| fails(directory)(Problem::Unwritable(error)))?;
        Ok(opened)
    }

    /// Writes `durable`, the state of this journal, as a new journal in another directory.
    ///
    /// # Errors
    ///
    /// If the directory has a journal already, or the copy cannot be written.
    pub fn copy_to<D: Durable>(&self, directory: &Path, durable: &D) -> Result<(), JournalError> {
        let place = PathBuf::from(directory);
        let mut copy = Self::begin(make(directory)?, place, &self.identity, self.commits)?;
        copy.compact(durable)
    }
}

fn make(directory: &Path) -> Result<Box<dyn Storage>, JournalError> {
    let made = make_directory(directory).map_err(Problem::Unusable);
    let locked = made.and_then(|()| Directory::lock(directory));
    Ok(Box::new(locked.map_err(fails(directory))?))
}

fn fails(path: &Path) -> impl Fn(Problem) -> JournalError + use<> {
    let path = PathBuf::from(path);
    move |problem| JournalError {
        path: path.clone(),
        problem,
    }
}

/// Builds the durable state from the records that `recover` reads. All the rest of recovery is the
/// same for every type of state, and is compiled only once.
fn recovering<D: Durable>(
    recover: impl FnOnce(Apply<'_>) -> Result<Recovered<()>, JournalError>,
) -> Result<Recovered<D>, JournalError> {
    let mut durable = D::default();
    let recovered = recover(&mut |source, length| apply_record(source, length, &mut durable))?;
    Ok(Recovered {
        journal: recovered.journal,
        durable,
        torn_bytes: recovered.torn_bytes,
    })
}

fn apply_record<D: Durable>(source: Source<'_>, length: usize, durable: &mut D) -> Option<()> {
    stream::decode(source, length, |change| durable.apply(change))
}

/// The part of a journal read so far.
#[derive(Default)]
struct Found {
    commits: u64,
    snapshot_bytes: u64,
    /// Length of all segments but the last.
    earlier_bytes: u64,
    /// The end of the last valid record in the last segment.
    end: usize,
    /// The length of the torn record after `end`, or 0 if there is none.
    torn_bytes: usize,
    /// The length of the last segment's file.
    length: usize,
}

impl Found {
    /// Reads the file `name`, which must be the journal's next file, and applies its records.
    fn read(
        &mut self,
        storage: &dyn Storage,
        place: &Path,
        identity: &Identity,
        name: FileName,
        apply: Apply<'_>,
    ) -> Result<(), JournalError> {
        let fails = fails(&place.join(name.to_string()));
        let file = storage.read(name).and_then(Window::new).map_err(|error| {
            fails(if error.kind() == ErrorKind::NotFound {
                Problem::MissingFile
            } else {
                Problem::Unusable(error)
            })
        })?;
        self.take(file, identity, name, apply).map_err(fails)
    }

    fn take(
        &mut self,
        mut file: Window<'_>,
        identity: &Identity,
        name: FileName,
        apply: Apply<'_>,
    ) -> Result<(), Problem> {
        let header = file.read(0, HEADER_BYTES_MAX).map_err(Problem::Unusable)?;
        let (header_bytes, commits) = check_header(header, identity)?;
        if self.torn_bytes > 0 {
            return Err(damaged(0, "the segment before it ends in a torn record"));
        }
        match name {
            FileName::Snapshot(_) => {
                restore(&mut file, header_bytes, apply)?;
                self.commits = commits;
                self.snapshot_bytes = file.length() as u64;
            }
            FileName::Segment(_) => {
                if commits != self.commits {
                    return Err(damaged(0, "commits are missing before it"));
                }
                let replayed = replay(&mut file, header_bytes, commits, apply)?;
                self.commits = replayed.commits;
                self.earlier_bytes += self.end as u64;
                self.end = replayed.end;
                self.torn_bytes = replayed.torn_bytes;
                self.length = file.length();
            }
        }
        Ok(())
    }
}

impl Journal {
    /// Creates a journal in `storage`. Error messages name its directory as `place`.
    ///
    /// # Errors
    ///
    /// If there is a journal already, which is never changed, or if it cannot be written.
    pub fn create_on(
        storage: Box<dyn Storage>,
        place: PathBuf,
        identity: &Identity,
    ) -> Result<Self, JournalError> {
        Self::begin(storage, place, identity, 0)
    }

    /// Creates a journal whose commit count starts at `commits` instead of 0.
    fn begin(
        mut storage: Box<dyn Storage>,
        place: PathBuf,
        identity: &Identity,
        commits: u64,
    ) -> Result<Self, JournalError> {
        let names = storage.names().map_err(Problem::Unusable);
        if !names.map_err(fails(&place))?.is_empty() {
            return Err(fails(&place)(Problem::Exists));
        }
        let begun = begin_segment(&mut *storage, identity, 1, commits, &no_record);
        let extent = begun.map_err(|error| fails(&place)(Problem::Unwritable(error)))?;
        Ok(Self::at(storage, place, identity, 1, extent, commits))
    }

    /// Builds a `Journal` that continues in the segment with the number `segment`. That segment's
    /// last record ends at the offset `end`, and its file has `length` bytes.
    fn at(
        storage: Box<dyn Storage>,
        place: PathBuf,
        identity: &Identity,
        segment: u64,
        (end, length): (u64, u64),
        commits: u64,
    ) -> Self {
        Self {
            storage,
            place,
            identity: identity.clone(),
            segment,
            end,
            length,
            commits,
            earlier_bytes: 0,
            covered_bytes: 0,
            snapshot_bytes: 0,
            growth_bytes: GROWTH_BYTES_MIN,
            snapshot_running: false,
            large_changes: None,
            failed_at_bytes: 0,
            failed: false,
            record: Vec::new(),
        }
    }

    /// Opens the journal in `storage`, and recovers its state. Error messages name its directory as
    /// `place`.
    ///
    /// # Errors
    ///
    /// If the journal is missing, belongs to another node, or is damaged. Its files are then left
    /// unchanged.
    pub fn open_on<D: Durable>(
        storage: Box<dyn Storage>,
        place: PathBuf,
        identity: &Identity,
    ) -> Result<Recovered<D>, JournalError> {
        recovering(|apply| Self::recover(storage, place, identity, apply))
    }

    /// Opens the journal in `storage`, and passes each of its records to `apply`.
    fn recover(
        mut storage: Box<dyn Storage>,
        place: PathBuf,
        identity: &Identity,
        apply: Apply<'_>,
    ) -> Result<Recovered<()>, JournalError> {
        let names = storage.names().map_err(Problem::Unusable);
        let names = names.map_err(fails(&place))?;
        if names.is_empty() {
            return Err(fails(&place)(Problem::Missing));
        }
        // A crash may have left files that the last snapshot covers.
        let first = names.iter().filter_map(|name| name.snapshot()).max();
        let segments = || names.iter().filter_map(|name| name.segment());
        let first = first.or(segments().min()).unwrap_or(1);
        let last = segments().max().unwrap_or(0);
        let mut found = Found::default();
        if first != 1 {
            found.read(
                &*storage,
                &place,
                identity,
                FileName::Snapshot(first),
                apply,
            )?;
        }
        for number in first..=last.max(first) {
            found.read(
                &*storage,
                &place,
                identity,
                FileName::Segment(number),
                apply,
            )?;
        }
        let name = FileName::Segment(last);
        if found.length < found.end + WORD_BYTES {
            let how = "it was cut short, or the segment after it is missing";
            return Err(fails(&place.join(name.to_string()))(damaged(
                found.end, how,
            )));
        }
        let end = found.end as u64;
        let tidied = erase(&mut *storage, name, found.end, found.torn_bytes);
        tidied
            .and_then(|()| remove_before(&mut *storage, first))
            .map_err(|error| fails(&place.join(name.to_string()))(Problem::Unwritable(error)))?;
        let extent = (end, found.length as u64);
        let mut journal = Self::at(storage, place, identity, last, extent, found.commits);
        journal.earlier_bytes = found.earlier_bytes;
        journal.snapshot_bytes = found.snapshot_bytes;
        Ok(Recovered {
            journal,
            durable: (),
            torn_bytes: found.torn_bytes,
        })
    }

    /// The node that the journal belongs to.
    pub fn node(&self) -> NodeId {
        self.identity.node
    }

    /// The journal's directory.
    pub fn place(&self) -> &Path {
        &self.place
    }

    /// The path of the segment that is being written.
    pub fn path(&self) -> PathBuf {
        self.place.join(FileName::Segment(self.segment).to_string())
    }

    /// The number of commits since the node was bootstrapped.
    pub fn commits(&self) -> u64 {
        self.commits
    }

    /// The length of the segments in bytes, without the zeros that are written ahead of the
    /// records.
    pub fn bytes(&self) -> u64 {
        self.earlier_bytes + self.end
    }

    /// True if a snapshot is due, and none is being written.
    pub fn needs_snapshot(&self) -> bool {
        !self.snapshot_running
            && self.bytes()
                > self.growth_bytes
                    + (4 * self.snapshot_bytes).max(self.failed_at_bytes + self.snapshot_bytes)
    }

    /// Replaces [`GROWTH_BYTES_MIN`] for this journal.
    pub fn set_growth(&mut self, bytes: u64) {
        self.growth_bytes = bytes;
    }

    /// Logs one warning if commits keep holding single changes of 16 KiB or more. It tells the
    /// machine's author which types to use instead.
    pub fn warn_of_large_changes(&mut self) {
        self.large_changes = Some(LargeChanges::default());
    }

    /// Begins a new segment, and returns a snapshot of all earlier ones for the caller to write.
    /// `durable` must be the state after all commits. Commits may continue whether or not the
    /// snapshot is written.
    ///
    /// # Errors
    ///
    /// If the segment cannot be written.
    pub fn begin_snapshot<D>(&mut self, durable: D) -> Result<Snapshot<D>, JournalError> {
        self.guarded(|journal| {
            journal.next_segment(&no_record)?;
            journal.covered_bytes = journal.earlier_bytes;
            journal.snapshot_running = true;
            Ok(())
        })?;
        Ok(Snapshot {
            storage: self.storage.share(),
            place: self.place.clone(),
            identity: self.identity.clone(),
            number: self.segment,
            commits: self.commits,
            durable,
        })
    }

    /// Makes `changes` durable atomically: after a crash either all or none of them are there.
    ///
    /// # Errors
    ///
    /// If the changes may not be durable. The content of the disk is then unknown, and the node
    /// must stop.
    pub fn commit(&mut self, changes: &[impl serde::Serialize]) -> Result<(), JournalError> {
        self.guarded(|journal| {
            let number = journal.commits + 1;
            let length = measure(changes)?;
            journal
                .large_changes
                .take_if(|it| it.count(changes, length));
            if record_bytes(length) <= RECORD_BYTES_MAX {
                let offset = usize::try_from(journal.end).map_err(io::Error::other)?;
                encode_record(number, changes, length, offset, &mut journal.record)?;
                journal.append()?;
            } else {
                journal
                    .next_segment(&|file, offset| write_record(file, number, changes, offset))?;
                // A record this long is mostly a state that the node has received. A snapshot right
                // now would write it all again while the node is catching up, and free nothing.
                journal.snapshot_bytes = journal.snapshot_bytes.max(length as u64);
            }
            journal.commits = number;
            Ok(())
        })
    }

    /// Continues in a new segment. `first_record` is as for [`begin_segment`].
    fn next_segment(
        &mut self,
        first_record: &dyn Fn(&mut dyn Write, usize) -> io::Result<usize>,
    ) -> io::Result<()> {
        let number = self.segment + 1;
        let storage = &mut *self.storage;
        let (end, length) =
            begin_segment(storage, &self.identity, number, self.commits, first_record)?;
        storage.trim(FileName::Segment(self.segment), self.end)?;
        self.earlier_bytes += self.end;
        self.segment = number;
        self.end = end;
        self.length = length;
        Ok(())
    }

    /// Appends the encoded record to the segment, and flushes the segment to disk.
    fn append(&mut self) -> io::Result<()> {
        let name = FileName::Segment(self.segment);
        let end = self.end + self.record.len() as u64;
        if end + WORD_BYTES as u64 > self.length {
            let length = ahead(end, end);
            self.storage.grow(name, self.length, length)?;
            self.length = length;
        }
        self.storage.write(name, self.end, &self.record)?;
        self.storage.sync(name)?;
        self.end = end;
        Ok(())
    }

    /// Notes that the latest snapshot is durable.
    pub fn snapshot_written(&mut self, WrittenSnapshot { bytes }: WrittenSnapshot) {
        self.snapshot_running = false;
        self.snapshot_bytes = bytes;
        self.earlier_bytes -= std::mem::take(&mut self.covered_bytes);
        self.failed_at_bytes = 0;
    }

    /// Notes that the latest snapshot was not written. The next is due when the segments have grown
    /// again.
    pub fn snapshot_failed(&mut self) {
        self.snapshot_running = false;
        self.failed_at_bytes = self.bytes();
    }

    /// Writes a snapshot, and waits for it.
    ///
    /// # Errors
    ///
    /// If the new segment or the snapshot cannot be written.
    pub fn compact<D: Durable>(&mut self, durable: &D) -> Result<(), JournalError> {
        let taken = self.begin_snapshot(durable.clone())?.write()?;
        self.snapshot_written(taken);
        Ok(())
    }

    /// Runs `write`, unless an earlier write has failed. Retrying would be unsafe: a failed flush
    /// may mark the pages as clean, so that the next flush succeeds without writing them (Rebello
    /// et al., *Can Applications Recover from fsync Failures?*, USENIX ATC 2020).
    fn guarded(
        &mut self,
        write: impl FnOnce(&mut Self) -> io::Result<()>,
    ) -> Result<(), JournalError> {
        let problem = if self.failed {
            Problem::Failed
        } else {
            match write(self) {
                Ok(()) => return Ok(()),
                Err(error) => Problem::Unwritable(error),
            }
        };
        self.failed = true;
        Err(JournalError {
            path: self.path(),
            problem,
        })
    }
}

impl<D: Durable> Snapshot<D> {
    /// Makes the snapshot durable, and removes the files that it covers.
    ///
    /// # Errors
    ///
    /// If the snapshot may not be durable. The segments still hold everything: see
    /// [`Journal::snapshot_failed`].
    pub fn write(self) -> Result<WrittenSnapshot, JournalError> {
        let Self {
            mut storage,
            place,
            identity,
            number,
            commits,
            durable,
        } = self;
        let name = FileName::Snapshot(number);
        let changes = durable.changes_since(&D::default());
        // The node keeps changing its state, which shares memory with this copy. A value that the
        // node replaces is freed only once nothing here refers to it. So the copy is dropped now,
        // and each change as soon as it is written.
        drop(durable);
        // An empty snapshot has a record too, which shows that it is complete.
        let records = changes.len().div_ceil(CHANGES_MAX).max(1) as u64;
        let mut changes = changes.into_iter();
        let header = encode_header(&identity, commits);
        let mut end = header.len();
        let fill: Fill<'_> = Box::new(|file| {
            file.write_all(&header)?;
            for left in (0..records).rev() {
                let part: Vec<_> = changes.by_ref().take(CHANGES_MAX).collect();
                end = write_record(file, left, &part, end)?;
            }
            Ok(())
        });
        let written = storage.create(name, fill).and_then(|()| {
            remove_before(&mut *storage, number)?;
            Ok(WrittenSnapshot { bytes: end as u64 })
        });
        written.map_err(|error| JournalError {
            path: place.join(name.to_string()),
            problem: Problem::Unwritable(error),
        })
    }
}

/// Creates the segment `number`, which follows the first `commits` commits. Returns the offset for
/// the next record, and the length of the segment's file.
///
/// `first_record` may write a record at the offset that it is given, and returns the offset at
/// which its output ends.
fn begin_segment(
    storage: &mut dyn Storage,
    identity: &Identity,
    number: u64,
    commits: u64,
    first_record: &dyn Fn(&mut dyn Write, usize) -> io::Result<usize>,
) -> io::Result<(u64, u64)> {
    let header = encode_header(identity, commits);
    let mut end = 0;
    let fill: Fill<'_> = Box::new(|file| {
        file.write_all(&header)?;
        end = first_record(file, header.len())? as u64;
        write_zeros(file, AHEAD_BYTES_MIN)
    });
    storage.create(FileName::Segment(number), fill)?;
    Ok((end, end + AHEAD_BYTES_MIN))
}

/// The `first_record` of a segment that begins empty.
#[expect(
    clippy::unnecessary_wraps,
    reason = "the signature is that of `begin_segment`"
)]
fn no_record(_: &mut dyn Write, offset: usize) -> io::Result<usize> {
    Ok(offset)
}

/// Overwrites `count` bytes of a torn record with zeros, and flushes the file to disk.
fn erase(storage: &mut dyn Storage, name: FileName, offset: usize, count: usize) -> io::Result<()> {
    if count == 0 {
        return Ok(());
    }
    for block in blocks(offset..offset + count) {
        storage.write(name, block.start as u64, &vec![0; block.len()])?;
    }
    storage.sync(name)
}

/// Removes the files that the snapshot of this number covers.
fn remove_before(storage: &mut dyn Storage, number: u64) -> io::Result<()> {
    for name in storage.names()? {
        if name.number() < number {
            storage.remove(name)?;
        }
    }
    Ok(())
}

fn damaged(offset: usize, how: &'static str) -> Problem {
    Problem::Damaged { offset, how }
}

/// The length to give a file that holds `bytes` bytes, and is expected to grow by `more` bytes.
fn ahead(bytes: u64, more: u64) -> u64 {
    bytes + more.clamp(AHEAD_BYTES_MIN, AHEAD_BYTES_MAX)
}
