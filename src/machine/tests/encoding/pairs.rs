//! Writes random values of each of many types, and reads them as each of the others.
//!
//! Each type states by hand what a value of it means, without serde. Whenever decoding succeeds,
//! the new meaning must include the old one.

use std::any::type_name;
use std::collections::{BTreeMap, BTreeSet};

use quorate_machine::Value;
use quorate_machine::encoding::{decode, encode};
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq)]
enum Meaning {
    Nothing,
    Truth(bool),
    /// A number in decimal.
    Number(String),
    Text(String),
    List(Vec<Meaning>),
    Set(Vec<Meaning>),
    Record(Vec<(Meaning, Meaning)>),
    Table(Vec<(Meaning, Meaning)>),
}

use Meaning::{List, Nothing, Number, Record, Set, Table, Text, Truth};

impl Meaning {
    fn is_kept_in(&self, new: &Self) -> bool {
        let has = |entries: &[(Self, Self)], (key, value): &(Self, Self)| {
            entries
                .iter()
                .any(|(new_key, new_value)| key.is_kept_in(new_key) && value.is_kept_in(new_value))
        };
        match (self, new) {
            (List(old), List(new) | Set(new)) => {
                old.len() == new.len() && old.iter().zip(new).all(|(old, new)| old.is_kept_in(new))
            }
            (Set(old), List(new) | Set(new)) => {
                let is_kept = |old: &Self| new.iter().any(|new| old.is_kept_in(new));
                old.len() == new.len() && old.iter().all(is_kept)
            }
            (Record(old), Record(new) | Table(new)) => old.iter().all(|field| {
                has(new, field) || field.1 == Nothing && new.iter().all(|(key, _)| *key != field.0)
            }),
            (Table(old), Record(new) | Table(new)) => old.iter().all(|entry| has(new, entry)),
            _ => self == new,
        }
    }
}

fn record<const N: usize>(fields: [(&str, Meaning); N]) -> Meaning {
    Record(
        fields
            .map(|(name, value)| (Text(name.into()), value))
            .into(),
    )
}

/// A seeded generator. Its collections have at most `length_max` elements.
struct Dice {
    state: u64,
    length_max: usize,
}

impl Dice {
    fn below(&mut self, bound: usize) -> usize {
        self.state = self
            .state
            .wrapping_mul(0x5851_f42d_4c95_7f2d)
            .wrapping_add(1);
        (self.state >> 33) as usize % bound
    }

    fn pick<T: Clone>(&mut self, options: &[T]) -> T {
        options[self.below(options.len())].clone()
    }

    /// Only the outermost collection of a value is long.
    fn collect<T: Sample, C: FromIterator<T>>(&mut self) -> C {
        let length = self.below(self.length_max + 1);
        let outer_max = std::mem::replace(&mut self.length_max, 3);
        let elements = (0..length).map(|_| T::draw(self)).collect();
        self.length_max = outer_max;
        elements
    }
}

trait Sample: Value {
    fn draw(dice: &mut Dice) -> Self;
    fn meaning(&self) -> Meaning;
}

/// Implements [`Sample`] from two closures.
macro_rules! samples {
    ($(
        $(<$($part:ident),+> for)? [$type:ty]:
        |$dice:pat_param| $draw:expr, |$value:pat_param| $meaning:expr;
    )*) => {
        $(impl$(<$($part: Sample),+>)? Sample for $type {
            fn draw($dice: &mut Dice) -> Self {
                $draw
            }

            fn meaning(&self) -> Meaning {
                let $value = self;
                $meaning
            }
        })*
    };
}

macro_rules! numbers {
    ($($type:ident)*) => {
        samples! {$(
            [$type]: |dice| dice.pick(&[0, 0, 1, 97, $type::MIN, $type::MAX]),
                |number| Number(number.to_string());
        )*}
    };
}

/// Declares types that have the derives of a [`Value`].
macro_rules! values {
    ($($item:item)*) => {
        $(#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        $item)*
    };
}

values! {
    enum Kind { Cash, Wire(Option<u8>) }
    /// The variants of `Kind` in another order.
    enum Reordered { Wire(Option<u8>), Cash }
    enum Lenient { Wire, #[serde(other)] Other }
    #[serde(untagged)] enum Loose { Narrow(One), Text(String) }
    /// Text that is altered when it is read.
    #[serde(from = "String")] struct Lowercase(String);
    struct One { a: u8 }
    struct Two<T> { a: u8, b: T }
    struct Renamed<T> { a: u8, c: Option<T> }
    struct Flat<T> { #[serde(flatten)] inner: T }
    #[serde(tag = "b")] enum Tagged { Cash { a: u8 }, #[serde(other)] Other }
}

impl From<String> for Lowercase {
    fn from(text: String) -> Self {
        Self(text.to_lowercase())
    }
}

numbers! { u8 i8 u64 i64 u128 i128 }

samples! {
    [()]: |_| (), |()| Nothing;
    [bool]: |dice| dice.pick(&[false, true]), |truth| Truth(*truth);
    [char]: |dice| dice.pick(&['a', 'B', '0']), |letter| Text(letter.to_string());
    [String]: |dice| dice.pick(&["", "a", "b", "B", "Cash", "Wire"]).into(),
        |text| Text(text.clone());
    [Lowercase]: |dice| String::draw(dice).into(), |text| text.0.meaning();
    <T> for [Option<T>]: |dice| (dice.below(3) > 0).then(|| T::draw(dice)),
        |option| option.as_ref().map_or(Nothing, T::meaning);
    <T> for [Vec<T>]: |dice| dice.collect(), |list| List(list.iter().map(T::meaning).collect());
    <T> for [BTreeSet<T>]: |dice| dice.collect(), |set| Set(set.iter().map(T::meaning).collect());
    <K, V> for [BTreeMap<K, V>]: |dice| dice.collect(),
        |map| Table(map.iter().map(|(key, value)| (key.meaning(), value.meaning())).collect());
    <A, B> for [(A, B)]: |dice| (A::draw(dice), B::draw(dice)),
        |(first, second)| List(vec![first.meaning(), second.meaning()]);
    [Kind]: |dice| Option::<u8>::draw(dice).map_or(Self::Cash, |n| Self::Wire(n.checked_sub(1))),
        |kind| match kind {
            Self::Cash => Text("Cash".into()),
            Self::Wire(sum) => record([("Wire", sum.meaning())]),
        };
    [Reordered]: |dice| Option::draw(dice).map_or(Self::Cash, |sum| Self::Wire(Some(sum))),
        |kind| match kind {
            Self::Cash => Kind::Cash.meaning(),
            Self::Wire(sum) => Kind::Wire(*sum).meaning(),
        };
    [Lenient]: |dice| dice.pick(&[Self::Wire, Self::Other]), |kind| Text(format!("{kind:?}"));
    [Loose]: |dice| Option::draw(dice).map_or(Self::Text("a".into()), Self::Narrow),
        |loose| match loose {
            Self::Narrow(one) => one.meaning(),
            Self::Text(text) => text.meaning(),
        };
    [Tagged]: |dice| Option::draw(dice).map_or(Self::Other, |a| Self::Cash { a }),
        |tagged| match tagged {
            Self::Cash { a } => record([("a", a.meaning()), ("b", Text("Cash".into()))]),
            Self::Other => record([("b", Text("Other".into()))]),
        };
    [One]: |dice| Self { a: u8::draw(dice) }, |one| record([("a", one.a.meaning())]);
    <T> for [Two<T>]: |dice| Self { a: u8::draw(dice), b: T::draw(dice) },
        |two| record([("a", two.a.meaning()), ("b", two.b.meaning())]);
    <T> for [Renamed<T>]: |dice| Self { a: u8::draw(dice), c: Option::draw(dice) },
        |renamed| record([("a", renamed.a.meaning()), ("c", renamed.c.meaning())]);
    <T> for [Flat<T>]: |dice| Self { inner: T::draw(dice) }, |flat| flat.inner.meaning();
}

/// A type behind function pointers, so that the code grows with the types and not with the pairs.
struct Type {
    name: &'static str,
    write: fn(&mut Dice) -> (Vec<u8>, Meaning),
    read: fn(&[u8]) -> Option<Meaning>,
}

fn erased<T: Sample>() -> Type {
    Type {
        name: type_name::<T>(),
        write: |dice| {
            let value = T::draw(dice);
            (encode(&value).unwrap(), value.meaning())
        },
        read: |bytes| decode::<T>(bytes).ok().as_ref().map(T::meaning),
    }
}

macro_rules! types {
    ($($type:ty,)*) => {
        [$(erased::<$type>()),*]
    };
}

/// Calls `judge` with two types, a meaning that the first has written, and what the second reads.
fn for_each_pair(mut judge: impl FnMut(&Type, &Type, &Meaning, Option<Meaning>)) {
    // Each set or map adds about a second to the build.
    let types = types! {
        (), bool, u8, i8, u64, i64, u128, i128, char, String, Lowercase, Option<u8>, (u8, u8),
        Kind, Reordered, Lenient, Loose, Tagged,
        One, Two<Option<u8>>, Two<Option<bool>>, Two<Option<String>>, Two<Option<Vec<u8>>>,
        Two<Option<Kind>>, Renamed<u8>, Flat<One>, Flat<Renamed<u8>>, Flat<Two<BTreeSet<u8>>>,
        Vec<u8>, Vec<Kind>, Vec<Lenient>, Vec<One>, Vec<Flat<One>>, Vec<Two<Option<u8>>>,
        BTreeSet<u8>, BTreeSet<Kind>, BTreeSet<Reordered>, BTreeSet<One>,
        BTreeMap<String, Option<u8>>, BTreeMap<Lowercase, Option<u8>>,
        BTreeMap<Kind, u8>, BTreeMap<Reordered, u8>,
    };
    for (length_max, rounds) in [(3, 60), (300, 6)] {
        let mut dice = Dice {
            state: 1,
            length_max,
        };
        for old in types.iter().cycle().take(rounds * types.len()) {
            let (bytes, meaning) = (old.write)(&mut dice);
            for new in &types {
                judge(old, new, &meaning, (new.read)(&bytes));
            }
        }
    }
}

#[test]
fn a_value_is_kept_or_refused() {
    let mut accepted_pairs = BTreeSet::new();
    for_each_pair(|old, new, written, read| {
        if let Some(read) = read {
            let pair = (old.name, new.name);
            assert!(
                written.is_kept_in(&read),
                "{pair:?}: {written:?} became {read:?}"
            );
            accepted_pairs.insert(pair);
        }
    });
    assert!(accepted_pairs.len() > 300, "{}", accepted_pairs.len());
}

#[test]
fn a_harmless_edit_is_never_refused() {
    // Each is a replacement in the name of a type.
    let harmless = [
        ("", ""),
        ("Kind", "Reordered"),
        ("Reordered", "Kind"),
        ("i8", "i64"),
        ("i64", "i128"),
        ("u64", "u128"),
        ("u64", "i128"),
        ("char", "alloc::string::String"),
        ("One", "Renamed<u8>"),
        ("One", "Two<core::option::Option<bool>>"),
        ("One", "Flat<encoding::pairs::Renamed<u8>>"),
    ];
    let mut tried = BTreeSet::new();
    for_each_pair(|old, new, written, read| {
        for (from, to) in harmless {
            if old.name.split_once(from).is_some_and(|(before, after)| {
                new.name
                    .strip_prefix(before)
                    .and_then(|rest| rest.strip_suffix(after))
                    == Some(to)
            }) {
                assert!(read.is_some(), "{} refuses {written:?}", new.name);
                tried.insert((from, to));
            }
        }
    });
    assert_eq!(tried, harmless.into());
}
