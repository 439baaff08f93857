//! Reads a file in blocks, so that it is never in memory as a whole.

use std::io::{self, SeekFrom};
use std::ops::Range;

use crate::ReadSeek;

/// The unit of reading, in bytes. A multiple of a sector, and so of a word.
const BLOCK_BYTES: usize = 1 << 18;

/// A file of which one block is in memory.
pub(crate) struct BlockReader<'a> {
    file: Box<dyn ReadSeek + 'a>,
    length: usize,
    /// The offset of `block` in the file.
    start: usize,
    block: Vec<u8>,
}

impl<'a> BlockReader<'a> {
    pub(crate) fn new(mut file: Box<dyn ReadSeek + 'a>) -> io::Result<Self> {
        let length = usize::try_from(file.seek(SeekFrom::End(0))?).map_err(io::Error::other)?;
        Ok(Self {
            file,
            length,
            start: 0,
            block: Vec::new(),
        })
    }

    /// The length of the file.
    pub(crate) fn length(&self) -> usize {
        self.length
    }

    /// The bytes from `offset` on: `count` of them, or fewer at the end of the file. `count` must
    /// not exceed [`BLOCK_BYTES`].
    pub(crate) fn read(&mut self, offset: usize, count: usize) -> io::Result<&[u8]> {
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
pub(crate) fn blocks(range: Range<usize>) -> impl DoubleEndedIterator<Item = Range<usize>> {
    let end = range.end;
    range
        .step_by(BLOCK_BYTES)
        .map(move |start| start..end.min(start + BLOCK_BYTES))
}
