//! Lists of commands or replies in one allocation.

use alloc::vec::Vec;
use core::borrow::Borrow;
use core::fmt::{self, Debug};
use core::iter::from_fn;
use core::marker::PhantomData;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::values::bytes::Bytes;

/// A list whose items are encoded one after the other, by postcard. To send, store, hash or free it
/// takes no work for each item. The journal holds these bytes, so the fields and variants of an
/// item's type must keep their order.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent, bound = "")]
pub struct Packed<T> {
    pub(super) bytes: Bytes,
    #[serde(skip)]
    items: PhantomData<T>,
}

impl<T> Packed<T> {
    pub(super) fn of_bytes(bytes: Bytes) -> Self {
        let items = PhantomData;
        Self { bytes, items }
    }
}

impl<T: DeserializeOwned> Packed<T> {
    /// Decodes the items one at a time.
    pub fn items(&self) -> impl Iterator<Item = T> {
        let mut rest = &*self.bytes;
        from_fn(move || {
            let item;
            (item, rest) = postcard::take_from_bytes(rest).ok()?;
            Some(item)
        })
    }
}

impl<T: Serialize> FromIterator<T> for Packed<T> {
    fn from_iter<I: IntoIterator<Item = T>>(items: I) -> Self {
        Self::of(items)
    }
}

impl<T: Serialize> Packed<T> {
    /// Packs items or references to them.
    pub fn of(items: impl IntoIterator<Item: Borrow<T>>) -> Self {
        let mut bytes = Vec::new();
        for item in items {
            postcard::to_extend(item.borrow(), &mut bytes)
                .expect("the items hold only numbers and bytes");
        }
        Self::of_bytes(Bytes::from(&bytes))
    }
}

impl<T: DeserializeOwned + Debug> Debug for Packed<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.items()).finish()
    }
}
