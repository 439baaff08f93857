//! Reads the files of a journal in order, and cuts off a torn record at its end.

use std::io::{self, ErrorKind};

use quorate_machine::encoding::{Spellings, Undecodable};

use crate::block_reader::{BlockReader, blocks};
use crate::error::{catch_panic, damaged};
use crate::format::{
    HEADER_BYTES_MAX, Header, Notes, WORD_BYTES, as_note, check_header, is_untrimmed, read_segment,
    read_snapshot,
};
use crate::storage::remove_before;
use crate::{FORMAT_VERSION, FileName, Identity, JournalError, Problem, Storage};

/// An encoded value of a journal.
#[derive(Clone, Copy)]
pub(crate) enum Stored<'a> {
    /// The first value: the state to which the changes apply.
    Default(&'a [u8]),
    Change(&'a [u8]),
}

/// Decodes a value, and applies it to the state. No other part of recovery knows the state's type.
pub(crate) type Apply<'a> =
    &'a mut dyn FnMut(Stored<'_>, &mut Spellings) -> Result<(), Undecodable>;

/// The last segment of a journal, to which commits are appended.
#[derive(Clone, Copy, Default)]
pub(crate) struct Segment {
    pub(crate) number: u64,
    /// The end of the last record.
    pub(crate) end: u64,
    /// The length of the file, including the zeros ahead.
    pub(crate) length: u64,
}

/// The result of reading the files so far.
#[derive(Default)]
pub(crate) struct Recovered {
    /// The encoding of the default value with which the journal begins.
    pub(crate) default: Option<Vec<u8>>,
    pub(crate) last_record: u64,
    pub(crate) snapshot_bytes: u64,
    /// The length of all segments but the last.
    pub(crate) earlier_bytes: u64,
    pub(crate) segment: Segment,
    /// The length of the torn record at the end of that segment, or 0 if there is none.
    torn_bytes: usize,
    /// The last record of that segment, as it was read.
    last_bytes: Vec<u8>,
    /// The number of the last record when the journal was last closed, or 0.
    closed_at: u64,
    pub(crate) spellings: Spellings,
    pub(crate) notes: Notes,
    /// True if the next commit must begin a new segment, since the last one has an older format, or
    /// has a successor that is dropped.
    pub(crate) needs_new_segment: bool,
    /// The segments before the last that a writer of format 6 has left with their zeros.
    untrimmed: Vec<Segment>,
    /// True if a segment has been dropped.
    has_dropped: bool,
}

const OLDER_COPY: &str = "the directory has files of two different moments";

/// Applies all that the files `names` hold. No file is changed until all of them are accepted.
pub(crate) fn recover(
    storage: &mut dyn Storage,
    names: &[FileName],
    identity: &Identity,
    apply: Apply<'_>,
) -> Result<Recovered, JournalError> {
    let segments = names.iter().filter_map(|name| name.segment());
    // A crash may have left files that the last snapshot covers.
    let last_snapshot = names.iter().filter_map(|name| name.snapshot()).max();
    let first = last_snapshot.or(segments.min()).unwrap_or(1);
    let last = names.iter().map(|name| name.number()).fold(first, u64::max);
    let snapshot = (first != 1).then_some(FileName::Snapshot(first));
    let closed = names
        .iter()
        .filter(|name| matches!(name, FileName::Closed(_)));

    for covered in names.iter().filter_map(|name| name.segment()) {
        let name = FileName::Segment(covered);
        let check = || match is_untrimmed(&mut open(storage, name)?) {
            Ok(false) => Ok(()),
            Ok(true) => Err(damaged(0, OLDER_COPY)),
            Err(error) => Err(Problem::Unusable(error)),
        };
        if covered < first {
            check().map_err(|problem| problem.at(&name.path_in(storage)))?;
        }
    }
    let mut replay = |spellings| {
        let mut recovered = Recovered {
            spellings,
            ..Recovered::default()
        };
        let segments = (first..=last).map(FileName::Segment);
        for name in closed.clone().copied().chain(snapshot).chain(segments) {
            recovered
                .read(storage, name, identity, apply)
                .map_err(|problem| problem.at(&name.path_in(storage)))?;
        }
        Ok(recovered)
    };
    let mut recovered = replay(Spellings::default())?;
    if recovered.spellings.has_outdated_keys() {
        recovered = replay(recovered.spellings)?;
    }
    let path = FileName::Segment(recovered.segment.number).path_in(storage);
    recovered.check_end().map_err(|problem| problem.at(&path))?;

    // The snapshot must be durable before the files that it covers are removed.
    storage
        .take_over()
        .and_then(|()| recovered.write_end_again(storage))
        .and_then(|()| {
            let mut untrimmed = recovered.untrimmed.iter();
            untrimmed.try_for_each(|old| storage.trim(FileName::Segment(old.number), old.end))
        })
        .and_then(|()| remove_before(storage, first))
        .map_err(|error| Problem::Unwritable(error).at(&path))?;
    Ok(recovered)
}

fn open(storage: &dyn Storage, name: FileName) -> Result<BlockReader<'_>, Problem> {
    let file = storage.read(name).and_then(BlockReader::new);
    file.map_err(|error| {
        if error.kind() == ErrorKind::NotFound {
            Problem::MissingFile
        } else {
            Problem::Unusable(error)
        }
    })
}

impl Recovered {
    /// Reads the file `name`, which must be the journal's next file, and applies its records.
    fn read(
        &mut self,
        storage: &dyn Storage,
        name: FileName,
        identity: &Identity,
        apply: Apply<'_>,
    ) -> Result<(), Problem> {
        let mut file = open(storage, name)?;
        let header = file.read(0, HEADER_BYTES_MAX).map_err(Problem::Unusable)?;
        let Header {
            length: header_bytes,
            version,
            records_before,
        } = check_header(header, identity)?;
        if self.torn_bytes > 0 {
            return Err(damaged(0, "the segment before it ends in a torn record"));
        }
        if name.segment().is_some() && records_before != self.last_record {
            return Err(damaged(0, "commits are missing before it"));
        }
        // The segment before this one still has its zeros: see "Copied over" in `format.rs`.
        if self.segment.length > self.segment.end {
            if version < FORMAT_VERSION && !self.has_dropped {
                self.untrimmed.push(self.segment);
            } else {
                let read = read_segment(&mut file, header_bytes, records_before, &mut |_| Ok(()))?;
                if self.has_dropped || read.last_record > records_before + 1 {
                    return Err(damaged(0, OLDER_COPY));
                }
                self.has_dropped = true;
                self.needs_new_segment = true;
                return Ok(());
            }
        }
        let mut take = |value: &[u8]| {
            if let Some((key, content)) = as_note(value) {
                self.notes.insert(key.into(), content.into());
                return Ok(());
            }
            let stored = if self.default.is_none() {
                self.default = Some(value.into());
                Stored::Default(value)
            } else {
                Stored::Change(value)
            };
            catch_panic(|| apply(stored, &mut self.spellings).map_err(|error| error.to_string()))
                .flatten()
                .map_err(Problem::Undecodable)
        };
        match name {
            FileName::Closed(_) => {
                self.closed_at = self.closed_at.max(records_before);
                return Ok(());
            }
            FileName::Snapshot(_) => {
                read_snapshot(&mut file, header_bytes, &mut take)?;
                self.last_record = records_before;
                self.snapshot_bytes = file.length() as u64;
            }
            FileName::Segment(number) => {
                self.needs_new_segment = version < FORMAT_VERSION;
                self.last_bytes = Vec::new();
                let read = read_segment(&mut file, header_bytes, records_before, &mut take)?;
                self.last_record = read.last_record;
                self.torn_bytes = read.torn_bytes;
                self.last_bytes = read.last_bytes;
                self.earlier_bytes += self.segment.end;
                self.segment = Segment {
                    number,
                    end: read.end as u64,
                    length: file.length() as u64,
                };
            }
        }
        // The first file is created with the default value in it, so no crash explains its absence.
        if self.default.is_none() {
            return Err(damaged(header_bytes, "its first record is missing"));
        }
        Ok(())
    }

    fn end(&self) -> usize {
        usize::try_from(self.segment.end).expect("the offset was read as a `usize`")
    }

    fn check_end(&self) -> Result<(), Problem> {
        if self.segment.length < self.segment.end + WORD_BYTES as u64 {
            let how = "it was cut short, or the segment after it is missing";
            return Err(damaged(self.end(), how));
        }
        if self.last_record < self.closed_at {
            let how = "commits are missing that it had when the node stopped";
            return Err(damaged(self.end(), how));
        }
        let merged = self.spellings.check();
        merged.map_err(|error| Problem::Undecodable(error.to_string()))
    }

    /// Writes the last record and the zeros ahead of it again, which erases any torn record.
    ///
    /// A flush alone would not make them durable. If an earlier one has failed, Linux may have
    /// marked their pages as clean, and reads then return what the disk has never stored.
    fn write_end_again(&self, storage: &mut dyn Storage) -> io::Result<()> {
        if self.torn_bytes > 0 {
            tracing::info!(
                event = "torn_record",
                bytes = self.torn_bytes,
                "the journal ends in a write that a crash interrupted; it was never acknowledged, \
                 and is dropped"
            );
        }
        let name = FileName::Segment(self.segment.number);
        let length = usize::try_from(self.segment.length).map_err(io::Error::other)?;
        for block in blocks(self.end()..length) {
            storage.write(name, block.start as u64, &vec![0; block.len()])?;
        }
        let start = self.end() - self.last_bytes.len();
        storage.write(name, start as u64, &self.last_bytes)?;
        storage.sync(name)
    }
}
