//! Type-erased keys and values, so that `im`'s collections are compiled only once.
//!
//! The code of `im`'s trees is large. When it was instantiated for each pair of key and value
//! types, it made up a sixth of the program. So the trees hold reference-counted values whose
//! concrete types only [`Map`](super::Map) and [`Seq`](super::Seq) know.

use alloc::sync::Arc;
use core::any::Any;
use core::borrow::Borrow;
use core::cmp::Ordering;
use core::marker::PhantomData;

/// The trait bounds that an element of a collection needs, because it is shared between versions of
/// the collection and between threads. Every type that meets the bounds implements this trait.
pub trait Element: Clone + Send + Sync + 'static {}

impl<T: Clone + Send + Sync + 'static> Element for T {}

/// A value of any type.
#[derive(Clone)]
pub(super) struct DynElement(Arc<dyn Any + Send + Sync>);

impl DynElement {
    pub(super) fn new<T: Element>(value: T) -> Self {
        Self(Arc::new(value))
    }

    pub(super) fn get<T: Element>(&self) -> &T {
        let value = self.0.downcast_ref();
        value.expect("the elements of a collection have one type")
    }

    /// Returns the value for mutation. If other versions of the collection share the value, it is
    /// cloned first, so that they keep theirs.
    pub(super) fn get_mut<T: Element>(&mut self) -> &mut T {
        if Arc::get_mut(&mut self.0).is_none() {
            *self = Self::new(self.get::<T>().clone());
        }
        let value = Arc::get_mut(&mut self.0).and_then(|value| value.downcast_mut());
        value.expect("nobody shares a new value")
    }

    pub(super) fn address(&self) -> usize {
        Arc::as_ptr(&self.0).addr()
    }

    pub(super) fn into_shared<T: Element>(self) -> Arc<T> {
        let value = self.0.downcast().ok();
        value.expect("the elements of a collection have one type")
    }

    pub(super) fn into_inner<T: Element>(self) -> T {
        Arc::unwrap_or_clone(self.into_shared())
    }
}

/// Compares addresses only. Two elements with equal values in different allocations are unequal.
impl PartialEq for DynElement {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

/// A key of any type.
#[derive(Clone)]
pub(super) struct DynKey(Arc<dyn Probe + Send + Sync>);

/// A value that can be compared with the keys of a map: either a stored key, or the borrowed form
/// of a key that is being looked up.
pub(super) trait Probe {
    /// Returns the key if it is a stored one, and `None` if it is being looked up.
    fn key(&self) -> Option<&dyn Any>;
    /// Compares this value with a stored key.
    fn compare(&self, key: &dyn Any) -> Ordering;
}

struct Stored<K>(K);

impl<K: Element + Ord> Probe for Stored<K> {
    fn key(&self) -> Option<&dyn Any> {
        Some(&self.0)
    }

    fn compare(&self, key: &dyn Any) -> Ordering {
        self.0.cmp(typed(key))
    }
}

fn typed<K: Element>(key: &dyn Any) -> &K {
    key.downcast_ref().expect("the keys of a map have one type")
}

/// A key that is being looked up, in the borrowed form `Q` of the key type `K`.
pub(super) struct Sought<'q, K, Q: ?Sized>(&'q Q, PhantomData<fn(K)>);

impl<'q, K, Q: ?Sized> Sought<'q, K, Q> {
    pub(super) const fn new(key: &'q Q) -> Self {
        Self(key, PhantomData)
    }
}

impl<K: Element + Borrow<Q>, Q: Ord + ?Sized> Probe for Sought<'_, K, Q> {
    fn key(&self) -> Option<&dyn Any> {
        None
    }

    fn compare(&self, key: &dyn Any) -> Ordering {
        self.0.cmp(typed::<K>(key).borrow())
    }
}

/// Equals the first key with which it is compared, so a search for it ends in the root of a tree.
pub(super) struct AnyKey;

impl Probe for AnyKey {
    fn key(&self) -> Option<&dyn Any> {
        None
    }

    fn compare(&self, _: &dyn Any) -> Ordering {
        Ordering::Equal
    }
}

impl Ord for dyn Probe + '_ {
    fn cmp(&self, other: &Self) -> Ordering {
        match (self.key(), other.key()) {
            (_, Some(key)) => self.compare(key),
            (Some(key), None) => other.compare(key).reverse(),
            (None, None) => Ordering::Equal,
        }
    }
}

impl PartialOrd for dyn Probe + '_ {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for dyn Probe + '_ {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other) == Ordering::Equal
    }
}

impl Eq for dyn Probe + '_ {}

impl DynKey {
    pub(super) fn new<K: Element + Ord>(key: K) -> Self {
        Self(Arc::new(Stored(key)))
    }

    pub(super) fn get<K: Element>(&self) -> &K {
        typed(self.0.key().expect("a key in a map"))
    }
}

impl<'a> Borrow<dyn Probe + 'a> for DynKey {
    fn borrow(&self) -> &(dyn Probe + 'a) {
        &*self.0
    }
}

impl Ord for DynKey {
    fn cmp(&self, other: &Self) -> Ordering {
        let one: &dyn Probe = self.borrow();
        let other: &dyn Probe = other.borrow();
        one.cmp(other)
    }
}

impl PartialOrd for DynKey {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for DynKey {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other) == Ordering::Equal
    }
}

impl Eq for DynKey {}
