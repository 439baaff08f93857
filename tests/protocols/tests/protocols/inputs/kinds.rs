//! The kinds of a type, and those of a value, as serde shows them.
//!
//! A *kind* is one choice inside a value: a variant of an enum, `None` or `Some`, `false` or
//! `true`. Its name is the way to it. `Write { level: Level::One, .. }` has the kinds `Write` and
//! `Write level One`.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::iter::once;

use serde::Serialize;
use serde::de::value::{Error, MapDeserializer, SeqDeserializer};
use serde::de::{
    DeserializeOwned, DeserializeSeed, Deserializer, EnumAccess, IntoDeserializer, VariantAccess,
    Visitor,
};
use serde_content::{Data, Value};

pub(super) type Kinds = BTreeSet<String>;

/// True if `kind` is `outer` itself, or a choice inside that.
pub(super) fn is_within(kind: &str, outer: &str) -> bool {
    let rest = kind.strip_prefix(outer);
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(' '))
}

fn join(path: &str, name: &str) -> String {
    format!("{path} {name}").trim_start().into()
}

/// The kinds that a value has.
pub(super) fn of_value(value: &impl Serialize) -> Kinds {
    let content = serde_content::Serializer::new().serialize(value);
    let mut kinds = Kinds::new();
    collect(&content.unwrap(), "", &mut kinds);
    kinds
}

fn collect(value: &Value<'_>, path: &str, kinds: &mut Kinds) {
    let mut choose = |name: &str| {
        kinds.insert(join(path, name));
        join(path, name)
    };
    match value {
        Value::Bool(flag) => drop(choose(&flag.to_string())),
        Value::Option(None) => drop(choose("None")),
        Value::Option(Some(inner)) => collect(inner, &choose("Some"), kinds),
        Value::Enum(enumeration) => {
            collect_fields(&enumeration.data, &choose(&enumeration.variant), kinds);
        }
        Value::Struct(structure) => collect_fields(&structure.data, path, kinds),
        Value::Seq(items) | Value::Tuple(items) => {
            items.iter().for_each(|item| collect(item, path, kinds));
        }
        Value::Map(entries) => {
            for (key, value) in entries {
                collect(key, path, kinds);
                collect(value, path, kinds);
            }
        }
        Value::Unit | Value::Number(_) | Value::Char(_) | Value::String(_) | Value::Bytes(_) => {}
    }
}

fn collect_fields(data: &Data<'_>, path: &str, kinds: &mut Kinds) {
    match data {
        Data::Unit => {}
        Data::NewType { value } => collect(value, path, kinds),
        Data::Tuple { values } => values.iter().for_each(|value| collect(value, path, kinds)),
        Data::Struct { fields } => {
            for (name, value) in fields {
                collect(value, &join(path, name), kinds);
            }
        }
    }
}

/// The kinds that the values of a type can have. If the type contains itself, a variant is left out
/// directly within itself.
///
/// A type tells a deserializer of all variants at each place that it reaches. So one value is made
/// for each kind that is known so far, which reveals the kinds inside that one.
pub(super) fn of_type<T: DeserializeOwned>() -> Kinds {
    let found = RefCell::new(Kinds::new());
    let mut visited = Kinds::new();
    let mut next = Some(String::new());
    while let Some(goal) = next {
        let tracer = Tracer {
            path: String::new(),
            goal: &goal,
            found: &found,
        };
        T::deserialize(tracer).unwrap();
        visited.insert(goal);
        next = found.borrow().difference(&visited).next().cloned();
    }
    found.into_inner()
}

/// A deserializer that makes up a value of the kind `goal`, and notes each choice on the way. Every
/// collection gets one element, and every number is 1.
#[derive(Clone)]
struct Tracer<'a> {
    path: String,
    goal: &'a str,
    found: &'a RefCell<Kinds>,
}

impl Tracer<'_> {
    fn inside(&self, name: &str) -> Self {
        Self {
            path: join(&self.path, name),
            ..*self
        }
    }

    /// Returns the name that leads to the goal, or else the first.
    fn choose(&self, names: &[&'static str]) -> &'static str {
        let kind = |name: &&str| join(&self.path, name);
        // A batch and a group hold operations, so each could contain the other without end.
        let outer = self.path.rsplit(' ').next();
        let is_in_list = matches!(outer, Some("Batch" | "Group"));
        let is_new = |name: &&&str| {
            outer != Some(**name) && !(is_in_list && ["Batch", "Group"].contains(name))
        };
        let new = names.iter().filter(is_new);
        self.found.borrow_mut().extend(new.map(kind));
        let toward_goal = names.iter().find(|name| is_within(self.goal, &kind(name)));
        toward_goal.unwrap_or(&names[0])
    }

    fn fields(&self, names: &[&str]) -> SeqDeserializer<std::vec::IntoIter<Self>, Error> {
        let fields: Vec<Self> = names.iter().map(|name| self.inside(name)).collect();
        SeqDeserializer::new(fields.into_iter())
    }

    fn items(self, count: usize) -> SeqDeserializer<std::vec::IntoIter<Self>, Error> {
        SeqDeserializer::new(vec![self; count].into_iter())
    }
}

impl IntoDeserializer<'_> for Tracer<'_> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

/// Defines methods that get a visitor last. Each is given as `name(self, arguments) = body`.
macro_rules! visits {
    ($visitor:ident: $($name:ident($($arguments:tt)*) = $body:expr;)+) => {$(
        fn $name<V: Visitor<'de>>($($arguments)*, $visitor: V) -> Result<V::Value, Error> {
            $body
        }
    )+};
}

type Names = &'static [&'static str];

impl<'de> Deserializer<'de> for Tracer<'_> {
    type Error = Error;

    serde::forward_to_deserialize_any! {
        i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 identifier ignored_any
    }

    fn is_human_readable(&self) -> bool {
        false
    }

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_u8(1)
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_bool(self.choose(&["false", "true"]) == "true")
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.choose(&["None", "Some"]) {
            "None" => visitor.visit_none(),
            some => visitor.visit_some(self.inside(some)),
        }
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &str,
        names: Names,
        visitor: V,
    ) -> Result<V::Value, Error> {
        let name = self.choose(names);
        visitor.visit_enum(Chosen(name, self.inside(name)))
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &str,
        names: Names,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_seq(self.fields(names))
    }

    visits! { visitor:
        deserialize_char(self) = visitor.visit_char('x');
        deserialize_str(self) = visitor.visit_str("");
        deserialize_string(self) = visitor.visit_str("");
        deserialize_bytes(self) = visitor.visit_bytes(&[]);
        deserialize_byte_buf(self) = visitor.visit_bytes(&[]);
        deserialize_unit(self) = visitor.visit_unit();
        deserialize_unit_struct(self, _: &str) = visitor.visit_unit();
        deserialize_newtype_struct(self, _: &str) = visitor.visit_newtype_struct(self);
        deserialize_seq(self) = visitor.visit_seq(self.items(1));
        deserialize_tuple(self, count: usize) = visitor.visit_seq(self.items(count));
        deserialize_tuple_struct(self, _: &str, count: usize) =
            visitor.visit_seq(self.items(count));
        deserialize_map(self) = visitor.visit_map(MapDeserializer::new(once((self.clone(), self))));
    }
}

/// The name of a variant, and the tracer of its fields.
struct Chosen<'a>(&'static str, Tracer<'a>);

impl<'de, 'a> EnumAccess<'de> for Chosen<'a> {
    type Error = Error;
    type Variant = Tracer<'a>;

    fn variant_seed<S: DeserializeSeed<'de>>(
        self,
        seed: S,
    ) -> Result<(S::Value, Tracer<'a>), Error> {
        let name = IntoDeserializer::<Error>::into_deserializer(self.0);
        Ok((seed.deserialize(name)?, self.1))
    }
}

impl<'de> VariantAccess<'de> for Tracer<'_> {
    type Error = Error;

    fn unit_variant(self) -> Result<(), Error> {
        Ok(())
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, Error> {
        seed.deserialize(self)
    }

    visits! { visitor:
        tuple_variant(self, count: usize) = visitor.visit_seq(self.items(count));
        struct_variant(self, names: Names) = visitor.visit_seq(self.fields(names));
    }
}

#[test]
fn a_type_has_the_kinds_of_all_its_values() {
    #[derive(Serialize, serde::Deserialize)]
    enum Call {
        Ping,
        Put { values: Vec<(u8, Option<bool>)> },
    }
    let values = vec![(1, None), (2, Some(true))];
    let of_put = [
        "Put",
        "Put values None",
        "Put values Some",
        "Put values Some true",
    ];
    let mut kinds = Kinds::from(of_put.map(String::from));
    assert_eq!(of_value(&Call::Put { values }), kinds);
    kinds.extend(["Ping", "Put values Some false"].map(String::from));
    assert_eq!(of_type::<Call>(), kinds);
}
