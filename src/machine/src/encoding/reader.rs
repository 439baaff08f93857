//! Reads a value in one pass, which also bounds its nesting. Unlike other formats, this one does
//! not let a type skip anything but `None`.

use alloc::collections::BTreeSet;

use serde::de::{
    DeserializeOwned, DeserializeSeed, Deserializer, EnumAccess, Error as _, MapAccess, SeqAccess,
    VariantAccess, Visitor,
};

use super::error::Undecodable;
use super::token::{NIL, Token, as_text, take_token};

/// The deepest nesting that is read. Deeper bytes could overflow the stack of a thread.
const DEPTH_MAX: usize = 256;
/// The most elements for which a collection reserves memory before they have been read.
const RESERVED_MAX: usize = 256;

type Names = &'static [&'static str];
type Read<T> = Result<T, Undecodable>;

/// The addresses of those stored names that the type declares for a field or a variant, be it as an
/// `alias`.
pub(super) type DeclaredNames = BTreeSet<usize>;

/// Reads a value that takes up all of `bytes`. Fills `declared`, if that is given.
pub(super) fn read<T: DeserializeOwned>(
    bytes: &[u8],
    declared: Option<&mut DeclaredNames>,
) -> Read<T> {
    let mut reader = Reader {
        rest: bytes,
        depth: 0,
        wrappers: 0,
        likely_name: "",
        declared,
    };
    let value = T::deserialize(&mut reader)?;
    if !reader.rest.is_empty() {
        return Err(Undecodable::custom("further bytes follow the value"));
    }
    Ok(value)
}

struct Reader<'de> {
    rest: &'de [u8],
    /// The count of open lists and maps.
    depth: usize,
    /// The count of options and newtypes since the last token. These take no bytes, so a type such
    /// as `struct Chain(Option<Box<Chain>>)` could recurse without end.
    wrappers: usize,
    /// The next field of the struct that is being read. Equal text needs no check for UTF-8.
    likely_name: &'static str,
    declared: Option<&'de mut DeclaredNames>,
}

#[inline]
fn descend(depth: &mut usize) -> Read<()> {
    *depth += 1;
    if *depth >= DEPTH_MAX {
        return Err(Undecodable::custom("the value is nested too deeply"));
    }
    Ok(())
}

impl<'de> Reader<'de> {
    #[inline]
    fn token(&mut self) -> Read<Token<'de>> {
        self.wrappers = 0;
        take_token(&mut self.rest).ok_or_else(|| Undecodable::custom("the bytes are no value"))
    }

    #[inline]
    fn checked(&self, text: &'de [u8]) -> Read<&'de str> {
        if text == self.likely_name.as_bytes() {
            return Ok(self.likely_name);
        }
        str::from_utf8(text).map_err(Undecodable::custom)
    }

    #[inline]
    fn take_nil(&mut self) -> bool {
        let after = self.rest.strip_prefix(NIL);
        if let Some(after) = after {
            self.rest = after;
            self.wrappers = 0;
        }
        after.is_some()
    }

    /// Notes whether the next token is one of `names`.
    #[inline]
    fn note_name(&mut self, names: Names) {
        if let Some(declared) = &mut self.declared
            && as_text(self.rest).is_some_and(|name| names.contains(&name))
        {
            declared.insert(self.rest.as_ptr().addr());
        }
    }

    #[inline]
    fn open(&mut self, count: u32, names: Names) -> Read<Parts<'_, 'de>> {
        descend(&mut self.depth)?;
        Ok(Parts {
            reader: self,
            count: count as usize,
            begun: 0,
            names,
            key: &[],
        })
    }

    /// Passes the next value to `visitor`. If that reads a struct, `fields` are its names.
    fn visit<V: Visitor<'de>>(&mut self, fields: Names, visitor: V) -> Read<V::Value> {
        match self.token()? {
            Token::Nil => visitor.visit_unit(),
            Token::Bool(truth) => visitor.visit_bool(truth),
            Token::Unsigned(number) => visitor.visit_u64(number),
            Token::Signed(number) => visitor.visit_i64(number),
            Token::WideUnsigned(bytes) => visitor.visit_u128(u128::from_be_bytes(bytes)),
            Token::WideSigned(bytes) => visitor.visit_i128(i128::from_be_bytes(bytes)),
            Token::Single(bits) => visitor.visit_f32(f32::from_bits(bits)),
            Token::Double(bits) => visitor.visit_f64(f64::from_bits(bits)),
            Token::Text(text) => visitor.visit_borrowed_str(self.checked(text)?),
            Token::Bytes(bytes) => visitor.visit_borrowed_bytes(bytes),
            Token::List(count) => {
                let mut parts = self.open(count, &[])?;
                let value = visitor.visit_seq(&mut parts)?;
                parts.close().map(|()| value)
            }
            Token::Map(count) => {
                let mut parts = self.open(count, fields)?;
                let value = visitor.visit_map(&mut parts)?;
                parts.close().map(|()| value)
            }
        }
    }
}

// Both directions claim to be readable by humans, which is serde's default, because serde claims
// that for whatever stands in a flattened, tagged or untagged type. An address or a UUID there must
// thus be written as text.
impl<'de> Deserializer<'de> for &mut Reader<'de> {
    type Error = Undecodable;

    serde::forward_to_deserialize_any! {
        bool u8 u16 u32 u64 u128 i8 i16 i32 i64 i128 f32 f64 char str string bytes byte_buf unit
        seq tuple tuple_struct map identifier
    }

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Read<V::Value> {
        self.visit(&[], visitor)
    }

    fn deserialize_struct<V>(self, _: &str, fields: Names, visitor: V) -> Read<V::Value>
    where
        V: Visitor<'de>,
    {
        self.visit(fields, visitor)
    }

    /// A struct calls this for a field that it lacks.
    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Read<V::Value> {
        if self.take_nil() {
            return visitor.visit_unit();
        }
        Err(Undecodable::lost())
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Read<V::Value> {
        if self.take_nil() {
            return visitor.visit_none();
        }
        descend(&mut self.wrappers)?;
        visitor.visit_some(self)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &str, visitor: V) -> Read<V::Value> {
        descend(&mut self.wrappers)?;
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(self, _: &str, visitor: V) -> Read<V::Value> {
        if let Token::List(0) = self.token()? {
            return visitor.visit_unit();
        }
        Err(Undecodable::custom("the stored value has another type"))
    }

    fn deserialize_enum<V>(self, _: &str, variants: Names, visitor: V) -> Read<V::Value>
    where
        V: Visitor<'de>,
    {
        let start = self.rest;
        let has_data = matches!(self.token()?, Token::Map(1));
        if !has_data {
            self.rest = start;
        }
        self.note_name(variants);
        let name = self.rest;
        let depth = self.depth;
        if has_data {
            descend(&mut self.depth)?;
        }
        let value = visitor.visit_enum(Variant {
            reader: self,
            has_data,
        });
        self.depth = depth;
        value.map_err(|error| error.under_key(name))
    }
}

/// A list or a map that is being read.
struct Parts<'a, 'de> {
    reader: &'a mut Reader<'de>,
    count: usize,
    begun: usize,
    /// The fields of the struct that reads the map.
    names: Names,
    /// The bytes from the latest key on.
    key: &'de [u8],
}

impl Parts<'_, '_> {
    /// Returns false if no part is left.
    #[inline]
    fn begin_next(&mut self) -> bool {
        let has_next = self.begun < self.count;
        self.begun += usize::from(has_next);
        has_next
    }

    #[inline]
    fn close(self) -> Read<()> {
        self.reader.depth -= 1;
        if self.begun < self.count {
            return Err(Undecodable::custom("the stored value has more parts"));
        }
        Ok(())
    }
}

impl<'de> SeqAccess<'de> for Parts<'_, 'de> {
    type Error = Undecodable;

    fn next_element_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Read<Option<T::Value>> {
        if !self.begin_next() {
            return Ok(None);
        }
        seed.deserialize(&mut *self.reader)
            .map(Some)
            .map_err(|error| error.at_position(self.begun - 1))
    }

    fn size_hint(&self) -> Option<usize> {
        Some(RESERVED_MAX.min(self.count - self.begun))
    }
}

impl<'de> MapAccess<'de> for Parts<'_, 'de> {
    type Error = Undecodable;

    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Read<Option<K::Value>> {
        if !self.begin_next() {
            return Ok(None);
        }
        self.key = self.reader.rest;
        self.reader.note_name(self.names);
        self.reader.likely_name = self.names.get(self.begun - 1).unwrap_or(&"");
        seed.deserialize(&mut *self.reader).map(Some)
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Read<V::Value> {
        seed.deserialize(&mut *self.reader)
            .map_err(|error| error.under_key(self.key))
    }
}

/// A variant that is being read.
struct Variant<'a, 'de> {
    reader: &'a mut Reader<'de>,
    has_data: bool,
}

impl<'a, 'de> Variant<'a, 'de> {
    fn data(self) -> Read<&'a mut Reader<'de>> {
        if !self.has_data {
            return Err(Undecodable::custom("the stored variant has no data"));
        }
        Ok(self.reader)
    }
}

impl<'de> EnumAccess<'de> for Variant<'_, 'de> {
    type Error = Undecodable;
    type Variant = Self;

    fn variant_seed<V: DeserializeSeed<'de>>(self, seed: V) -> Read<(V::Value, Self)> {
        Ok((seed.deserialize(&mut *self.reader)?, self))
    }
}

impl<'de> VariantAccess<'de> for Variant<'_, 'de> {
    type Error = Undecodable;

    fn unit_variant(self) -> Read<()> {
        if self.has_data {
            return Err(Undecodable::lost());
        }
        Ok(())
    }

    fn newtype_variant_seed<T: DeserializeSeed<'de>>(self, seed: T) -> Read<T::Value> {
        seed.deserialize(self.data()?)
    }

    fn tuple_variant<V: Visitor<'de>>(self, _: usize, visitor: V) -> Read<V::Value> {
        self.data()?.visit(&[], visitor)
    }

    fn struct_variant<V: Visitor<'de>>(self, fields: Names, visitor: V) -> Read<V::Value> {
        self.data()?.visit(fields, visitor)
    }
}
