//! Reads a log line by line, in bounded memory.

use std::io::{BufRead, Read};

/// The longest line, in bytes. A file that is no log at all may never end a line.
const LINE_BYTES_MAX: u64 = 64 << 20;

/// A file of JSON lines.
pub struct Log<'a> {
    name: String,
    reader: Box<dyn BufRead + 'a>,
    /// The current line, with its line break if it has one.
    line: Vec<u8>,
    number: u64,
    /// True if [`Log::advance`] is to stay at the current line.
    is_put_back: bool,
}

/// A log that cannot be read, or has a mistake. It prints as a sentence that says what to change.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct LogError(pub(crate) String);

impl<'a> Log<'a> {
    /// `name` is the name of the file, as reports are to print it.
    pub fn new(name: impl Into<String>, reader: impl BufRead + 'a) -> Self {
        Self {
            name: name.into(),
            reader: Box::new(reader),
            line: Vec::new(),
            number: 0,
            is_put_back: false,
        }
    }

    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    /// The number of the current line, counted from 1.
    pub(crate) fn number(&self) -> u64 {
        self.number
    }

    /// The current line, without a byte order mark, surrounding white space, and the zeros with
    /// which a file may end after a loss of power.
    pub(crate) fn line(&self) -> &[u8] {
        let line = self.line.strip_prefix("\u{feff}".as_bytes());
        let mut line = line.unwrap_or(&self.line);
        while let [rest @ .., 0] = line {
            line = rest;
        }
        line.trim_ascii()
    }

    /// Goes to the next line that is not blank. Returns false at the end of the file.
    pub(crate) fn advance(&mut self) -> Result<bool, LogError> {
        if std::mem::take(&mut self.is_put_back) {
            return Ok(true);
        }
        loop {
            self.line.clear();
            let mut bounded = self.reader.by_ref().take(LINE_BYTES_MAX + 1);
            let length = bounded
                .read_until(b'\n', &mut self.line)
                .map_err(|error| LogError(format!("cannot read {}: {error}", self.name)))?;
            if length == 0 {
                return Ok(false);
            }
            self.number += 1;
            if length as u64 > LINE_BYTES_MAX {
                return Err(self.mistake(&format!(
                    "the line is longer than {} MiB. End each JSON object with a line break, and \
                     log a hash in place of a large command",
                    LINE_BYTES_MAX >> 20
                )));
            }
            if !self.line().is_empty() {
                return Ok(true);
            }
        }
    }

    /// Looks at the first line, which the next call of [`Log::advance`] then goes to.
    pub(crate) fn peek(&mut self) -> Result<Option<&[u8]>, LogError> {
        self.is_put_back = self.advance()?;
        Ok(self.is_put_back.then(|| self.line()))
    }

    /// False if the file ends within the current line, as after `kill -9`.
    pub(crate) fn is_terminated(&self) -> bool {
        self.line.ends_with(b"\n")
    }

    /// An error about the current line.
    pub(crate) fn mistake(&self, words: &str) -> LogError {
        LogError(format!("{}:{}: {words}.", self.name, self.number))
    }
}
