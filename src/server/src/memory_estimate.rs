//! An estimate of the memory that a value takes, by a walk with serde.
//!
//! The length of an encoding would not do: a short key with a short value takes twenty times as
//! much in a map.

use std::fmt::Error;

use serde::ser::{self, Serialize, Serializer};

/// The cost of a string or a list besides its content: its header, and that of its allocation.
const ALLOCATION_BYTES: u64 = 32;
/// The cost of an entry in a persistent map besides its key and value. Nodes are half empty.
pub(crate) const ENTRY_BYTES: u64 = 96;

pub(crate) fn bytes_of(value: &(impl Serialize + ?Sized)) -> u64 {
    let mut estimate = Estimate(0);
    // The node itself reports a value without an encoding.
    let _ = value.serialize(&mut estimate);
    estimate.0
}

struct Estimate(u64);

type Done = Result<(), Error>;

/// Defines methods that add a number of bytes, and return `()` or the estimate itself.
macro_rules! adding {
    ($result:ty, $finish:expr; $($method:ident($($name:tt: $type:ty),*) => $bytes:expr,)*) => {
        $(fn $method(self, $($name: $type),*) -> Result<$result, Error> {
            self.0 += $bytes;
            Ok($finish(self))
        })*
    };
}

impl Serializer for &mut Estimate {
    type Ok = ();
    type Error = Error;
    type SerializeSeq = Self;
    type SerializeTuple = Self;
    type SerializeTupleStruct = Self;
    type SerializeTupleVariant = Self;
    type SerializeMap = Self;
    type SerializeStruct = Self;
    type SerializeStructVariant = Self;

    adding! { (), |_| ();
        serialize_bool(_: bool) => 1, serialize_char(_: char) => 4,
        serialize_i8(_: i8) => 1, serialize_i16(_: i16) => 2, serialize_i32(_: i32) => 4,
        serialize_i64(_: i64) => 8, serialize_i128(_: i128) => 16,
        serialize_u8(_: u8) => 1, serialize_u16(_: u16) => 2, serialize_u32(_: u32) => 4,
        serialize_u64(_: u64) => 8, serialize_u128(_: u128) => 16,
        serialize_f32(_: f32) => 4, serialize_f64(_: f64) => 8,
        serialize_str(text: &str) => ALLOCATION_BYTES + text.len() as u64,
        serialize_bytes(bytes: &[u8]) => ALLOCATION_BYTES + bytes.len() as u64,
        serialize_none() => 8, serialize_unit() => 0, serialize_unit_struct(_: &'static str) => 0,
        serialize_unit_variant(_: &'static str, _: u32, _: &'static str) => 1,
    }

    adding! { Self, std::convert::identity;
        serialize_seq(_: Option<usize>) => ALLOCATION_BYTES,
        serialize_map(_: Option<usize>) => ALLOCATION_BYTES,
        serialize_tuple(_: usize) => 0,
        serialize_tuple_struct(_: &'static str, _: usize) => 0,
        serialize_struct(_: &'static str, _: usize) => 0,
        serialize_tuple_variant(_: &'static str, _: u32, _: &'static str, _: usize) => 8,
        serialize_struct_variant(_: &'static str, _: u32, _: &'static str, _: usize) => 8,
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Done {
        value.serialize(self)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, _: &'static str, value: &T) -> Done {
        value.serialize(self)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        _: u32,
        _: &'static str,
        value: &T,
    ) -> Done {
        self.0 += 8;
        value.serialize(self)
    }

    fn is_human_readable(&self) -> bool {
        false
    }
}

/// Implements the traits for the parts of a compound value. Each part adds a number of bytes.
macro_rules! parts {
    ($($trait:ident { $($method:ident($($type:ty)?) => $bytes:expr),* })*) => {
        $(impl ser::$trait for &mut Estimate {
            type Ok = ();
            type Error = Error;

            $(fn $method<T: Serialize + ?Sized>(&mut self, $(_: $type,)? value: &T) -> Done {
                self.0 += $bytes;
                value.serialize(&mut **self)
            })*

            fn end(self) -> Done {
                Ok(())
            }
        })*
    };
}

parts! {
    SerializeSeq { serialize_element() => 0 }
    SerializeTuple { serialize_element() => 0 }
    SerializeTupleStruct { serialize_field() => 0 }
    SerializeTupleVariant { serialize_field() => 0 }
    SerializeStruct { serialize_field(&'static str) => 0 }
    SerializeStructVariant { serialize_field(&'static str) => 0 }
    SerializeMap { serialize_key() => ENTRY_BYTES, serialize_value() => 0 }
}

#[cfg(test)]
mod tests {
    use quorate_machine::Map;

    use super::*;

    #[test]
    fn each_entry_and_each_string_costs_more_than_its_bytes() {
        #[derive(serde::Serialize)]
        struct Flat {
            #[serde(flatten)]
            values: Map<String, String>,
        }
        let values: Map<_, _> = [("key".to_owned(), "v".repeat(1000))].into_iter().collect();
        let expected = 3 * ALLOCATION_BYTES + ENTRY_BYTES + 1003;
        assert_eq!(bytes_of(&values), expected);
        assert_eq!(bytes_of(&Flat { values }), expected);
    }
}
