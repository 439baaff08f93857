//! The interface between a journal and its files.

use std::fmt;
use std::io::{self, Read, Seek, Write};
use std::path::PathBuf;

/// The name of a journal's file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum FileName {
    /// The state before the segment of this number.
    Snapshot(u64),
    /// A segment, with a record for each commit.
    Segment(u64),
    /// The number of the last commit when the journal was closed in the segment of this number.
    Closed(u64),
}

impl FileName {
    /// The number of the segment or, for a snapshot, of the segment that follows it.
    pub fn number(self) -> u64 {
        let (Self::Snapshot(number) | Self::Segment(number) | Self::Closed(number)) = self;
        number
    }

    pub(crate) fn snapshot(self) -> Option<u64> {
        match self {
            Self::Snapshot(number) => Some(number),
            Self::Segment(_) | Self::Closed(_) => None,
        }
    }

    pub(crate) fn segment(self) -> Option<u64> {
        match self {
            Self::Segment(number) => Some(number),
            Self::Snapshot(_) | Self::Closed(_) => None,
        }
    }

    pub(crate) fn path_in(self, storage: &dyn Storage) -> PathBuf {
        storage.place().join(self.to_string())
    }

    /// Parses a file name. Returns `None` unless it is the name of a journal's file.
    pub fn parse(name: &str) -> Option<Self> {
        let (kind, number) = name.split_once('.')?;
        let number = number.parse().ok()?;
        match kind {
            "snapshot" => Some(Self::Snapshot(number)),
            "journal" => Some(Self::Segment(number)),
            "closed" => Some(Self::Closed(number)),
            _ => None,
        }
    }
}

impl fmt::Display for FileName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Snapshot(number) => write!(f, "snapshot.{number}"),
            Self::Segment(number) => write!(f, "journal.{number}"),
            Self::Closed(number) => write!(f, "closed.{number}"),
        }
    }
}

/// A file that is open for reading.
pub trait ReadSeek: Read + Seek {}

impl<T: Read + Seek> ReadSeek for T {}

/// A function that writes the content of a new file.
pub type Fill<'a> = Box<dyn FnOnce(&mut dyn Write) -> io::Result<()> + 'a>;

/// The storage for the files of a journal: a directory, or a simulated disk.
pub trait Storage: Send + Sync {
    /// The directory that error messages name.
    fn place(&self) -> PathBuf;

    /// Another handle of the same files, with which a snapshot is written in the background.
    fn share(&self) -> Box<dyn Storage>;

    /// Runs the writing of a snapshot in the background. A [`Directory`](crate::Directory) uses a
    /// thread. A simulated disk runs the job later, or never if the node crashes first. The journal
    /// never waits for the job, and begins no other until this one has run.
    ///
    /// # Errors
    ///
    /// If the job will not run. That counts as a failed snapshot.
    fn spawn(&self, job: Box<dyn FnOnce() + Send>) -> io::Result<()>;

    /// Makes all that can be read durable. The journal calls this once it has accepted the files of
    /// an earlier process. If that process was killed, its last writes may be only in a cache. A
    /// storage whose cache never outlives the node may keep the default, which does nothing.
    ///
    /// # Errors
    ///
    /// If the files may not be durable.
    fn take_over(&mut self) -> io::Result<()> {
        Ok(())
    }

    /// The names of the existing files.
    ///
    /// # Errors
    ///
    /// If the files cannot be listed.
    fn names(&self) -> io::Result<Vec<FileName>>;

    /// Opens a file for reading.
    ///
    /// # Errors
    ///
    /// If the file is missing or cannot be read.
    fn read(&self, name: FileName) -> io::Result<Box<dyn ReadSeek + '_>>;

    /// Writes within a file. The bytes are durable after the next `sync`. A crash before that may
    /// keep all, some or none of them.
    ///
    /// # Errors
    ///
    /// If not all bytes were written.
    fn write(&mut self, name: FileName, offset: u64, bytes: &[u8]) -> io::Result<()>;

    /// Makes all writes to a file durable.
    ///
    /// # Errors
    ///
    /// If the writes may not be durable, or the next start would not find them. They may then stay
    /// readable without ever becoming durable, unless they are written again.
    fn sync(&mut self, name: FileName) -> io::Result<()>;

    /// Extends a file with zeros from the length `from` to `to`, and makes the zeros durable.
    ///
    /// # Errors
    ///
    /// If there is no room, or the zeros may not be durable.
    fn grow(&mut self, name: FileName, from: u64, to: u64) -> io::Result<()>;

    /// Checks that the next start would find the files. By default nothing can move them.
    ///
    /// # Errors
    ///
    /// If they were moved, removed or replaced.
    fn check(&self) -> io::Result<()> {
        Ok(())
    }

    /// Durably creates a file with the bytes that `fill` writes. It replaces any file of that
    /// name. After a crash the file is complete, or as it was before.
    ///
    /// # Errors
    ///
    /// If `fill` fails, or the file may not be durable.
    fn create(&mut self, name: FileName, fill: Fill<'_>) -> io::Result<()>;

    /// Truncates a segment to `length`, the end of its last record, and makes the new length
    /// durable.
    ///
    /// The journal calls this once the next segment exists. The newest segment always ends in
    /// preallocated zeros. So if the last segment that recovery finds has no such zeros, data was
    /// lost, and recovery refuses the journal. If an earlier one has them, it is of an older copy.
    ///
    /// # Errors
    ///
    /// If the new length may not be durable.
    fn trim(&mut self, name: FileName, length: u64) -> io::Result<()>;

    /// Removes a file, which may reappear after a crash.
    ///
    /// # Errors
    ///
    /// If the file cannot be removed.
    fn remove(&mut self, name: FileName) -> io::Result<()>;
}

impl fmt::Debug for dyn Storage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Storage")
    }
}

/// Removes the files that the snapshot of this number covers.
pub(crate) fn remove_before(storage: &mut dyn Storage, number: u64) -> io::Result<()> {
    for name in storage.names()? {
        if name.number() < number {
            storage.remove(name)?;
        }
    }
    Ok(())
}

pub(crate) fn write_zeros(file: &mut dyn Write, mut count: u64) -> io::Result<()> {
    static ZEROS: [u8; 1 << 16] = [0; 1 << 16];
    while count > 0 {
        let some = usize::try_from(count).map_or(ZEROS.len(), |count| count.min(ZEROS.len()));
        file.write_all(&ZEROS[..some])?;
        count -= some as u64;
    }
    Ok(())
}
