//! Parses the words of `CALL` into a value. The type decides how each word is read.

use std::collections::{BTreeSet, VecDeque};
use std::fmt::{self, Display};
use std::str::FromStr;

use quorate_machine::CallId;
use serde::de::value::{Error, StrDeserializer};
use serde::de::{
    DeserializeOwned, DeserializeSeed, Deserializer, EnumAccess, Error as _, MapAccess, SeqAccess,
    VariantAccess, Visitor,
};
use serde_json::Value;

use crate::failure::Failure;

/// The limit on the nesting of a value, which keeps a recursive type from exhausting the stack.
const DEPTH_MAX: usize = 64;
/// The field that the server fills in.
const CALL_ID: &str = "call_id";

/// The words of a request, such as `CompareAndSwap n null 0`.
///
/// | the type asks for | it takes |
/// |---|---|
/// | a string | one word, exactly as it is |
/// | a number, `bool`, `char` or node id | one word, such as `-5`, `true`, `x` or `n2` |
/// | an `Option` | the word `null`, or else its content |
/// | an enum | the name of a variant and then its fields, or one word of JSON |
/// | a struct or a tuple | its fields in order, or one word of JSON |
/// | a list, a set or a map | one word of JSON |
///
/// The two words `@json TEXT` give the whole value as JSON, which can also express what words
/// cannot, such as `Some("null")`. A word or a field that the type does not take is an error.
///
/// ```
/// #[derive(Debug, PartialEq, serde::Deserialize)]
/// enum Call { Swap { key: String, old: Option<String>, new: u8 } }
///
/// let call: Call = quorate_server::Words::new(&["Swap", "7", "null", "7"]).parse()?;
/// assert_eq!(call, Call::Swap { key: "7".into(), old: None, new: 7 });
/// # Ok::<(), quorate_server::Failure>(())
/// ```
#[derive(Clone, Copy, Debug)]
pub struct Words<'a> {
    words: &'a [&'a str],
    call_id: Option<CallId>,
}

impl<'a> Words<'a> {
    /// Wraps the words that follow `CALL`.
    pub fn new(words: &'a [&'a str]) -> Self {
        let call_id = None;
        Self { words, call_id }
    }

    /// Fills in any field named `call_id`, which then takes no word.
    #[must_use]
    pub fn with_call_id(self, id: CallId) -> Self {
        let call_id = Some(id);
        Self { call_id, ..self }
    }

    /// The first word, if there is one.
    pub fn first(self) -> Option<&'a str> {
        self.words.first().copied()
    }

    /// The words after the first.
    #[must_use]
    pub fn rest(self) -> Self {
        let words = self.words.get(1..).unwrap_or_default();
        Self { words, ..self }
    }

    /// Parses all the words.
    ///
    /// # Errors
    ///
    /// [`Failure::Invalid`], with what the type expects.
    pub fn parse<T: DeserializeOwned>(self) -> Result<T, Failure> {
        self.parser()
            .and_then(Parser::parse)
            .map_err(Failure::invalid)
    }

    fn parser(self) -> Result<Parser, Error> {
        let items = if let ["@json", text] = self.words {
            [Item::Json(json(text)?)].into()
        } else {
            let words = self.words.iter();
            words.map(|&word| Item::Word(word.into())).collect()
        };
        Ok(Parser::new(items, self.call_id))
    }
}

/// Parses a table of settings, and refuses the keys that `T` does not have.
pub(crate) fn parse_table<T: DeserializeOwned>(table: &impl serde::Serialize) -> Result<T, String> {
    serde_json::to_value(table)
        .map_err(Error::custom)
        .and_then(|table| Parser::new([Item::Json(table)].into(), None).parse())
        .map_err(|error| error.to_string())
}

fn json(text: &str) -> Result<Value, Error> {
    serde_json::from_str(text)
        .and_then(|UniqueKeys| serde_json::from_str(text))
        .map_err(|error| Error::custom(format!("expected JSON, found `{text}`: {error}")))
}

/// Any JSON in which no object has a key twice. A [`Value`] would keep only the last entry.
struct UniqueKeys;

impl<'de> serde::Deserialize<'de> for UniqueKeys {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(Self)
    }
}

impl<'de> Visitor<'de> for UniqueKeys {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JSON")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self, A::Error> {
        let mut keys = BTreeSet::new();
        while let Some((key, Self)) = map.next_entry::<String, Self>()? {
            if let Some(key) = keys.replace(key) {
                return Err(A::Error::custom(format!("the key `{key}` occurs twice")));
            }
        }
        Ok(self)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Self, A::Error> {
        while let Some(Self) = list.next_element()? {}
        Ok(self)
    }

    fn visit_unit<E>(self) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_bool<E>(self, _: bool) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_i64<E>(self, _: i64) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_u64<E>(self, _: u64) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_f64<E>(self, _: f64) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_str<E>(self, _: &str) -> Result<Self, E> {
        Ok(self)
    }
}

fn listed(names: &[&str]) -> String {
    let quoted: Vec<_> = names.iter().map(|name| format!("`{name}`")).collect();
    if quoted.is_empty() {
        return "none".into();
    }
    quoted.join(", ")
}

enum Item {
    Word(String),
    Json(Value),
}

/// One deserializer reads both words and JSON, so that each type's `Deserialize` is compiled once.
/// The elements of a JSON array or object are the items of a nested parser.
struct Parser {
    items: VecDeque<Item>,
    call_id: Option<CallId>,
    depth: usize,
}

impl Parser {
    fn new(items: VecDeque<Item>, call_id: Option<CallId>) -> Self {
        Self {
            items,
            call_id,
            depth: 0,
        }
    }

    fn parse<T: DeserializeOwned>(mut self) -> Result<T, Error> {
        let value = T::deserialize(&mut self)?;
        self.finish().map(|()| value)
    }

    fn finish(&mut self) -> Result<(), Error> {
        match self.items.pop_front() {
            None => Ok(()),
            Some(Item::Word(word)) => Err(Error::custom(format!("`{word}` is a word too many"))),
            Some(Item::Json(value)) => Err(Error::custom(format!("{value} is a value too many"))),
        }
    }

    fn next(&mut self, expected: &str) -> Result<Item, Error> {
        let item = self.items.pop_front();
        item.ok_or_else(|| Error::custom(format!("expected {expected}, found nothing")))
    }

    fn scalar<T: FromStr<Err: Display>>(&mut self, expected: &str) -> Result<T, Error> {
        let text = match self.next(expected)? {
            Item::Word(word) => word,
            Item::Json(value) => value.to_string(),
        };
        let parsed = text.parse();
        parsed.map_err(|why| Error::custom(format!("expected {expected}, found `{text}`: {why}")))
    }

    fn string(&mut self) -> Result<String, Error> {
        match self.next("a string")? {
            Item::Word(text) | Item::Json(Value::String(text)) => Ok(text),
            Item::Json(other) => Err(Error::custom(format!("expected a string, found {other}"))),
        }
    }

    fn json(&mut self) -> Result<Value, Error> {
        match self.next("JSON")? {
            Item::Word(word) => json(&word),
            Item::Json(value) => Ok(value),
        }
    }

    fn take_null(&mut self) -> bool {
        let is_null = match self.items.front() {
            Some(Item::Word(word)) => word == "null",
            Some(Item::Json(value)) => value.is_null(),
            None => false,
        };
        is_null && self.items.pop_front().is_some()
    }

    /// True if the next item is JSON, or a word that begins like a JSON object or array.
    fn is_at_json(&self) -> bool {
        self.items.front().is_some_and(|item| match item {
            Item::Word(word) => word.starts_with(['{', '[']),
            Item::Json(_) => true,
        })
    }

    /// Prepares to read a part of a value: from `items`, or else from the remaining words.
    fn enter(&mut self, items: Option<VecDeque<Item>>) -> Result<Scope, Error> {
        self.depth += 1;
        if self.depth > DEPTH_MAX {
            return Err(Error::custom("the value is nested too deeply"));
        }
        let outer = items.map(|items| std::mem::replace(&mut self.items, items));
        Ok(Scope { outer })
    }

    fn leave(&mut self, scope: Scope) -> Result<(), Error> {
        self.depth -= 1;
        if let Some(outer) = scope.outer {
            self.finish()?;
            self.items = outer;
        }
        Ok(())
    }

    /// Enters a JSON array or object. Returns true for an object, whose keys become words.
    fn enter_json(&mut self, value: Value) -> Result<(Scope, bool), Error> {
        let is_object = value.is_object();
        let items = if let Value::Array(elements) = value {
            elements.into_iter().map(Item::Json).collect()
        } else if let Value::Object(entries) = value {
            let pair = |(key, value)| [Item::Word(key), Item::Json(value)];
            entries.into_iter().flat_map(pair).collect()
        } else {
            let mistake = format!("expected a JSON array or object, found {value}");
            return Err(Error::custom(mistake));
        };
        Ok((self.enter(Some(items))?, is_object))
    }

    /// Enters the `count` fields of a struct, a tuple or a variant. `is_outermost` is true if they
    /// take all remaining words, whose number then shows whether they are JSON. So a string that
    /// looks like JSON stays a string.
    fn enter_fields(
        &mut self,
        names: Option<&[&str]>,
        count: usize,
        is_outermost: bool,
    ) -> Result<(Scope, bool), Error> {
        let has_id = |_: &CallId| names.is_some_and(|names| names.contains(&CALL_ID));
        let call_id = self.call_id.filter(has_id);
        let word_count = count - usize::from(call_id.is_some());
        let are_words = matches!(self.items.front(), Some(Item::Word(_)))
            && is_outermost
            && (word_count == 1 || self.items.len() > 1);
        if are_words || !self.is_at_json() {
            return Ok((self.enter(None)?, false));
        }
        let mut value = self.json()?;
        if let (Value::Object(entries), Some(names)) = (&mut value, names) {
            if let Some(key) = entries.keys().find(|key| !names.contains(&key.as_str())) {
                return Err(Error::custom(format!("there is no field `{key}`")));
            }
            entries.extend(call_id.map(|id| (CALL_ID.into(), id.into())));
        }
        self.enter_json(value)
    }

    fn visit_fields<'de, V: Visitor<'de>>(
        &mut self,
        names: Option<&'static [&'static str]>,
        count: usize,
        is_outermost: bool,
        visitor: V,
    ) -> Result<V::Value, Error> {
        let depth = self.depth;
        let entered = self.enter_fields(names, count, is_outermost);
        let visited = entered.and_then(|entered| self.visit(entered, names, visitor));
        visited.map_err(|error| with_fields(error, names.filter(|_| depth < 4)))
    }

    fn visit<'de, V: Visitor<'de>>(
        &mut self,
        (scope, is_object): (Scope, bool),
        names: Option<&'static [&'static str]>,
        visitor: V,
    ) -> Result<V::Value, Error> {
        let elements = Elements {
            parser: self,
            names: names.unwrap_or_default().iter(),
        };
        let value = if is_object {
            visitor.visit_map(elements)?
        } else {
            visitor.visit_seq(elements)?
        };
        self.leave(scope).map(|()| value)
    }

    /// Enters a variant, so that the next item is its name.
    fn enter_variant(&mut self, variants: &[&str]) -> Result<Scope, Error> {
        if self.items.is_empty() {
            let mistake = format!("expected one of {}", listed(variants));
            return Err(Error::custom(mistake));
        }
        if !self.is_at_json() {
            return self.enter(None);
        }
        let value = self.json()?;
        if let Value::String(name) = value {
            return self.enter(Some([Item::Word(name)].into()));
        }
        Ok(self.enter_json(value)?.0)
    }
}

fn with_fields(error: Error, names: Option<&[&str]>) -> Error {
    let Some(names) = names else {
        return error;
    };
    let typed: Vec<_> = names
        .iter()
        .copied()
        .filter(|name| *name != CALL_ID)
        .collect();
    Error::custom(format!("{error} (the fields are: {})", listed(&typed)))
}

/// The items that follow the JSON value which is being read, if one is.
struct Scope {
    outer: Option<VecDeque<Item>>,
}

macro_rules! scalars {
    ($($method:ident $visit:ident $type:ty,)*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            visitor.$visit(self.scalar::<$type>(stringify!($type))?)
        }
    )*};
}

impl<'de> Deserializer<'de> for &mut Parser {
    type Error = Error;

    scalars! {
        deserialize_bool visit_bool bool,
        deserialize_u8 visit_u8 u8,
        deserialize_u16 visit_u16 u16,
        deserialize_u32 visit_u32 u32,
        deserialize_u64 visit_u64 u64,
        deserialize_u128 visit_u128 u128,
        deserialize_i8 visit_i8 i8,
        deserialize_i16 visit_i16 i16,
        deserialize_i32 visit_i32 i32,
        deserialize_i64 visit_i64 i64,
        deserialize_i128 visit_i128 i128,
        deserialize_f32 visit_f32 f32,
        deserialize_f64 visit_f64 f64,
    }

    /// A type that does not say what it expects, such as an untagged enum, gets JSON.
    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.json()?.deserialize_any(visitor).map_err(Error::custom)
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Error> {
        Err(Error::custom("a value would be ignored"))
    }

    fn deserialize_char<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_string(visitor)
    }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_string(visitor)
    }

    fn deserialize_identifier<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_string(visitor)
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_string(self.string()?)
    }

    fn deserialize_bytes<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_byte_buf(visitor)
    }

    fn deserialize_byte_buf<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let bytes = match self.next("bytes")? {
            Item::Word(text) | Item::Json(Value::String(text)) => text.into_bytes(),
            Item::Json(list) => serde_json::from_value(list).map_err(Error::custom)?,
        };
        visitor.visit_byte_buf(bytes)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.take_null() {
            return visitor.visit_none();
        }
        let scope = self.enter(None)?;
        let value = visitor.visit_some(&mut *self)?;
        self.leave(scope).map(|()| value)
    }

    fn deserialize_unit<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if !self.take_null() && !self.items.is_empty() {
            return Err(Error::custom("expected `null`"));
        }
        visitor.visit_unit()
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.deserialize_unit(visitor)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        if let ("NodeId", Some(Item::Word(word))) = (name, self.items.front_mut())
            && word.starts_with('n')
        {
            word.remove(0);
        }
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let value = self.json()?;
        let entered = self.enter_json(value)?;
        self.visit(entered, None, visitor)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_seq(visitor)
    }

    fn deserialize_tuple<V: Visitor<'de>>(
        self,
        count: usize,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.visit_fields(None, count, self.depth == 0, visitor)
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        count: usize,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.deserialize_tuple(count, visitor)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        names: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.visit_fields(Some(names), names.len(), self.depth == 0, visitor)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        let scope = self.enter_variant(variants)?;
        let value = visitor.visit_enum(&mut *self)?;
        self.leave(scope).map(|()| value)
    }
}

impl<'de> EnumAccess<'de> for &mut Parser {
    type Error = Error;
    type Variant = Self;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self), Error> {
        let name = self.string()?;
        Ok((seed.deserialize(StrDeserializer::new(&name))?, self))
    }
}

impl<'de> VariantAccess<'de> for &mut Parser {
    type Error = Error;

    fn unit_variant(self) -> Result<(), Error> {
        Ok(())
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value, Error> {
        seed.deserialize(self)
    }

    fn tuple_variant<V: Visitor<'de>>(self, count: usize, visitor: V) -> Result<V::Value, Error> {
        self.visit_fields(None, count, true, visitor)
    }

    fn struct_variant<V: Visitor<'de>>(
        self,
        names: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.visit_fields(Some(names), names.len(), true, visitor)
    }
}

/// The fields of a struct or a tuple, or the elements of a collection.
struct Elements<'a> {
    parser: &'a mut Parser,
    names: std::slice::Iter<'static, &'static str>,
}

impl Elements<'_> {
    /// Moves on to the next element. Returns false if there is none.
    fn advance(&mut self) -> bool {
        if let (Some(&CALL_ID), Some(id)) = (self.names.next(), self.parser.call_id) {
            self.parser.items.push_front(Item::Json(id.into()));
        }
        !self.parser.items.is_empty()
    }
}

impl<'de> SeqAccess<'de> for Elements<'_> {
    type Error = Error;

    fn next_element_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, Error> {
        if !self.advance() {
            return Ok(None);
        }
        seed.deserialize(&mut *self.parser).map(Some)
    }
}

impl<'de> MapAccess<'de> for Elements<'_> {
    type Error = Error;

    fn next_key_seed<S: DeserializeSeed<'de>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, Error> {
        if self.parser.items.is_empty() {
            return Ok(None);
        }
        seed.deserialize(&mut *self.parser).map(Some)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value, Error> {
        seed.deserialize(&mut *self.parser)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use quorate_machine::{NodeId, NodeSet};
    use serde::{Deserialize, Serialize};

    use super::*;

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum Call {
        Get,
        Put(String),
        Swap(String, Option<String>, String),
        Key { key: String },
        Move { from: NodeId, by: i8 },
        Vote { call_id: CallId, is_yes: bool },
        Nested(Point, Vec<u8>, Box<Call>),
        Sets(NodeSet, BTreeMap<u8, char>),
        Tagged(Tagged),
        Endless(Endless),
    }

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Point {
        x: u8,
        y: u8,
    }

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    #[serde(tag = "move")]
    enum Tagged {
        Push { count: u8 },
    }

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Endless(Option<Box<Endless>>);

    fn parse(line: &str) -> Result<Call, Failure> {
        let words: Vec<_> = line.split_whitespace().collect();
        Words::new(&words).with_call_id(9).parse()
    }

    #[test]
    fn each_word_is_read_by_the_type_that_asks_for_it() {
        for (line, expected) in [
            ("Get", r#""Get""#),
            ("Put 5", r#"{"Put":"5"}"#),
            ("Put null", r#"{"Put":"null"}"#),
            ("Swap n null 0", r#"{"Swap":["n",null,"0"]}"#),
            ("Swap [1] true {}", r#"{"Swap":["[1]","true","{}"]}"#),
            (r#"Key {"key":1}"#, r#"{"Key":{"key":"{\"key\":1}"}}"#),
            ("Move n2 -5", r#"{"Move":{"from":2,"by":-5}}"#),
            (r#"Move {"by":1,"from":0}"#, r#"{"Move":{"from":0,"by":1}}"#),
            ("Vote true", r#"{"Vote":{"call_id":9,"is_yes":true}}"#),
            (
                r#"{"Vote":{"is_yes":true}}"#,
                r#"{"Vote":{"call_id":9,"is_yes":true}}"#,
            ),
            (
                "Nested 1 2 [3] Put a",
                r#"{"Nested":[{"x":1,"y":2},[3],{"Put":"a"}]}"#,
            ),
            (
                r#"Nested {"x":1,"y":2} [] Get"#,
                r#"{"Nested":[{"x":1,"y":2},[],"Get"]}"#,
            ),
            (r#"Sets [0,2] {"1":"a"}"#, r#"{"Sets":[[0,2],{"1":"a"}]}"#),
            (
                r#"Tagged {"move":"Push","count":1}"#,
                r#"{"Tagged":{"move":"Push","count":1}}"#,
            ),
        ] {
            let call = parse(line).unwrap_or_else(|failure| panic!("{line}: {failure}"));
            assert_eq!(serde_json::to_string(&call).unwrap(), expected);
            assert_eq!(parse(&format!("@json {expected}")), Ok(call));
        }
    }

    #[test]
    fn an_error_says_what_the_type_expects() {
        for (line, expected) in [
            ("", "expected one of `Get`, `Put`"),
            ("Take", "expected one of `Get`, `Put`"),
            ("Get a", "`a` is a word too many"),
            ("Put", "expected a string, found nothing"),
            ("Move 1", "the fields are: `from`, `by`"),
            ("Move 1 200", "expected i8, found `200`"),
            ("Vote 9 true", "(the fields are: `is_yes`)"),
            (r#"Move {"from":0,"by":1,"if":0}"#, "there is no field `if`"),
            (r#"{"Put":5}"#, "expected a string, found 5"),
            (r#"{"Get":1,"Put":"a"}"#, "too many"),
            ("Move [1,2,3]", "too many"),
            ("Nested 1 2 3 Get", "expected a JSON array"),
            ("Endless 1", "nested too deeply"),
            (&"Nested 1 2 [] ".repeat(200), "nested too deeply"),
        ] {
            let failure = parse(line).unwrap_err();
            assert!(failure.reason().contains(expected), "{line}: {failure}");
        }
    }

    #[test]
    fn json_with_a_repeated_key_is_refused_at_any_depth() {
        for text in [
            r#"{"1":1,"1":2}"#,
            r#"{"1":1,"\u0031":2}"#,
            r#"[0,{"a":{"x":1,"y":2,"x":1}}]"#,
        ] {
            assert!(json(text).unwrap_err().to_string().contains("twice"));
        }
        assert!(json(r#"[{"a":{"a":null}},{"a":[true,-1,1,0.5,"a"]}]"#).is_ok());
    }
}
