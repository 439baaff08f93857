//! Plain data, declared without a list of derives.

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::string::String;
use alloc::vec::Vec;

use crate::parts::Cut;
use crate::{Durable, NodeId, NodeSet, Signed, Value};

/// A [`Value`] that was declared in [`state!`](crate::state), or a standard type made of such
/// values.
///
/// The trait requires no methods. Unlike `Value`, it is implemented for each type separately, so
/// that a type without the nine required derives causes one compiler error instead of nine.
#[diagnostic::on_unimplemented(
    message = "declare `{Self}` inside `state! {{ .. }}`, or use a type with an order, such as \
        `u64` or `BTreeMap`",
    label = "states and messages are compared, hashed and encoded"
)]
pub trait Data: Value {
    /// A copy with those entries of its collections that belong to [one part](crate::parts).
    #[doc(hidden)]
    #[must_use]
    fn slice(&self, _: &mut Cut<'_>) -> Self {
        self.clone()
    }

    /// Adds the entries of a later part, and returns their number. Returns `None` if anything else
    /// differs.
    #[doc(hidden)]
    fn absorb(&mut self, part: &Self) -> Option<u64> {
        (self == part).then_some(0)
    }

    /// Copies the fields of a struct that decoding leaves at their defaults.
    #[doc(hidden)]
    fn copy_skipped_fields(&mut self, _: &Self) {}
}

/// Makes standard types [`Durable`] if they have a default, and `Data` unless they can be
/// [divided](crate::parts). A journal stores the whole value whenever any part of it has changed.
macro_rules! data {
    (@durable $type:ty; $($part:ident)* $(=> $is_same:path)?) => {
        #[diagnostic::do_not_recommend]
        impl<$($part: Data),*> Durable for $type where for<'any> Self: Default {
            crate::written_whole!($($is_same)?);
        }
    };
    (@one $type:ty; $($part:ident)* $(=> $is_same:path)?) => {
        #[diagnostic::do_not_recommend]
        impl<$($part: Data),*> Data for $type {}

        data! { @durable $type; $($part)* $(=> $is_same)? }
    };
    (without parts: $($name:ident)*) => {
        $(data! { @one $name; => PartialEq::eq })*
    };
    (divided: $($name:ident<$($part:ident),+>)*) => {
        $(data! { @durable $name<$($part),+>; $($part)+ })*
    };
    ($($name:ident<$($part:ident),+>)*) => {
        $(data! { @one $name<$($part),+>; $($part)+ })*
    };
    ($(($($part:ident),*))*) => {
        $(data! { @one ($($part,)*); $($part)* })*
    };
}

data! { without parts: bool char String NodeId NodeSet }
data! { without parts: u8 u16 u32 u64 u128 usize i8 i16 i32 i64 i128 }
data! { Result<T, E> Signed<T> }
data! { divided: Box<T> Option<T> Vec<T> VecDeque<T> BTreeSet<T> BTreeMap<K, V> }
data! { () (A, B) (A, B, C) (A, B, C, D) }

/// Declares structs and enums, and implements [`Data`] for them. Derives `Clone`, `Debug`,
/// `PartialEq`, `Eq`, `PartialOrd`, `Ord`, `Hash`, `Serialize` and `Deserialize`. A type with a
/// default also becomes [`Durable`].
///
/// ```
/// # use quorate_machine::Seq;
/// quorate_machine::state! {
///     enum Message { Write(u64), Stored }
///     #[derive(Default)] struct Durable { log: Seq<u64> }
/// }
/// ```
///
/// For a generic type, write the derives and `impl Data` yourself. A durable state also needs
/// `#[derive(Durable)]`.
#[macro_export]
macro_rules! state {
    () => {};
    (@one $item:item $($rest:tt)*) => {
        // serde takes its path as a text, in which `$crate` cannot stand. Unlike a plain import,
        // a glob may be repeated.
        #[allow(unused_imports)]
        use $crate::derive_support::alias::*;
        #[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[derive($crate::derive_support::Serialize, $crate::derive_support::Deserialize)]
        #[derive($crate::Durable, $crate::DataByFields)]
        #[durable(crate = $crate)]
        #[serde(crate = "__quorate_serde")]
        $item
        $crate::state! { $($rest)* }
    };
    ($(#[$meta:meta])* $vis:vis $kind:ident $name:ident < $($rest:tt)*) => {
        compile_error!("`state!` takes no generic types: write their derives and `impl Data` \
            yourself");
    };
    ($(#[$meta:meta])* $vis:vis $kind:ident $name:ident $($rest:tt)*) => {
        $crate::state! { @one $(#[$meta])* $vis $kind $name $($rest)* }
    };
}
