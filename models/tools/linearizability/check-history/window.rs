//! The part of a text file that is being parsed. The rest of the file is never in memory.

use std::io::Read;

use crate::error::LineError;

/// The number of bytes that are read at a time.
const CHUNK: usize = 1 << 16;

/// A window on a stream of UTF-8, which moves forward and widens on demand.
pub(crate) struct Window<'a> {
    input: &'a mut dyn Read,
    text: String,
    /// The length of the prefix of `text` that has been consumed.
    at: usize,
    /// Bytes that were read but are not in `text` yet, because the last chunk ended in the middle
    /// of a character.
    undecoded: Vec<u8>,
    is_exhausted: bool,
    /// The line on which the unconsumed text starts, from 1.
    pub(crate) line: usize,
}

fn line_ends(bytes: &[u8]) -> usize {
    memchr::memchr_iter(b'\n', bytes).count()
}

impl<'a> Window<'a> {
    pub(crate) fn new(input: &'a mut dyn Read) -> Self {
        Self {
            input,
            text: String::new(),
            at: 0,
            undecoded: Vec::new(),
            is_exhausted: false,
            line: 1,
        }
    }

    /// The text that has been read and not consumed.
    pub(crate) fn rest(&self) -> &str {
        &self.text[self.at..]
    }

    pub(crate) fn consume(&mut self, bytes: usize) {
        self.line += line_ends(&self.rest().as_bytes()[..bytes]);
        self.at += bytes;
    }

    /// Reads more of the file. Returns false, and changes nothing, if the whole file has been read.
    pub(crate) fn widen(&mut self) -> Result<bool, LineError> {
        if self.is_exhausted {
            return Ok(false);
        }
        self.text.drain(..self.at);
        self.at = 0;
        // A value that does not fit the window is parsed again from its start. Doubling the window
        // keeps the total parsing time linear in the length of the value.
        let wanted = 2 * self.text.len();
        while !self.is_exhausted && self.text.len() <= wanted {
            self.read_chunk()?;
        }
        Ok(true)
    }

    fn read_chunk(&mut self) -> Result<(), LineError> {
        let mut chunk = self.input.take(CHUNK as u64);
        let read = chunk.read_to_end(&mut self.undecoded);
        self.is_exhausted = read.map_err(LineError::Unreadable)? < CHUNK;
        let valid = match str::from_utf8(&self.undecoded) {
            Ok(text) => text,
            Err(error) => {
                let valid = &self.undecoded[..error.valid_up_to()];
                if error.error_len().is_some() || self.is_exhausted {
                    self.line += line_ends(self.rest().as_bytes()) + line_ends(valid);
                    return Err(LineError::NotUtf8);
                }
                str::from_utf8(valid).expect("the error is after this prefix")
            }
        };
        self.text.push_str(valid);
        self.undecoded.drain(..valid.len());
        Ok(())
    }

    /// Widens the window to the end of the line, and returns the length of the text up to there.
    pub(crate) fn line_length(&mut self) -> Result<usize, LineError> {
        loop {
            if let Some(length) = self.rest().find('\n') {
                return Ok(length);
            }
            if !self.widen()? {
                return Ok(self.rest().len());
            }
        }
    }

    /// Consumes space, commas and comments, and returns the next character.
    pub(crate) fn peek(&mut self) -> Result<Option<char>, LineError> {
        loop {
            match self.rest().chars().next() {
                Some(space @ (' ' | '\t' | '\r' | '\n' | ',')) => {
                    self.line += usize::from(space == '\n');
                    self.at += 1;
                }
                Some(';') => {
                    let length = self.line_length()?;
                    self.consume(length);
                }
                None if self.widen()? => {}
                next => return Ok(next),
            }
        }
    }
}
