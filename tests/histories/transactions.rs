//! Isolation levels against the oracle of `executions`, and the laws that their verdicts obey.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

use fastrand::Rng;
use quorate_check_history::isolation::Isolation::*;
use quorate_check_history::isolation::*;
use quorate_histories::{Limit, Limits, Verdict};

use crate::executions::Oracle;
use crate::generate::{Database, Size, execute, transactions, written};

/// The levels of the stores that `generate::transactions` simulates.
const STORES: [Isolation; 4] = [ReadCommitted, Snapshot, Serializable, StrictSerializable];

/// The weakest level that forbids the anomaly of each name.
const NAMES: &[(&str, Isolation)] = &[
    ("garbage-read", ReadUncommitted),
    ("duplicate-elements", ReadUncommitted),
    ("reordered-appends", ReadUncommitted),
    ("internal", ReadUncommitted),
    ("incompatible-order", ReadUncommitted),
    ("G0", ReadUncommitted),
    ("G1a", ReadCommitted),
    ("G1b", ReadCommitted),
    ("G1c", ReadCommitted),
    ("G0-process", StrongSessionReadCommitted),
    ("G1c-process", StrongSessionReadCommitted),
    ("non-repeatable-read", ReadAtomic),
    ("fractured-read", ReadAtomic),
    ("fractured-read-process", StrongSessionReadAtomic),
    ("stale-session-read", StrongSessionReadAtomic),
    ("causality-violation", Causal),
    ("lost-update", Snapshot),
    ("G-single", Snapshot),
    ("G-nonadjacent", Snapshot),
    ("G-single-process", StrongSessionSnapshot),
    ("G-nonadjacent-process", StrongSessionSnapshot),
    ("G2-item", RepeatableRead),
    ("G2-item-process", StrongSessionSerializable),
    ("G0-realtime", StrongSnapshot),
    ("G1c-realtime", StrongSnapshot),
    ("G-single-realtime", StrongSnapshot),
    ("G-nonadjacent-realtime", StrongSnapshot),
    ("G2-item-realtime", StrictSerializable),
];

/// True if the edges form a cycle, and the two transactions of each edge have the reads, writes,
/// session or times that its kind of dependency requires.
fn is_cycle(oracle: &Oracle<'_>, edges: &[Dependency]) -> bool {
    let accesses = |at: usize| &oracle.all[at].accesses;
    let writes = |at: usize, key| written(accesses(at)).any(|own| own == key);
    let results = |at: usize, key: usize| {
        accesses(at).iter().filter_map(move |access| match access {
            Access::Read(own, values) if *own == key => Some(values),
            Access::Read(..) | Access::Append(..) | Access::Write(..) => None,
        })
    };
    let is_true = |&Dependency { from, to, kind, .. }: &Dependency| match kind {
        DependencyKind::WriteWrite(key) => writes(from, key) && writes(to, key),
        DependencyKind::WriteRead(key) => results(to, key).flatten().any(|&value| {
            let is_write = |access: &Access| {
                [Access::Append(key, value), Access::Write(key, value)].contains(access)
            };
            accesses(from).iter().any(is_write)
        }),
        DependencyKind::ReadWrite(key) => results(from, key).count() > 0 && writes(to, key),
        DependencyKind::Session => oracle.in_session(from, to),
        DependencyKind::RealTime => oracle.in_real_time(from, to),
    };
    let mut pairs = edges.iter().zip(edges.iter().cycle().skip(1));
    edges.len() > 1 && pairs.all(|(edge, next)| edge.to == next.from && is_true(edge))
}

/// Picks a random step, and corrupts its result if it is a read. A read of a register gets any
/// value that was written to the key, or none. A read of a list is shuffled, extended or truncated.
fn disturb(rng: &mut Rng, all: &mut [Transaction], has_lists: bool) {
    let mut values: BTreeMap<usize, Vec<usize>> = BTreeMap::new();
    for access in all.iter().flat_map(|one| &one.accesses) {
        if let Access::Append(key, value) | Access::Write(key, value) = *access {
            values.entry(key).or_default().push(value);
        }
    }
    let accesses = &mut all[rng.usize(..all.len())].accesses;
    if let Some(Access::Read(key, read)) = rng.choice(accesses) {
        let any = rng.choice(values.remove(key).unwrap_or(vec![999]));
        match rng.usize(..4) {
            _ if !has_lists => *read = any.filter(|_| rng.u8(..4) > 0).into_iter().collect(),
            0 => rng.shuffle(read),
            1 => read.extend(any),
            _ => read.truncate(rng.usize(..=read.len())),
        }
    }
}

/// The history of a store in which each transaction sees some of the earlier ones, and the order of
/// commits has little to do with sessions or time. Such histories tend to meet some levels and
/// violate others, so they tell the levels apart.
fn loose(rng: &mut Rng, has_lists: bool) -> Vec<Transaction> {
    let write = if has_lists {
        Access::Append
    } else {
        Access::Write
    };
    let keys = rng.usize(2..4);
    let mut all: Vec<Transaction> = Vec::new();
    for number in 0..rng.usize(3..7) {
        let mut accesses: Vec<Access> = (0..rng.usize(1..4))
            .map(|step| match rng.usize(..keys) {
                key if rng.bool() => Access::Read(key, Vec::new()),
                key => write(key, 4 * number + step),
            })
            .collect();
        let mut state = Database::new();
        for key in 0..keys {
            let seen = if rng.bool() {
                number
            } else {
                rng.usize(..=number)
            };
            let mut older = Database::new();
            all[..seen]
                .iter()
                .for_each(|one| drop(execute(&mut older, &one.accesses)));
            state.extend(older.remove_entry(&key));
        }
        accesses = execute(&mut state, &accesses);
        let client = Some(rng.usize(..4)).filter(|&client| client > 0);
        all.push(Transaction {
            accesses,
            client,
            called_at: 0,
            outcome: Outcome::Unknown,
        });
    }
    let other = rng.usize(..all.len());
    all.swap(other, other.saturating_sub(rng.usize(..3)));
    // Times are coarse, so that calls and returns often coincide.
    let mut free_at = [0; 4];
    for one in &mut all {
        let free_at = &mut free_at[one.client.unwrap_or(0)];
        one.called_at = *free_at + rng.usize(..3);
        *free_at = one.called_at + rng.usize(..4);
        if rng.usize(..12) > 0 {
            one.outcome = Outcome::Committed(*free_at);
        }
    }
    all
}

/// A cycle of transactions, in which each precedes the next by a random kind of dependency. The
/// simulated stores produce long cycles too rarely to cover every class of cycle.
fn ring(rng: &mut Rng, has_lists: bool) -> Vec<Transaction> {
    let write = if has_lists {
        Access::Append
    } else {
        Access::Write
    };
    let length = rng.usize(2..6);
    let concurrent = |client| Transaction {
        accesses: Vec::new(),
        client: Some(client),
        called_at: 0,
        outcome: Outcome::Committed(99),
    };
    // An extra transaction, outside the cycle, has the reads that reveal the order of writes.
    let mut all: Vec<Transaction> = (0..=length).map(concurrent).collect();
    for key in 0..length {
        let from = key;
        let to = (key + 1) % length;
        match rng.usize(..if to == 0 { 5 } else { 7 }) {
            0 | 1 => {
                all[from].accesses.push(Access::Read(key, Vec::new()));
                all[to].accesses.push(write(key, 1));
            }
            2 => {
                all[from].accesses.push(write(key, 1));
                all[to].accesses.push(Access::Read(key, vec![1]));
            }
            3 | 4 => {
                all[from].accesses.push(write(key, 1));
                all[to].accesses.push(write(key, 3));
                all[length].accesses.push(Access::Read(
                    key,
                    if has_lists { vec![1, 3] } else { vec![3] },
                ));
            }
            kind => {
                all[from].outcome = Outcome::Committed(all[from].called_at + 1);
                all[to].called_at = all[from].called_at + 2;
                if kind == 5 {
                    all[to].client = all[from].client;
                }
                // A fractured read, in which only the session or time orders the two writes.
                if !has_lists && length == 5 && key == 0 {
                    all[from].accesses.push(write(key, 1));
                    all[to].accesses.extend([write(key, 3), write(length, 3)]);
                    let reads = [Access::Read(key, vec![1]), Access::Read(length, vec![3])];
                    all[length].accesses.extend(reads);
                }
            }
        }
    }
    all
}

/// A small history, and the content of its keys before the first write.
fn small(rng: &mut Rng, repeats_values: bool) -> (Vec<Transaction>, Vec<usize>) {
    let has_lists = rng.bool();
    let mut all = if rng.usize(..3) == 0 {
        ring(rng, has_lists)
    } else if rng.bool() {
        loose(rng, has_lists)
    } else {
        let size = Size {
            operations: rng.usize(2..7),
            clients: rng.usize(1..5),
            unknown_percent: 10,
        };
        let keys = rng.usize(1..5);
        let store = STORES[rng.usize(..4)];
        transactions(rng, size, keys, has_lists, store)
    };
    (0..rng.usize(..4)).for_each(|_| disturb(rng, &mut all, has_lists));
    if rng.usize(..10) == 0 {
        let at = rng.usize(..all.len());
        all[at].outcome = Outcome::Aborted;
    }
    let modulus = if repeats_values {
        rng.usize(2..6)
    } else {
        1000
    };
    let initial = if rng.usize(..4) == 0 {
        vec![500 % modulus]
    } else {
        Vec::new()
    };
    for access in all.iter_mut().flat_map(|one| &mut one.accesses) {
        match access {
            Access::Append(_, value) | Access::Write(_, value) => *value %= modulus,
            Access::Read(_, values) => {
                values.iter_mut().for_each(|value| *value %= modulus);
                if (has_lists || values.is_empty()) && rng.usize(..50) > 0 {
                    values.splice(..0, initial.clone());
                }
            }
        }
    }
    (all, initial)
}

/// Asserts that the name, level and cycles of each reported anomaly agree with the oracle.
/// `holding` has the levels that the oracle found to hold.
fn assert_names_agree(
    report: &Report,
    oracle: &Oracle<'_>,
    holding: &BTreeSet<Isolation>,
    context: &dyn Display,
) {
    assert_eq!(
        report.anomalies.is_empty(),
        holding.contains(&oracle.level),
        "{context}"
    );
    assert!(
        report.anomalies.is_sorted_by_key(|anomaly| anomaly.level),
        "{context}"
    );
    for anomaly in &report.anomalies {
        assert!(
            oracle.level.implies(anomaly.level) && !holding.contains(&anomaly.level),
            "{context}"
        );
        assert!(
            anomaly.cycles.iter().all(|cycle| is_cycle(oracle, cycle)),
            "{context}"
        );
        if let Some((name, level)) = NAMES.iter().find(|(name, _)| *name == anomaly.name()) {
            // These anomalies normally refute read uncommitted. But that level may still hold if
            // the read is explained by appends that may have been rolled back.
            let may_be_dirty = ["incompatible-order", "reordered-appends", "internal"]
                .contains(name)
                && anomaly.level == ReadCommitted
                && oracle
                    .all
                    .iter()
                    .any(|one| !matches!(one.outcome, Outcome::Committed(_)));
            assert!(oracle.level.implies(*level), "{name} is allowed: {context}");
            assert!(
                may_be_dirty || !holding.contains(level),
                "{name} at a level that holds: {context}"
            );
        } else {
            assert_eq!(anomaly.kind, AnomalyKind::NoPossibleWriter);
        }
    }
}

/// Compares all levels with the oracle on many histories. Returns the names of the anomalies.
fn compare(count: u64, repeats_values: bool) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    let mut separated = BTreeSet::new();
    let mut valid = BTreeMap::<Isolation, u64>::new();
    let seeds = crate::seeds(count);
    for seed in seeds.clone() {
        let (all, initial) = small(&mut Rng::with_seed(seed), repeats_values);
        let mut history = History::starting_with(initial.clone());
        all.iter().for_each(|one| history.push(one).unwrap());
        let oracle = |level| Oracle {
            all: &all,
            initial: &initial,
            level,
        };
        let holding: BTreeSet<_> = Isolation::ALL
            .into_iter()
            .filter(|&level| oracle(level).holds())
            .collect();
        let verdict = |level| {
            if holding.contains(&level) {
                Verdict::Valid
            } else {
                Verdict::Invalid
            }
        };
        for level in Isolation::ALL {
            let report = check_history(&history, level, Limits::default());
            let context = format_args!(
                "seed {seed}, {level:?}, {holding:?}: {report:?} of {all:?} from {initial:?}"
            );
            assert_eq!(report.verdict, verdict(level), "{context}");
            assert!(
                report
                    .levels
                    .iter()
                    .all(|(&level, &found)| found == verdict(level)),
                "{context}"
            );
            assert!(
                report.verdict != Verdict::Valid || oracle(level).accepts(&report.order),
                "{context}"
            );
            assert_names_agree(&report, &oracle(level), &holding, &context);
            names.extend(report.anomalies.iter().map(Anomaly::name));
            *valid.entry(level).or_default() += u64::from(holding.contains(&level));
            separated.extend(
                holding
                    .iter()
                    .filter(|_| !holding.contains(&level))
                    .map(|&holds| (holds, level)),
            );
        }
    }
    for level in Isolation::ALL {
        assert!(
            (5..95).contains(&(100 * valid[&level] / seeds.end)),
            "{valid:?}"
        );
        // One level implies another exactly if no history meets the first and fails the second.
        for other in Isolation::ALL {
            assert_eq!(
                level.implies(other),
                !separated.contains(&(level, other)),
                "{level:?}, {other:?}"
            );
        }
    }
    names
}

#[test]
fn all_levels_agree_with_brute_force() {
    let names = compare(3000, false);
    let missing: Vec<_> = NAMES
        .iter()
        .filter(|(name, _)| !names.contains(*name))
        .collect();
    assert!(missing.is_empty(), "{missing:?}");
}

#[test]
fn all_levels_agree_with_brute_force_if_values_repeat() {
    assert!(compare(2000, true).contains("no-possible-writer"));
}

#[test]
fn a_limit_gives_unknown_and_never_a_verdict() {
    let size = Size {
        operations: 3000,
        clients: 10,
        unknown_percent: 2,
    };
    let all = transactions(&mut Rng::with_seed(1), size, 10, true, Snapshot);
    let memory = Limits {
        memory_bytes: 100_000,
        ..Limits::default()
    };
    let time = Limits {
        time: Some(std::time::Duration::ZERO),
        ..Limits::default()
    };
    for (limits, limit) in [(memory, Limit::Memory), (time, Limit::Time)] {
        for level in Isolation::ALL {
            assert_eq!(
                check(&all, level, limits).unwrap().verdict,
                Verdict::Unknown(limit)
            );
        }
    }
}

/// Without times, the search has to guess the order of writes and to take guesses back.
#[test]
fn shuffled_histories_without_times_are_valid() {
    for seed in crate::seeds(300) {
        let rng = &mut Rng::with_seed(seed);
        let level = STORES[rng.usize(1..3)];
        let keys = rng.usize(2..8);
        let size = Size {
            operations: 60,
            clients: 5,
            unknown_percent: 0,
        };
        let mut all = transactions(rng, size, keys, false, level);
        all.retain(|one| one.outcome != Outcome::Aborted);
        for one in &mut all {
            one.client = None;
            one.called_at = 0;
            one.outcome = Outcome::Committed(0);
        }
        rng.shuffle(&mut all);
        let report = check(&all, level, Limits::default()).unwrap();
        let oracle = Oracle {
            all: &all,
            initial: &[],
            level,
        };
        assert!(oracle.accepts(&report.order), "seed {seed}: {report:?}");
    }
}

#[test]
fn the_shortest_of_several_cycles_is_reported() {
    let ring = |first: usize, length: usize| {
        (0..length).map(move |at| Transaction {
            accesses: vec![
                Access::Read(first + at, Vec::new()),
                Access::Append(first + (at + 1) % length, 1),
            ],
            client: None,
            called_at: 0,
            outcome: Outcome::Committed(1),
        })
    };
    let all: Vec<_> = ring(0, 9).chain(ring(9, 6)).chain(ring(15, 7)).collect();
    let report = check(&all, Serializable, Limits::default()).unwrap();
    assert_eq!(report.anomalies[0].transactions, [9, 14, 13, 12, 11, 10]);
    assert_eq!(
        check(&all, Snapshot, Limits::default()).unwrap().verdict,
        Verdict::Valid
    );
}

#[test]
fn long_histories_meet_the_level_of_their_database_and_no_higher() {
    for has_lists in [false, true] {
        for (strength, level) in STORES.into_iter().enumerate() {
            let size = Size {
                operations: 3000,
                clients: 10,
                unknown_percent: 2,
            };
            let all = transactions(&mut Rng::with_seed(1), size, 10, has_lists, level);
            let verdicts = STORES.map(|level| {
                check(&all, level, Limits::default()).unwrap().verdict == Verdict::Valid
            });
            assert_eq!(
                verdicts,
                [0, 1, 2, 3].map(|asked| asked <= strength),
                "{level:?}"
            );
        }
    }
}

/// Published histories list one session after the other, so their times mislead.
#[test]
fn sessions_guide_the_search_where_times_do_not() {
    let mut all = transactions(
        &mut Rng::with_seed(1),
        Size {
            operations: 5000,
            clients: 10,
            unknown_percent: 0,
        },
        10,
        false,
        StrictSerializable,
    );
    all.sort_by_key(|one| one.client);
    for (time, one) in all.iter_mut().enumerate() {
        one.called_at = 2 * time;
        one.outcome = Outcome::Committed(2 * time + 1);
    }
    let report = check(&all, Snapshot, Limits::default()).unwrap();
    assert_eq!(report.strongest_levels(), [StrongSessionSerializable]);
}

/// The blind-write workload of the checker Cobra: each transaction only reads or only writes, so
/// few reads reveal the order of two writes. The test requests only read committed, so the check
/// must prove serializability within the bounded work that it spends on the other levels.
#[test]
fn blind_writes_without_times_take_little_work() {
    let rng = &mut Rng::with_seed(1);
    let mut state = vec![Vec::new(); 1000];
    let mut all = Vec::new();
    for index in 0..5000_usize {
        let is_reader = rng.bool();
        let access = |step: usize| {
            let key = rng.usize(..state.len());
            if is_reader {
                return Access::Read(key, state[key].clone());
            }
            state[key] = vec![8 * index + step];
            Access::Write(key, 8 * index + step)
        };
        all.push(Transaction {
            accesses: (0..8).map(access).collect(),
            client: Some(rng.usize(..24)),
            called_at: 0,
            outcome: Outcome::Committed(0),
        });
    }
    all.sort_by_key(|one| one.client);
    for (time, one) in all.iter_mut().enumerate() {
        one.called_at = 2 * time;
        one.outcome = Outcome::Committed(2 * time + 1);
    }
    let report = check(&all, ReadCommitted, Limits::default()).unwrap();
    assert_eq!(report.strongest_levels(), [StrongSessionSerializable]);
}

#[test]
fn the_writers_of_five_values_are_found_in_longer_histories() {
    for seed in crate::seeds(10) {
        let level = StrictSerializable;
        let mut all = transactions(
            &mut Rng::with_seed(seed),
            Size {
                operations: 60,
                clients: 3,
                unknown_percent: 0,
            },
            10,
            seed % 2 == 0,
            level,
        );
        for access in all.iter_mut().flat_map(|one| &mut one.accesses) {
            match access {
                Access::Append(_, value) | Access::Write(_, value) => *value %= 5,
                Access::Read(_, values) => values.iter_mut().for_each(|value| *value %= 5),
            }
        }
        let report = check(&all, level, Limits::default()).unwrap();
        let oracle = Oracle {
            all: &all,
            initial: &[],
            level,
        };
        assert!(oracle.accepts(&report.order), "seed {seed}: {report:?}");
    }
}
