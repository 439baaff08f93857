//! Keys of a `Map` that an alias renames, which is harmless, or merges, which is refused.

use std::collections::{BTreeMap, BTreeSet};

use quorate_journal::{Problem, Start};
use quorate_machine::{Durable, Map, Seq, state};

use crate::disk::Disk;

state! {
    #[derive(Copy)] enum Old { Basic, Gold, Premium }
    #[derive(Copy)] enum New { Basic, #[serde(alias = "Gold")] Premium }
    #[derive(Default)] struct Before { sums: Map<Old, i64> }
    #[derive(Default)] struct After { sums: Map<New, i64> }
}

/// Starts a release, makes a commit for each edit, and returns the last state.
fn run<D: Durable>(disk: &Disk, edits: &[&dyn Fn(&mut D)]) -> D {
    let start = if disk.names().is_empty() {
        Start::Bootstrap
    } else {
        Start::Recover
    };
    let (mut journal, mut state) = disk.open::<D>(start).unwrap();
    for edit in edits {
        let old = state.clone();
        edit(&mut state);
        journal.commit(&state.changes_since(&old), &state).unwrap();
    }
    state
}

fn written<D: Durable>(edit: impl Fn(&mut D)) -> Disk {
    let disk = Disk::default();
    run(&disk, &[&edit]);
    disk
}

fn assert_refused<D: Durable>(disk: &Disk) {
    let error = disk.refusal::<D>();
    assert!(matches!(error.problem, Problem::Undecodable(_)), "{error}");
}

/// Tries each series of four insertions and removals of the two keys.
#[test]
fn merged_keys_are_refused_and_never_give_another_value() {
    for series in 0..256_u32 {
        let disk = Disk::default();
        let mut old = Before::default();
        let mut had_both = false;
        for step in 0..4 {
            let bits = series >> (2 * step);
            let key = [Old::Gold, Old::Premium][usize::from(bits & 1 == 1)];
            let edit = |state: &mut Before| match bits & 2 {
                0 => _ = state.sums.insert(key, step),
                _ => _ = state.sums.remove(&key),
            };
            old = run(&disk, &[&edit]);
            had_both |= old.sums.len() == 2;
        }
        match disk.open::<After>(Start::Recover) {
            Ok((_, new)) => assert!(new.sums.values().eq(old.sums.values()), "{series}"),
            // The removal of `Premium` could also be that of `Gold`, by a release that renamed it.
            Err(error) => {
                assert!(had_both && old.sums.contains_key(&Old::Gold), "{error}");
                assert!(error.to_string().contains("`sums.Premium`"), "{error}");
            }
        }
    }
}

#[test]
fn a_renamed_key_is_updated_and_removed_by_the_next_release() {
    let both = [(Old::Basic, 1), (Old::Gold, 5)];
    let disk = written(|state: &mut Before| state.sums.extend(both));
    let added = |state: &mut After| *state.sums.entry_or_default(New::Premium) += 2;
    for sum in [7, 9] {
        run(&disk, &[&added]);
        let expected = Map::from_iter([(New::Basic, 1), (New::Premium, sum)]);
        assert_eq!(run::<After>(&disk, &[]).sums, expected);
    }
    run::<After>(&disk, &[&|state| _ = state.sums.remove(&New::Premium)]);
    assert_eq!(run::<After>(&disk, &[]).sums.len(), 1);
}

#[test]
fn keys_are_merged_only_within_one_map() {
    state! {
        #[derive(Default)] struct First { one: Before, other: Before }
        #[derive(Default)] struct Second { one: After, #[serde(alias = "other")] two: After }
    }
    let disk = written(|state: &mut First| {
        state.one.sums.insert(Old::Premium, 1);
        state.other.sums.insert(Old::Gold, 2);
    });
    assert_eq!(run::<Second>(&disk, &[]).two.sums.len(), 1);
    run::<First>(
        &disk,
        &[&|state| _ = state.other.sums.insert(Old::Premium, 3)],
    );
    assert_refused::<Second>(&disk);
}

#[test]
fn merges_are_refused_in_compound_keys_inner_maps_and_sets() {
    let tiers = [Old::Gold, Old::Premium];
    let disk = written(|map: &mut Map<(u32, Old), ()>| {
        map.extend((0..1_000).map(|id| ((id, tiers[id as usize % 2]), ())));
    });
    assert_eq!(run::<Map<(u32, New), ()>>(&disk, &[]).len(), 1_000);
    run::<Map<(u32, Old), ()>>(&disk, &[&|map| _ = map.insert((501, Old::Gold), ())]);
    assert_refused::<Map<(u32, New), ()>>(&disk);

    assert_refused::<Map<u8, Map<New, u8>>>(&written(|map: &mut Map<u8, Map<Old, u8>>| {
        map.insert(1, tiers.into_iter().zip(0..).collect());
    }));
    assert_refused::<BTreeSet<New>>(&written(|set: &mut BTreeSet<Old>| set.extend(tiers)));
}

#[test]
fn a_key_from_a_default_or_a_btree_map_counts_too() {
    state! {
        struct Preset { sums: Map<Old, i64> }
        #[derive(Default)] struct Plain { sums: BTreeMap<Old, i64> }
    }
    impl Default for Preset {
        fn default() -> Self {
            let sums = Map::from_iter([(Old::Gold, 5)]);
            Self { sums }
        }
    }
    let disk = written(|state: &mut Preset| _ = state.sums.insert(Old::Premium, -70));
    assert_refused::<After>(&disk);

    let disk = written(|state: &mut Plain| state.sums = [(Old::Premium, 1)].into());
    run::<Plain>(&disk, &[&|state| state.sums = [(Old::Gold, 5)].into()]);
    assert_eq!(run::<After>(&disk, &[]).sums.get(&New::Premium), Some(&5));
    run::<Before>(&disk, &[&|state| _ = state.sums.insert(Old::Premium, -70)]);
    assert_refused::<After>(&disk);
}

#[test]
fn a_log_of_insertions_is_no_map() {
    state! {
        enum First { Insert(Old, u8) }
        enum Second { Insert(New, u8) }
    }
    let commands = [First::Insert(Old::Gold, 1), First::Insert(Old::Premium, 2)];
    let disk = written(|log: &mut Seq<First>| log.extend(commands.clone()));
    assert_eq!(run::<Seq<Second>>(&disk, &[]).len(), 2);
}
