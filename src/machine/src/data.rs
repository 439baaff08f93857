//! Plain data, declared without a list of derives.

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::string::String;
use alloc::vec::Vec;

use crate::{Durable, Map, NodeId, NodeSet, Seq, Signed, Value};

/// A [`Value`] that was declared in [`state!`](crate::state), or a standard type made of such
/// values.
///
/// The trait has no methods. Unlike `Value`, it is implemented for each type separately, so that a
/// type without the nine required derives causes one compiler error instead of nine.
#[diagnostic::on_unimplemented(
    message = "declare `{Self}` inside `state! {{ .. }}`, or use a type with an order, such as \
        `u64` or `BTreeMap`",
    label = "states and messages are compared, hashed and encoded"
)]
pub trait Data: Value {}

/// Makes standard types [`Data`], and [`Durable`] if they have a default. A journal stores the
/// whole value whenever any part of it has changed.
macro_rules! data {
    (@one $type:ty; $($part:ident)* $(=> $is_same:path)?) => {
        #[diagnostic::do_not_recommend]
        impl<$($part: Data),*> Data for $type {}

        #[diagnostic::do_not_recommend]
        impl<$($part: Data),*> Durable for $type where for<'any> Self: Default {
            crate::written_whole!($($is_same)?);
        }
    };
    (without parts: $($name:ident)*) => {
        $(data! { @one $name; => PartialEq::eq })*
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
data! { Box<T> Option<T> Result<T, E> Signed<T> }
data! { Vec<T> VecDeque<T> BTreeSet<T> BTreeMap<K, V> }
data! { () (A, B) (A, B, C) (A, B, C, D) }

#[diagnostic::do_not_recommend]
impl<T: Data> Data for Seq<T> {}
#[diagnostic::do_not_recommend]
impl<K: Data, V: Data> Data for Map<K, V> {}

/// Declares structs and enums, and implements [`Data`] for them. Derives `Clone`, `Debug`,
/// `PartialEq`, `Eq`, `PartialOrd`, `Ord`, `Hash`, `Serialize` and `Deserialize`. A type with a
/// default also becomes [`Durable`]. The name `serde` must be in scope; quorate's preludes import
/// it.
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
    (@one $name:ident $item:item $($rest:tt)*) => {
        #[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[derive(serde::Serialize, serde::Deserialize, $crate::Durable)]
        #[durable(crate = $crate)]
        #[serde(crate = "serde")]
        $item
        impl $crate::Data for $name {}
        $crate::state! { $($rest)* }
    };
    ($(#[$meta:meta])* $vis:vis $kind:ident $name:ident < $($rest:tt)*) => {
        compile_error!("`state!` takes no generic types: write their derives and `impl Data` \
            yourself");
    };
    ($(#[$meta:meta])* $vis:vis $kind:ident $name:ident $($rest:tt)*) => {
        // The name is passed separately, because a macro cannot look inside a parsed `item`.
        $crate::state! { @one $name $(#[$meta])* $vis $kind $name $($rest)* }
    };
}
