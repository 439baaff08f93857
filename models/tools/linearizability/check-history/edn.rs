//! A parser of [EDN](https://github.com/edn-format/edn), and of the other forms that Clojure
//! prints: `##NaN`, vars, regular expressions, and integers in other bases.
//!
//! Parsing is most of the cost of a long history. The libraries for EDN build a tree of their own
//! first, which is several times slower. Tests compare this parser with `clojure-reader`.

use crate::error::EdnError;
use crate::fields::Fields;
use crate::value::{Interner, List, NESTING_MAX, Value};

const fn is_space(byte: u8) -> bool {
    matches!(byte, b' ' | b',' | b'\t'..=b'\r')
}

/// For each byte, true if it ends a word.
const DELIMITERS: [bool; 256] = {
    let mut table = [false; 256];
    let mut byte = 0;
    while byte < 128 {
        table[byte as usize] =
            is_space(byte) || matches!(byte, b';' | b'"' | b'(' | b')' | b'[' | b']' | b'{' | b'}');
        byte += 1;
    }
    table
};

fn ends_word(byte: u8) -> bool {
    DELIMITERS[usize::from(byte)]
}

/// A parser that reads EDN values from a text, one after the other.
///
/// The methods' `depth` argument is the number of collections, tags and discards (`#_`) that
/// enclose the value being parsed. It is limited, so that deep nesting cannot overflow the stack.
pub(crate) struct Parser<'a> {
    text: &'a str,
    at: usize,
    interner: &'a mut Interner,
}

impl<'a> Parser<'a> {
    pub(crate) fn new(text: &'a str, interner: &'a mut Interner) -> Self {
        Self {
            text,
            at: 0,
            interner,
        }
    }

    /// The text that has not been parsed yet. If this is empty after an error, the input may merely
    /// have ended in the middle of a value, and the caller can try again with more text.
    pub(crate) fn rest(&self) -> &'a str {
        &self.text[self.at..]
    }

    fn byte(&self, ahead: usize) -> Option<u8> {
        self.text.as_bytes().get(self.at + ahead).copied()
    }

    /// Skips space, comments and discarded values, and returns the next byte.
    #[inline]
    fn peek(&mut self, depth: usize) -> Result<u8, EdnError> {
        // Nearly always there is one space to skip, or nothing.
        self.at += usize::from(self.byte(0) == Some(b' '));
        match self.byte(0) {
            Some(byte) if byte > b',' && byte != b';' => Ok(byte),
            Some(_) | None => self.peek_further(depth),
        }
    }

    #[inline(never)]
    fn peek_further(&mut self, depth: usize) -> Result<u8, EdnError> {
        loop {
            match self.byte(0).ok_or(EdnError::Unfinished)? {
                byte if is_space(byte) => self.at += 1,
                b';' => self.at += self.rest().find(['\n', '\r']).unwrap_or(self.rest().len()),
                b'#' if self.byte(1) == Some(b'_') => {
                    self.at += 2;
                    self.value(deeper(depth)?)?;
                }
                byte => return Ok(byte),
            }
        }
    }

    /// Reads up to the next delimiter. The first `skipped` bytes may be delimiters themselves.
    fn word(&mut self, skipped: usize) -> &'a str {
        let start = self.at;
        let bytes = self.text.as_bytes();
        let mut end = (start + skipped).min(bytes.len());
        while end < bytes.len() && !ends_word(bytes[end]) {
            end += 1;
        }
        self.at = end;
        &self.text[start..end]
    }

    /// Reads an unsigned decimal integer of up to 18 digits, which cannot overflow. Consumes
    /// nothing and returns none for any other word. This is a fast path, since most words of a
    /// history are such integers.
    #[inline]
    fn plain_integer(&mut self) -> Option<i64> {
        let mut number = 0;
        for (length, &byte) in self.text.as_bytes()[self.at..].iter().enumerate() {
            if byte.is_ascii_digit() && length < 18 {
                number = 10 * number + i64::from(byte - b'0');
            } else if length > 0 && ends_word(byte) {
                self.at += length;
                return Some(number);
            } else {
                break;
            }
        }
        None
    }

    /// Reads the next value.
    pub(crate) fn value(&mut self, depth: usize) -> Result<Value, EdnError> {
        let first = self.peek(depth)?;
        if let Some(number) = self.plain_integer() {
            return Ok(Value::Integer(number));
        }
        match first {
            b'[' => Ok(Value::List(self.items(b']', depth)?.into())),
            b'(' => Ok(Value::List(self.items(b')', depth)?.into())),
            b'{' => map(self.items(b'}', depth)?),
            closer @ (b']' | b')' | b'}') => Err(EdnError::Unmatched(closer.into())),
            b'#' => self.dispatch(depth),
            b'"' => match self.quoted()? {
                raw if raw.contains('\\') => Ok(unescaped(raw)?.as_str().into()),
                raw => Ok(Value::Text(self.interner.intern(raw))),
            },
            b'\\' => character(self.word(2)),
            _ => {
                let word = self.word(1);
                Ok(match word.as_bytes() {
                    [b'0'..=b'9', ..] | [b'+' | b'-', b'0'..=b'9', ..] => match word.parse() {
                        Ok(integer) => Value::Integer(integer),
                        Err(_) => rare_number(word).ok_or(EdnError::Number)?,
                    },
                    b"nil" => Value::Nil,
                    b"true" => Value::Bool(true),
                    b"false" => Value::Bool(false),
                    b":" => return Err(EdnError::Word),
                    _ => Value::Other(self.interner.intern(word)),
                })
            }
        }
    }

    /// Reads the items of a collection, from its opening bracket on.
    fn items(&mut self, closer: u8, depth: usize) -> Result<Vec<Value>, EdnError> {
        let depth = deeper(depth)?;
        let mut items = Vec::new();
        self.at += 1;
        while self.peek(depth)? != closer {
            items.push(self.value(depth)?);
        }
        self.at += 1;
        Ok(items)
    }

    /// Reads a string, and returns the text between its quotes.
    fn quoted(&mut self) -> Result<&'a str, EdnError> {
        let start = self.at + 1;
        self.at = start;
        while let Some(byte) = self.byte(0) {
            self.at += 1 + usize::from(byte == b'\\');
            if byte == b'"' {
                return Ok(&self.text[start..self.at - 1]);
            }
        }
        self.at = self.text.len();
        Err(EdnError::Unfinished)
    }

    /// Reads a value that starts with `#`.
    fn dispatch(&mut self, depth: usize) -> Result<Value, EdnError> {
        match self.byte(1) {
            Some(b'{') => {
                self.at += 1;
                let set = List::set(self.items(b'}', depth)?);
                if set.windows(2).any(|pair| is_repeated(&pair[0], &pair[1])) {
                    return Err(EdnError::RepeatedElement);
                }
                Ok(Value::List(set))
            }
            Some(b'"') => {
                self.at += 1;
                Ok(Value::Other(format!("#\"{}\"", self.quoted()?).into()))
            }
            _ => match self.word(1) {
                word @ ("##NaN" | "##Inf" | "##-Inf") => Ok(Value::Other(word.into())),
                var if var.starts_with("#'") && var.len() > 2 => Ok(Value::Other(var.into())),
                tag if is_tag(tag) => {
                    let value = self.value(deeper(depth)?)?;
                    Ok(Value::Other(format!("{tag} {value}").into()))
                }
                _ => Err(EdnError::Tag),
            },
        }
    }

    /// Reads the map of an operation, which may have the tag of a Clojure record. None if the next
    /// value is not a map.
    pub(crate) fn fields(&mut self) -> Result<Option<Fields>, EdnError> {
        if self.peek(0)? == b'#' && !is_tag(self.word(1)) || self.peek(0)? != b'{' {
            return Ok(None);
        }
        self.at += 1;
        let mut fields = Fields::default();
        loop {
            let field = match self.peek(0)? {
                b'}' => break,
                b':' => Fields::index(&self.word(1)[1..]),
                _ => self.value(0).map(|_| None)?,
            };
            if self.peek(0)? == b'}' {
                return Err(EdnError::Unfinished);
            }
            let value = self.value(0)?;
            if field.is_some_and(|index| !fields.insert(index, value)) {
                return Err(EdnError::RepeatedField);
            }
        }
        self.at += 1;
        Ok(Some(fields))
    }
}

fn deeper(depth: usize) -> Result<usize, EdnError> {
    (depth < NESTING_MAX)
        .then_some(depth + 1)
        .ok_or(EdnError::TooDeep)
}

/// True for `#inst`, `#my.Record`, and the `#:namespace` before a map.
fn is_tag(word: &str) -> bool {
    let name = word.strip_prefix("#:").unwrap_or(&word[1..]);
    name.starts_with(char::is_alphabetic)
}

fn is_repeated(first: &Value, second: &Value) -> bool {
    // As a `Value`, a set equals its sorted list. In EDN they differ and may both be keys of one
    // map, so their printed forms are compared too.
    first == second && first.to_string() == second.to_string()
}

/// The map whose keys and values alternate in `items`.
fn map(items: Vec<Value>) -> Result<Value, EdnError> {
    let mut entries = Vec::with_capacity(items.len() / 2);
    let mut items = items.into_iter();
    while let Some(key) = items.next() {
        entries.push((key, items.next().ok_or(EdnError::Unfinished)?));
    }
    entries.sort_unstable();
    let mut neighbors = entries.windows(2);
    if neighbors.any(|pair| is_repeated(&pair[0].0, &pair[1].0)) {
        return Err(EdnError::RepeatedField);
    }
    Ok(Value::map(entries))
}

fn is_digits(text: &str, radix: u32) -> bool {
    !text.is_empty() && text.chars().all(|digit| digit.is_digit(radix))
}

/// Reads any number but a plain integer of 64 bits.
fn rare_number(word: &str) -> Option<Value> {
    let sign = if word.starts_with('-') { "-" } else { "" };
    let magnitude = word.strip_prefix(['+', '-']).unwrap_or(word);
    let printed = |text: &str| Value::Other([sign, text].concat().into());
    let integer = |digits: &str, radix| {
        let number = is_digits(digits, radix).then(|| [sign, digits].concat())?;
        i64::from_str_radix(&number, radix).ok().map(Value::Integer)
    };
    let digits = magnitude.strip_suffix('N').unwrap_or(magnitude);
    if is_digits(digits, 10) {
        integer(digits, 10).or_else(|| Some(printed(digits)))
    } else if let Some(("0", digits)) = magnitude.split_once(['x', 'X']) {
        integer(digits, 16)
    } else if let Some((radix, digits)) = magnitude.split_once(['r', 'R']) {
        integer(
            digits,
            radix.parse().ok().filter(|it| (2..=36).contains(it))?,
        )
    } else if let Some((above, below)) = magnitude.split_once('/') {
        let is_ratio = is_digits(above, 10) && is_digits(below.trim_start_matches('0'), 10);
        is_ratio.then(|| printed(magnitude))
    } else if let Some(exact) = magnitude.strip_suffix('M') {
        exact.parse::<f64>().ok().map(|_| printed(magnitude))
    } else {
        Some(printed(&format!("{:?}", magnitude.parse::<f64>().ok()?)))
    }
}

fn character(word: &str) -> Result<Value, EdnError> {
    const NAMES: [&str; 6] = ["newline", "return", "space", "tab", "backspace", "formfeed"];
    let word = match word {
        "\\ " => r"\space",
        "\\\t" => r"\tab",
        "\\\n" => r"\newline",
        "\\\r" => r"\return",
        other => other,
    };
    let name = &word[1..];
    let is_code = name.len() == 5 && name.strip_prefix('u').is_some_and(|it| is_digits(it, 16));
    (name.chars().count() == 1 || NAMES.contains(&name) || is_code)
        .then(|| Value::Other(word.into()))
        .ok_or(EdnError::Word)
}

fn unescaped(raw: &str) -> Result<String, EdnError> {
    // As in Java, `\u` gives a unit of UTF-16, and two of those may make one character.
    let mut units = Vec::with_capacity(raw.len());
    let mut rest = raw;
    while let Some((plain, escape)) = rest.split_once('\\') {
        units.extend(plain.encode_utf16());
        let mut length = 1;
        units.push(match escape.bytes().next() {
            Some(byte @ (b'"' | b'\\')) => byte.into(),
            Some(b'b') => 0x08,
            Some(b't') => 0x09,
            Some(b'n') => 0x0a,
            Some(b'f') => 0x0c,
            Some(b'r') => 0x0d,
            Some(b'u') => {
                length = 5;
                let digits = escape.get(1..length).filter(|it| is_digits(it, 16));
                let unit = digits.and_then(|digits| u16::from_str_radix(digits, 16).ok());
                unit.ok_or(EdnError::Escape)?
            }
            _ => return Err(EdnError::Escape),
        });
        rest = &escape[length..];
    }
    units.extend(rest.encode_utf16());
    String::from_utf16(&units).map_err(|_| EdnError::Escape)
}
