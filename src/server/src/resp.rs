//! Redis's wire protocol within the limits that a server needs.
//!
//! The library's decoder recurses into nested arrays and accepts any declared length. A request is
//! a flat array of bulk strings, so the lengths are checked here, and the library gets one string
//! at a time.

use redis_protocol::resp2::decode::decode_range;
use redis_protocol::resp2::encode::encode_borrowed;
use redis_protocol::resp2::types::{BorrowedFrame, RangeFrame};

/// The limit on the words of a request.
const WORDS_MAX: usize = 1024;
/// The limit on the line that declares a length.
const HEADER_BYTES_MAX: usize = 24;

/// A complete request.
#[derive(Debug, PartialEq, Eq)]
pub struct Request<'a> {
    /// The command and its arguments. A blank line has none, and gets no reply.
    pub words: Vec<&'a [u8]>,
    /// The number of bytes that the request takes in the input.
    pub length: usize,
}

/// The reason why the rest of a connection's input cannot be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadRequest {
    /// The input is not an array of bulk strings. It may be HTTP, or an inline command.
    #[error("protocol error: expected a RESP array of bulk strings")]
    Malformed,
    /// The request exceeds this number of bytes, or has too many words.
    #[error("protocol error: a request has at most {0} bytes and {WORDS_MAX} words")]
    TooLong(usize),
}

/// Parses the first request in `input`. Returns `None` if it is not complete yet.
///
/// # Errors
///
/// If no further input could make it a request of at most `bytes_max` bytes.
pub fn parse_request(input: &[u8], bytes_max: usize) -> Result<Option<Request<'_>>, BadRequest> {
    // `redis-cli --pipe` sends a blank line after its input.
    match input {
        [b'\r'] => return Ok(None),
        [b'\r', b'\n', ..] => {
            return Ok(Some(Request {
                words: Vec::new(),
                length: 2,
            }));
        }
        _ => {}
    }
    let Some((count, mut length)) = header(input, b'*')? else {
        return Ok(None);
    };
    if count > WORDS_MAX {
        return Err(BadRequest::TooLong(bytes_max));
    }
    let mut words = Vec::with_capacity(count);
    for _ in 0..count {
        let rest = &input[length..];
        let Some((declared, header_bytes)) = header(rest, b'$')? else {
            return Ok(None);
        };
        if declared.saturating_add(length + header_bytes + 2) > bytes_max {
            return Err(BadRequest::TooLong(bytes_max));
        }
        match decode_range(rest) {
            Ok(None) => return Ok(None),
            Ok(Some((RangeFrame::BulkString((start, end)), used)))
                if rest[..used].ends_with(b"\r\n") =>
            {
                words.push(&rest[start..end]);
                length += used;
            }
            Ok(Some(_)) | Err(_) => return Err(BadRequest::Malformed),
        }
    }
    Ok(Some(Request { words, length }))
}

/// The part of a request that has yet to be dropped. A request that the server will not hold is
/// dropped as it arrives, so that the connection can go on after it.
#[derive(Debug, Default)]
pub(crate) struct Skipped {
    /// `None` until the request's first line has been read.
    words: Option<usize>,
    /// The rest of the current word.
    bytes: usize,
}

impl Skipped {
    pub(crate) fn is_complete(&self) -> bool {
        self.words == Some(0) && self.bytes == 0
    }

    /// Returns the number of bytes at the start of `input` that belong to the request.
    pub(crate) fn take(&mut self, input: &[u8]) -> Result<usize, BadRequest> {
        let mut used = 0;
        loop {
            let bytes = self.bytes.min(input.len() - used);
            self.bytes -= bytes;
            used += bytes;
            if self.bytes > 0 || self.is_complete() {
                return Ok(used);
            }
            let kind = if self.words.is_some() { b'$' } else { b'*' };
            let Some((number, length)) = header(&input[used..], kind)? else {
                return Ok(used);
            };
            used += length;
            match &mut self.words {
                None => self.words = Some(number),
                Some(words) => {
                    *words -= 1;
                    self.bytes = number.saturating_add(2);
                }
            }
        }
    }
}

/// Reads a line such as `*3`. Returns the number, and the length of the line.
fn header(input: &[u8], kind: u8) -> Result<Option<(usize, usize)>, BadRequest> {
    if input.first().is_some_and(|first| *first != kind) {
        return Err(BadRequest::Malformed);
    }
    let start = &input[..input.len().min(HEADER_BYTES_MAX)];
    let Some(end) = start.windows(2).position(|pair| pair == b"\r\n") else {
        let may_go_on = start.len() < HEADER_BYTES_MAX;
        return may_go_on.then_some(None).ok_or(BadRequest::Malformed);
    };
    let digits = str::from_utf8(&start[1..end]).ok();
    let number = digits.and_then(|digits| digits.parse().ok());
    Ok(Some((number.ok_or(BadRequest::Malformed)?, end + 2)))
}

/// Appends the encoding of `frame` to `output`.
pub(crate) fn write(output: &mut Vec<u8>, frame: &BorrowedFrame<'_>) {
    let start = output.len();
    output.resize(start + frame.encode_len(false), 0);
    let length = encode_borrowed(&mut output[start..], frame, false);
    output.truncate(start + length.expect("the buffer has the frame's length"));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_is_complete_only_with_its_last_byte() {
        let input = b"*3\r\n$3\r\nSET\r\n$0\r\n\r\n$4\r\n\r\n*1\r\n";
        for end in 0..input.len() {
            assert_eq!(parse_request(&input[..end], 100), Ok(None));
        }
        let request = parse_request(input, input.len()).unwrap().unwrap();
        assert_eq!(request.words, [&b"SET"[..], b"", b"\r\n*1"]);
        assert_eq!(request.length, input.len());
    }

    #[test]
    fn bad_input_is_refused_before_the_rest_arrives() {
        for input in [
            "P",
            "*1\r\n*",
            "*-1\r\n",
            "*1\r\n$-1\r\n",
            "*1\r\n$1\r\nabc",
        ] {
            let parsed = parse_request(input.as_bytes(), 100);
            assert_eq!(parsed, Err(BadRequest::Malformed), "{input:?}");
        }
        assert_eq!(parse_request(&[b'*'; 24], 100), Err(BadRequest::Malformed));
        for input in [
            "*1025\r\n",
            "*1\r\n$18446744073709551615\r\n",
            "*1\r\n$90\r\n",
        ] {
            let parsed = parse_request(input.as_bytes(), 100);
            assert_eq!(parsed, Err(BadRequest::TooLong(100)), "{input:?}");
        }
    }

    #[test]
    fn a_request_is_skipped_exactly_however_it_arrives() {
        let request = b"*3\r\n$3\r\nSET\r\n$0\r\n\r\n$4\r\n\r\n*1\r\n";
        let input = [request, &b"*1\r\n"[..]].concat();
        for cut in 0..input.len() {
            let mut skipped = Skipped::default();
            let first = skipped.take(&input[..cut]).unwrap();
            assert_eq!(skipped.is_complete(), cut >= request.len());
            let second = skipped.take(&input[first..]).unwrap();
            assert!(skipped.is_complete() && first + second == request.len());
        }
        assert_eq!(
            Skipped::default().take(b"*2\r\n*1\r\n"),
            Err(BadRequest::Malformed)
        );
    }

    #[test]
    fn every_integer_can_be_written() {
        let near_powers = (0..19).flat_map(|power| [10_i64.pow(power) - 1, 10_i64.pow(power)]);
        for number in near_powers
            .flat_map(|n| [n, -n])
            .chain([i64::MIN, i64::MAX])
        {
            let mut output = Vec::new();
            write(&mut output, &BorrowedFrame::Integer(number));
            assert_eq!(output, format!(":{number}\r\n").as_bytes());
        }
    }
}
