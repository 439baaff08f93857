//! The values of EDN and JSON, as one type.

use std::fmt::{self, Display};
use std::sync::Arc;

use arcstr::{ArcStr, literal};
use foldhash::{HashMap, HashSet};

mod list;

pub use list::List;

/// The maximum nesting depth of a value. Values are parsed, compared and dropped recursively, so
/// deeper ones could overflow the stack.
pub(crate) const NESTING_MAX: usize = 128;

/// A key, an argument, a result, or the name of a client.
///
/// A long history holds millions of values, so each takes 16 bytes and is cheap to clone.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Value {
    /// `nil`, `null`, or a missing field.
    #[default]
    Nil,
    /// `true` or `false`.
    Bool(bool),
    /// An integer that fits in 64 bits with a sign. Other numbers are [`Value::Other`].
    Integer(i64),
    /// A string.
    Text(ArcStr),
    /// A vector, list, set or array.
    List(List),
    /// A map or object: pairs of key and value, sorted by key. [`Value::map`] makes one.
    Map(Arc<Vec<(Value, Value)>>),
    /// A keyword, or a value of any other type, in its printed form.
    Other(ArcStr),
}

const _: () = assert!(size_of::<Value>() <= 16);

/// A value of the wrong type or shape.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected {expected}, found {}", brief(.found))]
pub struct UnexpectedValue {
    /// A description of the values that are allowed here.
    pub expected: &'static str,
    /// The value that was given.
    pub found: Value,
}

impl Value {
    /// The map with these pairs of key and value, given in any order.
    pub fn map(mut entries: Vec<(Self, Self)>) -> Self {
        entries.sort_unstable();
        entries.shrink_to_fit();
        Self::Map(Arc::new(entries))
    }

    /// The text of a string or keyword. Empty for other values.
    #[inline]
    pub(crate) fn name(&self) -> &str {
        match self {
            Self::Text(text) | Self::Other(text) => text.strip_prefix(':').unwrap_or(text),
            Self::Nil | Self::Bool(_) | Self::Integer(_) | Self::List(_) | Self::Map(_) => "",
        }
    }

    /// True for the name of a function that is called for its result, such as `read`.
    pub(crate) fn names_read(&self) -> bool {
        matches!(self.name(), "read" | "get" | "dequeue" | "drain")
    }

    /// Builds the error "expected `expected`, found this value".
    pub(crate) fn is_not(&self, expected: &'static str) -> UnexpectedValue {
        UnexpectedValue {
            expected,
            found: self.clone(),
        }
    }

    pub(crate) fn integer<T: TryFrom<i64>>(
        &self,
        expected: &'static str,
    ) -> Result<T, UnexpectedValue> {
        let number = if let Self::Integer(number) = *self {
            number.try_into().ok()
        } else {
            None
        };
        number.ok_or_else(|| self.is_not(expected))
    }

    /// The items of a list. Nil has none.
    pub(crate) fn items(&self, expected: &'static str) -> Result<&[Self], UnexpectedValue> {
        match self {
            Self::Nil => Ok(&[]),
            Self::List(items) => Ok(items),
            Self::Bool(_) | Self::Integer(_) | Self::Text(_) | Self::Map(_) | Self::Other(_) => {
                Err(self.is_not(expected))
            }
        }
    }

    pub(crate) fn tuple<const N: usize>(
        &self,
        expected: &'static str,
    ) -> Result<&[Self; N], UnexpectedValue> {
        self.items(expected)?
            .try_into()
            .map_err(|_| self.is_not(expected))
    }

    pub(crate) fn present(&self) -> Option<&Self> {
        (!matches!(self, Self::Nil)).then_some(self)
    }
}

impl From<&str> for Value {
    fn from(text: &str) -> Self {
        Self::Text(text.into())
    }
}

impl From<Option<&str>> for Value {
    fn from(text: Option<&str>) -> Self {
        text.map_or(Self::Nil, Self::from)
    }
}

impl Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Nil => f.write_str("nil"),
            Self::Bool(truth) => write!(f, "{truth}"),
            Self::Integer(number) => write!(f, "{number}"),
            Self::Text(text) => write!(f, "{text:?}"),
            Self::Other(text) => f.write_str(text),
            Self::List(items) => {
                f.write_str(if items.is_set() { "#{" } else { "[" })?;
                for (index, item) in items.iter().enumerate() {
                    write!(f, "{}{item}", if index == 0 { "" } else { " " })?;
                }
                f.write_str(if items.is_set() { "}" } else { "]" })
            }
            Self::Map(entries) => {
                f.write_str("{")?;
                for (index, (key, value)) in entries.iter().enumerate() {
                    write!(f, "{}{key} {value}", if index == 0 { "" } else { ", " })?;
                }
                f.write_str("}")
            }
        }
    }
}

/// The text of a value, short enough to quote in a sentence.
pub(crate) fn brief(value: &Value) -> String {
    shortened(value.to_string(), 60)
}

/// Replaces the middle of the text by an ellipsis, if the text has more than `length` characters.
pub(crate) fn shortened(text: String, length: usize) -> String {
    let count = text.chars().count();
    if count <= length {
        return text;
    }
    text.chars()
        .take(length / 2)
        .chain(['…'])
        .chain(text.chars().skip(count - length / 2))
        .collect()
}

/// The short texts that were read recently, so that equal ones share their memory.
#[derive(Default)]
pub(crate) struct Interner(HashSet<ArcStr>);

impl Interner {
    const LENGTH_MAX: usize = 64;
    const COUNT_MAX: usize = 1 << 14;

    pub(crate) fn intern(&mut self, text: &str) -> ArcStr {
        // The most frequent words are static strings, which need no lookup or reference counting.
        match text {
            ":invoke" => return literal!(":invoke"),
            ":ok" => return literal!(":ok"),
            _ if text.len() > Self::LENGTH_MAX => return text.into(),
            _ => {}
        }
        if let Some(known) = self.0.get(text) {
            return known.clone();
        }
        // Values that occur once would fill the table. Frequent values are soon interned again.
        if self.0.len() == Self::COUNT_MAX {
            self.0.clear();
        }
        let text = ArcStr::from(text);
        self.0.insert(text.clone());
        text
    }
}

/// Assigns consecutive numbers to values, in the order in which they first appear.
#[derive(Default)]
pub(crate) struct Numbers<'a> {
    numbers: HashMap<&'a Value, usize>,
    pub(crate) values: Vec<&'a Value>,
}

impl<'a> Numbers<'a> {
    pub(crate) fn of(&mut self, value: &'a Value) -> usize {
        *self.numbers.entry(value).or_insert_with(|| {
            self.values.push(value);
            self.values.len() - 1
        })
    }
}
