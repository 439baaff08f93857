//! Parses JSON directly into this crate's values, without building a `serde_json::Value` first.

use std::fmt;

use serde_core::de::{self, DeserializeSeed, IgnoredAny, MapAccess, SeqAccess, Visitor};

use crate::fields::Fields;
use crate::value::{Interner, Value};

/// Parses the object at the start of `text`. Returns its fields, and its length in bytes.
pub(crate) fn fields(text: &str, interner: &mut Interner) -> serde_json::Result<(Fields, usize)> {
    let mut reader = Reader {
        interner,
        huge_numbers: Vec::new(),
    };
    let mut deserializer = serde_json::Deserializer::from_str(text);
    let fields = de::Deserializer::deserialize_map(&mut deserializer, Operation(&mut reader))?;
    let length = deserializer.into_iter::<IgnoredAny>().byte_offset();
    reader.check_integers(&text[..length])?;
    Ok((fields, length))
}

/// Parses `text`, which must consist of exactly one value.
pub(crate) fn value(text: &str, interner: &mut Interner) -> serde_json::Result<Value> {
    let mut reader = Reader {
        interner,
        huge_numbers: Vec::new(),
    };
    let mut deserializer = serde_json::Deserializer::from_str(text);
    let value = reader.deserialize(&mut deserializer)?;
    deserializer.end()?;
    reader.check_integers(text).map(|()| value)
}

/// Finds the first integer literal in `text` that does not fit 64 bits, and that the parser rounded
/// to one of `numbers`. Digits inside strings are skipped.
fn rounded_integer<'a>(text: &'a str, numbers: &[f64]) -> Option<&'a str> {
    let mut is_quoted = false;
    let mut is_escaped = false;
    let mut words = text.split(|next: char| {
        is_quoted ^= next == '"' && !is_escaped;
        is_escaped = next == '\\' && !is_escaped;
        is_quoted || !(next.is_ascii_alphanumeric() || "+-.".contains(next))
    });
    words.find(|word| {
        !word.contains(['.', 'e', 'E'])
            && word.parse::<i64>().is_err()
            && word.parse::<u64>().is_err()
            && serde_json::from_str(word).is_ok_and(|number| numbers.contains(&number))
    })
}

fn repeated<E: de::Error>(field: &Value) -> E {
    E::custom(format_args!("the field {field} occurs twice"))
}

/// The visitor of any value.
struct Reader<'a> {
    interner: &'a mut Interner,
    /// The doubles parsed so far that are large enough to be rounded integers of over 64 bits.
    huge_numbers: Vec<f64>,
}

impl Reader<'_> {
    /// Refuses the text that was read if an integer in it exceeds 64 bits. The parser rounds such
    /// an integer to a double, so only the text shows whether it was an integer.
    fn check_integers(&self, text: &str) -> serde_json::Result<()> {
        if !self.huge_numbers.is_empty()
            && let Some(integer) = rounded_integer(text, &self.huge_numbers)
        {
            let expected = "an integer of at most 64 bits (write larger ones as strings)";
            let complaint = Value::Other(integer.into()).is_not(expected);
            return Err(de::Error::custom(complaint));
        }
        Ok(())
    }
}

impl<'de> DeserializeSeed<'de> for &mut Reader<'_> {
    type Value = Value;

    fn deserialize<D: de::Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for &mut Reader<'_> {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a value")
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Nil)
    }

    fn visit_bool<E>(self, truth: bool) -> Result<Value, E> {
        Ok(Value::Bool(truth))
    }

    fn visit_i64<E>(self, number: i64) -> Result<Value, E> {
        Ok(Value::Integer(number))
    }

    fn visit_u64<E>(self, number: u64) -> Result<Value, E> {
        let printed = |_| Value::Other(number.to_string().into());
        Ok(number.try_into().map_or_else(printed, Value::Integer))
    }

    fn visit_f64<E>(self, number: f64) -> Result<Value, E> {
        if number.abs() > 9e18 {
            self.huge_numbers.push(number);
        }
        Ok(Value::Other(format!("{number:?}").into()))
    }

    fn visit_str<E>(self, text: &str) -> Result<Value, E> {
        Ok(Value::Text(self.interner.intern(text)))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut array: A) -> Result<Value, A::Error> {
        let mut items = Vec::new();
        while let Some(item) = array.next_element_seed(&mut *self)? {
            items.push(item);
        }
        Ok(Value::List(items.into()))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut object: A) -> Result<Value, A::Error> {
        let mut entries = Vec::new();
        while let Some(key) = object.next_key_seed(&mut *self)? {
            entries.push((key, object.next_value_seed(&mut *self)?));
        }
        entries.sort_unstable();
        match entries.windows(2).find(|pair| pair[0].0 == pair[1].0) {
            Some(pair) => Err(repeated(&pair[0].0)),
            None => Ok(Value::map(entries)),
        }
    }
}

/// The visitor of the outermost object.
struct Operation<'a, 'b>(&'a mut Reader<'b>);

impl<'de> Visitor<'de> for Operation<'_, '_> {
    type Value = Fields;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an operation")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut object: A) -> Result<Fields, A::Error> {
        let mut fields = Fields::default();
        while let Some(key) = object.next_key_seed(&mut *self.0)? {
            let index = if let Value::Text(name) = &key {
                Fields::index(name)
            } else {
                None
            };
            let Some(index) = index else {
                object.next_value::<IgnoredAny>()?;
                continue;
            };
            if !fields.insert(index, object.next_value_seed(&mut *self.0)?) {
                return Err(repeated(&key));
            }
        }
        Ok(fields)
    }
}
