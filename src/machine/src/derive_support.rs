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
        type Change = $crate::derive_support::NewValue<Self>;

        fn changes_since(&self, older: &Self) -> $crate::derive_support::Vec<Self::Change> {
            let mut changes = $crate::derive_support::Vec::new();
            if self != older {
                let value = ::core::clone::Clone::clone(self);
                changes.push($crate::derive_support::NewValue { value });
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

/// The journal that `state!` derives restores every state, and writes only what has changed.
#[cfg(test)]
mod tests {
    use alloc::boxed::Box;
    use alloc::collections::BTreeMap;
    use core::time::Duration;

    use proptest::collection::vec;
    use proptest::prelude::*;

    use crate::encoding::{decode, encode};
    use crate::{Durable, Map, Seq, Value, state};

    type Table = Map<u32, Option<u8>>;

    state! {
        #[derive(Default)]
        struct Disk {
            term: u8,
            /// A macro cannot see through an alias.
            #[serde(default, skip_serializing_if = "Map::is_empty")]
            table: Table,
            inner: Inner,
            plain: BTreeMap<u32, u8>,
            /// This type knows nothing of quorate.
            foreign: Duration,
            previous: Option<Box<Self>>,
        }

        #[derive(Default)]
        struct Inner { r#type: bool, log: Log }

        #[derive(Default)]
        struct Log(Seq<u8>);
    }

    /// Each edit gets a number from 0 to 255.
    const EDITS: [fn(&mut Disk, u8); 14] = [
        |disk, n| disk.term = n,
        |disk, n| _ = disk.table.insert(n.into(), Some(disk.term)),
        |disk, n| _ = disk.table.insert(n.into(), None),
        |disk, n| _ = disk.table.remove(&n.into()),
        |disk, n| disk.inner.log.0.push(n % 2),
        |disk, _| _ = disk.inner.log.0.pop_front(),
        |disk, _| _ = disk.inner.log.0.pop_back(),
        |disk, _| disk.inner.r#type ^= true,
        |disk, n| disk.foreign = Duration::from_secs(n.into()),
        // These may change many elements at once.
        |disk, n| _ = disk.plain.insert(n.into(), n),
        |disk, n| disk.inner.log.0.truncate(n.into()),
        |disk, n| disk.inner.log.0.retain(|entry| *entry == n % 2),
        |disk, n| disk.table.retain(|key, _| key % 256 < n.into()),
        |disk, n| {
            disk.table
                .extend((0..n).map(|key| (u32::from(key) * 7, None)));
        },
    ];
    const SMALL_EDIT_COUNT: usize = 9;

    fn filled(size: u32) -> Disk {
        let mut disk = Disk::default();
        for key in 0..size {
            disk.table.insert(key, Some(1));
            disk.inner.log.0.push(u8::from(key % 3 == 0));
        }
        disk
    }

    /// Requires that the stored changes turn `old` into `new`, and returns their length in bytes.
    fn replay<D: Durable>(old: &D, new: &D) -> usize {
        let mut restored = old.clone();
        let mut length = 0;
        for change in new.changes_since(old) {
            let bytes = encode(&change).unwrap();
            length += bytes.len();
            restored.apply(decode(&bytes).unwrap());
        }
        assert!(restored == *new);
        length
    }

    proptest! {
        #[test]
        fn the_changes_restore_any_later_state(
            size in prop_oneof![4 => 0..20_u32, 4 => 60..200_u32, 1 => 2_000..5_000_u32],
            steps in vec(vec((0..EDITS.len(), any::<u8>()), 0..6), 1..8),
        ) {
            let first = filled(size);
            let mut disk = first.clone();
            for step in steps {
                let before = disk.clone();
                for (edit, number) in step {
                    EDITS[edit](&mut disk, number);
                }
                replay(&before, &disk);
            }
            replay(&first, &disk);
            replay(&Disk::default(), &disk);
            // A decoded copy shares no memory with the original.
            let copy: Disk = decode(&encode(&disk).unwrap()).unwrap();
            prop_assert_eq!(replay(&copy, &disk), 0);
        }
    }

    #[test]
    fn a_small_edit_writes_a_few_bytes_whatever_the_state_holds() {
        for size in [10, 1_000, 100_000] {
            let old = filled(size);
            for (index, edit) in EDITS[..SMALL_EDIT_COUNT].iter().enumerate() {
                let mut new = old.clone();
                edit(&mut new, 5);
                let length = replay(&old, &new);
                assert!(
                    (1..50).contains(&length),
                    "edit {index} of {size}: {length} bytes"
                );
            }
        }
    }

    /// A format with names writes `Some(None)` like `None`, so no change may tell the two apart.
    #[test]
    fn an_empty_value_is_no_removal_in_a_format_with_names() {
        state! {
            #[derive(Default)]
            struct Renamed { #[serde(rename = "rows")] table: Table }
        }
        let old = Renamed {
            table: filled(2).table,
        };
        let new = Renamed {
            table: Map::from_iter([(0, None)]),
        };
        assert_eq!(
            serde_json::to_string(&new.changes_since(&old)).unwrap(),
            r#"[{"rows":{"Insert":[0,null]}},{"rows":{"Remove":1}}]"#
        );
    }

    #[test]
    fn a_field_keeps_its_own_encoding() {
        /// Has no encoding of its own.
        #[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
        struct Cents(u64);

        #[derive(serde::Serialize, serde::Deserialize)]
        #[serde(remote = "Cents")]
        struct AsNumber(u64);

        state! {
            #[derive(Default)]
            struct Account { #[serde(with = "AsNumber")] balance: Cents }
        }
        replay(&Account::default(), &Account { balance: Cents(3) });
    }

    #[test]
    fn a_generic_struct_stores_the_changes_of_its_collections() {
        // The derive macro names the crate as its users do.
        use crate as quorate_machine;

        #[derive(
            Clone,
            Debug,
            Default,
            PartialEq,
            Eq,
            PartialOrd,
            Ord,
            Hash,
            serde::Serialize,
            serde::Deserialize,
            Durable,
        )]
        #[serde(bound = "")]
        struct History<T: Value> {
            latest: T,
            all: Seq<T>,
        }
        let old = History {
            latest: 0_u32,
            all: (0..1_000).collect(),
        };
        let mut new = old.clone();
        new.latest = 7;
        new.all.push(7);
        assert_eq!(
            format!("{:?}", new.changes_since(&old)),
            "[latest(7), all(Push(7))]"
        );
    }
}
