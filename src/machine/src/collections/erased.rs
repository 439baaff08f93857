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

use super::head::Head;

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

/// A key of any type, as far as a search needs it.
#[derive(Clone)]
pub(super) struct DynKey {
    head: Head,
    /// A copy of the key, unless its head tells it from all others.
    whole: Option<Arc<dyn Ordered>>,
}

trait Ordered: Any + Send + Sync {
    fn compare(&self, other: &dyn Any) -> Ordering;
}

impl<K: Element + Ord> Ordered for K {
    fn compare(&self, other: &dyn Any) -> Ordering {
        self.cmp(typed(other))
    }
}

fn typed<K: Element>(key: &dyn Any) -> &K {
    key.downcast_ref().expect("the keys of a map have one type")
}

impl DynKey {
    pub(super) fn new<K: Element + Ord>(key: &K) -> Self {
        let head = Sought::of(key).head;
        let whole = (!head.is_whole()).then(|| Arc::new(key.clone()) as _);
        Self { head, whole }
    }
}

impl Ord for DynKey {
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        let by_wholes = || match (&self.whole, &other.whole) {
            (Some(ours), Some(theirs)) => (**ours).compare(&**theirs),
            (None, _) | (_, None) => Ordering::Equal,
        };
        self.head.cmp(&other.head).then_with(by_wholes)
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

/// A value that can be compared with the keys of a map: either a stored key, or the borrowed form
/// of a key that is being looked up.
pub(super) trait Probe {
    /// Returns the key if it is a stored one, and `None` if it is being looked up.
    fn stored(&self) -> Option<&DynKey> {
        None
    }

    /// Compares this value with a stored key.
    fn compare_with(&self, key: &DynKey) -> Ordering;
}

impl Probe for DynKey {
    #[inline]
    fn stored(&self) -> Option<&DynKey> {
        Some(self)
    }

    fn compare_with(&self, key: &DynKey) -> Ordering {
        self.cmp(key)
    }
}

impl<'a> Borrow<dyn Probe + 'a> for DynKey {
    #[inline]
    fn borrow(&self) -> &(dyn Probe + 'a) {
        self
    }
}

/// A key that is being looked up, in the borrowed form `Q` of the key type `K`.
pub(super) struct Sought<'q, K, Q: ?Sized> {
    head: Head,
    key: &'q Q,
    stored: PhantomData<fn(K)>,
}

impl<'q, K: 'static, Q: ?Sized + 'static> Sought<'q, K, Q> {
    /// Returns `None` if the key has [no head](Head::of) in this form.
    pub(super) fn new(key: &'q Q) -> Option<Self> {
        Some(Self {
            head: Head::of::<K, Q>(key)?,
            key,
            stored: PhantomData,
        })
    }
}

impl<'q, Own: 'static> Sought<'q, Own, Own> {
    pub(super) fn of(key: &'q Own) -> Self {
        Self::new(key).expect("a key has a head in its own type")
    }
}

impl<K: Element + Borrow<Q>, Q: Ord + ?Sized> Probe for Sought<'_, K, Q> {
    fn compare_with(&self, key: &DynKey) -> Ordering {
        match (self.head.cmp(&key.head), &key.whole) {
            (Ordering::Equal, Some(whole)) => self.key.cmp(typed::<K>(&**whole).borrow()),
            (by_heads, _) => by_heads,
        }
    }
}

/// Equals the first key with which it is compared, so a search for it ends in the root of a tree.
pub(super) struct AnyKey;

impl Probe for AnyKey {
    fn compare_with(&self, _: &DynKey) -> Ordering {
        Ordering::Equal
    }
}

impl Ord for dyn Probe + '_ {
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        // `im` puts the stored key first.
        if let Some(key) = self.stored() {
            return other.compare_with(key).reverse();
        }
        let stored = other.stored();
        stored.map_or(Ordering::Equal, |key| self.compare_with(key))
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
