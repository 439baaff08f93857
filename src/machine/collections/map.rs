use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::borrow::Borrow;
use core::cmp::Ordering;
use core::fmt::{self, Debug};
use core::hash::{Hash, Hasher};
use core::marker::PhantomData;
use core::mem;
use core::ops::{Bound, Deref, RangeBounds};
use core::{ptr, slice};

use super::erased::{AnyElement, AnyKey, Element, Probe, Sought};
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
    /// More than [`FEW`] entries. A copied node clones keys, but only the reference counts of
    /// values.
    Many(im::OrdMap<AnyKey, AnyElement>),
}

const FEW: usize = 16;

type Many = im::OrdMap<AnyKey, AnyElement>;

/// The bounds of a range, as `im` takes them.
type Bounds<'a> = (Bound<&'a dyn Probe>, Bound<&'a dyn Probe>);

fn typed<'a, K: Element, V: Element>((key, value): (&'a AnyKey, &'a AnyElement)) -> (&'a K, &'a V) {
    (key.get(), value.get())
}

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
            Entries::Many(entries) => entries.len(),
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
            Entries::Many(entries) => {
                let key: &dyn Probe = &Sought::<K, Q>::new(key);
                entries.get(key).map(AnyElement::get)
            }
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
            Entries::Many(entries) => {
                return entries.get_min().map(|(key, value)| typed((key, value)));
            }
        };
        entry.map(|(key, value)| (key, value))
    }

    /// The entry with the least key that is not below `start`. Cheaper than a [range](Map::range).
    pub fn first_from(&self, start: &K) -> Option<(&K, &V)> {
        let Entries::Many(entries) = &self.0 else {
            return self.range(start..).next();
        };
        with_bounds(Bound::Included(start), Bound::Unbounded, |bounds| {
            entries.range::<_, dyn Probe>(bounds).next().map(typed)
        })
    }

    /// The entry with the greatest key.
    pub fn last(&self) -> Option<(&K, &V)> {
        let entry = match &self.0 {
            Entries::Few(entries) => entries.last(),
            Entries::Many(entries) => {
                return entries.get_max().map(|(key, value)| typed((key, value)));
            }
        };
        entry.map(|(key, value)| (key, value))
    }

    /// The entries by increasing key.
    pub fn iter(&self) -> MapIter<'_, K, V> {
        MapIter(match &self.0 {
            Entries::Few(entries) => Cursor::Few(entries.iter()),
            Entries::Many(entries) => Cursor::Many(TreeCursor::all(entries)),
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
    /// removed keys, see [`removed_since`](Map::removed_since).
    pub fn changed_since<'a>(&'a self, older: &'a Self) -> impl Iterator<Item = (&'a K, &'a V)>
    where
        V: PartialEq,
    {
        let (shared, plain) = match (&self.0, &older.0) {
            (Entries::Many(new), Entries::Many(old)) => (Some(old.diff(new)), None),
            (Entries::Few(new), Entries::Few(old)) if new.is_shared(old) => (None, None),
            (Entries::Few(_), _) | (_, Entries::Few(_)) => (None, Some(self.iter())),
        };
        let shared = shared.into_iter().flatten().filter_map(|item| match item {
            DiffItem::Add(key, value) => Some(typed((key, value))),
            // `im` compares the erased values by address, so it also reports a value that was
            // replaced by an equal one.
            DiffItem::Update {
                old: (_, old),
                new: (key, value),
            } => Some(typed((key, value))).filter(|(_, value): &(&K, &V)| *value != old.get()),
            DiffItem::Remove(..) => None,
        });
        let plain = plain.into_iter().flatten();
        shared.chain(plain.filter(|(key, value)| older.get(*key) != Some(*value)))
    }

    /// Returns the keys that were removed since `older`, an earlier version of this map. Memory
    /// that both versions share is not inspected.
    pub fn removed_since<'a>(&'a self, older: &'a Self) -> impl Iterator<Item = &'a K>
    where
        V: PartialEq,
    {
        let (shared, plain) = match (&self.0, &older.0) {
            (Entries::Many(new), Entries::Many(old)) => (Some(old.diff(new)), None),
            (Entries::Few(new), Entries::Few(old)) if new.is_shared(old) => (None, None),
            (Entries::Few(_), _) | (_, Entries::Few(_)) => (None, Some(older.keys())),
        };
        let shared = shared.into_iter().flatten().filter_map(|item| match item {
            DiffItem::Remove(key, _) => Some(key.get()),
            DiffItem::Add(..) | DiffItem::Update { .. } => None,
        });
        let plain = plain.into_iter().flatten();
        shared.chain(plain.filter(|key| !self.contains_key(*key)))
    }

    /// The entries whose keys are in `range`, by increasing key. Empty if the range ends before it
    /// starts.
    pub fn range(&self, range: impl RangeBounds<K>) -> MapIter<'_, K, V> {
        let start = range.start_bound();
        let end = range.end_bound();
        let entries = match &self.0 {
            Entries::Few(entries) => entries,
            Entries::Many(entries) => {
                let cursor = with_bounds(start, end, |bounds| TreeCursor::within(entries, bounds));
                return MapIter(Cursor::Many(cursor));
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
            Entries::Many(entries) => {
                let key: &dyn Probe = &Sought::<K, K>::new(key);
                // Checked first, because `im` copies shared nodes even if the key is absent.
                let is_there = entries.contains_key(key);
                is_there.then(|| entries.get_mut(key).map(AnyElement::get_mut))?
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

    /// Sets the value at `key`. Returns the previous one.
    pub fn insert(&mut self, key: K, value: V) -> Option<V> {
        let entries = match &mut self.0 {
            Entries::Few(entries) => entries,
            Entries::Many(entries) => {
                return entries
                    .insert(AnyKey::new(key), AnyElement::new(value))
                    .map(AnyElement::into_inner);
            }
        };
        match search(entries, &key) {
            Ok(found) => Some(mem::replace(&mut entries.edit()[found].1, value)),
            Err(vacant) => {
                let entries = entries.edit();
                entries.insert(vacant, (key, value));
                if entries.len() > FEW {
                    let mut many = Many::new();
                    while let Some((key, value)) = entries.pop() {
                        many.insert(AnyKey::new(key), AnyElement::new(value));
                    }
                    self.0 = Entries::Many(many);
                }
                None
            }
        }
    }

    /// Removes the entry at `key`. Returns its value.
    pub fn remove(&mut self, key: &K) -> Option<V> {
        let entries = match &mut self.0 {
            Entries::Few(entries) => {
                let found = search(entries, key).ok()?;
                return Some(entries.edit().remove(found).1);
            }
            Entries::Many(entries) => entries,
        };
        let key: &dyn Probe = &Sought::<K, K>::new(key);
        // Checked first, because `im` copies shared nodes even if the key is absent.
        if !entries.contains_key(key) {
            return None;
        }
        let value = entries.remove(key);
        if entries.len() <= FEW {
            let mut few = Vec::with_capacity(FEW);
            for (key, value) in &*self {
                few.push((key.clone(), value.clone()));
            }
            self.0 = Entries::Few(Few(Some(Arc::new(few))));
        }
        value.map(AnyElement::into_inner)
    }

    /// Keeps the entries that satisfy `keep`. Copies nothing if all do.
    pub fn retain(&mut self, mut keep: impl FnMut(&K, &V) -> bool) {
        let refused = self.iter().filter(|(key, value)| !keep(key, value));
        let refused: Vec<K> = refused.map(|(key, _)| key.clone()).collect();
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
            (Entries::Many(ours), Entries::Many(theirs)) => ours.ptr_eq(theirs),
            (Entries::Few(ours), Entries::Few(theirs)) => ours.is_shared(theirs),
            (Entries::Few(_), Entries::Many(_)) | (Entries::Many(_), Entries::Few(_)) => false,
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

/// Refuses keys that do not strictly increase, so that every map has one encoding.
impl<'de, K, V> Deserialize<'de> for Map<K, V>
where
    K: Element + Ord + Deserialize<'de>,
    V: Element + Deserialize<'de>,
{
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(MapVisitor(PhantomData))
    }
}

struct MapVisitor<K, V>(PhantomData<(K, V)>);

impl<'de, K, V> Visitor<'de> for MapVisitor<K, V>
where
    K: Element + Ord + Deserialize<'de>,
    V: Element + Deserialize<'de>,
{
    type Value = Map<K, V>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a map whose keys strictly increase")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut access: A) -> Result<Map<K, V>, A::Error> {
        let mut map = Map::new();
        while let Some(key) = access.next_key()? {
            if map.last().is_some_and(|(last, _)| *last >= key) {
                return Err(A::Error::custom(
                    "the keys of a map do not strictly increase",
                ));
            }
            map.insert(key, access.next_value()?);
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

/// Calls `with` with the bounds in the form that `im` takes.
fn with_bounds<K: Element + Ord, T>(
    start: Bound<&K>,
    end: Bound<&K>,
    with: impl FnOnce(Bounds<'_>) -> T,
) -> T {
    let start = start.map(Sought::<K, K>::new);
    let end = end.map(Sought::<K, K>::new);
    with((
        start.as_ref().map(|key| key as &dyn Probe),
        end.as_ref().map(|key| key as &dyn Probe),
    ))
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

/// An iterator over a range of a tree. It is not generic, so that it is compiled only once, and it
/// is boxed, so that the far more frequent iterator over a small map stays cheap to move.
struct TreeCursor<'a> {
    entries: &'a Many,
    /// Used for iterating forwards only.
    forwards: im::ordmap::Iter<'a, AnyKey, AnyElement>,
    /// The lower bound of the keys that have not been returned yet.
    start: Bound<&'a AnyKey>,
    /// The greatest entry that has not been returned yet, or `None` at the end of the iteration.
    last: Option<(&'a AnyKey, &'a AnyElement)>,
}

#[expect(
    clippy::unnecessary_box_returns,
    reason = "each generic caller would repeat the boxing"
)]
impl<'a> TreeCursor<'a> {
    fn all(entries: &'a Many) -> Box<Self> {
        Self::within(entries, (Bound::Unbounded, Bound::Unbounded))
    }

    fn within(entries: &'a Many, bounds: Bounds<'_>) -> Box<Self> {
        let range = || entries.range::<_, dyn Probe>(bounds);
        let first = range().next();
        Box::new(Self {
            entries,
            forwards: range(),
            // The caller's bounds may not live as long as the iterator; the map's keys do.
            start: first.map_or(Bound::Unbounded, |(key, _)| Bound::Included(key)),
            last: first.and_then(|_| range().next_back()),
        })
    }

    fn next(&mut self) -> Option<(&'a AnyKey, &'a AnyElement)> {
        let (last_key, _) = self.last?;
        let (key, value) = self.forwards.next()?;
        self.start = Bound::Excluded(key);
        // `forwards` does not know which entries `next_back` has returned, so it is stopped here.
        if ptr::eq(key, last_key) {
            self.last = None;
        }
        Some((key, value))
    }

    fn next_back(&mut self) -> Option<(&'a AnyKey, &'a AnyElement)> {
        let (key, value) = self.last?;
        // A new iterator for each step: `im` finds the last entry of a range correctly, but skips
        // entries when it steps back further in a tree of three levels.
        let rest = (self.start, Bound::Excluded(key));
        self.last = self.entries.range::<_, AnyKey>(rest).next_back();
        Some((key, value))
    }
}
