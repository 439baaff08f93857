//! The helpers of the code that `state!` generates. Users do not need this module.
//!
//! A field that is [`Durable`] yields its own changes, and any other field is written whole. Rust
//! has no bound for "any other", so [`Probe`] turns the question into a constant, and that constant
//! selects one of the two implementations of [`Field`].

use alloc::boxed::Box;
pub use alloc::vec::Vec;
use core::fmt::{self, Debug};
use core::marker::PhantomData;

use serde::Deserializer;
use serde::de::Error as _;
pub use serde::{Deserialize, Serialize};

use crate::parts::Cut;
use crate::{Data, Durable};

/// serde, under a name that no user has.
pub mod alias {
    pub use serde as __quorate_serde;
}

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

/// The methods of [`Data`], which the compiler prefers to those of [`NotData`] in the same way.
impl<T: Data> Probe<T> {
    pub fn slice(field: &T, cut: &mut Cut<'_>) -> T {
        field.slice(cut)
    }

    pub fn absorb(field: &mut T, part: &T) -> Option<u64> {
        field.absorb(part)
    }
}

pub trait NotData<T: Clone + PartialEq> {
    fn slice(field: &T, _: &mut Cut<'_>) -> T {
        field.clone()
    }

    fn absorb(field: &mut T, part: &T) -> Option<u64> {
        (field == part).then_some(0)
    }
}

impl<T: Clone + PartialEq> NotData<T> for Probe<T> {}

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

impl<T: Clone + Eq + Serialize> Field<false> for T {
    crate::written_whole!();
}

/// The items of [`Durable`] for a type whose only change is a new value. The argument is the test
/// for an unchanged value.
#[doc(hidden)]
#[macro_export]
macro_rules! written_whole {
    () => {
        $crate::written_whole!($crate::encoding::is_identical);
    };
    ($is_same:path) => {
        type Change = $crate::derive_support::NewValue<Self>;

        fn changes_since(&self, older: &Self) -> $crate::derive_support::Vec<Self::Change> {
            let mut changes = $crate::derive_support::Vec::new();
            if !$is_same(self, older) {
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
    use alloc::vec::Vec;
    use core::time::Duration;

    use proptest::option;
    use proptest::prelude::*;

    use crate::collections::testing::{Subject, compare_with_standard, replay};
    use crate::{Durable, Map, Seq, Value, state};

    type Table = Map<u32, Option<u8>>;

    state! {
        #[derive(Default)]
        struct Disk {
            term: u8,
            inner: Inner,
            role: Role,
            plain: BTreeMap<u8, u8>,
            /// This type knows nothing of quorate.
            foreign: Duration,
            previous: Option<Box<Self>>,
            /// A macro cannot see through an alias.
            #[serde(default, skip_serializing_if = "Map::is_empty")]
            table: Table,
        }

        #[derive(Default)]
        struct Inner { r#type: bool, log: Log }

        #[derive(Default)]
        struct Log(Seq<u64>);

        #[derive(Default)]
        enum Role { #[default] Follower, Leader { pending: Seq<u64> } }
    }

    state! {
        #[derive(Default)]
        struct StandardDisk {
            term: u8,
            inner: StandardInner,
            role: StandardRole,
            plain: BTreeMap<u8, u8>,
            foreign: Duration,
            previous: Option<Box<Self>>,
            #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
            table: BTreeMap<u32, Option<u8>>,
        }

        /// The `repr` has this struct written whole, which `Inner` must be able to read.
        #[derive(Default)]
        #[repr(C)]
        struct StandardInner { r#type: bool, log: Vec<u64> }

        #[derive(Default)]
        enum StandardRole { #[default] Follower, Leader { pending: Vec<u64> } }
    }

    #[derive(Clone, Debug)]
    enum DiskOp {
        Term(u8),
        Type(bool),
        Log(<Seq<u64> as Subject>::Op),
        /// An operation on the sequence of a leader, or `None` to become a follower.
        Role(Option<<Seq<u64> as Subject>::Op>),
        Plain(u8),
        Foreign(u64),
        /// Keeps a copy of the state inside it, or drops that copy.
        Previous(bool),
        Table(<Table as Subject>::Op),
    }

    impl Subject for Disk {
        type Standard = StandardDisk;
        type Op = DiskOp;

        fn any_op(size: usize) -> BoxedStrategy<DiskOp> {
            prop_oneof![
                1 => (0..3_u8).prop_map(DiskOp::Term),
                1 => any::<bool>().prop_map(DiskOp::Type),
                5 => Seq::any_op(size).prop_map(DiskOp::Log),
                2 => option::weighted(0.8, Seq::any_op(size)).prop_map(DiskOp::Role),
                1 => (0..3_u8).prop_map(DiskOp::Plain),
                1 => (0..3_u64).prop_map(DiskOp::Foreign),
                1 => any::<bool>().prop_map(DiskOp::Previous),
                5 => Table::any_op(size).prop_map(DiskOp::Table),
            ]
            .boxed()
        }

        fn fill(len: usize) -> Vec<DiskOp> {
            let log = Seq::fill(len).into_iter().map(DiskOp::Log);
            let table = Table::fill(len).into_iter().map(DiskOp::Table);
            log.chain(table).collect()
        }

        fn run(&mut self, standard: &mut StandardDisk, op: &DiskOp) -> usize {
            match op {
                DiskOp::Log(op) => return self.inner.log.0.run(&mut standard.inner.log, op),
                DiskOp::Table(op) => return self.table.run(&mut standard.table, op),
                DiskOp::Term(term) => (self.term, standard.term) = (*term, *term),
                DiskOp::Type(flag) => (self.inner.r#type, standard.inner.r#type) = (*flag, *flag),
                DiskOp::Role(None) => (self.role, standard.role) = Default::default(),
                DiskOp::Role(Some(op)) => {
                    if let (Role::Leader { pending }, StandardRole::Leader { pending: expected }) =
                        (&mut self.role, &mut standard.role)
                    {
                        pending.run(expected, op);
                    } else {
                        let pending = self.inner.log.0.clone();
                        self.role = Role::Leader { pending };
                        let pending = standard.inner.log.clone();
                        standard.role = StandardRole::Leader { pending };
                    }
                }
                DiskOp::Plain(key) => {
                    self.plain.insert(*key, self.term);
                    standard.plain.insert(*key, standard.term);
                }
                DiskOp::Foreign(seconds) => {
                    self.foreign = Duration::from_secs(*seconds);
                    standard.foreign = Duration::from_secs(*seconds);
                }
                DiskOp::Previous(is_kept) => {
                    self.previous = is_kept.then(|| Box::new(self.clone()));
                    standard.previous = is_kept.then(|| Box::new(standard.clone()));
                }
            }
            1
        }
    }

    #[test]
    fn a_derived_journal_restores_what_standard_collections_hold() {
        compare_with_standard::<Disk>(&[(0..4, 150), (14..20, 100), (62..140, 20)]);
    }

    const SMALL_EDITS: [fn(&mut Disk); 9] = [
        |disk| disk.term = 5,
        |disk| _ = disk.table.insert(5, Some(0)),
        |disk| _ = disk.table.insert(5, None),
        |disk| _ = disk.table.remove(&5),
        |disk| disk.inner.log.0.push(1),
        |disk| _ = disk.inner.log.0.pop_front(),
        |disk| _ = disk.inner.log.0.pop_back(),
        |disk| disk.inner.r#type = true,
        |disk| disk.foreign = Duration::from_secs(5),
    ];

    fn filled(size: u32) -> Disk {
        let mut disk = Disk::default();
        for key in 0..size {
            disk.table.insert(key, Some(1));
            disk.inner.log.0.push(u64::from(key % 3 == 0));
        }
        disk
    }

    /// Requires that the stored changes turn `old` into `new`, and returns their length in bytes.
    fn stored_len<D: Durable>(old: &D, new: &D) -> usize {
        let mut restored = old.clone();
        let records = replay(new, old, &mut restored);
        assert!(restored == *new);
        records.concat().len()
    }

    #[test]
    fn a_small_edit_writes_a_few_bytes_whatever_the_state_holds() {
        for size in [10, 1_000, 100_000] {
            let old = filled(size);
            for (index, edit) in SMALL_EDITS.iter().enumerate() {
                let mut new = old.clone();
                edit(&mut new);
                let length = stored_len(&old, &new);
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
        stored_len(&Account::default(), &Account { balance: Cents(3) });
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
