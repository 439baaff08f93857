//! The bytes that a signature covers. The same pass over a value finds and verifies the signatures
//! in it, so no type needs code of its own for that.
//!
//! Each value begins with a label: a length of four bytes, and the name of its type. A variant has
//! its own name as a second label. Numbers are little-endian, text and bytes follow their length,
//! and a value with parts ends with an empty label. So different values have different encodings.

use alloc::vec::Vec;
use core::fmt;

use serde::ser::{self, Serialize};

use super::signed::{Signature, Signer};
use crate::NodeId;

/// Encodes `value`. With a `verifier`, fails if the value contains a wrong signature.
pub(super) fn encode(
    value: &impl Serialize,
    verifier: Option<&dyn Signer>,
) -> Result<Vec<u8>, Refused> {
    let mut encoder = Encoder {
        bytes: Vec::new(),
        has_labels: true,
        verifier,
    };
    value.serialize(&mut encoder)?;
    Ok(encoder.bytes)
}

/// The data of `value` without labels: the eight bytes of a node id, or the bytes of a signature.
fn bare<T: Serialize + ?Sized>(value: &T) -> Result<Vec<u8>, Refused> {
    let mut encoder = Encoder {
        bytes: Vec::new(),
        has_labels: false,
        verifier: None,
    };
    value.serialize(&mut encoder)?;
    Ok(encoder.bytes)
}

/// A value has a wrong signature, or no encoding.
#[derive(Debug)]
pub(super) struct Refused;

impl fmt::Display for Refused {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a wrong signature, or a value without an encoding")
    }
}

impl core::error::Error for Refused {}

impl ser::Error for Refused {
    fn custom<T: fmt::Display>(_: T) -> Self {
        Self
    }
}

type Done = Result<(), Refused>;

struct Encoder<'a> {
    bytes: Vec<u8>,
    has_labels: bool,
    verifier: Option<&'a dyn Signer>,
}

impl Encoder<'_> {
    fn with_length(&mut self, bytes: &[u8]) -> Done {
        let length = u32::try_from(bytes.len()).map_err(|_| Refused)?;
        self.bytes.extend(length.to_le_bytes());
        self.bytes.extend(bytes);
        Ok(())
    }

    fn label(&mut self, name: &str) -> Done {
        if self.has_labels {
            self.with_length(name.as_bytes())?;
        }
        Ok(())
    }

    fn begin(&mut self, labels: &[&str]) -> Result<&mut Self, Refused> {
        labels.iter().try_for_each(|label| self.label(label))?;
        Ok(self)
    }

    fn wrap<T: Serialize + ?Sized>(&mut self, labels: &[&str], value: &T) -> Done {
        value.serialize(self.begin(labels)?)?;
        self.label("")
    }
}

macro_rules! numbers {
    ($($method:ident $type:ident)*) => {$(
        fn $method(self, number: $type) -> Done {
            self.label(stringify!($type))?;
            self.bytes.extend(number.to_le_bytes());
            Ok(())
        }
    )*};
}

impl<'e, 'a> ser::Serializer for &'e mut Encoder<'a> {
    type Ok = ();
    type Error = Refused;
    type SerializeSeq = Self;
    type SerializeTuple = Self;
    type SerializeTupleStruct = Self;
    type SerializeTupleVariant = Self;
    type SerializeMap = Self;
    type SerializeStruct = Fields<'e, 'a>;
    type SerializeStructVariant = Self;

    numbers! { serialize_u8 u8 serialize_u16 u16 serialize_u32 u32 serialize_u64 u64 }
    numbers! { serialize_i8 i8 serialize_i16 i16 serialize_i32 i32 serialize_i64 i64 }
    numbers! { serialize_u128 u128 serialize_i128 i128 }

    fn serialize_f32(self, _: f32) -> Done {
        Err(Refused)
    }

    fn serialize_f64(self, _: f64) -> Done {
        Err(Refused)
    }

    fn serialize_bool(self, value: bool) -> Done {
        self.wrap(&["bool"], &u8::from(value))
    }

    fn serialize_char(self, value: char) -> Done {
        self.wrap(&["char"], &u32::from(value))
    }

    fn serialize_str(self, text: &str) -> Done {
        self.begin(&["str"])?.with_length(text.as_bytes())
    }

    fn serialize_bytes(self, bytes: &[u8]) -> Done {
        self.begin(&["[u8]"])?.with_length(bytes)
    }

    fn serialize_none(self) -> Done {
        self.wrap(&["Option", "None"], &())
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Done {
        self.wrap(&["Option", "Some"], value)
    }

    fn serialize_unit(self) -> Done {
        self.label("()")
    }

    fn serialize_unit_struct(self, name: &'static str) -> Done {
        self.wrap(&["struct", name], &())
    }

    fn serialize_unit_variant(self, name: &'static str, _: u32, variant: &'static str) -> Done {
        self.wrap(&["enum", name, variant], &())
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(
        self,
        name: &'static str,
        value: &T,
    ) -> Done {
        self.wrap(&["struct", name], value)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        name: &'static str,
        _: u32,
        variant: &'static str,
        value: &T,
    ) -> Done {
        self.wrap(&["enum", name, variant], value)
    }

    fn serialize_seq(self, _: Option<usize>) -> Result<Self, Refused> {
        self.begin(&["[..]"])
    }

    fn serialize_tuple(self, _: usize) -> Result<Self, Refused> {
        self.begin(&["(..)"])
    }

    fn serialize_tuple_struct(self, name: &'static str, _: usize) -> Result<Self, Refused> {
        self.begin(&["struct", name])
    }

    fn serialize_tuple_variant(
        self,
        name: &'static str,
        _: u32,
        variant: &'static str,
        _: usize,
    ) -> Result<Self, Refused> {
        self.begin(&["enum", name, variant])
    }

    fn serialize_map(self, _: Option<usize>) -> Result<Self, Refused> {
        self.begin(&["{..}"])
    }

    fn serialize_struct(self, name: &'static str, _: usize) -> Result<Fields<'e, 'a>, Refused> {
        Ok(Fields {
            verifier: self.verifier.filter(|_| name == "Signed"),
            encoder: self.begin(&["struct", name])?,
            author: None,
        })
    }

    fn serialize_struct_variant(
        self,
        name: &'static str,
        _: u32,
        variant: &'static str,
        _: usize,
    ) -> Result<Self, Refused> {
        self.begin(&["enum", name, variant])
    }

    fn is_human_readable(&self) -> bool {
        false
    }
}

/// The fields of a struct, as they are encoded.
struct Fields<'e, 'a> {
    encoder: &'e mut Encoder<'a>,
    /// The keys to verify with, if the struct is a `Signed`.
    verifier: Option<&'a dyn Signer>,
    /// The field `by` of a `Signed`, and the offset at which its next field, `value`, begins.
    author: Option<(NodeId, usize)>,
}

impl ser::SerializeStruct for Fields<'_, '_> {
    type Ok = ();
    type Error = Refused;

    fn serialize_field<T: Serialize + ?Sized>(&mut self, key: &'static str, field: &T) -> Done {
        if let (Some(verifier), "signature") = (self.verifier, key) {
            let (by, start) = self.author.ok_or(Refused)?;
            if !verifier.verify(by, &self.encoder.bytes[start..], &Signature(bare(field)?)) {
                return Err(Refused);
            }
        }
        field.serialize(&mut *self.encoder)?;
        if self.verifier.is_some() && key == "by" {
            let id = bare(field)?.try_into().map_err(|_| Refused)?;
            self.author = Some((NodeId(u64::from_le_bytes(id)), self.encoder.bytes.len()));
        }
        Ok(())
    }

    fn end(self) -> Done {
        self.encoder.label("")
    }
}

/// Implements serde's traits for values with parts, which differ only in their names.
macro_rules! parts {
    ($($trait:ident { $($method:ident($($key:ty)?))* })*) => {$(
        impl ser::$trait for &mut Encoder<'_> {
            type Ok = ();
            type Error = Refused;

            $(fn $method<T: Serialize + ?Sized>(&mut self, $(_: $key,)? part: &T) -> Done {
                part.serialize(&mut **self)
            })*

            fn end(self) -> Done {
                self.label("")
            }
        }
    )*};
}

parts! {
    SerializeSeq { serialize_element() }
    SerializeTuple { serialize_element() }
    SerializeTupleStruct { serialize_field() }
    SerializeTupleVariant { serialize_field() }
    SerializeMap { serialize_key() serialize_value() }
    SerializeStructVariant { serialize_field(&'static str) }
}
