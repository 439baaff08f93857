//! RESP, the protocol of Redis, for requests and replies.
//!
//! - **Source.** The *Redis serialization protocol specification*.
//!
//! A request is an array of bulk strings or a line of words. Replies use RESP 2, or RESP 3 after
//! `HELLO 3`.
//!
//! This module uses no RESP library, because the available ones parse nested arrays recursively,
//! and 64 KiB of `*1` from an untrusted client would overflow the stack. Requests here do not nest.

use quorate_protocols::values::bytes::Bytes;
use quorate_protocols::values::transaction::{BYTES_MAX, VALUE_BYTES_MAX};

use crate::member::Value;

/// The maximum length of a request that is a line, in bytes.
pub const LINE_BYTES_MAX: usize = 64 << 10;
/// The maximum length of a reply that a client reads, in bytes.
pub(crate) const REPLY_BYTES_MAX: usize = 4 * BYTES_MAX;
/// The largest valid length or count, which is Redis's own limit on the length of a string.
const LENGTH_MAX: usize = 512 << 20;
/// The maximum nesting of replies that a client reads.
const NESTED_MAX: usize = 4;

/// The first bytes that a client of TLS sends: the type of a handshake record, and its major
/// version.
pub(crate) const TLS_HANDSHAKE: [u8; 2] = [22, 3];

/// The version of RESP that a connection uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Version {
    /// RESP 2, the default.
    Two,
    /// RESP 3, after `HELLO 3`.
    Three,
}

/// Invalid RESP. The connection cannot be used any more.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Malformed {
    /// A length is not a number, or too large.
    #[error("a length is not a number, or too large")]
    Length,
    /// A word of a request does not begin with `$`, or a reply does not begin with a known type
    /// character.
    #[error("an item has an unknown type character")]
    Sign,
    /// A line does not end in CRLF.
    #[error("a line does not end in CRLF")]
    End,
    /// A request or reply exceeds the maximum length.
    #[error("the request is too long")]
    TooLong,
    /// A status or an error is not UTF-8.
    #[error("a line is not UTF-8")]
    NotText,
    /// A line has a quote that is not closed, or is followed by text.
    #[error("unbalanced quotes in request")]
    Quotes,
    /// A reply nests too deeply.
    #[error("a reply nests too deeply")]
    Nested,
    /// A line belongs to an HTTP request. Any web page can send one, with commands as its body.
    #[error("this port speaks the protocol of Redis, not HTTP")]
    Http,
    /// A request begins like a handshake of TLS.
    #[error("this port does not use TLS")]
    Tls,
}

/// A parsed value and its length in bytes, or `None` if it is still incomplete.
pub type Read<T> = Result<Option<(T, usize)>, Malformed>;

/// The words of a request, or `None` if the request was too long and was skipped. The list may be
/// empty, because some clients send requests without any words.
pub type Words = Option<Vec<Bytes>>;

/// A parser of requests that arrive piece by piece.
#[derive(Debug, Default)]
pub struct Parser {
    /// The first word of the last request that was skipped.
    pub skipped: Bytes,
    words: Words,
    bytes: usize,
    words_left: usize,
    bytes_to_skip: usize,
}

impl Parser {
    /// The size of the words of the incomplete request that are parsed already, in bytes.
    pub(crate) fn held_bytes(&self) -> usize {
        self.words.as_ref().map_or(0, |_| self.bytes)
    }

    /// Drops the incomplete request, and skips its rest as if it were too long. Returns false if
    /// the request is a line, which cannot be skipped.
    pub(crate) fn skip_request(&mut self) -> bool {
        let Some(words) = self.words.take() else {
            return false;
        };
        self.skipped = words.into_iter().next().unwrap_or_default();
        true
    }

    /// Consumes `input` up to the end of the next request, or as far as it can.
    ///
    /// # Errors
    ///
    /// If the bytes cannot be a request.
    pub fn request(&mut self, input: &mut &[u8]) -> Result<Option<Words>, Malformed> {
        if self.words_left + self.bytes_to_skip == 0 {
            if input.first() != Some(&b'*') {
                return Ok(inline(input)?.map(Some));
            }
            let Some((count, taken)) = number(input)? else {
                return Ok(None);
            };
            self.words_left = length(count, LENGTH_MAX)?.unwrap_or(0);
            self.words = Some(Vec::new());
            self.bytes = 0;
            *input = &input[taken..];
        }
        loop {
            let skipped = self.bytes_to_skip.min(input.len());
            self.bytes_to_skip -= skipped;
            *input = &input[skipped..];
            if self.words_left + self.bytes_to_skip == 0 {
                return Ok(Some(self.words.take()));
            } else if input.first().is_some_and(|sign| *sign != b'$') {
                return Err(Malformed::Sign);
            }
            let Some((count, head)) = number(input)? else {
                return Ok(None);
            };
            let count = length(count, LENGTH_MAX)?.ok_or(Malformed::Length)?;
            if VALUE_BYTES_MAX < count || BYTES_MAX < self.bytes + count {
                self.skip_request();
            }
            if let Some(words) = &mut self.words {
                let Some((word, _)) = bulk(input, count)? else {
                    return Ok(None);
                };
                words.extend(word.map(Bytes::from));
                self.bytes += count + 8;
            }
            self.words_left -= 1;
            self.bytes_to_skip = head + count + 2;
        }
    }
}

/// Parses an inline request, as a person would type it, such as `SET greeting "hello\n"`.
fn inline(input: &mut &[u8]) -> Result<Option<Vec<Bytes>>, Malformed> {
    // A handshake need not contain a line's end, and its client would wait for ever.
    if input.starts_with(&TLS_HANDSHAKE) {
        return Err(Malformed::Tls);
    }
    let Some(end) = input.iter().position(|byte| *byte == b'\n') else {
        return if input.len() < LINE_BYTES_MAX {
            Ok(None)
        } else {
            Err(Malformed::TooLong)
        };
    };
    let mut line = input[..end].trim_ascii();
    let mut words = Vec::new();
    *input = &input[end + 1..];
    while !line.is_empty() {
        words.push(Bytes::from(&word(&mut line)?));
        line = line.trim_ascii_start();
    }
    match words.as_slice() {
        [_, _, version] if version.starts_with(b"HTTP/") => Err(Malformed::Http),
        [header, ..] if header.eq_ignore_ascii_case(b"Host:") => Err(Malformed::Http),
        _ => Ok(Some(words)),
    }
}

/// Takes a word from a line, with the quotes and escapes of redis-cli.
fn word(line: &mut &[u8]) -> Result<Vec<u8>, Malformed> {
    let mut word = Vec::new();
    let mut quote = None;
    let ends = |rest: &[u8]| rest.first().is_none_or(u8::is_ascii_whitespace);
    loop {
        let mut coded = [0];
        let (byte, rest) = match (quote, *line) {
            (None, rest) if ends(rest) => return Ok(word),
            (_, []) => return Err(Malformed::Quotes),
            (None, [opens @ (b'"' | b'\''), rest @ ..]) => {
                quote = Some(*opens);
                *line = rest;
                continue;
            }
            (Some(quote), [closes, rest @ ..]) if quote == *closes => {
                *line = rest;
                return ends(rest).then_some(word).ok_or(Malformed::Quotes);
            }
            (Some(b'"'), [b'\\', b'x', high, low, rest @ ..])
                if hex::decode_to_slice([*high, *low], &mut coded).is_ok() =>
            {
                (coded[0], rest)
            }
            (Some(b'"'), [b'\\', letter, rest @ ..]) => {
                let named = b"nrtba".iter().position(|it| it == letter);
                (named.map_or(*letter, |at| b"\n\r\t\x08\x07"[at]), rest)
            }
            (Some(_), [b'\\', byte @ b'\'', rest @ ..]) | (_, [byte, rest @ ..]) => (*byte, rest),
        };
        word.push(byte);
        *line = rest;
    }
}

/// The text after the type character, up to the end of the line.
fn line(bytes: &[u8]) -> Read<&str> {
    let Some(end) = bytes.iter().position(|byte| *byte == b'\n') else {
        return Ok(None);
    };
    match bytes.get(1..end) {
        Some([text @ .., b'\r']) => {
            let text = std::str::from_utf8(text).map_err(|_| Malformed::NotText)?;
            Ok(Some((text, end + 1)))
        }
        Some(_) | None => Err(Malformed::End),
    }
}

fn number(bytes: &[u8]) -> Read<i64> {
    // A 64-bit number has at most 20 characters, so a much longer line is an error even before its
    // end has arrived.
    if bytes.iter().take(24).all(|byte| *byte != b'\n') && bytes.len() > 24 {
        return Err(Malformed::Length);
    }
    let Some((text, taken)) = line(bytes)? else {
        return Ok(None);
    };
    let number = text.parse().map_err(|_| Malformed::Length)?;
    Ok(Some((number, taken)))
}

/// A valid length, or `None` for -1, the length of nil.
fn length(number: i64, most: usize) -> Result<Option<usize>, Malformed> {
    if number == -1 {
        return Ok(None);
    }
    match usize::try_from(number) {
        Ok(length) if length <= most => Ok(Some(length)),
        Ok(_) | Err(_) => Err(Malformed::Length),
    }
}

fn bulk(bytes: &[u8], most: usize) -> Read<Option<&[u8]>> {
    let Some((number, begin)) = number(bytes)? else {
        return Ok(None);
    };
    let Some(length) = length(number, most)? else {
        return Ok(Some((None, begin)));
    };
    let end = begin + length;
    let Some(after) = bytes.get(end..end + 2) else {
        return Ok(None);
    };
    if after != b"\r\n" {
        return Err(Malformed::End);
    }
    Ok(Some((Some(&bytes[begin..end]), end + 2)))
}

/// Parses a reply at the start of `bytes`, for clients.
///
/// # Errors
///
/// If the bytes cannot be the start of a reply.
pub fn reply(bytes: &[u8]) -> Read<Value> {
    nested(bytes, NESTED_MAX)
}

fn nested(bytes: &[u8], depth: usize) -> Read<Value> {
    let several = |count: i64, mut at: usize, each: usize| -> Read<Option<Vec<Value>>> {
        let depth = depth.checked_sub(1).ok_or(Malformed::Nested)?;
        let Some(count) = length(count, REPLY_BYTES_MAX)? else {
            return Ok(Some((None, at)));
        };
        let mut values = Vec::new();
        for _ in 0..count * each {
            let Some((value, taken)) = nested(bytes.get(at..).unwrap_or_default(), depth)? else {
                return Ok(None);
            };
            values.push(value);
            at += taken;
        }
        Ok(Some((Some(values), at)))
    };
    let string = |bytes: &[u8]| {
        str::from_utf8(bytes).map_or_else(
            |_| Value::Bytes(bytes.into()),
            |text| Value::Bulk(text.into()),
        )
    };
    let read = match bytes.first() {
        None => None,
        Some(b'+') => line(bytes)?.map(|(text, taken)| (Value::Simple(text.into()), taken)),
        Some(b'-') => line(bytes)?.map(|(text, taken)| (Value::Error(text.into()), taken)),
        Some(b':') => number(bytes)?.map(|(number, taken)| (Value::Number(number), taken)),
        Some(b'_') => line(bytes)?.map(|(_, taken)| (Value::Nil, taken)),
        Some(b'$') => bulk(bytes, REPLY_BYTES_MAX)?
            .map(|(text, taken)| (text.map_or(Value::Nil, string), taken)),
        Some(b'*') => match number(bytes)? {
            None => None,
            Some((count, at)) => several(count, at, 1)?
                .map(|(values, at)| (values.map_or(Value::Nil, Value::Array), at)),
        },
        Some(b'%') => match number(bytes)? {
            None => None,
            Some((count, at)) => several(count, at, 2)?.map(|(values, at)| {
                let mut values = values.unwrap_or_default().into_iter();
                let mut pairs = Vec::new();
                while let (Some(key), Some(value)) = (values.next(), values.next()) {
                    pairs.push((key, value));
                }
                (Value::Map(pairs), at)
            }),
        },
        Some(_) => return Err(Malformed::Sign),
    };
    Ok(read)
}

/// Appends the encoding of a request to `bytes`.
pub fn write_request(words: &[impl AsRef<[u8]>], bytes: &mut Vec<u8>) {
    head(b'*', words.len(), bytes);
    for word in words {
        write_bulk(word.as_ref(), bytes);
    }
}

impl Value {
    /// The bytes of a string.
    pub fn bytes(&self) -> Option<Bytes> {
        match self {
            Self::Bulk(text) => Some(text.into()),
            Self::Bytes(bytes) => Some(bytes.clone()),
            Self::Simple(_)
            | Self::Error(_)
            | Self::Number(_)
            | Self::Nil
            | Self::NilArray
            | Self::Array(_)
            | Self::Map(_) => None,
        }
    }

    /// Appends the encoding of the value to `bytes`.
    pub fn write(&self, version: Version, bytes: &mut Vec<u8>) {
        match self {
            Self::Simple(text) => write_line(b'+', text, bytes),
            Self::Error(text) => write_line(b'-', text, bytes),
            Self::Number(number) => write_line(b':', &number.to_string(), bytes),
            Self::Bulk(text) => write_bulk(text.as_bytes(), bytes),
            Self::Bytes(text) => write_bulk(text, bytes),
            Self::NilArray if version == Version::Two => bytes.extend(b"*-1\r\n"),
            Self::Nil | Self::NilArray => bytes.extend(match version {
                Version::Two => b"$-1\r\n".as_slice(),
                Version::Three => b"_\r\n",
            }),
            Self::Array(values) => {
                head(b'*', values.len(), bytes);
                for value in values {
                    value.write(version, bytes);
                }
            }
            Self::Map(pairs) => {
                match version {
                    Version::Two => head(b'*', pairs.len() * 2, bytes),
                    Version::Three => head(b'%', pairs.len(), bytes),
                }
                for (key, value) in pairs {
                    key.write(version, bytes);
                    value.write(version, bytes);
                }
            }
        }
    }
}

fn head(sign: u8, count: usize, bytes: &mut Vec<u8>) {
    write_line(sign, &count.to_string(), bytes);
}

/// Writes a line. Line breaks in the text become spaces.
fn write_line(sign: u8, text: &str, bytes: &mut Vec<u8>) {
    bytes.push(sign);
    bytes.extend(text.bytes().map(|byte| match byte {
        b'\r' | b'\n' => b' ',
        other => other,
    }));
    bytes.extend(b"\r\n");
}

fn write_bulk(text: &[u8], bytes: &mut Vec<u8>) {
    head(b'$', text.len(), bytes);
    bytes.extend(text);
    bytes.extend(b"\r\n");
}
