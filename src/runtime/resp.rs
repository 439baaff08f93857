//! RESP, the protocol of Redis, for requests and replies.
//!
//! - **Source.** The *Redis serialization protocol specification*.
//!
//! A request is an array of bulk strings or a line of words. Replies use RESP 2, or RESP 3 after `HELLO 3`.
//!
//! This is not a library because those available parse nested arrays recursively, and 64 KiB of `*1` from an
//! untrusted client would overflow the stack. Requests here do not nest.

/// The maximum number of words in a request.
pub const WORDS_MAX: usize = 128;
/// The maximum length of a word in bytes.
pub const WORD_BYTES_MAX: usize = 4096;
/// The maximum length of a request in bytes.
pub const REQUEST_BYTES_MAX: usize = 64 * 1024;
/// The maximum nesting of replies that a client reads.
const NESTED_MAX: usize = 4;

/// The version of RESP that a connection uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Version {
    /// RESP 2, the default.
    Two,
    /// RESP 3, after `HELLO 3`.
    Three,
}

/// A reply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Value {
    /// A short string that reports success.
    Simple(String),
    /// An error: a code in capitals, and an explanation.
    Error(String),
    /// An integer.
    Number(i64),
    /// A string.
    Bulk(String),
    /// Nil.
    Nil,
    /// An array.
    Array(Vec<Value>),
    /// Keys and values; in RESP 2 a flat array.
    Map(Vec<(Value, Value)>),
}

/// Invalid RESP. The connection cannot be used any more.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Malformed {
    /// A length is not a number, or too large.
    #[error("a length is not a number, or too large")]
    Length,
    /// A word does not begin with `$`, or a reply with a known type character.
    #[error("an item has an unknown type character")]
    Sign,
    /// A line does not end in CRLF.
    #[error("a line does not end in CRLF")]
    End,
    /// A request or reply exceeds the maximum length.
    #[error("the request is too long")]
    TooLong,
    /// The text is not UTF-8.
    #[error("keys and values must be UTF-8")]
    NotText,
    /// A reply nests too deeply.
    #[error("a reply nests too deeply")]
    Nested,
    /// A line belongs to an HTTP request. Any web page can send one, with commands as its body.
    #[error("this port speaks the protocol of Redis, not HTTP")]
    Http,
}

/// A parsed value and its length in bytes, or `None` if it is still incomplete.
pub type Read<T> = Result<Option<(T, usize)>, Malformed>;

/// Parses a request at the start of `bytes`. It may be empty: some clients send such.
///
/// # Errors
///
/// If the bytes cannot be the start of a request.
pub fn request(bytes: &[u8]) -> Read<Vec<String>> {
    let read = if bytes.first() == Some(&b'*') {
        words(bytes)?
    } else {
        inline(bytes)?
    };
    if read.is_none() && bytes.len() >= REQUEST_BYTES_MAX {
        return Err(Malformed::TooLong);
    }
    Ok(read)
}

fn words(bytes: &[u8]) -> Read<Vec<String>> {
    let Some((count, mut at)) = number(bytes)? else {
        return Ok(None);
    };
    let count = length(count, WORDS_MAX)?.unwrap_or(0);
    let mut words = Vec::with_capacity(count);
    for _ in 0..count {
        let rest = bytes.get(at..).unwrap_or_default();
        match rest.first() {
            None => return Ok(None),
            Some(b'$') => {}
            Some(_) => return Err(Malformed::Sign),
        }
        let Some((word, taken)) = bulk(rest, WORD_BYTES_MAX)? else {
            return Ok(None);
        };
        words.push(word.ok_or(Malformed::Length)?);
        at += taken;
    }
    Ok(Some((words, at)))
}

/// A request as typed by hand, such as `PING`.
fn inline(bytes: &[u8]) -> Read<Vec<String>> {
    let Some(end) = bytes.iter().position(|byte| *byte == b'\n') else {
        return Ok(None);
    };
    if end > WORD_BYTES_MAX {
        return Err(Malformed::Length);
    }
    let line = std::str::from_utf8(&bytes[..end]).map_err(|_| Malformed::NotText)?;
    let words: Vec<String> = line.split_whitespace().map(ToOwned::to_owned).collect();
    if words.len() > WORDS_MAX {
        return Err(Malformed::Length);
    }
    match words.as_slice() {
        [_, _, version] if version.starts_with("HTTP/") => Err(Malformed::Http),
        [header, ..] if header.eq_ignore_ascii_case("Host:") => Err(Malformed::Http),
        _ => Ok(Some((words, end + 1))),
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
    // A 64-bit number has at most 20 characters, so a longer line is an error even without its end.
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

fn bulk(bytes: &[u8], most: usize) -> Read<Option<String>> {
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
    let text = std::str::from_utf8(&bytes[begin..end]).map_err(|_| Malformed::NotText)?;
    Ok(Some((Some(text.to_owned()), end + 2)))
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
        let Some(count) = length(count, REQUEST_BYTES_MAX)? else {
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
    let read = match bytes.first() {
        None => None,
        Some(b'+') => line(bytes)?.map(|(text, taken)| (Value::Simple(text.into()), taken)),
        Some(b'-') => line(bytes)?.map(|(text, taken)| (Value::Error(text.into()), taken)),
        Some(b':') => number(bytes)?.map(|(number, taken)| (Value::Number(number), taken)),
        Some(b'_') => line(bytes)?.map(|(_, taken)| (Value::Nil, taken)),
        Some(b'$') => bulk(bytes, REQUEST_BYTES_MAX)?
            .map(|(text, taken)| (text.map_or(Value::Nil, Value::Bulk), taken)),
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
pub fn write_request(words: &[&str], bytes: &mut Vec<u8>) {
    head(b'*', words.len(), bytes);
    for word in words {
        write_bulk(word, bytes);
    }
}

impl Value {
    /// Appends the encoding of the value to `bytes`.
    pub fn write(&self, version: Version, bytes: &mut Vec<u8>) {
        match self {
            Self::Simple(text) => write_line(b'+', text, bytes),
            Self::Error(text) => write_line(b'-', text, bytes),
            Self::Number(number) => write_line(b':', &number.to_string(), bytes),
            Self::Bulk(text) => write_bulk(text, bytes),
            Self::Nil => bytes.extend(match version {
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

fn write_bulk(text: &str, bytes: &mut Vec<u8>) {
    head(b'$', text.len(), bytes);
    bytes.extend(text.as_bytes());
    bytes.extend(b"\r\n");
}
