//! Encodes a large value in parts, so that no step takes long, and no second copy is needed.
//!
//! Each part is an [encoded](crate::encoding) value of the same type, whose collections have only
//! some of their entries. So the rules for editing a type hold for its parts too, and the only part
//! of a small value is that value.
//!
//! ```
//! use quorate_machine::encoding::decode;
//! use quorate_machine::parts::{Bookmark, add_part, encode_part};
//! use quorate_machine::Map;
//!
//! quorate_machine::state! { struct Bank { name: String, balances: Map<u32, u64> } }
//! let balances = (0..1000).map(|account| (account, 5)).collect();
//! let bank = Bank { name: "ours".into(), balances };
//!
//! let mut part = encode_part(&bank, &Bookmark::default(), 500)?;
//! let mut copy: Bank = decode(&part.bytes)?;
//! assert!(copy.balances.len() < 200);
//! while let Some(next) = &part.next {
//!     part = encode_part(&bank, next, 500)?;
//!     add_part(&mut copy, &part.bytes, part.entries)?;
//! }
//! assert_eq!(copy, bank);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! `Map`, `Seq` and the standard collections are divided if the way to them leads through structs
//! of [`state!`](crate::state), `Option`, `Box` and the values of maps. Anything else, such as an
//! enum or an element of a list, is never divided. Unless it is within an entry, every part has it.

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;
use core::mem::take;
use core::ops::Bound;

use serde::de::Error as _;
use serde::{Deserialize, Serialize};

use crate::encoding::{Undecodable, Unencodable, decode, encode, length_in};
use crate::{Data, Map, Seq, Value};

/// The place at which a part begins. The default is that of the first part.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Bookmark {
    /// The first entry of the part, after the entries within which it lies.
    path: Vec<Entry>,
    /// The bytes of the previous part that this one may have to repeat.
    repeated_bytes: usize,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
struct Entry {
    /// The number of collections that precede the entry's own, in the value or the outer entry.
    collection: u32,
    /// The encoding of its key or index.
    key: Vec<u8>,
}

/// The result of [`encode_part`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Part {
    /// The encoding of the value, with some entries of its collections.
    pub bytes: Vec<u8>,
    /// The number of entries that this part adds to the collections of the earlier ones.
    pub entries: u64,
    /// The place of the next part, unless this is the last.
    pub next: Option<Bookmark>,
}

/// Encodes the part of `value` that begins at `from`, with about `bytes` of entries. It has more if
/// more than that is repeated in each part, so that all parts together stay in proportion to the
/// value.
///
/// # Errors
///
/// If the part does not survive its encoding.
pub fn encode_part<T: Data>(value: &T, from: &Bookmark, bytes: usize) -> Result<Part, Unencodable> {
    let room = bytes.max(from.repeated_bytes).max(1);
    let mut cut = Cut::new(&from.path, room, Vec::new());
    let bytes = encode(&value.slice(&mut cut))?;
    let repeated_bytes = bytes.len().saturating_sub(room - cut.room);
    Ok(Part {
        bytes,
        entries: cut.entries,
        next: cut.end.transpose()?.map(|path| Bookmark {
            path,
            repeated_bytes,
        }),
    })
}

/// Adds the next [`Part`] to the value that was decoded from the earlier ones.
///
/// # Errors
///
/// If the part does not fit the type, or would lose data. The value is then unusable.
pub fn add_part<T: Data>(value: &mut T, bytes: &[u8], entries: u64) -> Result<(), Undecodable> {
    if value.absorb(&decode(bytes)?) == Some(entries) {
        return Ok(());
    }
    Err(Undecodable::custom(
        "a large value was stored in parts, which do not fit together: two keys have become one, \
         or a type that can be divided has changed places with one that cannot",
    ))
}

/// The progress of [`Data::slice`] through a value, or through one entry of it.
#[doc(hidden)]
#[derive(Debug)]
pub struct Cut<'a> {
    start: &'a [Entry],
    /// The number of collections that were passed.
    collections: u32,
    /// The bytes of entries that the part can still take.
    room: usize,
    entries: u64,
    /// The path to the first entry that has found no room.
    end: Option<Result<Vec<Entry>, Unencodable>>,
    scratch: Vec<u8>,
}

impl<'a> Cut<'a> {
    fn new(start: &'a [Entry], room: usize, scratch: Vec<u8>) -> Self {
        Self {
            start,
            collections: 0,
            room,
            entries: 0,
            end: None,
            scratch,
        }
    }

    /// Returns this part's share of the next collection. `entries_from` iterates over that from a
    /// key on, and `key` and `slice` turn an entry into its key and into what the part has of it.
    fn share<K: Value, E: Copy, S: Serialize, I: Iterator<Item = E>>(
        &mut self,
        entries_from: impl FnOnce(Option<K>) -> I,
        key: impl Fn(E) -> K,
        slice: impl Fn(E, &mut Cut<'_>) -> S,
    ) -> Vec<S> {
        let collection = self.collections;
        self.collections += 1;
        let mut share = Vec::new();
        let (first, mut inner_start) = match self.start {
            _ if self.end.is_some() => return share,
            [first, ..] if collection < first.collection => return share,
            [first, inner @ ..] if collection == first.collection => {
                (decode(&first.key).ok(), inner)
            }
            _ => (None, &[][..]),
        };
        for entry in entries_from(first) {
            let mut inner = Cut::new(take(&mut inner_start), self.room, take(&mut self.scratch));
            if self.room == 0 {
                inner.end = Some(Ok(Vec::new()));
            } else {
                let sliced = slice(entry, &mut inner);
                if inner.start.is_empty() {
                    self.entries += 1;
                    self.room -= length_in(&mut inner.scratch, &sliced).min(self.room);
                } else {
                    self.entries += inner.entries;
                    self.room = inner.room;
                }
                share.push(sliced);
            }
            self.scratch = inner.scratch;
            if let Some(inner_path) = inner.end {
                self.end = Some(inner_path.and_then(|mut path| {
                    let key = encode(&key(entry))?;
                    path.insert(0, Entry { collection, key });
                    Ok(path)
                }));
                break;
            }
        }
        share
    }

    fn share_of_list<'t, T: Value>(&mut self, get: impl Fn(usize) -> Option<&'t T>) -> Vec<T> {
        let from = |first: Option<usize>| {
            (first.unwrap_or(0)..).map_while(move |index| Some((index, get(index)?)))
        };
        self.share(from, |(index, _)| index, |(_, element), _| element.clone())
    }

    fn share_of_map<'t, K: Value, V: Data, I: Iterator<Item = (&'t K, &'t V)>>(
        &mut self,
        range: impl FnOnce((Bound<K>, Bound<K>)) -> I,
    ) -> Vec<(K, V)> {
        self.share(
            |first| range(from(first)),
            |(key, _)| key.clone(),
            |(key, value), cut| (key.clone(), value.slice(cut)),
        )
    }
}

fn from<K>(first: Option<K>) -> (Bound<K>, Bound<K>) {
    (
        first.map_or(Bound::Unbounded, Bound::Included),
        Bound::Unbounded,
    )
}

macro_rules! lists {
    ($($list:ident)*) => {$(
        #[diagnostic::do_not_recommend]
        impl<T: Data> Data for $list<T> {
            fn slice(&self, cut: &mut Cut<'_>) -> Self {
                Self::from_iter(cut.share_of_list(|index| self.get(index)))
            }

            fn absorb(&mut self, part: &Self) -> Option<u64> {
                self.extend(part.iter().cloned());
                Some(part.len() as u64)
            }
        }
    )*};
}

lists! { Seq Vec VecDeque }

macro_rules! maps {
    ($($map:ident)*) => {$(
        #[diagnostic::do_not_recommend]
        impl<K: Data, V: Data> Data for $map<K, V> {
            fn slice(&self, cut: &mut Cut<'_>) -> Self {
                Self::from_iter(cut.share_of_map(|range| self.range(range)))
            }

            fn absorb(&mut self, part: &Self) -> Option<u64> {
                let mut entries = 0;
                for (key, value) in part {
                    if let Some(begun) = self.get_mut(key) {
                        entries += begun.absorb(value)?;
                    } else {
                        self.insert(key.clone(), value.clone());
                        entries += 1;
                    }
                }
                Some(entries)
            }
        }
    )*};
}

maps! { Map BTreeMap }

#[diagnostic::do_not_recommend]
impl<T: Data> Data for BTreeSet<T> {
    fn slice(&self, cut: &mut Cut<'_>) -> Self {
        let elements = |first: Option<T>| self.range(from(first));
        Self::from_iter(cut.share(elements, T::clone, |element, _| element.clone()))
    }

    fn absorb(&mut self, part: &Self) -> Option<u64> {
        let before = self.len();
        self.extend(part.iter().cloned());
        Some((self.len() - before) as u64)
    }
}

#[diagnostic::do_not_recommend]
impl<T: Data> Data for Option<T> {
    fn slice(&self, cut: &mut Cut<'_>) -> Self {
        self.as_ref().map(|value| value.slice(cut))
    }

    fn absorb(&mut self, part: &Self) -> Option<u64> {
        match (self, part) {
            (Some(value), Some(part)) => value.absorb(part),
            (None, None) => Some(0),
            (Some(_), None) | (None, Some(_)) => None,
        }
    }
}

#[diagnostic::do_not_recommend]
impl<T: Data> Data for Box<T> {
    fn slice(&self, cut: &mut Cut<'_>) -> Self {
        Self::new(T::slice(self, cut))
    }

    fn absorb(&mut self, part: &Self) -> Option<u64> {
        T::absorb(self, part)
    }
}

#[cfg(test)]
mod tests {
    use alloc::string::String;
    use core::iter::successors;

    use proptest::collection::{btree_map, btree_set, vec};
    use proptest::option;
    use proptest::prelude::*;

    use super::*;
    use crate::state;

    state! {
        #[derive(Default)]
        struct Broker {
            topics: Map<u8, Topic>,
            name: String,
            spare: Option<Box<Topic>>,
            readers: BTreeSet<u8>,
        }

        #[derive(Default)]
        struct Topic { log: Seq<u32>, epoch: u8, offsets: BTreeMap<u8, Vec<u8>> }
    }

    fn parts<T: Data>(value: &T, bytes: usize) -> Vec<Part> {
        let at = |from: &Bookmark| encode_part(value, from, bytes).unwrap();
        let first = at(&Bookmark::default());
        successors(Some(first), |part| part.next.as_ref().map(at)).collect()
    }

    fn join<T: Data>(parts: &[Part]) -> Result<T, Undecodable> {
        let mut value = decode(&parts[0].bytes)?;
        for part in &parts[1..] {
            add_part(&mut value, &part.bytes, part.entries)?;
        }
        Ok(value)
    }

    fn topic() -> impl Strategy<Value = Topic> {
        let offsets = btree_map(any::<u8>(), vec(any::<u8>(), 0..9), 0..4);
        (vec(any::<u32>(), 0..30), any::<u8>(), offsets).prop_map(|(log, epoch, offsets)| Topic {
            log: log.into_iter().collect(),
            epoch,
            offsets,
        })
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn the_parts_of_any_size_give_the_value_back(
            topics in btree_map(any::<u8>(), topic(), 0..20),
            spare in option::of(topic()),
            readers in btree_set(any::<u8>(), 0..40),
            bytes in 0..400_usize,
        ) {
            let broker = Broker {
                topics: topics.into_iter().collect(),
                name: "ours".into(),
                spare: spare.map(Box::new),
                readers,
            };
            prop_assert_eq!(join(&parts(&broker, bytes)), Ok(broker.clone()));
            prop_assert_eq!(&parts(&broker, usize::MAX)[0].bytes, &encode(&broker).unwrap());
        }
    }

    fn with_log(name: String) -> Broker {
        let log = (0..20_000).collect();
        let topic = Topic {
            log,
            ..Topic::default()
        };
        Broker {
            topics: Map::from_iter([(1, topic)]),
            name,
            ..Broker::default()
        }
    }

    #[test]
    fn a_collection_within_an_entry_is_divided() {
        let parts = parts(&with_log(String::new()), 1000);
        assert!(parts.iter().all(|part| part.bytes.len() < 1200));
    }

    #[test]
    fn a_long_field_that_cannot_be_divided_is_seldom_repeated() {
        let broker = with_log("x".repeat(20_000));
        let lengths = parts(&broker, 100).into_iter().map(|part| part.bytes.len());
        assert!(lengths.sum::<usize>() < 3 * encode(&broker).unwrap().len());
    }

    #[test]
    fn harmless_edits_read_the_parts() {
        state! {
            struct Old { rows: Map<u8, Seq<u8>>, total: u8 }
            struct New {
                total: u64,
                #[serde(alias = "rows")]
                table: Option<BTreeMap<u32, Vec<u32>>>,
                note: Option<String>,
            }
        }
        let rows = (0..40).map(|key| (key, (0..key).collect())).collect();
        let table = (0..40).map(|key| (key, (0..key).collect())).collect();
        let expected = New {
            total: 7,
            table: Some(table),
            note: None,
        };
        assert_eq!(join(&parts(&Old { rows, total: 7 }, 20)), Ok(expected));
    }

    #[test]
    fn edits_that_would_lose_or_repeat_entries_are_refused() {
        state! {
            enum Tier { Gold, Premium }
            enum Merged { #[serde(alias = "Gold")] Premium }
            struct Divided { zeros: Vec<u8>, numbers: Vec<u8> }
            struct Undivided { zeros: Box<[u8]>, numbers: Vec<u8> }
        }
        let tiers = Map::from_iter([(Tier::Gold, 5_u8), (Tier::Premium, 5)]);
        assert!(join::<Map<Tier, u8>>(&parts(&tiers, 1)).is_ok());
        assert!(join::<Map<Merged, u8>>(&parts(&tiers, 1)).is_err());

        let divided = Divided {
            zeros: [0; 200].into(),
            numbers: Vec::new(),
        };
        assert!(join::<Undivided>(&parts(&divided, 100)).is_err());
        let undivided = Undivided {
            zeros: [0; 3].into(),
            numbers: (0..200).collect(),
        };
        assert!(join::<Divided>(&parts(&undivided, 100)).is_err());
    }
}
