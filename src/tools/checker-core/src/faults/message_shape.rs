//! The composition of a message type, which is found by deserializing made-up values of it.
//!
//! A `Deserialize` asks its deserializer for one part after the other, and so tells how its type is
//! composed. One value shows one variant of each enum, so values are made until all have been seen.

use std::any::type_name;
use std::collections::BTreeMap;

use serde::de::value::{Error, U32Deserializer};
use serde::de::{self, DeserializeOwned, DeserializeSeed, Deserializer, Error as _, Visitor};

/// The full name of a Rust type, which identifies the type within one program.
pub(super) type TypeName = &'static str;

/// One value, in postcard, of each type whose values are listed.
pub(super) type Samples = BTreeMap<TypeName, Vec<u8>>;

/// The name of a type without the paths of its modules, such as `Vec<Signed<Vote>>`.
pub(super) fn short(name: &str) -> String {
    let pieces = name.split_inclusive(['<', '(', '[', ',', ' ']);
    pieces
        .filter_map(|piece| piece.rsplit("::").next())
        .collect()
}

/// A type or a variant, with the types of its parts.
#[derive(Debug, Default)]
pub(crate) struct Shape {
    /// Empty for a variant.
    pub(super) name: TypeName,
    pub(super) form: Form,
    pub(super) parts: Vec<Shape>,
}

/// The way in which a value is made of its parts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Form {
    /// No value has shown this part yet.
    #[default]
    Unknown,
    /// The domains list the values, so the parts do not matter.
    Listed,
    Unit,
    Bool,
    Option,
    Tuple,
    List,
    Set,
    /// The parts are the key and the value.
    Map,
    /// The parts are the author, the statement and the signature.
    Signed,
    Struct(&'static str, Layout),
    /// The parts are the variants.
    Enum,
    Variant {
        of: &'static str,
        index: u32,
        name: &'static str,
        layout: Layout,
    },
}

/// The fields of a struct or a variant, as serde distinguishes them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Layout {
    Unit,
    Newtype,
    Tuple,
    Named(&'static [&'static str]),
}

/// The fields of a `Signed`.
pub(super) const SIGNED_FIELDS: &[&str] = &["by", "value", "signature"];

impl Shape {
    /// The shape of `T`. Fails if `T` is recursive, or has a number or text that is not listed.
    pub(super) fn of<T: DeserializeOwned>(samples: &Samples) -> Result<Self, String> {
        let mut shape = Self::default();
        let mut known = 0;
        while !shape.is_known() {
            let tracer = Tracer {
                shape: &mut shape,
                samples,
                around: Vec::new(),
            };
            T::deserialize(tracer).map_err(|error| {
                format!("the messages of the Byzantine nodes cannot be derived: {error}")
            })?;
            let parts = shape.all_parts();
            let now = parts
                .iter()
                .filter(|part| part.form != Form::Unknown)
                .count();
            if std::mem::replace(&mut known, now) == now {
                return Err(
                    "a `Deserialize` in the messages skips a part of its type: list \
                    that type's values with `.values(..)`"
                        .to_owned(),
                );
            }
        }
        Ok(shape)
    }

    fn is_known(&self) -> bool {
        self.form != Form::Unknown && self.parts.iter().all(Self::is_known)
    }

    pub(super) fn is_collection(&self) -> bool {
        matches!(self.form, Form::List | Form::Set | Form::Map)
    }

    /// This shape, and all shapes inside it.
    pub(super) fn all_parts(&self) -> Vec<&Self> {
        let inner = self.parts.iter().flat_map(Self::all_parts);
        [self].into_iter().chain(inner).collect()
    }

    /// As [`Shape::all_parts`], without the author and the signature of each signed value.
    pub(super) fn plain_parts(&self) -> Vec<&Self> {
        let inner = if self.form == Form::Signed {
            &self.parts[1..2]
        } else {
            &self.parts[..]
        };
        [self]
            .into_iter()
            .chain(inner.iter().flat_map(Self::plain_parts))
            .collect()
    }

    pub(crate) fn is_signed_anywhere(&self) -> bool {
        self.all_parts()
            .iter()
            .any(|part| part.form == Form::Signed)
    }

    /// The name by which an error message refers to this shape.
    pub(super) fn title(&self) -> String {
        if let Form::Variant { of, name, .. } = self.form {
            format!("{of}::{name}")
        } else {
            short(self.name)
        }
    }
}

/// A deserializer that makes up a value, and records in `shape` what it is asked for.
struct Tracer<'a, 'de> {
    shape: &'a mut Shape,
    samples: &'de Samples,
    /// The types that contain this one, the outermost first.
    around: Vec<TypeName>,
}

impl<'a, 'de> Tracer<'a, 'de> {
    /// Records that the value is a `T`. Returns a sample if the values of `T` are listed.
    fn enter<T>(&mut self) -> Result<Option<&'de [u8]>, Error> {
        let name = type_name::<T>();
        self.shape.name = name;
        if let Some(sample) = self.samples.get(name) {
            self.shape.form = Form::Listed;
            return Ok(Some(sample));
        }
        if self.around.contains(&name) {
            return Err(Error::custom(format!(
                "`{}` contains itself: declare a type for each kind of statement",
                short(name)
            )));
        }
        self.around.push(name);
        Ok(None)
    }

    /// Records the form, and returns the access to its `count` parts.
    fn parts(self, form: Form, count: usize) -> Parts<'a, 'de> {
        self.shape.form = form;
        self.shape.parts.resize_with(count, Shape::default);
        Parts {
            shapes: self.shape.parts.iter_mut(),
            samples: self.samples,
            around: self.around,
        }
    }

    fn unlisted(&self) -> Error {
        let path: Vec<String> = self.around.iter().rev().map(|name| short(name)).collect();
        Error::custom(format!(
            "the `{}` has no domain: list the values of one of these types with `.values(..)`",
            path.join("` in `")
        ))
    }
}

/// Defines methods of `Deserializer` that give the sample of a listed type, and otherwise evaluate
/// their expression. The first two names are those of the tracer and the visitor in it.
macro_rules! methods {
    ($tracer:ident $visitor:ident $($method:ident($($name:ident: $type:ty),*) => $body:expr;)*) => {
        $(fn $method<V: Visitor<'de>>(
            self,
            $($name: $type,)*
            $visitor: V,
        ) -> Result<V::Value, Error> {
            let mut $tracer = self;
            if let Some(sample) = $tracer.enter::<V::Value>()? {
                let mut sample = postcard::Deserializer::from_bytes(sample);
                return sample.$method($($name,)* $visitor).map_err(Error::custom);
            }
            $body
        })*
    };
}

/// Defines the methods for types that have too many values to try them all.
macro_rules! must_be_listed {
    ($($method:ident)*) => {
        methods! { tracer visitor $($method() => Err(tracer.unlisted());)* }
    };
}

impl<'de> Deserializer<'de> for Tracer<'_, 'de> {
    type Error = Error;

    must_be_listed! {
        deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64 deserialize_u128
        deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64 deserialize_i128
        deserialize_f32 deserialize_f64 deserialize_char deserialize_str deserialize_string
        deserialize_bytes deserialize_byte_buf
        deserialize_any deserialize_identifier deserialize_ignored_any
    }

    methods! {
        tracer visitor
        deserialize_bool() => {
            tracer.parts(Form::Bool, 0);
            visitor.visit_bool(false)
        };
        deserialize_unit() => {
            tracer.parts(Form::Unit, 0);
            visitor.visit_unit()
        };
        deserialize_option() => visitor.visit_some(tracer.parts(Form::Option, 1).required()?);
        deserialize_seq() => {
            let is_set = short(tracer.shape.name).starts_with("BTreeSet<");
            visitor.visit_seq(tracer.parts(if is_set { Form::Set } else { Form::List }, 1))
        };
        deserialize_map() => visitor.visit_map(tracer.parts(Form::Map, 2));
        deserialize_tuple(count: usize) => visitor.visit_seq(tracer.parts(Form::Tuple, count));
        deserialize_unit_struct(name: &'static str) => {
            tracer.parts(Form::Struct(name, Layout::Unit), 0);
            visitor.visit_unit()
        };
        deserialize_newtype_struct(name: &'static str) => {
            let mut parts = tracer.parts(Form::Struct(name, Layout::Newtype), 1);
            visitor.visit_newtype_struct(parts.required()?)
        };
        deserialize_tuple_struct(name: &'static str, count: usize) => {
            visitor.visit_seq(tracer.parts(Form::Struct(name, Layout::Tuple), count))
        };
        deserialize_struct(name: &'static str, fields: &'static [&'static str]) => {
            let form = if name == "Signed" && fields == SIGNED_FIELDS {
                Form::Signed
            } else {
                Form::Struct(name, Layout::Named(fields))
            };
            visitor.visit_seq(tracer.parts(form, fields.len()))
        };
        deserialize_enum(of: &'static str, variants: &'static [&'static str]) => {
            let unlisted = tracer.unlisted();
            let mut parts = tracer.parts(Form::Enum, variants.len());
            let shapes = parts.shapes.as_slice();
            let index = shapes.iter().position(|shape| !shape.is_known()).unwrap_or(0);
            visitor.visit_enum(Variant {
                tracer: parts.skipping(index).ok_or(unlisted)?,
                of,
                index: u32::try_from(index).map_err(Error::custom)?,
                name: variants[index],
            })
        };
    }

    fn is_human_readable(&self) -> bool {
        false
    }
}

/// The parts of a value that have not been deserialized yet.
struct Parts<'a, 'de> {
    shapes: std::slice::IterMut<'a, Shape>,
    samples: &'de Samples,
    around: Vec<TypeName>,
}

impl<'a, 'de> Parts<'a, 'de> {
    /// The tracer of the part that follows the next `count` parts.
    fn skipping(&mut self, count: usize) -> Option<Tracer<'a, 'de>> {
        Some(Tracer {
            shape: self.shapes.nth(count)?,
            samples: self.samples,
            around: self.around.clone(),
        })
    }

    fn required(&mut self) -> Result<Tracer<'a, 'de>, Error> {
        let next = self.skipping(0);
        next.ok_or_else(|| Error::custom("a `Deserialize` asks for more parts than it declares"))
    }
}

impl<'de> de::SeqAccess<'de> for Parts<'_, 'de> {
    type Error = Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, Error> {
        self.skipping(0)
            .map(|deserializer| seed.deserialize(deserializer))
            .transpose()
    }
}

impl<'de> de::MapAccess<'de> for Parts<'_, 'de> {
    type Error = Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, Error> {
        de::SeqAccess::next_element_seed(self, seed)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Error> {
        seed.deserialize(self.required()?)
    }
}

/// The variant of an enum that was chosen for this value.
struct Variant<'a, 'de> {
    tracer: Tracer<'a, 'de>,
    of: &'static str,
    index: u32,
    name: &'static str,
}

impl<'a, 'de> Variant<'a, 'de> {
    fn parts(self, layout: Layout, count: usize) -> Parts<'a, 'de> {
        let form = Form::Variant {
            of: self.of,
            index: self.index,
            name: self.name,
            layout,
        };
        self.tracer.parts(form, count)
    }
}

impl<'de> de::EnumAccess<'de> for Variant<'_, 'de> {
    type Error = Error;
    type Variant = Self;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self), Error> {
        let index = U32Deserializer::<Error>::new(self.index);
        Ok((seed.deserialize(index)?, self))
    }
}

impl<'de> de::VariantAccess<'de> for Variant<'_, 'de> {
    type Error = Error;

    fn unit_variant(self) -> Result<(), Error> {
        self.parts(Layout::Unit, 0);
        Ok(())
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, Error> {
        seed.deserialize(self.parts(Layout::Newtype, 1).required()?)
    }

    fn tuple_variant<V: Visitor<'de>>(self, count: usize, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_seq(self.parts(Layout::Tuple, count))
    }

    fn struct_variant<V: Visitor<'de>>(
        self,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_seq(self.parts(Layout::Named(fields), fields.len()))
    }
}
