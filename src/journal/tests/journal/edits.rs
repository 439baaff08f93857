//! A journal that one release of a program has written, and a release with edited types reads.
//!
//! The tests of `quorate-machine` cover each kind of edit. These cover what the files add.

use std::collections::BTreeMap;

use quorate_journal::{FileName, Problem, Start};
use quorate_machine::{Durable, Map, Seq, state};

use crate::disk::Disk;

fn written<D: Durable>(state: &D) -> Disk {
    let disk = Disk::default();
    let (mut journal, default) = disk.open::<D>(Start::Bootstrap).unwrap();
    journal
        .commit(&state.changes_since(&default), state)
        .unwrap();
    disk
}

/// Starts a release as a node does, with a first commit that changes nothing.
fn start<D: Durable>(disk: &Disk) -> D {
    let (mut journal, state) = disk.open::<D>(Start::Recover).unwrap();
    journal.commit(&[], &state).unwrap();
    state
}

fn assert_read<D: Durable>(disk: &Disk, expected: &D) {
    assert_eq!(start::<D>(disk), *expected);
    assert_eq!(start::<D>(disk), *expected, "at the second start");
}

fn assert_refused<D: Durable>(disk: &Disk, part: &str) {
    let error = disk.refusal::<D>();
    assert!(matches!(error.problem, Problem::Undecodable(_)), "{error}");
    assert!(error.to_string().contains(part), "{error}");
}

/// Declares a test for each edit. The old and the new release both name their type `T`.
macro_rules! edits {
    ($($test:ident {
        old { $($old:tt)* } = $written:expr;
        new { $($new:tt)* } $(= $read:expr)?;
        $(refusal names $part:literal;)?
    })*) => {
        $(#[test]
        fn $test() {
            let disk = {
                state! { $($old)* }
                written(&$written)
            };
            state! { $($new)* }
            $(assert_read::<T>(&disk, &$read);)?
            $(assert_refused::<T>(&disk, $part);)?
        })*
    };
}

state! {
    #[derive(Default)] enum Kind { #[default] Cash, Wire(u64) }
    #[derive(Default)] struct Limits { low: u8, high: Option<u8> }
}

fn seven() -> u8 {
    7
}

edits! {
    optional_fields_are_added {
        old { #[derive(Default)] struct T { sum: u8 } } = T { sum: 1 };
        new {
            #[derive(Default)]
            struct T { #[serde(default = "seven")] fee: u8, note: Option<u8>, sum: u8 }
        } = T { fee: 7, note: None, sum: 1 };
    }
    the_default_changes {
        old { #[derive(Default)] struct T { kind: Kind, sum: u8 } } = T { sum: 1, ..T::default() };
        new {
            #[derive(Default)] struct T { kind: New, sum: u8 }
            #[derive(Default)] enum New { Cash, #[default] Card }
        } = T { kind: New::Cash, sum: 1 };
    }
    a_vec_becomes_a_seq {
        old {
            #[derive(Default)] struct T { log: Vec<u8>, map: BTreeMap<u8, u8>, limits: Whole }
            #[derive(Default)] #[repr(C)] struct Whole { low: u8, high: Option<u8> }
        } = T { log: vec![2, 1], map: [(1, 2)].into(), limits: Whole { low: 1, high: Some(2) } };
        new { #[derive(Default)] struct T { log: Seq<u8>, map: Map<u8, u8>, limits: Limits } } = T {
            log: Seq::from_iter([2, 1]),
            map: Map::from_iter([(1, 2)]),
            limits: Limits { low: 1, high: Some(2) },
        };
    }
    a_stored_variant_is_removed {
        old { #[derive(Default)] struct T { kind: Kind } } = T { kind: Kind::Wire(30) };
        new {
            #[derive(Default)] struct T { kind: New }
            #[derive(Default)] enum New { #[default] Cash, Bank(u64) }
        };
        refusal names "`Wire`";
    }
    a_field_with_data_is_renamed {
        old { #[derive(Default)] struct T { rows: Map<u8, Limits> } } =
            T { rows: Map::from_iter([(1, Limits { low: 5, high: None })]) };
        new {
            #[derive(Default)] struct T { rows: Map<u8, New> }
            struct New { #[serde(default)] min: u8, #[serde(flatten)] rest: Rest }
            struct Rest { high: Option<u8> }
        };
        refusal names ".low`";
    }
    a_required_field_is_added {
        old { #[derive(Default)] struct T { sum: u8 } } = T { sum: 1 };
        new { #[derive(Default)] struct T { sum: u8, fee: u8 } };
        refusal names "`fee`";
    }
}

/// No release stores a field that still has its default, so each must store that default.
#[test]
fn a_third_release_may_change_the_default_of_a_field_that_the_second_has_added() {
    state! {
        #[derive(Default)] struct First { sum: u8 }
        #[derive(Default)] struct Second { sum: u8, #[serde(default)] kind: Kind }
        #[derive(Default)] struct Third { sum: u8, #[serde(default)] kind: New }
        #[derive(Default)] enum New { Cash, #[default] Card }
    }
    let disk = written(&First { sum: 1 });
    start::<Second>(&disk);
    assert_read(
        &disk,
        &Third {
            sum: 1,
            kind: New::Cash,
        },
    );
}

#[test]
fn a_third_release_may_drop_the_alias_of_the_second() {
    state! {
        #[derive(Default)] struct First { sum: u8 }
        #[derive(Default)] struct Second { #[serde(alias = "sum")] total: u8 }
        #[derive(Default)] struct Third { total: u8 }
    }
    let disk = written(&First { sum: 1 });
    start::<Second>(&disk);
    assert_read(&disk, &Third { total: 1 });
}

state! {
    #[derive(Default)] struct Narrow { sum: u8 }
    #[derive(Default)] struct Wide { sum: u8, #[serde(default)] log: Seq<u8> }
}

#[test]
fn only_the_first_commit_after_an_edit_writes_the_whole_state() {
    let disk = written(&Narrow { sum: 1 });
    let before = disk.files();
    start::<Narrow>(&disk);
    let (mut journal, mut state) = disk.open::<Wide>(Start::Recover).unwrap();
    assert_eq!(disk.files(), before);
    for entry in 0..3 {
        let old = state.clone();
        state.log.push(entry);
        journal.commit(&state.changes_since(&old), &state).unwrap();
    }
    assert_read(&disk, &state);
    assert_eq!(disk.names(), [FileName::Snapshot(2), FileName::Segment(2)]);
}

#[test]
fn a_failure_at_any_point_of_that_commit_keeps_all_of_it_or_nothing() {
    let new = Wide {
        sum: 2,
        log: Seq::from_iter([7]),
    };
    for operations in 0.. {
        let disk = written(&Narrow { sum: 1 });
        let (mut journal, old) = disk.open::<Wide>(Start::Recover).unwrap();
        disk.fail_after(operations);
        let is_committed = journal.commit(&new.changes_since(&old), &new).is_ok();
        disk.repair();
        let state = start::<Wide>(&disk);
        assert!(state == new || (state == old && !is_committed));
        if is_committed {
            break;
        }
    }
}
