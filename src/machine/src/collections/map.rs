use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::{self, Vec};
use core::borrow::Borrow;
use core::cmp::Ordering;
use core::fmt::{self, Debug};
use core::hash::{Hash, Hasher};
use core::marker::PhantomData;
use core::mem;
use core::ops::{Bound, Deref, RangeBounds};
use core::slice;

use super::erased::Element;
use super::tree::{Tree, TreeCursor, typed};
use crate::derive_support::OldValue;
use crate::{Durable, Value};
use im::ordmap::DiffItem;
use serde::de::{Error, MapAccess, Visitor};
use serde::ser::SerializeMap;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// An ordered map, for stores and tables.
///
/// ```
/// use quorate_machine::Map;
///
/// let mut acked: Map<u64, &str> = [(2, "b"), (1, "a")].into_iter().collect();
/// assert_eq!(acked.insert(2, "c"), Some("b"));
/// assert_eq!(acked.range(2..).next(), Some((&2, &"c")));
/// assert_eq!(format!("{acked:?}"), r#"{1: "a", 2: "c"}"#);
/// ```
#[derive(Clone)]
pub struct Map<K, V>(Entries<K, V>);

/// The representation of a map. The length alone determines the variant, so equal maps have equal
/// representations, and a large map that is emptied becomes cheap again.
///
/// A map whose length oscillates around [`FEW`] copies 17 entries at each change of variant. That
/// is less than the tree node of 64 entries that an `im::OrdMap` copies at every change.
#[derive(Clone)]
enum Entries<K, V> {
    /// At most [`FEW`] entries, by increasing key.
    Few(Few<K, V>),
    /// More than [`FEW`] entries, with their number.
    Many(Tree<K, V>, usize),
}

const FEW: usize = 16;

/// A sorted vector that versions share until one of them changes. The empty one allocates nothing.
#[derive(Clone)]
struct Few<K, V>(Option<Arc<Vec<(K, V)>>>);

impl<K, V> Deref for Few<K, V> {
    type Target = [(K, V)];

    fn deref(&self) -> &[(K, V)] {
        self.0.as_deref().map_or(&[], Vec::as_slice)
    }
}

impl<K: Clone, V: Clone> Few<K, V> {
    /// The entries for modification, copied first if another version shares them.
    fn edit(&mut self) -> &mut Vec<(K, V)> {
        Arc::make_mut(self.0.get_or_insert_default())
    }
}

impl<K, V> Few<K, V> {
    /// True if both share their memory, and so are equal.
    fn is_shared(&self, other: &Self) -> bool {
        match (&self.0, &other.0) {
            (Some(ours), Some(theirs)) => Arc::ptr_eq(ours, theirs),
            (None, None) => true,
            (Some(_), None) | (None, Some(_)) => false,
        }
    }
}

impl<K, V> Map<K, V> {
    /// The empty map. It allocates nothing.
    pub const fn new() -> Self {
        Self(Entries::Few(Few(None)))
    }

    /// The number of entries.
    pub fn len(&self) -> usize {
        match &self.0 {
            Entries::Few(entries) => entries.len(),
            Entries::Many(_, length) => *length,
        }
    }

    /// True if there are no entries.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

impl<K: Element + Ord, V: Element> Map<K, V> {
    /// The value at `key`.
    pub fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        match &self.0 {
            Entries::Few(entries) => search(entries, key).ok().map(|found| &entries[found].1),
            Entries::Many(entries, _) => entries.get(key),
        }
    }

    /// True if there is a value at `key`.
    pub fn contains_key<Q: Ord + ?Sized>(&self, key: &Q) -> bool
    where
        K: Borrow<Q>,
    {
        self.get(key).is_some()
    }

    /// The entry with the least key.
    pub fn first(&self) -> Option<(&K, &V)> {
        let entry = match &self.0 {
            Entries::Few(entries) => entries.first(),
            Entries::Many(entries, _) => {
                return entries
                    .entries()
                    .get_min()
                    .map(|(key, value)| typed((key, value)));
            }
        };
        entry.map(|(key, value)| (key, value))
    }

    /// The entry with the greatest key.
    pub fn last(&self) -> Option<(&K, &V)> {
        let entry = match &self.0 {
            Entries::Few(entries) => entries.last(),
            Entries::Many(entries, _) => {
                return entries
                    .entries()
                    .get_max()
                    .map(|(key, value)| typed((key, value)));
            }
        };
        entry.map(|(key, value)| (key, value))
    }

    /// The entries by increasing key.
    pub fn iter(&self) -> MapIter<'_, K, V> {
        MapIter(match &self.0 {
            Entries::Few(entries) => Cursor::Few(entries.iter()),
            Entries::Many(entries, _) => {
                Cursor::Many(entries.range(Bound::Unbounded, Bound::Unbounded))
            }
        })
    }

    /// The keys, increasing.
    pub fn keys(&self) -> impl DoubleEndedIterator<Item = &K> {
        self.iter().map(|(key, _)| key)
    }

    /// The values by increasing key.
    pub fn values(&self) -> impl DoubleEndedIterator<Item = &V> {
        self.iter().map(|(_, value)| value)
    }

    /// Returns the entries that were added or changed since `older`, an earlier version of this
    /// map, in order of increasing key. Memory that both versions share is not inspected. For
    /// removed keys, see [`removed_since`](Self::removed_since).
    pub fn changed_since<'a>(&'a self, older: &'a Self) -> impl Iterator<Item = (&'a K, &'a V)>
    where
        V: PartialEq,
    {
        let differences = self.differences(older);
        differences.filter_map(|(key, value)| Some((key, value?)))
    }

    /// Returns the keys that were removed since `older`, an earlier version of this map. Memory
    /// that both versions share is not inspected.
    pub fn removed_since<'a>(&'a self, older: &'a Self) -> impl Iterator<Item = &'a K>
    where
        V: PartialEq,
    {
        let differences = self.differences(older);
        differences.filter_map(|(key, value)| value.is_none().then_some(key))
    }

    /// Returns each key whose entry differs from that in `older`, an earlier version of this map,
    /// with its value here if it has one. Memory that both versions share is not inspected.
    pub fn differences<'a>(&'a self, older: &'a Self) -> vec::IntoIter<(&'a K, Option<&'a V>)>
    where
        V: PartialEq,
    {
        let mut found = Vec::new();
        match (&self.0, &older.0) {
            (Entries::Few(new), Entries::Few(old)) if new.is_shared(old) => {}
            (Entries::Many(new, _), Entries::Many(old, _)) => {
                for item in old.entries().diff(new.entries()) {
                    let (entry, is_present) = match item {
                        DiffItem::Add(key, value) => ((key, value), true),
                        DiffItem::Remove(key, value) => ((key, value), false),
                        // `im` compares the erased values by address, so it also reports a value
                        // that was replaced by an equal one.
                        DiffItem::Update { old, new } if typed::<K, V>(old) == typed(new) => {
                            continue;
                        }
                        DiffItem::Update { new, .. } => (new, true),
                    };
                    let (key, value) = typed(entry);
                    found.push((key, is_present.then_some(value)));
                }
            }
            (Entries::Few(_), _) | (_, Entries::Few(_)) => {
                for (key, value) in self {
                    if older.get(key) != Some(value) {
                        found.push((key, Some(value)));
                    }
                }
                for (key, _) in older {
                    if !self.contains_key(key) {
                        found.push((key, None));
                    }
                }
            }
        }
        found.into_iter()
    }

    /// The entries whose keys are in `range`, by increasing key. Empty if the range ends before it
    /// starts.
    pub fn range(&self, range: impl RangeBounds<K>) -> MapIter<'_, K, V> {
        let start = range.start_bound();
        let end = range.end_bound();
        let entries = match &self.0 {
            Entries::Few(entries) => entries,
            Entries::Many(entries, _) => {
                return MapIter(Cursor::Many(entries.range(start, end)));
            }
        };
        let below = |bound| entries.partition_point(|(key, _)| key < bound);
        let up_to = |bound| entries.partition_point(|(key, _)| key <= bound);
        let start = match start {
            Bound::Included(bound) => below(bound),
            Bound::Excluded(bound) => up_to(bound),
            Bound::Unbounded => 0,
        };
        let end = match end {
            Bound::Included(bound) => up_to(bound),
            Bound::Excluded(bound) => below(bound),
            Bound::Unbounded => entries.len(),
        };
        let within = entries.get(start..end).unwrap_or_default();
        MapIter(Cursor::Few(within.iter()))
    }
}

impl<K: Element + Ord, V: Element> Map<K, V> {
    /// A mutable reference to the value at `key`.
    pub fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        match &mut self.0 {
            Entries::Few(entries) => {
                let found = search(entries, key).ok()?;
                Some(&mut entries.edit()[found].1)
            }
            Entries::Many(entries, _) => {
                // Checked first, because `im` copies shared nodes even if the key is absent.
                entries.get(key)?;
                entries.get_mut(key)
            }
        }
    }

    /// Returns a mutable reference to the value at `key`. If the key is absent, the result of
    /// `default` is inserted first.
    pub fn entry_or_insert_with(&mut self, key: K, default: impl FnOnce() -> V) -> &mut V {
        if !self.contains_key(&key) {
            self.insert(key.clone(), default());
        }
        self.get_mut(&key)
            .expect("a key that was absent has been inserted")
    }

    /// Returns a mutable reference to the value at `key`. If the key is absent, the default value
    /// is inserted first.
    pub fn entry_or_default(&mut self, key: K) -> &mut V
    where
        V: Default,
    {
        self.entry_or_insert_with(key, V::default)
    }

    /// Removes all entries.
    pub fn clear(&mut self) {
        *self = Self::new();
    }

    /// Sets the value at `key`. Returns the previous one.
    pub fn insert(&mut self, key: K, value: V) -> Option<V> {
        let entries = match &mut self.0 {
            Entries::Few(entries) => entries,
            Entries::Many(entries, length) => {
                let old = entries.insert(key, value);
                *length = entries.entries().len();
                return old;
            }
        };
        match search(entries, &key) {
            Ok(found) => Some(mem::replace(&mut entries.edit()[found].1, value)),
            Err(vacant) => {
                let entries = entries.edit();
                entries.insert(vacant, (key, value));
                if entries.len() > FEW {
                    let mut many = Tree::new();
                    while let Some((key, value)) = entries.pop() {
                        many.insert(key, value);
                    }
                    self.0 = Entries::Many(many, FEW + 1);
                }
                None
            }
        }
    }

    /// Removes the entry at `key`. Returns its value.
    pub fn remove(&mut self, key: &K) -> Option<V> {
        let (entries, length) = match &mut self.0 {
            Entries::Few(entries) => {
                let found = search(entries, key).ok()?;
                return Some(entries.edit().remove(found).1);
            }
            Entries::Many(entries, length) => (entries, length),
        };
        // Checked first, because `im` copies shared nodes even if the key is absent.
        entries.get(key)?;
        let value = entries.remove(key);
        *length -= 1;
        if *length <= FEW {
            let mut few = Vec::with_capacity(FEW);
            for (key, value) in &*self {
                few.push((key.clone(), value.clone()));
            }
            self.0 = Entries::Few(Few(Some(Arc::new(few))));
        }
        value
    }

    /// Keeps the entries that satisfy `keep`. Copies nothing if all do.
    pub fn retain(&mut self, mut keep: impl FnMut(&K, &V) -> bool) {
        let refused: Vec<K> = self
            .iter()
            .filter(|(key, value)| !keep(key, value))
            .map(|(key, _)| key.clone())
            .collect();
        for key in &refused {
            self.remove(key);
        }
    }

    /// Adds the entries of `other` whose keys are absent here.
    pub fn merge_left(&mut self, other: &Self) {
        for (key, value) in other {
            if !self.contains_key(key) {
                self.insert(key.clone(), value.clone());
            }
        }
    }

    /// Adds the entries of `other`. For a key that both have, the value becomes
    /// `combine(ours, theirs)`. An entry that this does not change stays shared.
    pub fn merge_with(&mut self, other: &Self, mut combine: impl FnMut(&V, &V) -> V)
    where
        V: PartialEq,
    {
        for (key, theirs) in other {
            let merged = match self.get(key) {
                None => theirs.clone(),
                Some(ours) => {
                    let merged = combine(ours, theirs);
                    if merged == *ours {
                        continue;
                    }
                    merged
                }
            };
            self.insert(key.clone(), merged);
        }
    }
}

/// Returns the index of `key`, or as an error the index at which the key would be inserted.
fn search<K: Borrow<Q>, V, Q: Ord + ?Sized>(entries: &[(K, V)], key: &Q) -> Result<usize, usize> {
    entries.binary_search_by(|(present, _)| present.borrow().cmp(key))
}

/// One change of a [`Map`], as a journal stores it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(bound = "")]
pub enum MapChange<K: Value, V: Value> {
    /// The key has this value.
    Insert(K, V),
    /// The key is absent.
    Remove(K),
    /// These are all entries. A journal has this change from the time when the field was a
    /// `BTreeMap`.
    #[serde(rename = "(whole)")]
    Whole(OldValue<Map<K, V>>),
}

impl<K: Value, V: Value> Durable for Map<K, V> {
    type Change = MapChange<K, V>;

    fn changes_since(&self, older: &Self) -> Vec<Self::Change> {
        let differences = self.differences(older);
        let mut changes = Vec::with_capacity(differences.len());
        for (key, value) in differences {
            changes.push(match value {
                Some(value) => MapChange::Insert(key.clone(), value.clone()),
                None => MapChange::Remove(key.clone()),
            });
        }
        changes
    }

    fn apply(&mut self, change: Self::Change) {
        match change {
            MapChange::Insert(key, value) => _ = self.insert(key, value),
            MapChange::Remove(key) => _ = self.remove(&key),
            MapChange::Whole(OldValue(entries)) => {
                self.clear();
                for (key, value) in &*entries {
                    self.insert(key.clone(), value.clone());
                }
            }
        }
    }
}

impl<K, V> Default for Map<K, V> {
    fn default() -> Self {
        Self::new()
    }
}

impl<K: Element + Ord + Debug, V: Element + Debug> Debug for Map<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self).finish()
    }
}

impl<K: Element + Ord, V: Element + Eq> PartialEq for Map<K, V> {
    fn eq(&self, other: &Self) -> bool {
        let shared = match (&self.0, &other.0) {
            (Entries::Many(ours, _), Entries::Many(theirs, _)) => {
                ours.entries().ptr_eq(theirs.entries())
            }
            (Entries::Few(ours), Entries::Few(theirs)) => ours.is_shared(theirs),
            (Entries::Few(_), Entries::Many(..)) | (Entries::Many(..), Entries::Few(_)) => false,
        };
        shared || (self.len() == other.len() && self.iter().eq(other))
    }
}

impl<K: Element + Ord, V: Element + Eq> Eq for Map<K, V> {}

impl<K: Element + Ord, V: Element + Ord> PartialOrd for Map<K, V> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl<K: Element + Ord, V: Element + Ord> Ord for Map<K, V> {
    fn cmp(&self, other: &Self) -> Ordering {
        self.iter().cmp(other)
    }
}

impl<K: Element + Ord + Hash, V: Element + Hash> Hash for Map<K, V> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_u64(self.len() as u64);
        for entry in self {
            entry.hash(state);
        }
    }
}

/// If a key occurs more than once, its last value is kept.
impl<K: Element + Ord, V: Element> Extend<(K, V)> for Map<K, V> {
    fn extend<I: IntoIterator<Item = (K, V)>>(&mut self, entries: I) {
        for (key, value) in entries {
            self.insert(key, value);
        }
    }
}

/// If a key occurs more than once, its last value is kept.
impl<K: Element + Ord, V: Element> FromIterator<(K, V)> for Map<K, V> {
    fn from_iter<I: IntoIterator<Item = (K, V)>>(entries: I) -> Self {
        let mut map = Self::new();
        map.extend(entries);
        map
    }
}

impl<K: Element + Ord + Serialize, V: Element + Serialize> Serialize for Map<K, V> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut entries = serializer.serialize_map(Some(self.len()))?;
        for (key, value) in self {
            entries.serialize_entry(key, value)?;
        }
        entries.end()
    }
}

/// Refuses keys that do not strictly increase, so that every map has one encoding. A format with
/// names may have them in any order, because an edit of the keys' type can change that order.
impl<'de, K, V> Deserialize<'de> for Map<K, V>
where
    K: Element + Ord + Deserialize<'de>,
    V: Element + Deserialize<'de>,
{
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let visitor = MapVisitor {
            is_sorted: !deserializer.is_human_readable(),
            types: PhantomData,
        };
        deserializer.deserialize_map(visitor)
    }
}

struct MapVisitor<K, V> {
    is_sorted: bool,
    types: PhantomData<(K, V)>,
}

impl<'de, K, V> Visitor<'de> for MapVisitor<K, V>
where
    K: Element + Ord + Deserialize<'de>,
    V: Element + Deserialize<'de>,
{
    type Value = Map<K, V>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a map")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut access: A) -> Result<Self::Value, A::Error> {
        let mut map = Self::Value::new();
        while let Some(key) = access.next_key()? {
            if self.is_sorted && map.last().is_some_and(|(last, _)| *last >= key) {
                return Err(A::Error::custom(
                    "the keys of a map do not strictly increase",
                ));
            }
            if map.insert(key, access.next_value()?).is_some() {
                return Err(A::Error::custom("a map has the same key twice"));
            }
        }
        Ok(map)
    }
}

impl<'a, K: Element + Ord, V: Element> IntoIterator for &'a Map<K, V> {
    type Item = (&'a K, &'a V);
    type IntoIter = MapIter<'a, K, V>;

    fn into_iter(self) -> MapIter<'a, K, V> {
        self.iter()
    }
}

/// Iterates over a [`Map`] by increasing key. The iterator has no exact length, because `im` does
/// not report the length of a range correctly.
pub struct MapIter<'a, K, V>(Cursor<'a, K, V>);

enum Cursor<'a, K, V> {
    Few(slice::Iter<'a, (K, V)>),
    Many(Box<TreeCursor<'a>>),
}

impl<'a, K: Element + Ord, V: Element> Iterator for MapIter<'a, K, V> {
    type Item = (&'a K, &'a V);

    fn next(&mut self) -> Option<Self::Item> {
        match &mut self.0 {
            Cursor::Few(entries) => entries.next().map(|(key, value)| (key, value)),
            Cursor::Many(cursor) => cursor.next().map(typed),
        }
    }
}

impl<K: Element + Ord, V: Element> DoubleEndedIterator for MapIter<'_, K, V> {
    fn next_back(&mut self) -> Option<Self::Item> {
        match &mut self.0 {
            Cursor::Few(entries) => entries.next_back().map(|(key, value)| (key, value)),
            Cursor::Many(cursor) => cursor.next_back().map(typed),
        }
    }
}

#[cfg(test)]
mod tests {
    use alloc::collections::{BTreeMap, VecDeque};
    use alloc::string::String;
    use alloc::vec::Vec;
    use core::ops::{Bound, RangeBounds};

    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::Map;
    use crate::collections::testing::{
        Move, assert_coherent, assert_encoded_as, cases, decode, fed, moves, versions,
    };

    #[derive(Clone, Debug)]
    enum MapOp {
        Insert(u16, u8),
        Remove(u16),
        Update(u16, u8),
        Enter(u16, u8),
        Retain(u16),
        Extend(Vec<(u16, u8)>),
        MergeLeft(Vec<(u16, u8)>),
        MergeWith(Vec<(u16, u8)>),
    }

    /// Operations on maps of up to `keys` keys.
    fn map_ops(keys: u16) -> impl Strategy<Value = Vec<Move<MapOp>>> {
        let entries = || vec((0..keys, any::<u8>()), 0..=usize::from(keys / 2));
        let entry = || (0..keys, any::<u8>());
        let op = prop_oneof![
            6 => entry().prop_map(|(key, value)| MapOp::Insert(key, value)),
            6 => (0..keys).prop_map(MapOp::Remove),
            2 => entry().prop_map(|(key, value)| MapOp::Update(key, value)),
            2 => entry().prop_map(|(key, value)| MapOp::Enter(key, value)),
            1 => (1_u16..9).prop_map(MapOp::Retain),
            1 => entries().prop_map(MapOp::Extend),
            1 => entries().prop_map(MapOp::MergeLeft),
            1 => entries().prop_map(MapOp::MergeWith),
        ];
        moves(op)
    }

    type Model = BTreeMap<u16, u8>;

    fn apply_to_map(op: &MapOp, map: &mut Map<u16, u8>, model: &mut Model) {
        let collect = |entries: &[(u16, u8)]| -> (Map<u16, u8>, Model) {
            (
                entries.iter().copied().collect(),
                entries.iter().copied().collect(),
            )
        };
        match op {
            MapOp::Insert(key, value) => {
                assert_eq!(map.insert(*key, *value), model.insert(*key, *value));
            }
            MapOp::Remove(key) => assert_eq!(map.remove(key), model.remove(key)),
            MapOp::Update(key, value) => {
                assert_eq!(map.get_mut(key).copied(), model.get_mut(key).copied());
                if let Some(slot) = map.get_mut(key) {
                    *slot = *value;
                }
                if let Some(slot) = model.get_mut(key) {
                    *slot = *value;
                }
            }
            MapOp::Enter(key, value) => {
                let ours = map.entry_or_insert_with(*key, || *value);
                let theirs = model.entry(*key).or_insert_with(|| *value);
                assert_eq!(ours, theirs);
                *ours = ours.wrapping_add(1);
                *theirs = theirs.wrapping_add(1);
            }
            MapOp::Retain(one_in) => {
                map.retain(|key, value| (key + u16::from(*value)) % one_in != 0);
                model.retain(|key, value| (*key + u16::from(*value)) % one_in != 0);
            }
            MapOp::Extend(entries) => {
                map.extend(entries.iter().copied());
                model.extend(entries.iter().copied());
            }
            MapOp::MergeLeft(entries) => {
                let (theirs, others) = collect(entries);
                map.merge_left(&theirs);
                for (key, value) in others {
                    model.entry(key).or_insert(value);
                }
            }
            MapOp::MergeWith(entries) => {
                let (theirs, others) = collect(entries);
                map.merge_with(&theirs, |ours, theirs| *ours.max(theirs));
                for (key, value) in others {
                    let slot = model.entry(key).or_insert(value);
                    *slot = value.max(*slot);
                }
            }
        }
    }

    fn assert_map_is(map: &Map<u16, u8>, model: &Model, keys: u16) {
        assert_eq!(map.len(), model.len());
        assert_eq!(map.is_empty(), model.is_empty());
        assert!(map.iter().eq(model));
        assert!(map.iter().rev().eq(model.iter().rev()));
        assert!(map.keys().eq(model.keys()) && map.keys().rev().eq(model.keys().rev()));
        assert!(map.values().eq(model.values()) && map.values().rev().eq(model.values().rev()));
        assert_eq!(map.first(), model.first_key_value());
        assert_eq!(map.last(), model.last_key_value());
        for key in 0..=keys {
            assert_eq!(map.get(&key), model.get(&key));
            assert_eq!(map.contains_key(&key), model.contains_key(&key));
        }
        let mut ours = map.iter();
        let mut theirs = model.iter();
        while let Some(front) = ours.next() {
            assert_eq!(
                (Some(front), ours.next_back()),
                (theirs.next(), theirs.next_back())
            );
        }
        assert_eq!(format!("{map:?}"), format!("{model:?}"));
        assert_encoded_as(map, model);
        assert_independent_of_history(map, model, keys);
    }

    /// Builds the same content in other orders and with removals, and checks that there is no
    /// difference.
    fn assert_independent_of_history(map: &Map<u16, u8>, model: &Model, keys: u16) {
        let entries = || model.iter().map(|(key, value)| (*key, *value));
        let forwards: Map<u16, u8> = entries().collect();
        let backwards: Map<u16, u8> = entries().rev().collect();
        let mut detour: Map<u16, u8> = (0..keys + 20).map(|key| (key, 0)).collect();
        detour.extend(entries());
        for key in (0..keys + 20).filter(|key| !model.contains_key(key)) {
            detour.remove(&key);
        }
        for other in [forwards, backwards, detour] {
            assert_eq!(&other, map);
            assert_coherent(&other, map);
        }
    }

    /// Checks the entries that differ between two versions of a map.
    fn assert_changes_are_those_of(newer: &(Map<u16, u8>, Model), older: &(Map<u16, u8>, Model)) {
        let changed = newer
            .1
            .iter()
            .filter(|(key, value)| older.1.get(key) != Some(value));
        assert!(newer.0.changed_since(&older.0).eq(changed));
        let removed = older.1.keys().filter(|key| !newer.1.contains_key(key));
        assert!(newer.0.removed_since(&older.0).eq(removed));
    }

    fn run_map(moves: &[Move<MapOp>], keys: u16) {
        let versions = versions(moves, apply_to_map);
        for (map, model) in &versions {
            assert_map_is(map, model, keys);
        }
        for pair in versions.windows(2) {
            assert_eq!(pair[0].0.cmp(&pair[1].0), pair[0].1.cmp(&pair[1].1));
            assert_coherent(&pair[0].0, &pair[1].0);
            assert_changes_are_those_of(&pair[0], &pair[1]);
            assert_changes_are_those_of(&pair[1], &pair[0]);
        }
    }

    fn bound(keys: u16) -> impl Strategy<Value = Bound<u16>> {
        prop_oneof![
            (0..keys).prop_map(Bound::Included),
            (0..keys).prop_map(Bound::Excluded),
            Just(Bound::Unbounded),
        ]
    }

    proptest! {
        #![proptest_config(cases(300))]

        #[test]
        fn a_map_is_a_btree_map_while_it_is_a_vector(ops in map_ops(12)) {
            run_map(&ops, 12);
        }

        #[test]
        fn a_map_is_a_btree_map_across_the_limit_of_its_vector(ops in map_ops(28)) {
            run_map(&ops, 28);
        }

        #[test]
        fn a_map_is_a_btree_map_about_the_size_of_a_node(ops in map_ops(140)) {
            run_map(&ops, 140);
        }

        #[test]
        fn a_range_yields_the_keys_within_its_bounds_from_both_ends(
            (size, start, end) in prop_oneof![0_u16..40, 60_u16..400, 2_000_u16..9_000]
                .prop_flat_map(|size| (Just(size), bound(2 * size + 2), bound(2 * size + 2))),
            turns in vec(any::<bool>(), 1..9),
        ) {
            let map: Map<u16, ()> = (0..size).map(|key| (2 * key + 1, ())).collect();
            let mut expected: VecDeque<u16> = map.keys().copied().collect();
            expected.retain(|key| (start, end).contains(key));
            let mut range = map.range((start, end)).map(|(key, ())| *key);
            for turn in turns.iter().cycle() {
                let next = if *turn { range.next() } else { range.next_back() };
                let due = if *turn { expected.pop_front() } else { expected.pop_back() };
                prop_assert_eq!(next, due);
                if next.is_none() {
                    break;
                }
            }
            prop_assert_eq!((range.next(), range.next_back(), range.next()), (None, None, None));
        }

        #[test]
        fn maps_that_differ_hash_prefix_free(
            left in vec((0_u8..3, vec((0_u8..2, 0_u8..2), 0..3)), 0..3),
            right in vec((0_u8..3, vec((0_u8..2, 0_u8..2), 0..3)), 0..3),
        ) {
            type Lists = [(u8, Vec<(u8, u8)>)];
            let ours = |lists: &Lists| -> Map<u8, Map<u8, u8>> {
                lists.iter().map(|(key, list)| (*key, list.iter().copied().collect())).collect()
            };
            let theirs = |lists: &Lists| -> BTreeMap<u8, BTreeMap<u8, u8>> {
                lists.iter().map(|(key, list)| (*key, list.iter().copied().collect())).collect()
            };
            prop_assert_eq!(ours(&left).cmp(&ours(&right)), theirs(&left).cmp(&theirs(&right)));
            assert_coherent(&ours(&left), &ours(&right));
        }

        #[test]
        fn a_map_is_decoded_only_from_distinct_keys_which_in_postcard_must_increase(
            entries in vec((0_u8..30, any::<u8>()), 0..25),
            sorted in any::<bool>(),
        ) {
            let mut entries = entries;
            if sorted {
                entries.sort_unstable();
            }
            let increasing = entries.windows(2).all(|pair| pair[0].0 < pair[1].0);
            // postcard encodes a map as a sequence of its entries.
            let bytes = postcard::to_allocvec(&entries).unwrap();
            prop_assert_eq!(decode::<Map<u8, u8>>(&bytes).is_some(), increasing);
            let fields: Vec<String> = entries.iter().map(|(k, v)| format!("\"{k}\":{v}")).collect();
            let text = format!("{{{}}}", fields.join(","));
            // In a format with names, an edit of the keys' type may have changed their order.
            let expected: BTreeMap<u8, u8> = entries.iter().copied().collect();
            let expected = (expected.len() == entries.len()).then(|| Map::from_iter(expected));
            prop_assert_eq!(serde_json::from_str::<Map<u8, u8>>(&text).ok(), expected);
        }
    }

    proptest! {
        #![proptest_config(cases(12))]

        #[test]
        fn a_map_is_a_btree_map_when_its_tree_has_several_levels(ops in map_ops(9_000)) {
            run_map(&ops, 9_000);
        }
    }

    #[test]
    fn a_map_hashes_by_content_alone() {
        let direct: Map<u64, u64> = (0..16).map(|key| (key, key)).collect();
        let mut shrunk: Map<u64, u64> = (0..99).rev().map(|key| (key, key)).collect();
        shrunk.retain(|key, _| *key < 16);
        let mut hovering = direct.clone();
        for _ in 0..3 {
            hovering.insert(16, 0);
            hovering.remove(&16);
        }
        for other in [shrunk, hovering] {
            assert_eq!(fed(&other), fed(&direct));
            assert_coherent(&other, &direct);
        }
    }

    #[test]
    fn a_map_of_thousands_is_complete_when_read_backwards() {
        // The reverse iterator of `im::OrdMap` omits 33 of these.
        let map: Map<u32, ()> = (0..2_177).map(|key| (key, ())).collect();
        assert!(map.keys().rev().copied().eq((0..2_177).rev()));
        assert!(
            map.range(..2_000)
                .map(|(key, ())| *key)
                .rev()
                .eq((0..2_000).rev())
        );
    }

    #[test]
    fn no_change_of_a_single_value_is_missed() {
        // `diff` of imbl, a fork of `im`, missed one in eight of these before 7.0.2.
        for size in [16_u16, 17, 64, 65, 500, 5_000] {
            let older: Map<u16, u8> = (0..size).map(|key| (key, 0)).collect();
            for key in 0..size {
                let mut newer = older.clone();
                newer.insert(key, 1);
                assert!(newer.changed_since(&older).eq([(&key, &1)]));
            }
        }
    }

    #[test]
    fn merge_left_keeps_its_own_values_whichever_map_is_larger() {
        // `im::OrdMap::union` returns "theirs" here.
        let mut small: Map<u8, &str> = [(2, "ours")].into_iter().collect();
        let large: Map<u8, &str> = (0..40).map(|key| (key, "theirs")).collect();
        small.merge_left(&large);
        assert_eq!((small.len(), small.get(&2)), (40, Some(&"ours")));
        let mut large = large;
        large.merge_left(&small);
        assert_eq!(large.get(&2), Some(&"theirs"));
    }
}
