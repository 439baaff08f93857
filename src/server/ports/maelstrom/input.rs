//! Reads lines of bounded length, on a thread of its own.

use std::io::{self, BufRead, BufReader, ErrorKind, Read};
use std::sync::mpsc::SyncSender;

/// The maximum length of a line, in bytes. A line that carries a datagram has fewer than 3,000
/// bytes.
pub const LINE_BYTES_MAX: usize = 1 << 16;

/// An item of input.
#[derive(Debug)]
pub(super) enum Input {
    /// A line, without its newline.
    Line(Vec<u8>),
    /// A line that was too long and was skipped.
    TooLong,
    /// A read error, which ends the input.
    Failed(io::Error),
}

/// Reads until the input ends or the receiver is dropped. Empty lines are skipped.
pub(super) fn read(input: impl Read, lines: &SyncSender<Input>) {
    let mut input = BufReader::new(input);
    loop {
        let (what, more) = match next(&mut input) {
            Ok(Some(Input::Line(line))) if line.is_empty() => continue,
            Ok(Some(what)) => (what, true),
            Ok(None) => return,
            Err(error) => (Input::Failed(error), false),
        };
        if lines.send(what).is_err() || !more {
            return;
        }
    }
}

/// The next line, or `None` at the end. A line that is too long is not kept in memory.
fn next(input: &mut impl BufRead) -> io::Result<Option<Input>> {
    let mut line = Vec::new();
    let mut length = 0;
    loop {
        let there = match input.fill_buf() {
            Ok(there) => there,
            Err(error) if error.kind() == ErrorKind::Interrupted => continue,
            Err(error) => return Err(error),
        };
        let end = there.iter().position(|byte| *byte == b'\n');
        let part = &there[..end.unwrap_or(there.len())];
        length += part.len();
        if length <= LINE_BYTES_MAX {
            line.extend_from_slice(part);
        }
        let is_over = end.is_some() || there.is_empty();
        let taken = part.len() + usize::from(end.is_some());
        input.consume(taken);
        if is_over {
            return Ok(match (end, length) {
                (None, 0) => None,
                (_, length) if LINE_BYTES_MAX < length => Some(Input::TooLong),
                (_, _) => Some(Input::Line(line)),
            });
        }
    }
}
