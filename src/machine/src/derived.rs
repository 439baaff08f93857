//! The helpers of the code that `#[derive(Durable)]` generates. Users do not need this module.
//!
//! A field that is [`Durable`] yields its own changes, and any other field is written whole. Rust
//! has no bound for "any other", so [`Probe`] turns the question into a constant, and that constant
//! selects one of the two implementations of [`Field`].

use alloc::boxed::Box;
pub use alloc::vec::Vec;
use core::fmt::{self, Debug};
use core::marker::PhantomData;

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize};

use crate::Durable;

/// `Probe::<T>::IS_DURABLE` tells whether `T` is [`Durable`]. The compiler prefers the type's own
/// constant, and takes that of [`NotDurable`] only if the bound is not met.
#[derive(Debug)]
pub struct Probe<T>(PhantomData<T>);

impl<T: Durable> Probe<T> {
    pub const IS_DURABLE: bool = true;
}

pub trait NotDurable {
    const IS_DURABLE: bool = false;
}

impl<T> NotDurable for Probe<T> {}

/// The items of [`Durable`], for a field of any type.
pub trait Field<const IS_DURABLE: bool> {
    type Change;

    fn changes_since(&self, older: &Self) -> Vec<Self::Change>;
    fn apply(&mut self, change: Self::Change);
}

impl<T: Durable> Field<true> for T {
    type Change = T::Change;

    fn changes_since(&self, older: &Self) -> Vec<T::Change> {
        Durable::changes_since(self, older)
    }

    fn apply(&mut self, change: T::Change) {
        Durable::apply(self, change);
    }
}

impl<T: Clone + Eq> Field<false> for T {
    crate::written_whole!();
}

/// The items of [`Durable`] for a type whose only change is a new value.
#[doc(hidden)]
#[macro_export]
macro_rules! written_whole {
    () => {
        type Change = $crate::derived::NewValue<Self>;

        fn changes_since(&self, older: &Self) -> $crate::derived::Vec<Self::Change> {
            let mut changes = $crate::derived::Vec::new();
            if self != older {
                let value = ::core::clone::Clone::clone(self);
                changes.push($crate::derived::NewValue { value });
            }
            changes
        }

        fn apply(&mut self, change: Self::Change) {
            *self = change.value;
        }
    };
}

/// The change of a type that is written whole.
///
/// An edit can decide whether a field is written whole, for example if a `Vec` becomes a `Seq`. So
/// the value is stored under a name that no field has, and is never mistaken for another change.
/// In postcard, that name takes no bytes.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NewValue<T> {
    #[serde(rename = "(whole)")]
    pub value: T,
}

impl<T: Debug> Debug for NewValue<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.value.fmt(f)
    }
}

/// A [`NewValue`] that an earlier release has stored, for a type that now yields smaller changes.
/// Each enum of such changes has a last variant for it, which is read but never written.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
pub struct OldValue<T>(pub Box<T>);

/// postcard knows a variant by its position, which the next new field of a struct will take. So
/// only a format with names may hold this one.
impl<'de, T: Deserialize<'de>> Deserialize<'de> for OldValue<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        if !deserializer.is_human_readable() {
            return Err(D::Error::custom("an unknown change"));
        }
        Box::deserialize(deserializer).map(Self)
    }
}
