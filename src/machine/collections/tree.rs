//! The two kinds of tree in which a large [`MapOf`](super::MapOf) keeps its entries.

use alloc::boxed::Box;
use core::borrow::Borrow;
use core::ops::Bound;
use core::ptr;

use im::OrdMap;

use super::erased::{AnyElement, AnyKey, Element, Probe, Sought};

/// The tree of a [`Map`](super::Map). Its code is compiled once for all types of keys and values,
/// and each comparison follows a pointer and makes a dynamic call.
#[derive(Clone, Default)]
pub struct Erased(OrdMap<AnyKey, AnyElement>);

/// The tree of a [`FastMap`](super::FastMap), whose nodes hold the keys and values themselves.
#[derive(Clone)]
pub struct Typed<K, V>(OrdMap<K, V>);

impl<K, V> Default for Typed<K, V> {
    fn default() -> Self {
        Self(OrdMap::new())
    }
}

/// A tree for a [`MapOf`](super::MapOf): [`Erased`] or [`Typed`]. Its items are for that type only.
pub trait Tree<K, V>: Element + Default {
    #[doc(hidden)]
    type Key: Element + Ord;
    #[doc(hidden)]
    type Value: Element + PartialEq;

    #[doc(hidden)]
    fn entries(&self) -> &OrdMap<Self::Key, Self::Value>;
    #[doc(hidden)]
    fn entry<'a>(stored: (&'a Self::Key, &'a Self::Value)) -> (&'a K, &'a V);
    #[doc(hidden)]
    fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>;
    /// May find nothing although there is such an entry, but never finds a wrong one.
    #[doc(hidden)]
    fn try_first_from(&self, start: &K) -> Option<(&K, &V)>;
    #[doc(hidden)]
    fn range(
        &self,
        start: Bound<&K>,
        end: Bound<&K>,
    ) -> Box<TreeCursor<'_, Self::Key, Self::Value>>;
    #[doc(hidden)]
    fn get_mut(&mut self, key: &K) -> Option<&mut V>;
    #[doc(hidden)]
    fn insert(&mut self, key: K, value: V) -> Option<V>;
    #[doc(hidden)]
    fn remove(&mut self, key: &K) -> Option<V>;
}

impl<K: Element + Ord, V: Element> Tree<K, V> for Erased {
    type Key = AnyKey;
    type Value = AnyElement;

    fn entries(&self) -> &OrdMap<AnyKey, AnyElement> {
        &self.0
    }

    fn entry<'a>((key, value): (&'a AnyKey, &'a AnyElement)) -> (&'a K, &'a V) {
        (key.get(), value.get())
    }

    fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        let key: &dyn Probe = &Sought::<K, Q>::new(key);
        self.0.get(key).map(AnyElement::get)
    }

    fn try_first_from(&self, start: &K) -> Option<(&K, &V)> {
        let start: &dyn Probe = &Sought::<K, K>::new(start);
        self.0.get_next(start).map(Self::entry)
    }

    fn range(&self, start: Bound<&K>, end: Bound<&K>) -> Box<TreeCursor<'_, AnyKey, AnyElement>> {
        let [start, end] = [start, end].map(|bound| bound.map(Sought::<K, K>::new));
        let [start, end] = [&start, &end].map(|bound| bound.as_ref().map(|it| it as &dyn Probe));
        TreeCursor::within::<dyn Probe>(&self.0, (start, end))
    }

    fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        let key: &dyn Probe = &Sought::<K, K>::new(key);
        self.0.get_mut(key).map(AnyElement::get_mut)
    }

    fn insert(&mut self, key: K, value: V) -> Option<V> {
        let old = self.0.insert(AnyKey::new(key), AnyElement::new(value));
        old.map(AnyElement::into_inner)
    }

    fn remove(&mut self, key: &K) -> Option<V> {
        let key: &dyn Probe = &Sought::<K, K>::new(key);
        self.0.remove(key).map(AnyElement::into_inner)
    }
}

impl<K: Element + Ord, V: Element + PartialEq> Tree<K, V> for Typed<K, V> {
    type Key = K;
    type Value = V;

    fn entries(&self) -> &OrdMap<K, V> {
        &self.0
    }

    fn entry<'a>(stored: (&'a K, &'a V)) -> (&'a K, &'a V) {
        stored
    }

    fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        self.0.get(key)
    }

    fn try_first_from(&self, start: &K) -> Option<(&K, &V)> {
        self.0.get_next(start)
    }

    fn range(&self, start: Bound<&K>, end: Bound<&K>) -> Box<TreeCursor<'_, K, V>> {
        TreeCursor::within::<K>(&self.0, (start, end))
    }

    fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        self.0.get_mut(key)
    }

    fn insert(&mut self, key: K, value: V) -> Option<V> {
        self.0.insert(key, value)
    }

    fn remove(&mut self, key: &K) -> Option<V> {
        self.0.remove(key)
    }
}

/// An iterator over a range of a tree. It is boxed, so that the far more frequent iterator over a
/// small map stays cheap to move.
pub struct TreeCursor<'a, K, V> {
    entries: &'a OrdMap<K, V>,
    /// Used for iterating forwards only.
    forwards: im::ordmap::Iter<'a, K, V>,
    /// The lower bound of the keys that have not been returned yet.
    start: Bound<&'a K>,
    /// The greatest entry that has not been returned yet, or `None` at the end of the iteration.
    last: Option<(&'a K, &'a V)>,
}

impl<'a, K: Ord, V> TreeCursor<'a, K, V> {
    #[expect(
        clippy::unnecessary_box_returns,
        reason = "each generic caller would repeat the boxing"
    )]
    fn within<Q: Ord + ?Sized>(
        entries: &'a OrdMap<K, V>,
        bounds: (Bound<&Q>, Bound<&Q>),
    ) -> Box<Self>
    where
        K: Borrow<Q>,
    {
        let range = || entries.range::<_, Q>(bounds);
        let first = range().next();
        Box::new(Self {
            entries,
            forwards: range(),
            // The caller's bounds may not live as long as the iterator; the map's keys do.
            start: first.map_or(Bound::Unbounded, |(key, _)| Bound::Included(key)),
            last: first.and_then(|_| range().next_back()),
        })
    }

    pub(super) fn next(&mut self) -> Option<(&'a K, &'a V)> {
        let (last_key, _) = self.last?;
        let (key, value) = self.forwards.next()?;
        self.start = Bound::Excluded(key);
        // `forwards` does not know which entries `next_back` has returned, so it is stopped here.
        if ptr::eq(key, last_key) {
            self.last = None;
        }
        Some((key, value))
    }

    pub(super) fn next_back(&mut self) -> Option<(&'a K, &'a V)> {
        let (key, value) = self.last?;
        // A new iterator for each step: `im` finds the last entry of a range correctly, but skips
        // entries when it steps back further in a tree of three levels.
        let rest = (self.start, Bound::Excluded(key));
        self.last = self.entries.range::<_, K>(rest).next_back();
        Some((key, value))
    }
}
