//! The helpers of the code that `#[derive(Durable)]` generates. No other code needs this module.
//!
//! A field that is [`Durable`] yields its own changes, and any other field is written whole. Rust
//! has no bound for "any other", so [`Probe`] turns the question into a constant, and that constant
//! selects one of the two implementations of [`Field`].

pub use alloc::vec::Vec;
use core::marker::PhantomData;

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
        type Change = Self;

        fn changes_since(&self, older: &Self) -> $crate::derived::Vec<Self> {
            let mut changes = $crate::derived::Vec::new();
            if self != older {
                changes.push(::core::clone::Clone::clone(self));
            }
            changes
        }

        fn apply(&mut self, change: Self) {
            *self = change;
        }
    };
}
