//! JSON that loses nothing. `serde_json` rounds numbers and drops repeated keys, so two different
//! commands could pass for the same one.

use std::borrow::Cow;
use std::fmt::{self, Write};

use serde::de::value::{Error, MapDeserializer, SeqDeserializer};
use serde::de::{Deserializer, Error as _, IntoDeserializer, Visitor};

/// The deepest nesting of lists and objects, which bounds the recursion.
const DEPTH_MAX: usize = 128;
/// The number of fields for which a line has room at first.
const FIELDS_USUAL: usize = 12;

/// It prints in a canonical form: two values are the same if and only if their texts are.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Json<'a> {
    Null,
    Bool(bool),
    /// As [`canonical_number`] writes it.
    Number(Cow<'a, str>),
    String(Cow<'a, str>),
    Array(Vec<Self>),
    Object(Vec<(Cow<'a, str>, Self)>),
}

/// The offsets at which a text stops being JSON.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Malformed {
    /// The first byte that does not fit. It is the text's length if the text ends early.
    pub(crate) mistake: usize,
    /// The last string or whole object before that. Other output may have begun there unnoticed.
    pub(crate) last: usize,
}

impl<'a> Json<'a> {
    /// Reads the value that begins at the offset `at`. Also returns the offset of its end.
    pub(crate) fn parse(text: &'a [u8], at: usize) -> Result<(Self, usize), Malformed> {
        let mut parser = Parser { text, at, last: at };
        let json = parser.value(0).ok_or(Malformed {
            mistake: parser.at,
            last: parser.last,
        })?;
        Ok((json, parser.at))
    }

    /// The values of an object's fields.
    pub(crate) fn values(&self) -> impl Iterator<Item = &Self> {
        let fields = if let Self::Object(fields) = self {
            fields.as_slice()
        } else {
            &[]
        };
        fields.iter().map(|(_, value)| value)
    }

    /// The first key that some object within the value has twice.
    pub(crate) fn repeated_key(&self) -> Option<&str> {
        match self {
            Self::Array(items) => items.iter().find_map(Self::repeated_key),
            Self::Object(fields) => {
                let fields = sorted(fields);
                let pair = fields.windows(2).find(|pair| pair[0].0 == pair[1].0);
                pair.map(|pair| &*pair[0].0)
                    .or_else(|| fields.iter().find_map(|(_, value)| value.repeated_key()))
            }
            Self::Null | Self::Bool(_) | Self::Number(_) | Self::String(_) => None,
        }
    }
}

/// The fields by their keys. Those with the same key keep their order.
fn sorted<'f, 'a>(fields: &'f [(Cow<'a, str>, Json<'a>)]) -> Vec<&'f (Cow<'a, str>, Json<'a>)> {
    let mut fields: Vec<_> = fields.iter().collect();
    fields.sort_by_key(|(key, _)| key);
    fields
}

struct Parser<'a> {
    text: &'a [u8],
    at: usize,
    /// See [`Malformed::last`].
    last: usize,
}

impl<'a> Parser<'a> {
    /// The next byte, or 0 at the end. No JSON has that byte.
    fn byte(&self) -> u8 {
        if self.at < self.text.len() {
            self.text[self.at]
        } else {
            0
        }
    }

    /// The next byte after any white space.
    fn peek(&mut self) -> u8 {
        while matches!(self.byte(), b' ' | b'\t' | b'\r') {
            self.at += 1;
        }
        self.byte()
    }

    fn take(&mut self, byte: u8) -> bool {
        let is_next = self.byte() == byte;
        if is_next {
            self.at += 1;
        }
        is_next
    }

    fn punctuation(&mut self, byte: u8) -> bool {
        self.peek() == byte && self.take(byte)
    }

    fn value(&mut self, depth: usize) -> Option<Json<'a>> {
        match self.peek() {
            b'{' if depth < DEPTH_MAX => {
                let start = self.at;
                let fields =
                    self.list(b'}', if depth == 0 { FIELDS_USUAL } else { 0 }, |parser| {
                        let key = parser.string()?;
                        if !parser.punctuation(b':') {
                            return None;
                        }
                        Some((key, parser.value(depth + 1)?))
                    })?;
                self.last = start;
                Some(Json::Object(fields))
            }
            b'[' if depth < DEPTH_MAX => {
                let items = self.list(b']', 0, |parser| parser.value(depth + 1));
                items.map(Json::Array)
            }
            b'"' => self.string().map(Json::String),
            b't' => self.word("true", Json::Bool(true)),
            b'f' => self.word("false", Json::Bool(false)),
            b'n' => self.word("null", Json::Null),
            _ => self.number().map(Json::Number),
        }
    }

    fn list<T>(
        &mut self,
        end: u8,
        capacity: usize,
        item: impl Fn(&mut Self) -> Option<T>,
    ) -> Option<Vec<T>> {
        self.at += 1;
        let mut items = Vec::with_capacity(capacity);
        while !self.punctuation(end) {
            if !items.is_empty() && !self.take(b',') {
                return None;
            }
            items.push(item(self)?);
        }
        Some(items)
    }

    fn word(&mut self, word: &str, json: Json<'a>) -> Option<Json<'a>> {
        word.bytes().all(|byte| self.take(byte)).then_some(json)
    }

    fn string(&mut self) -> Option<Cow<'a, str>> {
        if !self.punctuation(b'"') {
            return None;
        }
        let start = self.at;
        self.last = start;
        let mut has_escapes = false;
        loop {
            match self.byte() {
                b'"' => break,
                ..b' ' => return None,
                b'\\' => {
                    has_escapes = true;
                    self.at = self.text.len().min(self.at + 2);
                }
                _ => self.at += 1,
            }
        }
        let string = if has_escapes {
            Cow::Owned(serde_json::from_slice(&self.text[start - 1..=self.at]).ok()?)
        } else {
            Cow::Borrowed(str::from_utf8(&self.text[start..self.at]).ok()?)
        };
        self.at += 1;
        Some(string)
    }

    fn digits(&mut self) -> Option<()> {
        let start = self.at;
        while self.byte().is_ascii_digit() {
            self.at += 1;
        }
        (start < self.at).then_some(())
    }

    fn number(&mut self) -> Option<Cow<'a, str>> {
        let start = self.at;
        let is_negative = self.take(b'-');
        if !self.take(b'0') {
            self.digits()?;
        }
        let whole_end = self.at;
        if self.take(b'.') {
            self.digits()?;
        }
        if self.take(b'e') || self.take(b'E') {
            _ = self.take(b'+') || self.take(b'-');
            self.digits()?;
        }
        let text = str::from_utf8(&self.text[start..self.at]).ok()?;
        if self.at == whole_end && !is_negative && text.len() <= PLAIN_DIGITS_MAX {
            return Some(Cow::Borrowed(text));
        }
        canonical_number(text).map(Cow::Owned)
    }
}

/// The longest whole number that is written without an exponent: any of 128 bits.
const PLAIN_DIGITS_MAX: usize = 39;

/// One text for each value, so that 1.0 is 1. Fails if the exponent has more than 64 bits.
fn canonical_number(text: &str) -> Option<String> {
    let (sign, text) = text.split_at(usize::from(text.starts_with('-')));
    let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let all = format!("{whole}{fraction}");
    let significant = all.trim_start_matches('0');
    let digits = significant.trim_end_matches('0');
    // The number of digits before the decimal point.
    let point = i128::from(exponent.parse::<i64>().ok()?) + significant.len() as i128
        - fraction.len() as i128;
    Some(match usize::try_from(point) {
        _ if digits.is_empty() => "0".to_owned(),
        Ok(0) => format!("{sign}0.{digits}"),
        Ok(point) if point < digits.len() => {
            format!("{sign}{}.{}", &digits[..point], &digits[point..])
        }
        Ok(point @ ..=PLAIN_DIGITS_MAX) => format!("{sign}{digits:0<point$}"),
        Ok(_) | Err(_) => format!("{sign}{digits}e{}", point - digits.len() as i128),
    })
}

impl fmt::Display for Json<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let quoted = |text: &str| serde_json::to_string(text).map_err(|_| fmt::Error);
        let comma = |at| if at == 0 { "" } else { "," };
        match self {
            Self::Null => f.write_str("null"),
            Self::Bool(truth) => truth.fmt(f),
            Self::Number(text) => f.write_str(text),
            Self::String(text) => f.write_str(&quoted(text)?),
            Self::Array(items) => {
                f.write_char('[')?;
                for (at, item) in items.iter().enumerate() {
                    write!(f, "{}{item}", comma(at))?;
                }
                f.write_char(']')
            }
            Self::Object(fields) => {
                f.write_char('{')?;
                for (at, (key, value)) in sorted(fields).into_iter().enumerate() {
                    write!(f, "{}{}:{value}", comma(at), quoted(key)?)?;
                }
                f.write_char('}')
            }
        }
    }
}

impl<'de> Deserializer<'de> for &'de Json<'_> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self {
            Json::Null => visitor.visit_unit(),
            Json::Bool(truth) => visitor.visit_bool(*truth),
            Json::Number(text) => visit_number(text, visitor),
            Json::String(text) => visitor.visit_borrowed_str(text),
            Json::Array(items) => visitor.visit_seq(SeqDeserializer::new(items.iter())),
            Json::Object(fields) => {
                let fields = fields.iter().map(|(key, value)| (&**key, value));
                visitor.visit_map(MapDeserializer::new(fields))
            }
        }
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if matches!(self, Json::Null) {
            visitor.visit_none()
        } else {
            visitor.visit_some(self)
        }
    }

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str string bytes byte_buf unit unit_struct
        newtype_struct seq tuple tuple_struct map struct enum identifier ignored_any
    }
}

/// Fails rather than round a number.
fn visit_number<'de, V: Visitor<'de>>(text: &str, visitor: V) -> Result<V::Value, Error> {
    if let Ok(number) = text.parse() {
        return visitor.visit_u64(number);
    }
    if let Ok(number) = text.parse() {
        return visitor.visit_i64(number);
    }
    let is_exact = |float: &f64| {
        float.abs() < 9e15 && canonical_number(&format!("{float:e}")).as_deref() == Some(text)
    };
    let float = text.parse().ok().filter(is_exact).ok_or_else(|| {
        Error::custom("a number needs more than 64 bits. In a command, write it as a string")
    })?;
    visitor.visit_f64(float)
}

impl<'de> IntoDeserializer<'de> for &'de Json<'_> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}
