//! Writes values in a dialect of `MessagePack`.
//!
//! A struct is a map from the names of its fields to their values. A variant with data is a map
//! with one entry, and a variant without data is its name. Tuples and sequences are lists.
//!
//! `rmp-serde` writes the same, but gives equal bytes to values that a reader must tell apart: a
//! set and a list, a map and a struct, or `-1_i128` and `u128::MAX`. See [`COLLECTION`] and
//! [`WIDE_NEGATIVE`].

use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::any::type_name;
use core::convert::Infallible;
use core::fmt;

use rmp::Marker;
use rmp::encode::{self, ByteBuf};
use serde::ser::{self, Serialize, Serializer};

/// Precedes a set or a map. The order of a set is no data, unlike that of a list. A map's entry
/// with the value `None` is data, unlike a struct's. `MessagePack` leaves this byte unused,
/// so its standard decoders refuse it.
pub(super) const COLLECTION: u8 = 0xc1;
/// The extension type of a number above `u64::MAX`.
pub(super) const WIDE_POSITIVE: i8 = 0;
/// The extension type of a number below `i64::MIN`.
pub(super) const WIDE_NEGATIVE: i8 = 1;

pub(super) fn write<T: Serialize>(value: &T) -> Result<Vec<u8>, Error> {
    write_as::<T, false>(value)
}

/// Like [`write`], but each `Map` and `Seq` is written as the address of its content. The bytes of
/// two values can be compared for as long as both exist.
pub(super) fn write_shallow<T: Serialize>(value: &T) -> Result<Vec<u8>, Error> {
    write_as::<T, true>(value)
}

/// About the number of bytes that a clone of the value copies, as opposed to those that it shares
/// in a `Map` or a `Seq`. This visits the same parts as the clone, and copies none.
pub fn unshared_bytes<T: Serialize>(value: &T) -> usize {
    let mut bytes = 0;
    // postcard gives up at a flattened field, and the bytes before it must then do.
    let _ = postcard::serialize_with_flavor(value, ShallowSize(&mut bytes));
    bytes
}

struct ShallowSize<'a>(&'a mut usize);

impl postcard::ser_flavors::Flavor for ShallowSize<'_> {
    type Output = ();
    type PushError = Infallible;
    type FinalizeError = Infallible;

    fn try_push(&mut self, byte: u8) -> Result<(), Infallible> {
        self.try_extend(&[byte])
    }

    fn try_extend(&mut self, bytes: &[u8]) -> Result<(), Infallible> {
        *self.0 += bytes.len();
        Ok(())
    }

    fn finalize(self) -> Result<(), Infallible> {
        Ok(())
    }
}

/// True for the serializers of [`write_shallow`] and [`unshared_bytes`]. serde has no other way to
/// ask a serializer.
#[inline]
pub(crate) fn is_shallow<S: Serializer>() -> bool {
    type_name::<S>() == type_name::<&mut Writer<true>>()
        || type_name::<S>() == type_name::<&mut postcard::Serializer<ShallowSize<'_>>>()
}

/// The length of a value's encoding, as far as it has one. It is written to `scratch`.
pub(crate) fn length_in<T: Serialize>(scratch: &mut Vec<u8>, value: &T) -> usize {
    scratch.clear();
    let mut writer = Writer::<false> {
        bytes: ByteBuf::from_vec(core::mem::take(scratch)),
        type_name: "",
    };
    let _ = writer.value(value);
    *scratch = writer.bytes.into_vec();
    scratch.len()
}

fn write_as<T: Serialize, const IS_SHALLOW: bool>(value: &T) -> Result<Vec<u8>, Error> {
    let mut writer = Writer::<IS_SHALLOW> {
        // Most values fit, and then need only one allocation.
        bytes: ByteBuf::with_capacity(256),
        type_name: "",
    };
    writer.value(value)?;
    Ok(writer.bytes.into_vec())
}

/// The error of a type's `Serialize`. Writing to memory cannot fail.
#[derive(Debug)]
pub(super) struct Error(String);

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl core::error::Error for Error {}

impl ser::Error for Error {
    fn custom<T: fmt::Display>(message: T) -> Self {
        Self(message.to_string())
    }
}

type Done = Result<(), Error>;

struct Writer<const IS_SHALLOW: bool> {
    bytes: ByteBuf,
    /// The type of the value that was begun last.
    type_name: &'static str,
}

#[derive(Clone, Copy)]
enum Container {
    List,
    Map,
}

impl Container {
    #[inline]
    fn write_header(self, bytes: &mut ByteBuf, count: usize) -> Done {
        let count = u32::try_from(count).map_err(ser::Error::custom)?;
        _ = match self {
            Self::List => encode::write_array_len(bytes, count),
            Self::Map => encode::write_map_len(bytes, count),
        };
        Ok(())
    }
}

impl<const IS_SHALLOW: bool> Writer<IS_SHALLOW> {
    fn value<T: Serialize + ?Sized>(&mut self, value: &T) -> Done {
        self.type_name = type_name::<T>();
        value.serialize(self)
    }

    /// serde presents a set as any other sequence, so only the name of its type tells. A set that
    /// this misses counts as a list: its bytes are refused if they are read in another order.
    fn is_at_set(&self) -> bool {
        let is_pointer = |name: &&str| name.ends_with("::Box") || name.ends_with("::Arc");
        let outermost = self.type_name.split('<').find(|name| !is_pointer(name));
        outermost.is_some_and(|name| name.ends_with("Set"))
    }

    #[inline]
    fn open(
        &mut self,
        container: Container,
        count: Option<usize>,
    ) -> Result<Parts<'_, IS_SHALLOW>, Error> {
        if let Some(count) = count {
            container.write_header(&mut self.bytes, count)?;
        }
        let start = self.bytes.as_slice().len();
        Ok(Parts {
            writer: self,
            missing_header: count.is_none().then_some((container, start)),
            count: 0,
        })
    }

    #[inline]
    fn variant(&mut self, name: &str) -> Done {
        Container::Map.write_header(&mut self.bytes, 1)?;
        self.serialize_str(name)
    }

    fn insert_header(&mut self, container: Container, count: usize, start: usize) -> Done {
        let mut header = ByteBuf::new();
        container.write_header(&mut header, count)?;
        self.bytes
            .as_mut_vec()
            .splice(start..start, header.into_vec());
        Ok(())
    }

    fn wide(&mut self, extension: i8, number: [u8; 16]) {
        _ = encode::write_ext_meta(&mut self.bytes, 16, extension);
        self.bytes.as_mut_vec().extend(number);
    }
}

/// A list or a map that is being written.
struct Parts<'a, const IS_SHALLOW: bool> {
    writer: &'a mut Writer<IS_SHALLOW>,
    /// The kind and the offset of the header, if the count was unknown at the start.
    missing_header: Option<(Container, usize)>,
    count: usize,
}

impl<const IS_SHALLOW: bool> Parts<'_, IS_SHALLOW> {
    #[inline]
    fn close(self) -> Done {
        match self.missing_header {
            Some((container, start)) => self.writer.insert_header(container, self.count, start),
            None => Ok(()),
        }
    }
}

/// Implements methods of [`Serializer`] by the functions of `rmp`, which choose the shortest form.
macro_rules! scalars {
    ($($method:ident($type:ty) $write:ident;)*) => {
        $(#[inline]
        fn $method(self, value: $type) -> Done {
            _ = encode::$write(&mut self.bytes, value.into());
            Ok(())
        })*
    };
}

impl<'a, const IS_SHALLOW: bool> Serializer for &'a mut Writer<IS_SHALLOW> {
    type Ok = ();
    type Error = Error;
    type SerializeSeq = Parts<'a, IS_SHALLOW>;
    type SerializeTuple = Parts<'a, IS_SHALLOW>;
    type SerializeTupleStruct = Parts<'a, IS_SHALLOW>;
    type SerializeTupleVariant = Parts<'a, IS_SHALLOW>;
    type SerializeMap = Parts<'a, IS_SHALLOW>;
    type SerializeStruct = Parts<'a, IS_SHALLOW>;
    type SerializeStructVariant = Parts<'a, IS_SHALLOW>;

    scalars! {
        serialize_bool(bool) write_bool;
        serialize_u8(u8) write_uint;
        serialize_u16(u16) write_uint;
        serialize_u32(u32) write_uint;
        serialize_u64(u64) write_uint;
        serialize_i8(i8) write_sint;
        serialize_i16(i16) write_sint;
        serialize_i32(i32) write_sint;
        serialize_i64(i64) write_sint;
        serialize_f32(f32) write_f32;
        serialize_f64(f64) write_f64;
        serialize_bytes(&[u8]) write_bin;
    }

    fn serialize_u128(self, number: u128) -> Done {
        if let Ok(narrow) = u64::try_from(number) {
            return self.serialize_u64(narrow);
        }
        self.wide(WIDE_POSITIVE, number.to_be_bytes());
        Ok(())
    }

    fn serialize_i128(self, number: i128) -> Done {
        if let Ok(positive) = u128::try_from(number) {
            return self.serialize_u128(positive);
        }
        if let Ok(narrow) = i64::try_from(number) {
            return self.serialize_i64(narrow);
        }
        self.wide(WIDE_NEGATIVE, number.to_be_bytes());
        Ok(())
    }

    #[inline]
    fn serialize_str(self, text: &str) -> Done {
        // Most text is a short name, whose length then is known to the compiler.
        if let Ok(length @ ..32) = u8::try_from(text.len()) {
            let bytes = self.bytes.as_mut_vec();
            bytes.push(Marker::FixStr(length).to_u8());
            bytes.extend_from_slice(text.as_bytes());
        } else {
            _ = encode::write_str(&mut self.bytes, text);
        }
        Ok(())
    }

    fn serialize_char(self, letter: char) -> Done {
        self.serialize_str(letter.encode_utf8(&mut [0; 4]))
    }

    fn serialize_none(self) -> Done {
        self.serialize_unit()
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Done {
        self.value(value)
    }

    fn serialize_unit(self) -> Done {
        _ = encode::write_nil(&mut self.bytes);
        Ok(())
    }

    /// An empty list, so that `Some(Marker)` differs from `None`.
    fn serialize_unit_struct(self, _: &str) -> Done {
        Container::List.write_header(&mut self.bytes, 0)
    }

    fn serialize_unit_variant(self, _: &str, _: u32, variant: &str) -> Done {
        self.serialize_str(variant)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, _: &str, value: &T) -> Done {
        self.value(value)
    }

    fn serialize_newtype_variant<T>(self, _: &str, _: u32, variant: &str, value: &T) -> Done
    where
        T: Serialize + ?Sized,
    {
        self.variant(variant)?;
        self.value(value)
    }

    fn serialize_seq(self, count: Option<usize>) -> Result<Self::SerializeSeq, Error> {
        if self.is_at_set() {
            self.bytes.as_mut_vec().push(COLLECTION);
        }
        self.open(Container::List, count)
    }

    #[inline]
    fn serialize_tuple(self, count: usize) -> Result<Self::SerializeSeq, Error> {
        self.open(Container::List, Some(count))
    }

    fn serialize_tuple_struct(self, _: &str, count: usize) -> Result<Self::SerializeSeq, Error> {
        self.open(Container::List, Some(count))
    }

    fn serialize_tuple_variant(
        self,
        _: &str,
        _: u32,
        variant: &str,
        count: usize,
    ) -> Result<Self::SerializeSeq, Error> {
        self.variant(variant)?;
        self.open(Container::List, Some(count))
    }

    fn serialize_map(self, count: Option<usize>) -> Result<Self::SerializeSeq, Error> {
        // A map without a count is a struct with a flattened field.
        if count.is_some() {
            self.bytes.as_mut_vec().push(COLLECTION);
        }
        self.open(Container::Map, count)
    }

    #[inline]
    fn serialize_struct(self, _: &str, count: usize) -> Result<Self::SerializeSeq, Error> {
        self.open(Container::Map, Some(count))
    }

    #[inline]
    fn serialize_struct_variant(
        self,
        _: &str,
        _: u32,
        variant: &str,
        count: usize,
    ) -> Result<Self::SerializeSeq, Error> {
        self.variant(variant)?;
        self.open(Container::Map, Some(count))
    }
}

/// Implements serde's traits for the parts of a list, or with a `name` for those of a struct.
macro_rules! parts {
    ($($trait:ident::$method:ident($($name:ident)?);)*) => {
        $(impl<const IS_SHALLOW: bool> ser::$trait for Parts<'_, IS_SHALLOW> {
            type Ok = ();
            type Error = Error;

            fn $method<T: Serialize + ?Sized>(&mut self, $($name: &str,)? value: &T) -> Done {
                self.count += 1;
                $(self.writer.serialize_str($name)?;)?
                self.writer.value(value)
            }

            #[inline]
            fn end(self) -> Done {
                self.close()
            }
        })*
    };
}

parts! {
    SerializeSeq::serialize_element();
    SerializeTuple::serialize_element();
    SerializeTupleStruct::serialize_field();
    SerializeTupleVariant::serialize_field();
    SerializeStruct::serialize_field(name);
    SerializeStructVariant::serialize_field(name);
}

impl<const IS_SHALLOW: bool> ser::SerializeMap for Parts<'_, IS_SHALLOW> {
    type Ok = ();
    type Error = Error;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Done {
        self.count += 1;
        self.writer.value(key)
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Done {
        self.writer.value(value)
    }

    fn end(self) -> Done {
        self.close()
    }
}
