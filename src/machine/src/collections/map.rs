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
use super::tree::{Tree, TreeCursor, into_value, typed};
use crate::derive_support::OldValue;
use crate::encoding::{is_identical, is_shallow};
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

/// The result of [`Map::get_shared`].
enum SharedValue<K, V> {
    /// The entries, and the position of the value among them.
    Few(Few<K, V>, usize),
    Many(Arc<(K, V)>),
}

impl<K, V> Deref for SharedValue<K, V> {
    type Target = V;

    fn deref(&self) -> &V {
        match self {
            Self::Few(entries, position) => &entries[*position].1,
            Self::Many(entry) => &entry.1,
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
    pub fn get<Q: Ord + ?Sized + 'static>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        self.entry(key).map(|(_, value)| value)
    }

    /// The value at `key`, without a copy, in a form that outlives this version of the map. It
    /// keeps at most 16 entries in memory.
    pub fn get_shared(&self, key: &K) -> Option<impl Deref<Target = V> + Send + use<K, V>> {
        match &self.0 {
            Entries::Few(entries) => {
                let found = search(entries, key).ok()?;
                Some(SharedValue::Few(entries.clone(), found))
            }
            Entries::Many(entries, _) => entries.get_shared(key).map(SharedValue::Many),
        }
    }

    /// True if there is a value at `key`.
    pub fn contains_key<Q: Ord + ?Sized + 'static>(&self, key: &Q) -> bool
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
        self.visit_unshared(older, &mut |key, value, old| {
            if value != old.map(|(_, value)| value) {
                found.push((key, value));
            }
        });
        found.into_iter()
    }

    /// Visits each key whose entry may differ from that in `older`, with its value here and its
    /// entry there.
    fn visit_unshared<'a>(
        &'a self,
        older: &'a Self,
        visit: &mut dyn FnMut(&'a K, Option<&'a V>, Option<(&'a K, &'a V)>),
    ) {
        match (&self.0, &older.0) {
            (Entries::Few(new), Entries::Few(old)) if new.is_shared(old) => {}
            (Entries::Many(new, _), Entries::Many(old, _)) => {
                for item in old.entries().diff(new.entries()) {
                    let (entry, is_present, old) = match item {
                        DiffItem::Add(key, value) => ((key, value), true, None),
                        DiffItem::Remove(key, value) => ((key, value), false, Some((key, value))),
                        // `im` compares the erased values by address, so it also reports a value
                        // that was replaced by an equal one.
                        DiffItem::Update { old, new } => (new, true, Some(old)),
                    };
                    let (key, value) = typed(entry);
                    visit(key, is_present.then_some(value), old.map(typed));
                }
            }
            (Entries::Few(_), _) | (_, Entries::Few(_)) => {
                for (key, value) in self {
                    visit(key, Some(value), older.entry(key));
                }
                for (key, value) in older {
                    if !self.contains_key(key) {
                        visit(key, None, Some((key, value)));
                    }
                }
            }
        }
    }

    fn entry<Q: Ord + ?Sized + 'static>(&self, key: &Q) -> Option<(&K, &V)>
    where
        K: Borrow<Q>,
    {
        match &self.0 {
            Entries::Few(entries) => {
                let (key, value) = &entries[search(entries, key).ok()?];
                Some((key, value))
            }
            Entries::Many(entries, _) => entries.get(key),
        }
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

    /// Sets the value at `key`. Unlike [`insert`](Self::insert), this never copies the previous
    /// one.
    pub fn set(&mut self, key: K, value: V) {
        if let Entries::Many(entries, length) = &mut self.0 {
            *length += usize::from(entries.insert(key, value).is_none());
        } else {
            self.insert(key, value);
        }
    }

    /// Sets the value at `key`. Returns the previous one, which is a copy if an earlier version of
    /// the map still has it.
    pub fn insert(&mut self, key: K, value: V) -> Option<V> {
        let entries = match &mut self.0 {
            Entries::Few(entries) => entries,
            Entries::Many(entries, length) => {
                let old = entries.insert(key, value);
                *length = entries.entries().len();
                return old.map(into_value);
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
        let value = entries.remove(key).map(into_value);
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
        let mut changes = Vec::new();
        self.visit_unshared(older, &mut |key, value, old| {
            if let Some((old_key, old_value)) = old {
                match value {
                    Some(value) if is_identical(key, old_key) => {
                        if is_identical(value, old_value) {
                            return;
                        }
                    }
                    // `insert` may keep an equal key, and with it what `==` does not compare.
                    Some(_) | None => changes.push(MapChange::Remove(old_key.clone())),
                }
            }
            if let Some(value) = value {
                changes.push(MapChange::Insert(key.clone(), value.clone()));
            }
        });
        changes
    }

    fn apply(&mut self, change: Self::Change) {
        match change {
            MapChange::Insert(key, value) => self.set(key, value),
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
        if is_shallow::<S>() {
            let address = match &self.0 {
                Entries::Few(entries) => entries.as_ptr().addr(),
                Entries::Many(entries, _) => entries.address(),
            };
            return (self.len(), address).serialize(serializer);
        }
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
    use alloc::collections::BTreeMap;
    use alloc::string::{String, ToString};
    use alloc::vec::Vec;
    use core::ops::{Bound, RangeBounds};

    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::{Entries, FEW, Map};
    use crate::Durable;
    use crate::collections::testing::{
        Place, Subject, Version, assert_coherent, assert_encoded_as, assert_same_items, batch_len,
        cases, compare_with_standard, decode,
    };

    /// An `Option`, because a journal must not take the value `None` for a removal.
    type Slot = Option<u8>;
    type Standard = BTreeMap<u32, Slot>;

    /// There are few values, so that one is often replaced by an equal one.
    fn slot(number: u8) -> Slot {
        (number % 3).checked_sub(1)
    }

    /// The key of the entry at `place`, or a neighbour of that key.
    #[derive(Clone, Copy, Debug)]
    pub(crate) struct Key {
        place: Place,
        offset: i32,
    }

    impl Key {
        fn any() -> impl Strategy<Value = Self> {
            let offset = prop_oneof![Just(0), -1..=1];
            (Place::any(), offset).prop_map(|(place, offset)| Self { place, offset })
        }

        fn within(self, map: &Standard) -> u32 {
            let key = match map.keys().nth(self.place.within(map.len())) {
                Some(key) => *key,
                None => map.keys().next_back().map_or(100, |last| last + 2),
            };
            key.saturating_add_signed(self.offset)
        }
    }

    /// Entries whose keys are `stride` apart. With a stride of 0, one key repeats.
    #[derive(Clone, Copy, Debug)]
    pub(crate) struct Batch {
        first: Key,
        stride: u32,
        len: usize,
    }

    impl Batch {
        fn any(size: usize) -> impl Strategy<Value = Self> {
            let parts = (Key::any(), 0..4_u32, batch_len(size));
            parts.prop_map(|(first, stride, len)| Self { first, stride, len })
        }

        fn within(self, map: &Standard) -> impl Iterator<Item = (u32, Slot)> + Clone + use<> {
            let first = self.first.within(map);
            let keys = (0..).map(move |index| first + index * self.stride);
            keys.zip((0..3).cycle().map(slot)).take(self.len)
        }
    }

    #[derive(Clone, Debug)]
    pub(crate) enum MapOp {
        Insert(Key, Slot),
        Remove(Key),
        GetMut(Key, Slot),
        EntryOrInsertWith(Key, Slot),
        EntryOrDefault(Key, Slot),
        RetainAllBut(Bounds, Option<Slot>),
        Clear,
        Extend(Batch),
        MergeLeft(Batch),
        MergeWith(Batch),
        Range(Bounds, u8),
    }

    type Bounds = [Bound<Key>; 2];

    /// The end may be before the start.
    fn any_bounds() -> impl Strategy<Value = Bounds> {
        proptest::array::uniform2(prop_oneof![
            2 => Key::any().prop_map(Bound::Included),
            2 => Key::any().prop_map(Bound::Excluded),
            1 => Just(Bound::Unbounded),
        ])
    }

    fn range_within(bounds: Bounds, map: &Standard) -> (Bound<u32>, Bound<u32>) {
        bounds.map(|bound| bound.map(|key| key.within(map))).into()
    }

    /// Gives another result if the arguments are swapped, and sometimes one that neither has.
    fn combine(ours: Slot, theirs: Slot) -> Slot {
        slot(ours.map_or(0, |ours| ours + 1) + theirs.map_or(0, |theirs| 2 * theirs + 2))
    }

    impl Subject for Map<u32, Slot> {
        type Standard = Standard;
        type Op = MapOp;

        fn any_op(size: usize) -> BoxedStrategy<MapOp> {
            let value = || (0..3_u8).prop_map(slot);
            let entry = || (Key::any(), value());
            prop_oneof![
                8 => entry().prop_map(|(key, value)| MapOp::Insert(key, value)),
                12 => Key::any().prop_map(MapOp::Remove),
                3 => entry().prop_map(|(key, value)| MapOp::GetMut(key, value)),
                2 => entry().prop_map(|(key, value)| MapOp::EntryOrInsertWith(key, value)),
                2 => entry().prop_map(|(key, value)| MapOp::EntryOrDefault(key, value)),
                4 => (any_bounds(), proptest::option::of(value()))
                    .prop_map(|(bounds, value)| MapOp::RetainAllBut(bounds, value)),
                1 => Just(MapOp::Clear),
                2 => Batch::any(size).prop_map(MapOp::Extend),
                2 => Batch::any(size).prop_map(MapOp::MergeLeft),
                2 => Batch::any(size).prop_map(MapOp::MergeWith),
                8 => (any_bounds(), any::<u8>())
                    .prop_map(|(bounds, turns)| MapOp::Range(bounds, turns)),
            ]
            .boxed()
        }

        fn fill(len: usize) -> Vec<MapOp> {
            let place = Place::FromStart(0);
            let first = Key { place, offset: 0 };
            let stride = 3;
            vec![MapOp::Extend(Batch { first, stride, len })]
        }

        fn run(&mut self, standard: &mut Standard, op: &MapOp) -> usize {
            let old_len = standard.len();
            match *op {
                MapOp::Insert(key, value) => {
                    let key = key.within(standard);
                    assert_eq!(self.insert(key, value), standard.insert(key, value));
                    1
                }
                MapOp::Remove(key) => {
                    let key = key.within(standard);
                    assert_eq!(self.remove(&key), standard.remove(&key));
                    1
                }
                MapOp::GetMut(key, value) => {
                    let key = key.within(standard);
                    let write = |slot| core::mem::replace(slot, value);
                    let expected = standard.get_mut(&key).map(write);
                    assert_eq!(self.get_mut(&key).map(write), expected);
                    1
                }
                MapOp::EntryOrInsertWith(key, value) => {
                    let key = key.within(standard);
                    let is_absent = !standard.contains_key(&key);
                    let ours = self.entry_or_insert_with(key, || {
                        assert!(is_absent);
                        value
                    });
                    assert_eq!(ours, standard.entry(key).or_insert(value));
                    1
                }
                MapOp::EntryOrDefault(key, value) => {
                    let key = key.within(standard);
                    let write = |slot| core::mem::replace(slot, value);
                    let expected = write(standard.entry(key).or_default());
                    assert_eq!(write(self.entry_or_default(key)), expected);
                    1
                }
                MapOp::RetainAllBut(bounds, spared) => {
                    let range = range_within(bounds, standard);
                    let keep = |key: u32, value| !range.contains(&key) || spared == Some(value);
                    self.retain(|key, value| keep(*key, *value));
                    standard.retain(|key, value| keep(*key, *value));
                    old_len - standard.len()
                }
                MapOp::Clear => {
                    self.clear();
                    standard.clear();
                    old_len
                }
                MapOp::Extend(batch) => {
                    self.extend(batch.within(standard));
                    standard.extend(batch.within(standard));
                    batch.len
                }
                MapOp::MergeLeft(batch) => {
                    self.merge_left(&batch.within(standard).collect());
                    for (key, value) in batch.within(standard).collect::<Standard>() {
                        standard.entry(key).or_insert(value);
                    }
                    batch.len
                }
                MapOp::MergeWith(batch) => {
                    let other = batch.within(standard).collect();
                    self.merge_with(&other, |ours, theirs| combine(*ours, *theirs));
                    for (key, theirs) in batch.within(standard).collect::<Standard>() {
                        let merge = |ours: &mut Slot| *ours = combine(*ours, theirs);
                        standard.entry(key).and_modify(merge).or_insert(theirs);
                    }
                    batch.len
                }
                MapOp::Range(bounds, turns) => {
                    let range = range_within(bounds, standard);
                    let expected = standard.iter().filter(|(key, _)| range.contains(key));
                    assert_same_items(self.range(range), expected, turns);
                    0
                }
            }
        }

        fn assert_reads(&self, standard: &Standard) {
            assert_eq!(self.len(), standard.len());
            assert_eq!(self.is_empty(), standard.is_empty());
            assert_eq!(matches!(self.0, Entries::Few(_)), standard.len() <= FEW);
            assert_eq!(self.first(), standard.first_key_value());
            assert_eq!(self.last(), standard.last_key_value());
            // A sample, since a lookup in a tree is slow.
            let keys = standard.keys().step_by(1 + standard.len() / 32);
            for key in keys.flat_map(|key| [*key, key + 1]).chain([0, u32::MAX]) {
                assert_eq!(self.get(&key), standard.get(&key));
                assert_eq!(self.get_shared(&key).as_deref(), standard.get(&key));
                assert_eq!(self.contains_key(&key), standard.contains_key(&key));
                for bound in [Bound::Included(key), Bound::Excluded(key)] {
                    let (above, below) = ((bound, Bound::Unbounded), (Bound::Unbounded, bound));
                    assert_eq!(self.range(above).next(), standard.range(above).next());
                    assert_eq!(
                        self.range(below).next_back(),
                        standard.range(below).next_back()
                    );
                }
            }
            assert_same_items(self.keys(), standard.keys(), u8::MAX);
            assert_same_items(self.values(), standard.values(), 0b1);
            assert_eq!(format!("{self:?}"), format!("{standard:?}"));
            assert_encoded_as(self, standard);
        }

        fn assert_pair(new: &Version<Self>, old: &Version<Self>) {
            let mut expected: BTreeMap<_, _> = old.standard.keys().map(|key| (key, None)).collect();
            expected.extend(new.standard.iter().map(|(key, value)| (key, Some(value))));
            expected.retain(|key, value| old.standard.get(key) != *value);
            let expected = || expected.iter().map(|(key, value)| (*key, *value));

            let mut differences: Vec<_> = new.ours.differences(&old.ours).collect();
            differences.sort_unstable();
            assert_eq!(differences, expected().collect::<Vec<_>>());
            assert_eq!(new.ours.changes_since(&old.ours).len(), differences.len());
            let changed = expected().filter_map(|(key, value)| Some((key, value?)));
            assert!(new.ours.changed_since(&old.ours).eq(changed));
            let removed = expected().filter_map(|(key, value)| value.is_none().then_some(key));
            assert!(new.ours.removed_since(&old.ours).eq(removed));
        }
    }

    /// A map becomes a tree after `FEW` entries. The tree gains a level after 64 entries, and
    /// another at about 2,100.
    #[test]
    fn a_map_and_its_journal_agree_with_a_btree_map() {
        compare_with_standard::<Map<u32, Slot>>(&[
            (0..4, 150),
            (FEW - 1..FEW + 4, 250),
            (62..68, 40),
            (100..300, 15),
            (2_200..2_500, 3),
        ]);
    }

    #[test]
    fn a_key_is_found_by_its_borrowed_form() {
        for len in [FEW, 100] {
            let map: Map<String, usize> = (0..len).map(|key| (key.to_string(), key)).collect();
            for key in 0..=len {
                let expected = (key < len).then_some(&key);
                assert_eq!(map.get(key.to_string().as_str()), expected);
            }
        }
    }

    proptest! {
        #![proptest_config(cases(300))]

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
            let bytes = postcard::to_vec(&entries).unwrap();
            prop_assert_eq!(decode::<Map<u8, u8>>(&bytes).is_some(), increasing);
            let fields: Vec<String> = entries.iter().map(|(k, v)| format!("\"{k}\":{v}")).collect();
            let text = format!("{{{}}}", fields.join(","));
            // In a format with names, an edit of the keys' type may have changed their order.
            let expected: BTreeMap<u8, u8> = entries.iter().copied().collect();
            let expected = (expected.len() == entries.len()).then(|| Map::from_iter(expected));
            prop_assert_eq!(serde_json::from_str::<Map<u8, u8>>(&text).ok(), expected);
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
