//! Encoding and validation of headers and records.

use std::io::{self, Write};
use std::ops::Range;

use postcard::ser_flavors::Size;
use serde::Serialize;

use super::stream::{self, BLOCK_BYTES, Source, Window, blocks, unencodable};
use super::{Problem, damaged};
use crate::Identity;
use quorate_machine::NodeId;

const MAGIC: [u8; 8] = *b"quorate\n";
pub(super) const VERSION: u32 = 5;
/// An upper bound of the length of a file's header, in bytes.
pub(super) const HEADER_BYTES_MAX: usize = 512;
const RECORD_HEADER_BYTES: usize = 20;
/// The alignment of headers and records, in bytes.
pub(super) const WORD_BYTES: usize = 8;
const SECTOR_BYTES: usize = 512;

pub(super) fn encode_header(identity: &Identity, commits: u64) -> Vec<u8> {
    let name = &identity.protocol.as_bytes()[..identity.protocol.len().min(255)];
    let mut header = Vec::new();
    header.extend(MAGIC);
    header.extend(VERSION.to_le_bytes());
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

/// Checks a header. Returns its length, and the count of commits before the file.
pub(super) fn check_header(bytes: &[u8], identity: &Identity) -> Result<(usize, u64), Problem> {
    let mut rest = bytes;
    let damaged = |how| damaged(0, how);
    let short = || damaged("it ends in its header");
    if take(&mut rest).ok_or_else(short)? != MAGIC {
        return Err(Problem::NotAJournal);
    }
    let version = u32::from_le_bytes(take(&mut rest).ok_or_else(short)?);
    if version > VERSION {
        return Err(Problem::NewerFormat(version));
    }
    if version < VERSION {
        return Err(Problem::OlderFormat);
    }
    let cluster = u64::from_le_bytes(take(&mut rest).ok_or_else(short)?);
    let node = NodeId(u64::from_le_bytes(take(&mut rest).ok_or_else(short)?));
    let terms = u32::from_le_bytes(take(&mut rest).ok_or_else(short)?);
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
    let protocol = String::from_utf8_lossy(name);
    if cluster != identity.cluster {
        return Err(Problem::OtherCluster(cluster));
    }
    if node != identity.node {
        return Err(Problem::OtherNode(node));
    }
    if protocol != identity.protocol {
        return Err(Problem::OtherProtocol(protocol.to_string()));
    }
    if terms != identity.parameters_digest {
        return Err(Problem::OtherParameters);
    }
    Ok((bytes.len() - rest.len(), commits))
}

/// The result of replaying a segment.
pub(super) struct Replayed {
    pub(super) commits: u64,
    /// The end of the last valid record.
    pub(super) end: usize,
    /// The number of bytes from `end` to the last byte that is not zero: the remains of a torn
    /// write.
    pub(super) torn_bytes: usize,
}

/// A function that [decodes](stream::decode) the changes of a record, given their length, and
/// applies them to the durable state. It is the only part of recovery that knows the state's type.
pub(super) type Apply<'a> = &'a mut dyn FnMut(Source<'_>, usize) -> Option<()>;

/// Applies the records of a segment. `commits` is the number of commits before the segment.
pub(super) fn replay(
    file: &mut Window<'_>,
    header_bytes: usize,
    mut commits: u64,
    apply: Apply<'_>,
) -> Result<Replayed, Problem> {
    let written = written(file).map_err(Problem::Unusable)?;
    let end = written.next_multiple_of(WORD_BYTES).min(file.length());
    let mut offset = header_bytes;
    while offset < end {
        let record = match check_record(file, offset).map_err(Problem::Unusable)? {
            Ok(record) => record,
            Err(fault)
                if fault
                    .is_torn(file, offset, end)
                    .map_err(Problem::Unusable)? =>
            {
                break;
            }
            Err(Fault { how, .. }) => return Err(damaged(offset, how)),
        };
        if record.number != commits.wrapping_add(1) {
            return Err(damaged(offset, "a commit is missing, or there twice"));
        }
        record.apply(file, apply)?;
        commits = record.number;
        offset = record.end();
    }
    Ok(Replayed {
        commits,
        end: offset,
        torn_bytes: written.saturating_sub(offset),
    })
}

/// Applies the records of a snapshot. A snapshot gets its name only when it is complete, so it is
/// never torn.
pub(super) fn restore(
    file: &mut Window<'_>,
    header_bytes: usize,
    apply: Apply<'_>,
) -> Result<(), Problem> {
    let mut offset = header_bytes;
    let mut left = None;
    while left != Some(0) {
        let checked = check_record(file, offset).map_err(Problem::Unusable)?;
        let record = checked.map_err(|fault| damaged(offset, fault.how))?;
        if left.is_some_and(|left| record.number != left - 1) {
            return Err(damaged(offset, "a record is missing, or there twice"));
        }
        record.apply(file, apply)?;
        left = Some(record.number);
        offset = record.end();
    }
    if offset < file.length() {
        return Err(damaged(offset, "there is more than was written"));
    }
    Ok(())
}

/// The place of a record in its file, and the fields of its header.
struct Record {
    offset: usize,
    /// The length of the changes.
    length: usize,
    number: u64,
    checksum: u32,
}

impl Record {
    fn end(&self) -> usize {
        record_bytes(self.length).saturating_add(self.offset)
    }

    /// Appends one of the record's blocks to `buffer`, without the record's header and no longer
    /// whitened. Returns the appended bytes.
    fn read<'a>(
        &self,
        file: &mut Window<'_>,
        block: Range<usize>,
        buffer: &'a mut Vec<u8>,
    ) -> io::Result<&'a [u8]> {
        let before = buffer.len();
        buffer.extend_from_slice(file.read(block.start, block.len())?);
        whiten(&mut buffer[before..], block.start);
        if block.start == self.offset {
            buffer.drain(before..before + RECORD_HEADER_BYTES);
        }
        Ok(&buffer[before..])
    }

    /// Applies the changes of a record that [`check_record`] has accepted.
    fn apply(&self, file: &mut Window<'_>, apply: Apply<'_>) -> Result<(), Problem> {
        let mut blocks = blocks(self.offset..self.end());
        // A long record is read a second time here, and a faulty disk may answer differently.
        let mut checksum = crc32fast::Hasher::new();
        let mut failure = None;
        let mut source = |buffer: &mut Vec<u8>| {
            blocks.next().is_some_and(|block| {
                let read = self.read(file, block, buffer);
                failure = read.map(|bytes| checksum.update(bytes)).err();
                failure.is_none()
            })
        };
        // The padding is shorter than a word, so the last block holds part of the changes too.
        // Decoding therefore reads every block, and the checksum covers the whole record.
        let decoded = apply(&mut source, self.length);
        let how = match (failure, decoded) {
            (Some(error), _) => return Err(Problem::Unusable(error)),
            (None, None) => "its checksum is right but not its content",
            (None, Some(())) if checksum.finalize() == self.checksum => return Ok(()),
            (None, Some(())) => "two reads of a record differ",
        };
        Err(damaged(self.offset, how))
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
    fn is_torn(&self, file: &mut Window<'_>, offset: usize, end: usize) -> io::Result<bool> {
        if file.length() < self.wrong.end || !self.lacks_a_sector(file, offset)? {
            return Ok(false);
        }
        for place in (offset + WORD_BYTES..end).step_by(WORD_BYTES) {
            if check_record(file, place)?.is_ok() {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// True if some sector of the invalid range was never written, and so holds only zeros. Bytes
    /// before `offset`, where the record begins, are ignored.
    fn lacks_a_sector(&self, file: &mut Window<'_>, offset: usize) -> io::Result<bool> {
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

/// Verifies both checksums of the record at `offset`. Nothing of a record may be applied before
/// that, because a torn record must leave no trace.
fn check_record(file: &mut Window<'_>, offset: usize) -> io::Result<Result<Record, Fault>> {
    let body = offset + RECORD_HEADER_BYTES;
    let fault = |how, wrong| Ok(Err(Fault { how, wrong }));
    const WORDS_BYTES: usize = RECORD_HEADER_BYTES.next_multiple_of(WORD_BYTES);
    let Ok(mut header) = <[u8; WORDS_BYTES]>::try_from(file.read(offset, WORDS_BYTES)?) else {
        let wrong = offset..file.length() + 1;
        return fault("it ends in the header of a record", wrong);
    };
    whiten(&mut header, offset);
    let mut fields = header.as_slice();
    let record = Record {
        offset,
        length: usize::try_from(u32_of(&mut fields)).unwrap_or(usize::MAX),
        number: u64_of(&mut fields),
        checksum: u32_of(&mut fields),
    };
    if u32_of(&mut fields) != crc32fast::hash(&header[..RECORD_HEADER_BYTES - 4]) {
        return fault("the checksum of a record's header is wrong", offset..body);
    }
    if file.length() < record.end() {
        return fault("it ends in a record", body..record.end());
    }
    let mut checksum = crc32fast::Hasher::new();
    let mut buffer = Vec::new();
    for block in blocks(offset..record.end()) {
        buffer.clear();
        checksum.update(record.read(file, block, &mut buffer)?);
    }
    if checksum.finalize() != record.checksum {
        return fault("the checksum of a record is wrong", body..record.end());
    }
    Ok(Ok(record))
}

/// Length of a record with `length` bytes of changes.
pub(super) fn record_bytes(length: usize) -> usize {
    length.saturating_add(RECORD_HEADER_BYTES + WORD_BYTES - 1) / WORD_BYTES * WORD_BYTES
}

/// The length of a file up to its last byte that is not zero.
fn written(file: &mut Window<'_>) -> io::Result<usize> {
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
fn whiten(bytes: &mut [u8], offset: usize) {
    debug_assert!(offset.is_multiple_of(WORD_BYTES));
    let mask = |index: usize| {
        let mut mixed =
            ((offset / WORD_BYTES + index) as u64 + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    };
    let (words, rest) = bytes.as_chunks_mut::<WORD_BYTES>();
    for (index, word) in words.iter_mut().enumerate() {
        *word = (u64::from_le_bytes(*word) ^ mask(index)).to_le_bytes();
    }
    for (byte, white) in rest.iter_mut().zip(mask(words.len()).to_le_bytes()) {
        *byte ^= white;
    }
}

/// The length of the encoding of `changes`.
pub(super) fn measure<C: Serialize>(changes: &[C]) -> io::Result<usize> {
    postcard::serialize_with_flavor(changes, Size::default()).map_err(unencodable)
}

fn record_header(
    length: usize,
    number: u64,
    checksum: u32,
) -> io::Result<[u8; RECORD_HEADER_BYTES]> {
    let length = u32::try_from(length).map_err(|_| unencodable("they exceed 4 GiB"))?;
    let mut header = [0; RECORD_HEADER_BYTES];
    header[..4].copy_from_slice(&length.to_le_bytes());
    header[4..12].copy_from_slice(&number.to_le_bytes());
    header[12..16].copy_from_slice(&checksum.to_le_bytes());
    let checksum = crc32fast::hash(&header[..16]);
    header[16..].copy_from_slice(&checksum.to_le_bytes());
    Ok(header)
}

/// Encodes a record into the buffer `record`, to be written at `offset` in its file. `length` is
/// the [`measure`] of the changes.
pub(super) fn encode_record<C: Serialize>(
    number: u64,
    changes: &[C],
    length: usize,
    offset: usize,
    record: &mut Vec<u8>,
) -> io::Result<()> {
    record.clear();
    record.resize(record_bytes(length), 0);
    let (header, body) = record.split_at_mut(RECORD_HEADER_BYTES);
    postcard::to_slice(changes, body).map_err(unencodable)?;
    header.copy_from_slice(&record_header(length, number, crc32fast::hash(body))?);
    whiten(record, offset);
    Ok(())
}

/// Writes a record for the position `offset`, block by block. Returns the end of the record.
pub(super) fn write_record<C: Serialize>(
    file: &mut dyn Write,
    number: u64,
    changes: &[C],
    mut offset: usize,
) -> io::Result<usize> {
    let pad = |rest: &mut Vec<u8>| rest.resize(rest.len().next_multiple_of(WORD_BYTES), 0);
    // The header comes first and holds the checksum of the changes, so the changes are encoded
    // twice: for the checksum, and then for the file. The first pass uses a blank header, so that
    // the padding has the same length in both.
    let mut checksum = crc32fast::Hasher::new();
    let mut blank = RECORD_HEADER_BYTES;
    let mut full_blocks = 0;
    let mut rest = stream::encode(&[0; RECORD_HEADER_BYTES], changes, &mut |block| {
        checksum.update(&block[std::mem::take(&mut blank)..]);
        full_blocks += 1;
        Ok(())
    })?;
    let length = full_blocks * BLOCK_BYTES + rest.len() - RECORD_HEADER_BYTES;
    pad(&mut rest);
    checksum.update(&rest[blank..]);
    let header = record_header(length, number, checksum.finalize())?;

    let mut write = |block: &mut [u8]| {
        whiten(block, offset);
        offset += block.len();
        file.write_all(block)
    };
    let mut rest = stream::encode(&header, changes, &mut write)?;
    pad(&mut rest);
    write(&mut rest)?;
    Ok(offset)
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
