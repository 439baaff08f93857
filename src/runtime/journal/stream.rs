//! Reading and writing in blocks, so that no file and no long record is ever in memory as a whole.

use std::cell::OnceCell;
use std::io::{self, SeekFrom};
use std::ops::Range;

use postcard::{de_flavors, ser_flavors};
use serde::de::DeserializeOwned;
use serde::{Deserialize as _, Serialize};

use super::ReadSeek;

/// The unit of reading and writing, in bytes. A multiple of a sector, and so of a word.
pub(super) const BLOCK_BYTES: usize = 1 << 18;

/// A file of which one block is in memory.
pub(super) struct Window<'a> {
    file: Box<dyn ReadSeek + 'a>,
    length: usize,
    /// The offset of `block` in the file.
    start: usize,
    block: Vec<u8>,
}

impl<'a> Window<'a> {
    pub(super) fn new(mut file: Box<dyn ReadSeek + 'a>) -> io::Result<Self> {
        let length = usize::try_from(file.seek(SeekFrom::End(0))?).map_err(io::Error::other)?;
        Ok(Self {
            file,
            length,
            start: 0,
            block: Vec::new(),
        })
    }

    /// The length of the file.
    pub(super) fn length(&self) -> usize {
        self.length
    }

    /// The bytes from `offset` on: `count` of them, or fewer at the end of the file. `count` must
    /// not exceed [`BLOCK_BYTES`].
    pub(super) fn read(&mut self, offset: usize, count: usize) -> io::Result<&[u8]> {
        let offset = offset.min(self.length);
        let left = self.length - offset;
        let count = count.min(left);
        if offset < self.start || self.start + self.block.len() < offset + count {
            self.start = offset;
            let length = left.min(BLOCK_BYTES);
            if self.block.len() < length {
                // Unlike `resize`, this is fast in a build with little optimisation, too.
                self.block = vec![0; length];
            }
            self.block.truncate(length);
            self.file.seek(SeekFrom::Start(offset as u64))?;
            self.file.read_exact(&mut self.block)?;
        }
        Ok(&self.block[offset - self.start..][..count])
    }
}

/// Divides a range into blocks.
pub(super) fn blocks(range: Range<usize>) -> impl DoubleEndedIterator<Item = Range<usize>> {
    let end = range.end;
    range
        .step_by(BLOCK_BYTES)
        .map(move |start| start..end.min(start + BLOCK_BYTES))
}

/// A function that receives each block of an encoding. It may modify the block in place.
pub(super) type Sink<'a> = &'a mut dyn FnMut(&mut [u8]) -> io::Result<()>;

/// Passes `prefix` and the encoding of `changes` to `sink`, in full blocks. Returns the rest, which
/// fills no block.
pub(super) fn encode<C: Serialize>(
    prefix: &[u8],
    changes: &[C],
    sink: Sink<'_>,
) -> io::Result<Vec<u8>> {
    let mut failure = None;
    let encoder = Encoder {
        block: prefix.to_vec(),
        sink,
        failure: &mut failure,
    };
    let rest = postcard::serialize_with_flavor(changes, encoder);
    rest.map_err(|error| failure.unwrap_or_else(|| unencodable(error)))
}

pub(super) fn unencodable(why: impl std::fmt::Display) -> io::Error {
    io::Error::other(format!("the changes cannot be encoded: {why}"))
}

struct Encoder<'a, 'b> {
    /// Always shorter than [`BLOCK_BYTES`] between two calls.
    block: Vec<u8>,
    sink: Sink<'b>,
    /// The error of the sink. postcard's errors cannot carry it, and operators need to see it.
    failure: &'a mut Option<io::Error>,
}

impl Encoder<'_, '_> {
    fn pass_on_if_full(&mut self) -> postcard::Result<()> {
        if self.block.len() == BLOCK_BYTES {
            if let Err(error) = (self.sink)(&mut self.block) {
                *self.failure = Some(error);
                return Err(postcard::Error::SerializeBufferFull);
            }
            self.block.clear();
        }
        Ok(())
    }
}

impl ser_flavors::Flavor for Encoder<'_, '_> {
    type Output = Vec<u8>;

    fn try_push(&mut self, byte: u8) -> postcard::Result<()> {
        self.block.push(byte);
        self.pass_on_if_full()
    }

    fn try_extend(&mut self, mut bytes: &[u8]) -> postcard::Result<()> {
        while !bytes.is_empty() {
            let (fitting, rest) = bytes.split_at(bytes.len().min(BLOCK_BYTES - self.block.len()));
            self.block.extend_from_slice(fitting);
            self.pass_on_if_full()?;
            bytes = rest;
        }
        Ok(())
    }

    fn finalize(self) -> postcard::Result<Vec<u8>> {
        Ok(self.block)
    }
}

/// A function that appends the next block of an encoding to a buffer. It returns false if there is
/// none, or if the block cannot be read.
pub(super) type Source<'a> = &'a mut dyn FnMut(&mut Vec<u8>) -> bool;

/// Decodes a list of changes from the first `length` bytes of `source`, and passes each change on
/// before it decodes the next. Returns `None` unless those bytes are exactly such a list.
pub(super) fn decode<C: DeserializeOwned>(
    source: Source<'_>,
    length: usize,
    mut take: impl FnMut(C),
) -> Option<()> {
    let kept = OnceCell::new();
    let mut decoder = postcard::Deserializer::from_flavor(Decoder {
        source,
        left: length,
        buffer: Vec::new(),
        used: 0,
        kept: &kept,
    });
    // postcard encodes a list as its length, followed by its elements.
    for _ in 0..usize::deserialize(&mut decoder).ok()? {
        take(C::deserialize(&mut decoder).ok()?);
    }
    (decoder.finalize() == Ok(0)).then_some(())
}

/// The input from which postcard decodes. Its buffer holds only about one block plus the longest
/// string, unless a change borrows from the input. `String` and `deserialize_byte_buf` do not
/// borrow.
struct Decoder<'de, 'a> {
    source: Source<'a>,
    /// The number of bytes that are not decoded yet.
    left: usize,
    buffer: Vec<u8>,
    /// The number of decoded bytes in `buffer`, or in `kept` once that is set.
    used: usize,
    /// The whole rest of the input, from the first time that a change asked to borrow from it.
    kept: &'de OnceCell<Vec<u8>>,
}

impl Decoder<'_, '_> {
    /// Reads blocks until the buffer has `count` bytes that are not decoded yet.
    fn fill(&mut self, count: usize) -> postcard::Result<()> {
        if self.buffer.len() - self.used < count {
            self.buffer.drain(..self.used);
            self.used = 0;
            while self.buffer.len() < count {
                if !(self.source)(&mut self.buffer) {
                    return Err(postcard::Error::DeserializeUnexpectedEnd);
                }
            }
        }
        Ok(())
    }

    /// Counts `count` bytes as decoded, and returns their place in the buffer.
    fn advance(&mut self, count: usize) -> postcard::Result<Range<usize>> {
        let left = self.left.checked_sub(count);
        self.left = left.ok_or(postcard::Error::DeserializeUnexpectedEnd)?;
        if self.kept.get().is_none() {
            self.fill(count)?;
        }
        self.used += count;
        Ok(self.used - count..self.used)
    }
}

impl<'de, 'a: 'de> de_flavors::Flavor<'de> for Decoder<'de, 'a> {
    type Remainder = usize;
    type Source = ();

    fn pop(&mut self) -> postcard::Result<u8> {
        Ok(self.try_take_n_temp(1)?[0])
    }

    fn size_hint(&self) -> Option<usize> {
        Some(self.left)
    }

    fn try_take_n(&mut self, count: usize) -> postcard::Result<&'de [u8]> {
        // The result must outlive the decoder, so the buffer cannot be reused from here on.
        if self.kept.get().is_none() {
            self.fill(self.left)?;
        }
        let kept = self.kept.get_or_init(|| std::mem::take(&mut self.buffer));
        Ok(&kept[self.advance(count)?])
    }

    fn try_take_n_temp<'b>(&'b mut self, count: usize) -> postcard::Result<&'b [u8]>
    where
        'de: 'b,
    {
        let place = self.advance(count)?;
        Ok(&self.kept.get().unwrap_or(&self.buffer)[place])
    }

    fn finalize(self) -> postcard::Result<usize> {
        Ok(self.left)
    }
}
