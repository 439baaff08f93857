//! The tree in which a large [`Map`](super::Map) keeps its entries.

use alloc::boxed::Box;
use alloc::sync::Arc;
use core::borrow::Borrow;
use core::iter::Peekable;
use core::marker::PhantomData;
use core::ops::Bound;
use core::ptr;

use im::OrdMap;

use super::erased::{AnyKey, DynElement, DynKey, Element, Probe, Sought};

/// An entry as the tree stores it.
type DynEntry<'a> = (&'a DynKey, &'a DynElement);

/// A tree whose code is compiled once for all types of keys and values. Each element is a key with
/// its value, so that the copy of a node has only one count of references to raise for each.
#[derive(Clone)]
pub(super) struct Tree<K, V>(OrdMap<DynKey, DynElement>, PhantomData<fn() -> (K, V)>);

/// Gives an entry its types back.
pub(super) fn typed<K: Element, V: Element>((_, element): DynEntry<'_>) -> (&K, &V) {
    let (key, value) = element.get::<(K, V)>();
    (key, value)
}

/// The value of an entry that has left its tree. It is copied if another version still has it.
pub(super) fn into_value<K, V: Clone>(entry: Arc<(K, V)>) -> V {
    Arc::try_unwrap(entry).map_or_else(|shared| shared.1.clone(), |(_, value)| value)
}

impl<K: Element + Ord, V: Element> Tree<K, V> {
    pub(super) fn new() -> Self {
        Self(OrdMap::new(), PhantomData)
    }

    pub(super) fn entries(&self) -> &OrdMap<DynKey, DynElement> {
        &self.0
    }

    /// An address within the root, which two versions share only if they share all their memory.
    pub(super) fn address(&self) -> usize {
        let entry = self.0.get_key_value(&AnyKey as &dyn Probe);
        entry.map_or(0, |(key, _)| ptr::from_ref(key).addr())
    }

    pub(super) fn get<Q: Ord + ?Sized + 'static>(&self, key: &Q) -> Option<(&K, &V)>
    where
        K: Borrow<Q>,
    {
        let entry = match Sought::<K, Q>::new(key) {
            Some(sought) => self.0.get_key_value(&sought as &dyn Probe),
            None => scan(&self.0, &|entry| typed::<K, V>(entry).0.borrow() == key),
        };
        entry.map(typed)
    }

    pub(super) fn get_shared(&self, key: &K) -> Option<Arc<(K, V)>> {
        let key: &dyn Probe = &Sought::of(key);
        self.0.get(key).cloned().map(DynElement::into_shared)
    }

    #[expect(
        clippy::unnecessary_box_returns,
        reason = "each caller would repeat the boxing"
    )]
    pub(super) fn range(&self, start: Bound<&K>, end: Bound<&K>) -> Box<TreeCursor<'_>> {
        let [start, end] = [start, end].map(|bound| bound.map(Sought::of));
        let [start, end] = [&start, &end].map(|bound| bound.as_ref().map(|key| key as &dyn Probe));
        TreeCursor::within(&self.0, (start, end))
    }

    pub(super) fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        let key: &dyn Probe = &Sought::of(key);
        Some(&mut self.0.get_mut(key)?.get_mut::<(K, V)>().1)
    }

    /// Returns the entry that this replaces.
    pub(super) fn insert(&mut self, key: K, value: V) -> Option<Arc<(K, V)>> {
        let old = self
            .0
            .insert(DynKey::new(&key), DynElement::new((key, value)));
        old.map(DynElement::into_shared)
    }

    pub(super) fn remove(&mut self, key: &K) -> Option<Arc<(K, V)>> {
        let key: &dyn Probe = &Sought::of(key);
        self.0.remove(key).map(DynElement::into_shared)
    }
}

/// Finds an entry without the help of the order.
fn scan<'a>(
    entries: &'a OrdMap<DynKey, DynElement>,
    is_sought: &dyn Fn(DynEntry<'_>) -> bool,
) -> Option<DynEntry<'a>> {
    entries.iter().find(|entry| is_sought(*entry))
}

/// An iterator over a range of a tree. It is boxed, so that the far more frequent iterator over a
/// small map stays cheap to move.
pub(super) struct TreeCursor<'a> {
    entries: &'a OrdMap<DynKey, DynElement>,
    /// Used for iterating forwards only.
    forwards: Peekable<im::ordmap::Iter<'a, DynKey, DynElement>>,
    /// The lower bound of the keys that have not been returned yet.
    start: Bound<&'a DynKey>,
    /// The greatest entry that has not been returned yet, or `None` at the end of the iteration.
    last: Option<DynEntry<'a>>,
}

impl<'a> TreeCursor<'a> {
    #[expect(
        clippy::unnecessary_box_returns,
        reason = "each generic caller would repeat the boxing"
    )]
    fn within<'q>(
        entries: &'a OrdMap<DynKey, DynElement>,
        bounds: (Bound<&(dyn Probe + 'q)>, Bound<&(dyn Probe + 'q)>),
    ) -> Box<Self> {
        let range = || entries.range::<_, dyn Probe>(bounds);
        let mut forwards = range().peekable();
        let first = forwards.peek().copied();
        // Each range costs two searches and two allocations.
        let last = first.and_then(|_| match bounds.1 {
            Bound::Unbounded => entries.get_max().map(|(key, value)| (key, value)),
            Bound::Included(_) | Bound::Excluded(_) => range().next_back(),
        });
        Box::new(Self {
            entries,
            forwards,
            // The caller's bounds may not live as long as the iterator; the map's keys do.
            start: first.map_or(Bound::Unbounded, |(key, _)| Bound::Included(key)),
            last,
        })
    }

    pub(super) fn next(&mut self) -> Option<DynEntry<'a>> {
        let (last_key, _) = self.last?;
        let (key, value) = self.forwards.next()?;
        self.start = Bound::Excluded(key);
        // `forwards` does not know which entries `next_back` has returned, so it is stopped here.
        if ptr::eq(key, last_key) {
            self.last = None;
        }
        Some((key, value))
    }

    pub(super) fn next_back(&mut self) -> Option<DynEntry<'a>> {
        let (key, value) = self.last?;
        // A new iterator for each step: `im` finds the last entry of a range correctly, but skips
        // entries when it steps back further in a tree of three levels.
        let rest = (self.start, Bound::Excluded(key));
        self.last = self.entries.range::<_, DynKey>(rest).next_back();
        Some((key, value))
    }
}
