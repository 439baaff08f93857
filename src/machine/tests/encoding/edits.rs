//! Runs each line of the table in the book's page "Editing your types", and some rarer edits.

use std::collections::{BTreeMap, BTreeSet};

use quorate_machine::encoding::{Spellings, encode};
use quorate_machine::{Durable, Map, NodeId, Seq, Signature, Signed, state};

use crate::{assert_refused, read_as};

const PAGE: &str = include_str!("../../../book/tutorial/editing-types.md");

/// The value as the new program reads it: as a whole, and from a journal, which holds the old
/// default and the changes since then.
fn read_back<Old: Durable, New: Durable>(old: &Old) -> [Result<New, String>; 2] {
    let mut spellings = Spellings::default();
    let mut replay = || {
        let mut state: New = spellings.decode_default(&encode(&Old::default()).unwrap())?;
        for change in old.changes_since(&Old::default()) {
            state.apply(spellings.decode_change(&encode(&change).unwrap())?);
        }
        spellings.check().map(|()| state)
    };
    let replayed = replay().and_then(|_| replay());
    [read_as(old), replayed.map_err(|error| error.to_string())]
}

/// Requires of each column of a line what the page says. A harmless edit must give `expected`, and
/// a refusal must contain `name`.
fn assert_line(line: &str, results: [Result<bool, String>; 2], name: &str) {
    let start = format!("| {line} |");
    let row = PAGE.lines().find_map(|row| row.strip_prefix(&start));
    let cells = row.unwrap_or_else(|| panic!("the page lacks `{line}`"));
    for (cell, result) in cells.split('|').map(str::trim).zip(results) {
        let is_right = match &result {
            Ok(is_expected) => *is_expected && ["harmless", "not noticed"].contains(&cell),
            Err(why) => cell == "refused" && why.contains(name),
        };
        assert!(is_right, "{line}: the page says {cell}, but {result:?}");
    }
}

/// Declares a test for each line. The old and the new release both name their type `T`.
macro_rules! lines {
    ($($test:ident: $line:literal {
        old { $($old:tt)* } = $written:expr;
        new { $($new:tt)* } $(= $read:expr)?;
        $(names $name:literal;)?
    })*) => {
        $(#[test]
        fn $test() {
            let written = {
                state! { $($old)* }
                $written
            };
            state! { $($new)* }
            let expected: &[T] = &[$($read)?];
            let results = read_back(&written).map(|read| read.map(|new: T| expected == [new]));
            assert_line($line, results, concat!($($name)?));
        })*

        #[test]
        fn the_page_has_no_other_lines() {
            let rows = PAGE.lines().filter(|row| row.starts_with("| "));
            assert_eq!(rows.skip(1).count(), [$($line),*].len());
        }
    };
}

state! {
    #[derive(Default)] enum Kind { #[default] Cash, Wire(u64) }
    #[derive(Default)] struct Limits { low: u8, high: Option<u8> }
}

fn seven() -> u8 {
    7
}

lines! {
    new_variant: "Add a variant, anywhere" {
        old { #[derive(Default)] struct T { kind: Kind } } = T { kind: Kind::Wire(30) };
        new {
            #[derive(Default)] struct T { kind: New }
            #[derive(Default)] enum New { Charge(u32), #[default] Cash, Gift(u64), Wire(u64) }
        } = T { kind: New::Wire(30) };
    }
    new_order: "Reorder variants or named fields" {
        old {
            #[derive(Default)] struct T { map: Map<Key, u32>, set: BTreeSet<Key> }
            struct Key { kind: Kind, from: u32, to: u32 }
        } = {
            let kinds = [Kind::Cash, Kind::Wire(1)].into_iter().cycle();
            let keys = kinds.zip(0..1_000).map(|(kind, n)| Key { kind, from: n, to: 2_000 - n });
            T { map: keys.clone().zip(0..).collect(), set: keys.collect() }
        };
        new {
            #[derive(Default)] struct T { set: BTreeSet<Key>, map: Map<Key, u32> }
            struct Key { to: u32, kind: New, from: u32 }
            enum New { Wire(u64), Cash }
        } = {
            let kinds = [New::Cash, New::Wire(1)].into_iter().cycle();
            let keys = kinds.zip(0..1_000).map(|(kind, n)| Key { kind, from: n, to: 2_000 - n });
            T { map: keys.clone().zip(0..).collect(), set: keys.collect() }
        };
    }
    new_optional_field: "Add a named field that has `#[serde(default)]`, or is an `Option`" {
        old { #[derive(Default)] struct T { sum: u8 } } = T { sum: 1 };
        new {
            #[derive(Default)]
            struct T { #[serde(default = "seven")] fee: u8, note: Option<u8>, sum: u8 }
        } = T { fee: 7, note: None, sum: 1 };
    }
    merged_keys: "Merge two stored keys of a map with an `alias`" {
        old { #[derive(Default)] struct T { sums: Map<Tier, i64> } enum Tier { Premium, Gold } } =
            T { sums: Map::from_iter([(Tier::Gold, 5), (Tier::Premium, -70)]) };
        new {
            #[derive(Default)] struct T { sums: Map<Tier, i64> }
            enum Tier { #[serde(alias = "Gold")] Premium }
        };
        names "the same key twice";
    }
    alias: "Rename a field or a variant, with `#[serde(alias = \"old\")]`" {
        old { #[derive(Default)] struct T { kinds: BTreeSet<(Kind, u32)> } } =
            T { kinds: (0..3_000).flat_map(|n| [(Kind::Cash, n), (Kind::Wire(3), n)]).collect() };
        new {
            #[derive(Default)] struct T { #[serde(alias = "kinds")] ways: BTreeSet<(New, u32)> }
            enum New { #[serde(alias = "Cash")] Coins, #[serde(alias = "Wire")] Bank(u64) }
        } = T { ways: (0..3_000).flat_map(|n| [(New::Coins, n), (New::Bank(3), n)]).collect() };
    }
    wider: "Widen a number, or put it into an `Option`" {
        old { #[derive(Default)] struct T { sum: u8, fee: u8 } } = T { sum: 200, fee: 0 };
        new { #[derive(Default)] struct T { sum: i128, fee: Option<u8> } } =
            T { sum: 200, fee: Some(0) };
    }
    new_default: "Change the `Default` of the state" {
        old { #[derive(Default)] struct T { kind: Kind, sum: u8 } } = T { sum: 1, ..T::default() };
        new {
            #[derive(Default)] struct T { kind: New, sum: u8 }
            #[derive(Default)] enum New { Cash, #[default] Card }
        } = T { kind: New::Cash, sum: 1 };
    }
    smaller_changes: "Turn a `Vec` into a `Seq` or a `BTreeMap` into a `Map`, or give a \
        struct a `Default`" {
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
    larger_changes: "Turn a `Seq` into a `Vec` or a `Map` into a `BTreeMap`, or take the \
        `Default` from a struct" {
        old { #[derive(Default)] struct T { limits: Limits } } =
            T { limits: Limits { low: 1, high: Some(2) } };
        new {
            #[derive(Default)] struct T { limits: Whole }
            #[derive(Default)] #[repr(C)]
            struct Whole { #[serde(default)] low: u8, high: Option<u8> }
        } = T { limits: Whole { low: 1, high: Some(2) } };
        names "`low`";
    }
    unused_removed: "Remove a variant that was never stored, or a field that was always `None`" {
        old { #[derive(Default)] struct T { kind: Kind, note: Option<u8>, sum: u8 } } =
            T { sum: 1, ..T::default() };
        new {
            #[derive(Default)] struct T { kind: New, sum: u8 }
            #[derive(Default)] enum New { #[default] Cash }
        } = T { kind: New::Cash, sum: 1 };
    }
    variant_removed: "Remove or rename a variant that is stored" {
        old { #[derive(Default)] struct T { kind: Kind } } = T { kind: Kind::Wire(30) };
        new {
            #[derive(Default)] struct T { kind: New }
            #[derive(Default)] enum New { #[default] Cash, Bank(u64) }
        };
        names "`Wire`";
    }
    field_removed: "Remove or rename a field that is not `None`" {
        old { #[derive(Default)] struct T { rows: Map<u8, Limits> } } =
            T { rows: Map::from_iter([(1, Limits { low: 0, high: None })]) };
        new {
            #[derive(Default)] struct T { rows: Map<u8, New> }
            struct New { #[serde(default)] min: u8, #[serde(flatten)] rest: Rest }
            struct Rest { high: Option<u8> }
        };
        names ".low`";
    }
    new_required_field: "Add a field without a default" {
        old { #[derive(Default)] struct T { sum: u8 } } = T { sum: 1 };
        new { #[derive(Default)] struct T { sum: u8, fee: u8 } };
        names "`fee`";
    }
    other_type: "Give a field a type that its values do not fit" {
        old { #[derive(Default)] struct T { first: u8, sum: u32, last: u8 } } =
            T { first: 1, sum: 300, last: 2 };
        new { #[derive(Default)] struct T { first: u8, sum: u8, last: u8 } };
        names "`sum";
    }
    positions_named: "Turn a tuple into a struct, or a number into an enum" {
        old { #[derive(Default)] struct T { pay: (u8, u8) } } = T { pay: (1, 2) };
        new {
            #[derive(Default)] struct T { pay: Pay }
            #[derive(Default)] struct Pay { to: u8, from: u8 }
        };
        names "`pay";
    }
    list_to_set: "Turn a `Vec` into a set, unless it is sorted and has no duplicates" {
        old { #[derive(Default)] struct T { queue: Vec<u8> } } = T { queue: vec![2, 1] };
        new { #[derive(Default)] struct T { queue: BTreeSet<u8> } };
        names "`queue";
    }
    statement_edited: "Add or reorder the fields of a signed statement" {
        old { #[derive(Default)] struct T { vote: Option<Signed<Limits>> } } = T {
            vote: Some(Signed { by: NodeId(1), value: <_>::default(), signature: <_>::default() }),
        };
        new {
            #[derive(Default)] struct T { vote: Option<Signed<New>> }
            struct New { high: Option<u8>, low: u8 }
        };
        names "signature no longer holds (reading stopped at `vote";
    }
    new_meaning: "Give a value another meaning, as by swapping the numbers in a tuple" {
        old { #[derive(Default)] struct T { pay: (u8, u8) } } = T { pay: (1, 2) };
        new { #[derive(Default)] struct T { pay: (u8, u8) } } = T { pay: (1, 2) };
    }
}

#[test]
fn a_value_is_not_taken_for_a_default_that_only_looks_like_it() {
    state! {
        struct Voted { voted_for: Option<NodeId> }
        struct Renamed { vote: Option<NodeId> }
        enum Known { Wire(u64), #[serde(other)] Other }
    }
    let voted_for = Some(NodeId(0));
    assert_refused::<Renamed>(&Voted { voted_for }, "`voted_for`");
    assert_refused::<Known>(&Kind::Cash, "`Cash`");
}

/// An old leader once dropped `Some(0)`, and so acknowledged a write that a new member refused.
#[test]
fn an_old_release_reads_a_new_field_only_while_it_is_none() {
    state! {
        enum Old { Put { key: u8 } }
        enum New { Put { key: u8, if_version: Option<u64> } }
    }
    let put = |if_version| New::Put { key: 1, if_version };
    assert_eq!(read_as(&put(None)), Ok(Old::Put { key: 1 }));
    assert_refused::<Old>(&put(Some(0)), "`Put.if_version`");

    let mut batch = vec![put(None); 10_000];
    assert_eq!(read_as(&batch), Ok(vec![Old::Put { key: 1 }; 10_000]));
    batch.push(put(Some(0)));
    assert_refused::<Vec<Old>>(&batch, "`#10000.Put.if_version`");
}

#[test]
fn an_alias_hides_no_loss() {
    state! {
        struct Old { first: Vec<u8>, second: Vec<u8> }
        struct New {
            #[serde(alias = "second")] list: Vec<u8>,
            #[serde(alias = "first")] set: BTreeSet<u8>,
            #[serde(default)] fee: u8,
        }
    }
    let old = |first: &[u8]| Old {
        first: first.into(),
        second: vec![3, 3],
    };
    let new = New {
        list: vec![3, 3],
        set: [1, 2].into(),
        fee: 0,
    };
    assert_eq!(read_as(&old(&[1, 2])), Ok(new));
    assert_refused::<New>(&old(&[1, 1]), "no place");
    assert_refused::<New>(&old(&[2, 1]), "moves");
}

/// An alias is no licence for two keys to become one.
#[test]
fn variants_may_merge_unless_a_collection_loses_one() {
    state! {
        enum Old { Coins, Notes }
        enum New { #[serde(alias = "Coins")] Notes }
    }
    let both = [Old::Coins, Old::Notes];
    assert_eq!(read_as(&both), Ok([New::Notes, New::Notes]));
    let table: BTreeMap<_, _> = both.iter().cloned().zip([1, 1]).collect();
    assert_refused::<BTreeMap<New, u8>>(&table, "no place");
    assert_refused::<BTreeSet<New>>(&BTreeSet::from(both), "no place");
}

#[test]
fn a_signature_takes_one_byte_for_each_of_its_own() {
    let signature = Signature(vec![0xff; 64]);
    assert_eq!(encode(&signature).unwrap().len(), 2 + 64);
}
