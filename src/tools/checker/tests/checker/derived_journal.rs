//! The journal that `state!` derives: it restores every state, and writes only what has changed.

use std::collections::BTreeMap;
use std::time::Duration;

use proptest::collection::vec;
use proptest::prelude::*;
use quorate_machine::encoding::{decode, encode};
use quorate_machine::{Durable, Map, Seq, Value, state};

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
    |disk, n| disk.inner.log.0.retain(|it| *it == n % 2),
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
