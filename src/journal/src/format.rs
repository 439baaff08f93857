//! The layout of snapshots and segments, which have the same format.
//!
//! | header, bytes | content |
//! |---|---|
//! | 8 | `quorate` and a line feed |
//! | 4 | version of the format |
//! | 8, 8, 4 | cluster, node, digest of the cluster's parameters |
//! | 8 | number of the last commit before this file |
//! | 1, any | length of the protocol's name, and the name |
//! | up to 7 | zeros, to a multiple of 8 with the checksum |
//! | 4 | CRC-32 of all before it |
//!
//! | record, bytes | content |
//! |---|---|
//! | 4 | length of the values |
//! | 8 | in a segment, the number of the commit; in a snapshot, that of the record, from 1 |
//! | 4 | CRC-32 of the values and their padding |
//! | 4 | CRC-32 of the 16 bytes before it |
//! | any | the values: for each, its length in 4 bytes, and its encoding |
//! | up to 7 | zeros, to a multiple of 8 |
//!
//! The first value of a snapshot is the default state, and so is commit 1 of a new journal. All
//! other values are changes or notes. A note has the bytes `c1 c1`, with which no encoding begins,
//! the length of its key in one byte, the key, and its content. A snapshot ends with a record that
//! has no values. Version 6 of the format has no notes, and is otherwise the same.
//!
//! Numbers are little-endian. A segment is filled with zeros ahead of its last record, because
//! overwriting a file flushes several times faster than growing it. After long records the zeros
//! are a hole in the file, since to write them would halve the disk's throughput.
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
//! Zeros in place of the last records look like a write that never happened. So a journal that is
//! closed gets a file `closed.N`, which is only a header. Its number of commits stays a lower bound
//! when the journal is continued, and a journal with fewer is refused.
//!
//! # Copied over
//!
//! If an older copy of the directory is unpacked over it, the later files stay. But the copy's last
//! segment still ends in zeros, which no segment with a successor does for long: nothing of the
//! successor is acknowledged before they are trimmed. So if such a segment is followed by at most
//! one record, that record is dropped, and if it is followed by more, the journal is refused. A
//! successor of version 6 is accepted, since its writer left the zeros there after a crash.
//!
//! Files are written under another name, flushed and renamed, so no snapshot and no header is ever
//! torn.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;

use quorate_machine::NodeId;

use crate::block_reader::{BlockReader, blocks};
use crate::error::damaged;
use crate::{FORMAT_VERSION, FORMAT_VERSION_MIN, Identity, Problem};

const MAGIC: [u8; 8] = *b"quorate\n";
/// An upper bound of the length of a file's header, in bytes.
pub(crate) const HEADER_BYTES_MAX: usize = 512;
const RECORD_HEADER_BYTES: usize = 20;
/// The alignment of headers and records, in bytes.
pub(crate) const WORD_BYTES: usize = 8;
const SECTOR_BYTES: usize = 512;
/// The length of the prefix of a value.
const LENGTH_BYTES: usize = 4;
const NOTE_PREFIX: [u8; 2] = [0xc1, 0xc1];

/// The content of each note, by its key.
pub(crate) type Notes = BTreeMap<Vec<u8>, Vec<u8>>;

pub(crate) fn encode_note(key: &[u8], content: &[u8]) -> Vec<u8> {
    let length = u8::try_from(key.len()).expect("the key of a note has at most 255 bytes");
    [&NOTE_PREFIX[..], &[length], key, content].concat()
}

/// The key and the content of a value that is a note.
pub(crate) fn as_note(value: &[u8]) -> Option<(&[u8], &[u8])> {
    let (length, rest) = value.strip_prefix(&NOTE_PREFIX)?.split_first()?;
    rest.split_at_checked(usize::from(*length))
}

/// The facts in the header of a file.
pub(crate) struct Header {
    pub(crate) length: usize,
    pub(crate) version: u32,
    /// The number of the last commit before the file.
    pub(crate) records_before: u64,
}

fn protocol_name(identity: &Identity) -> &[u8] {
    &identity.protocol.as_bytes()[..identity.protocol.len().min(255)]
}

pub(crate) fn encode_header(identity: &Identity, commits: u64) -> Vec<u8> {
    let name = protocol_name(identity);
    let mut header = Vec::new();
    header.extend(MAGIC);
    header.extend(FORMAT_VERSION.to_le_bytes());
    header.extend(identity.cluster.to_le_bytes());
    header.extend(identity.node.0.to_le_bytes());
    header.extend(identity.parameters_digest.to_le_bytes());
    header.extend(commits.to_le_bytes());
    header.push(u8::try_from(name.len()).unwrap_or(u8::MAX));
    header.extend_from_slice(name);
    let padded = (header.len() + 4).next_multiple_of(WORD_BYTES) - 4;
    header.resize(padded, 0);
    header.extend(crc32fast::hash(&header).to_le_bytes());
    header
}

pub(crate) fn check_header(bytes: &[u8], identity: &Identity) -> Result<Header, Problem> {
    let mut rest = bytes;
    let damaged = |how| damaged(0, how);
    let short = || damaged("it ends in its header");
    match take(&mut rest).ok_or_else(short)? {
        MAGIC => {}
        [0, 0, 0, 0, 0, 0, 0, 0] => return Err(damaged("it has zeros in place of its header")),
        _ => return Err(Problem::NotAJournal),
    }
    let version = u32::from_le_bytes(take(&mut rest).ok_or_else(short)?);
    if version > FORMAT_VERSION {
        return Err(Problem::NewerFormat(version));
    }
    if version < FORMAT_VERSION_MIN {
        return Err(Problem::OlderFormat(version));
    }
    let cluster = u64::from_le_bytes(take(&mut rest).ok_or_else(short)?);
    let node = NodeId(u64::from_le_bytes(take(&mut rest).ok_or_else(short)?));
    let digest = u32::from_le_bytes(take(&mut rest).ok_or_else(short)?);
    let commits = u64::from_le_bytes(take(&mut rest).ok_or_else(short)?);
    let [length] = take(&mut rest).ok_or_else(short)?;
    let name = rest.split_off(..usize::from(length)).ok_or_else(short)?;
    let named = bytes.len() - rest.len();
    let covered = (named + 4).next_multiple_of(WORD_BYTES) - 4;
    rest.split_off(..covered - named).ok_or_else(short)?;
    let checksum = u32::from_le_bytes(take(&mut rest).ok_or_else(short)?);
    if checksum != crc32fast::hash(&bytes[..covered]) {
        return Err(damaged("the checksum of its header is wrong"));
    }
    if cluster != identity.cluster {
        return Err(Problem::OtherCluster(cluster));
    }
    if node != identity.node {
        return Err(Problem::OtherNode(node));
    }
    if name != protocol_name(identity) {
        return Err(Problem::OtherProtocol(String::from_utf8_lossy(name).into()));
    }
    if digest != identity.parameters_digest {
        return Err(Problem::OtherParameters);
    }
    Ok(Header {
        length: bytes.len() - rest.len(),
        version,
        records_before: commits,
    })
}

/// A record that is being built. After `seal`, it must be cleared before it is used again.
pub(crate) struct RecordBuffer {
    /// Room for the header, and the values.
    bytes: Vec<u8>,
}

impl RecordBuffer {
    pub(crate) fn new() -> Self {
        Self {
            bytes: vec![0; RECORD_HEADER_BYTES],
        }
    }

    pub(crate) fn clear(&mut self) {
        self.bytes.truncate(RECORD_HEADER_BYTES);
    }

    /// The length of the values, with their prefixes.
    pub(crate) fn length(&self) -> usize {
        self.bytes.len() - RECORD_HEADER_BYTES
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.length() == 0
    }

    pub(crate) fn push(&mut self, value: &[u8]) -> Result<(), Problem> {
        let total = u32::try_from(self.length() + LENGTH_BYTES + value.len());
        let (Ok(_), Ok(length)) = (total, u32::try_from(value.len())) else {
            return Err(Problem::Unencodable(
                "a change or a commit exceeds 4 GiB".into(),
            ));
        };
        // With room for the padding, so that `seal` need not move a huge value.
        self.bytes.reserve(LENGTH_BYTES + value.len() + WORD_BYTES);
        self.bytes.extend_from_slice(&length.to_le_bytes());
        self.bytes.extend_from_slice(value);
        Ok(())
    }

    /// Completes the record, and returns the bytes to write at `offset` in its file.
    pub(crate) fn seal(&mut self, number: u64, offset: u64) -> &[u8] {
        let length = u32::try_from(self.length()).expect("`push` bounds the length");
        self.bytes.resize(record_bytes(self.length()), 0);
        let (header, body) = self.bytes.split_at_mut(RECORD_HEADER_BYTES);
        header[..4].copy_from_slice(&length.to_le_bytes());
        header[4..12].copy_from_slice(&number.to_le_bytes());
        header[12..16].copy_from_slice(&crc32fast::hash(body).to_le_bytes());
        let checksum = crc32fast::hash(&header[..16]);
        header[16..].copy_from_slice(&checksum.to_le_bytes());
        whiten(&mut self.bytes, offset);
        &self.bytes
    }
}

/// A function that receives the encoded values of a file, in order.
type Visit<'a> = &'a mut dyn FnMut(&[u8]) -> Result<(), Problem>;

/// The end of a segment that was read.
pub(crate) struct SegmentEnd {
    pub(crate) last_record: u64,
    /// The end of the last valid record.
    pub(crate) end: usize,
    /// The number of bytes from `end` to the last byte that is not zero: the remains of a torn
    /// write.
    pub(crate) torn_bytes: usize,
    /// The bytes of the last valid record, as they were read. Empty if the segment has none.
    pub(crate) last_bytes: Vec<u8>,
}

/// Reads the records of a segment. `last_record` is the number of the last commit before it.
pub(crate) fn read_segment(
    file: &mut BlockReader<'_>,
    header_bytes: usize,
    mut last_record: u64,
    visit: Visit<'_>,
) -> Result<SegmentEnd, Problem> {
    let written = written(file).map_err(Problem::Unusable)?;
    let end = written.next_multiple_of(WORD_BYTES).min(file.length());
    let mut offset = header_bytes;
    let mut last = None;
    while offset < end {
        let record = match read_record(file, offset).map_err(Problem::Unusable)? {
            Ok(record) => record,
            Err(fault) => {
                if fault
                    .is_torn(file, offset, end)
                    .map_err(Problem::Unusable)?
                {
                    break;
                }
                return Err(damaged(offset, fault.how));
            }
        };
        if record.number != last_record.wrapping_add(1) {
            return Err(damaged(offset, "a commit is missing, or there twice"));
        }
        last_record = record.number;
        offset = record.end;
        last.insert(record).visit_values(visit)?;
    }
    Ok(SegmentEnd {
        last_record,
        end: offset,
        torn_bytes: written.saturating_sub(offset),
        last_bytes: last.map_or_default(Record::into_stored),
    })
}

/// Reads the records of a snapshot. A snapshot gets its name only when it is complete, so it is
/// never torn.
pub(crate) fn read_snapshot(
    file: &mut BlockReader<'_>,
    header_bytes: usize,
    visit: Visit<'_>,
) -> Result<(), Problem> {
    let mut offset = header_bytes;
    for number in 1.. {
        let record = read_record(file, offset)
            .map_err(Problem::Unusable)?
            .map_err(|fault| damaged(offset, fault.how))?;
        if record.number != number {
            return Err(damaged(offset, "a record is missing, or there twice"));
        }
        record.visit_values(visit)?;
        offset = record.end;
        if record.values().is_empty() {
            break;
        }
    }
    if offset < file.length() {
        return Err(damaged(offset, "there is more than was written"));
    }
    Ok(())
}

/// A record whose checksums are right.
struct Record {
    offset: usize,
    end: usize,
    number: u64,
    /// The length of the values.
    length: usize,
    /// The header, the values and their padding, no longer whitened.
    bytes: Vec<u8>,
}

impl Record {
    fn values(&self) -> &[u8] {
        &self.bytes[RECORD_HEADER_BYTES..][..self.length]
    }

    fn into_stored(mut self) -> Vec<u8> {
        whiten(&mut self.bytes, self.offset as u64);
        self.bytes
    }

    fn visit_values(&self, visit: Visit<'_>) -> Result<(), Problem> {
        let mut rest = self.values();
        while !rest.is_empty() {
            let value = take(&mut rest)
                .and_then(|prefix| usize::try_from(u32::from_le_bytes(prefix)).ok())
                .and_then(|length| rest.split_off(..length))
                .ok_or(damaged(
                    self.offset,
                    "its checksum is right but not its content",
                ))?;
            visit(value)?;
        }
        Ok(())
    }
}

/// The reason why a record is invalid.
struct Fault {
    how: &'static str,
    /// The invalid range, as far as known. It may exceed the file.
    wrong: Range<usize>,
}

impl Fault {
    /// True if an interrupted write of the record at `offset` explains the fault. `end` is the
    /// offset from which the file has only zeros.
    fn is_torn(&self, file: &mut BlockReader<'_>, offset: usize, end: usize) -> io::Result<bool> {
        if file.length() < self.wrong.end || !self.lacks_a_sector(file, offset)? {
            return Ok(false);
        }
        for place in (offset + WORD_BYTES..end).step_by(WORD_BYTES) {
            if read_record(file, place)?.is_ok() {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// True if some sector of the invalid range was never written, and so holds only zeros. Bytes
    /// before `offset`, where the record begins, are ignored.
    fn lacks_a_sector(&self, file: &mut BlockReader<'_>, offset: usize) -> io::Result<bool> {
        let first = self.wrong.start / SECTOR_BYTES * SECTOR_BYTES;
        for sector in (first..self.wrong.end).step_by(SECTOR_BYTES) {
            let start = offset.max(sector);
            let part = file.read(start, sector + SECTOR_BYTES - start)?;
            if part.iter().all(|byte| *byte == 0) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// Reads the record at `offset`, and verifies both checksums. Nothing of a record may be applied
/// before that, because a torn record must leave no trace.
fn read_record(file: &mut BlockReader<'_>, offset: usize) -> io::Result<Result<Record, Fault>> {
    let body = offset + RECORD_HEADER_BYTES;
    let fault = |how, wrong| Ok(Err(Fault { how, wrong }));
    const WORDS_BYTES: usize = RECORD_HEADER_BYTES.next_multiple_of(WORD_BYTES);
    let Ok(mut header) = <[u8; WORDS_BYTES]>::try_from(file.read(offset, WORDS_BYTES)?) else {
        let wrong = offset..file.length() + 1;
        return fault("it ends in the header of a record", wrong);
    };
    whiten(&mut header, offset as u64);
    let mut fields = header.as_slice();
    let length = usize::try_from(u32_of(&mut fields)).unwrap_or(usize::MAX);
    let number = u64_of(&mut fields);
    let checksum = u32_of(&mut fields);
    if u32_of(&mut fields) != crc32fast::hash(&header[..RECORD_HEADER_BYTES - 4]) {
        return fault("the checksum of a record's header is wrong", offset..body);
    }
    let end = record_bytes(length).saturating_add(offset);
    if file.length() < end {
        return fault("it ends in a record", body..end);
    }
    let mut bytes = Vec::with_capacity(end - offset);
    for block in blocks(offset..end) {
        bytes.extend_from_slice(file.read(block.start, block.len())?);
    }
    whiten(&mut bytes, offset as u64);
    if crc32fast::hash(&bytes[RECORD_HEADER_BYTES..]) != checksum {
        return fault("the checksum of a record is wrong", body..end);
    }
    Ok(Ok(Record {
        offset,
        end,
        number,
        length,
        bytes,
    }))
}

/// The length of a record with `length` bytes of values.
fn record_bytes(length: usize) -> usize {
    length.saturating_add(RECORD_HEADER_BYTES + WORD_BYTES - 1) / WORD_BYTES * WORD_BYTES
}

/// True if a segment ends in zeros, as the last one does.
pub(crate) fn is_untrimmed(file: &mut BlockReader<'_>) -> io::Result<bool> {
    let last_word = file.read(file.length().saturating_sub(WORD_BYTES), WORD_BYTES)?;
    Ok(last_word == [0; WORD_BYTES])
}

/// The length of a file up to its last byte that is not zero.
fn written(file: &mut BlockReader<'_>) -> io::Result<usize> {
    // Whole sectors are tested at once, because most of a segment may be zeros.
    let is_written = |sector: &[u8]| sector != &[0; SECTOR_BYTES][..sector.len()];
    for block in blocks(0..file.length()).rev() {
        let bytes = file.read(block.start, block.len())?;
        if let Some(number) = bytes.chunks(SECTOR_BYTES).rposition(is_written) {
            let start = number * SECTOR_BYTES;
            let sector = &bytes[start..bytes.len().min(start + SECTOR_BYTES)];
            let last = sector.iter().rposition(|byte| *byte != 0);
            return Ok(block.start + start + last.map_or(0, |last| last + 1));
        }
    }
    Ok(0)
}

/// XORs each word with a number derived from its offset in the file; applied again, it restores the
/// bytes. The numbers are Splitmix64 of the word's index (Steele, Lea, Flood, *Fast Splittable
/// Pseudorandom Number Generators*, OOPSLA 2014).
fn whiten(bytes: &mut [u8], offset: u64) {
    debug_assert!(offset.is_multiple_of(WORD_BYTES as u64));
    let first_word = offset / WORD_BYTES as u64;
    let mask = |index: usize| {
        let mut mixed = (first_word + index as u64 + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    };
    let (words, rest) = bytes.as_chunks_mut::<WORD_BYTES>();
    debug_assert!(rest.is_empty());
    for (index, word) in words.iter_mut().enumerate() {
        *word = (u64::from_le_bytes(*word) ^ mask(index)).to_le_bytes();
    }
}

fn u32_of(bytes: &mut &[u8]) -> u32 {
    take(bytes).map_or(0, u32::from_le_bytes)
}

fn u64_of(bytes: &mut &[u8]) -> u64 {
    take(bytes).map_or(0, u64::from_le_bytes)
}

fn take<const N: usize>(bytes: &mut &[u8]) -> Option<[u8; N]> {
    let (chunk, rest) = bytes.split_first_chunk()?;
    *bytes = rest;
    Some(*chunk)
}
