//! Long random histories of transactions, under tiny limits.
//!
//! The worlds and `inputs/keyspace.rs` compare histories with the specification. These tests need
//! none: they compare keyspaces that must behave alike, or check a documented bound.

use quorate_protocols::values::bytes::Bytes;
use quorate_protocols::values::keyspace::{Keyspace, Limits, Packing, Usage};
use quorate_protocols::values::kv::{Operation, Reply};
use quorate_protocols::values::transaction::{
    Abort, Action, Batch, Condition, Expiry, Step, Transaction, Verdict,
};

use crate::prelude::*;

/// The last two begin with the byte that marks the keyspace's own rows.
const KEYS: [&[u8]; 7] = [
    b"",
    b"a",
    b"b",
    b"c",
    b"a key that is longer than the overhead of its row",
    b"\xff\x01a",
    b"\xff\xff",
];

const TINY: Limits = Limits {
    expired_max: 1,
    watches_max: 5,
    packing: Packing {
        entries_min: 1,
        page_bytes_max: 48,
    },
    ..Limits::DEPLOYED
};

fn value() -> impl Strategy<Value = Bytes> {
    let lengths = prop::sample::select(&[0, 1, 2, 30, 256][..]);
    lengths.prop_map(|length| "9".repeat(length).into())
}

fn expiry() -> impl Strategy<Value = Expiry> {
    any_of! { Expiry::Never, Expiry::Keep, Expiry::In(1..9_u64), Expiry::At(0..40_u64) }
}

fn step() -> impl Strategy<Value = Step> {
    let condition = || any_of! { 3 => Condition::Always, Condition::Absent, Condition::Present };
    let action = any_of! {
        12 => Action::Set { value, condition, expiry },
        3 => Action::Expire(condition(), expiry()),
        2 => Action::Delete(condition()),
        2 => Action::Increment(Just(i64::MIN)),
        2 => Action::Append(value()),
        6 => Action::Watch,
        2 => Action::Unchanged(1..9_i64),
        2 => Action::SetQuota(0..900_u64),
        2 => Action::Get,
        Action::TimeToLive,
        Action::Count,
        Action::Flush,
    };
    (
        prop::sample::select(&KEYS[..]).prop_map(Bytes::from),
        action,
    )
}

/// The transactions of some batches. Time advances by two milliseconds with each batch.
fn history() -> impl Strategy<Value = Vec<(u64, Vec<Transaction>)>> {
    let transaction = prop_oneof![vec(step(), 1), vec(step(), 2..5)].prop_map(Transaction::from);
    vec(vec(transaction, 0..5), 25).prop_map(|batches| (0..).step_by(2).zip(batches).collect())
}

fn run(
    keyspace: &mut Keyspace,
    limits: &Limits,
    now: u64,
    transactions: &[Transaction],
) -> Vec<Verdict> {
    let batch = Batch {
        is_logged: true,
        ..Batch::new(now, transactions.into())
    };
    let Reply::Batch(verdicts) = keyspace.execute_within(&Operation::Batch(batch), limits) else {
        panic!("no verdicts")
    };
    verdicts.to_vec()
}

/// Under a tight quota, a verdict may depend on the expired keys that have not been removed yet.
fn keeps_quota(steps: &Transaction) -> bool {
    !steps
        .iter()
        .any(|(_, it)| matches!(it, Action::SetQuota(_)))
}

/// All that clients can learn about the keys.
fn contents(keyspace: &Keyspace) -> impl PartialEq + std::fmt::Debug + use<> {
    let entries: Vec<_> = keyspace.entries(&Bytes::default()).collect();
    let keys = KEYS.map(Bytes::from);
    let by_key = keys.map(|key| (keyspace.get(&key), keyspace.deadline(&key)));
    let replies = ["a", "b", "c"].map(|key| keyspace.read(&Operation::Get { key: key.into() }));
    (entries, by_key, replies, keyspace.count())
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(40))]

    #[test]
    fn neither_packing_nor_a_restart_changes_a_reply(history in history()) {
        let unpacked = Limits {
            packing: Packing { entries_min: usize::MAX, ..TINY.packing },
            ..TINY
        };
        let mut plain = Keyspace::default();
        let mut packed = Keyspace::default();
        for (now, batch) in history {
            let verdicts = run(&mut plain, &unpacked, now, &batch);
            prop_assert_eq!(run(&mut packed, &TINY, now, &batch), verdicts);
            let mut restored = Keyspace::default();
            for (name, content) in packed.rows() {
                restored.restore_row(name, Some(content.clone()));
            }
            packed = restored;
            prop_assert_eq!(contents(&packed), contents(&plain));
            prop_assert_eq!(packed.usage(), plain.usage());
        }
    }

    /// Which transactions share a batch is an accident of their timing.
    #[test]
    fn a_transaction_is_all_or_nothing_within_the_quota_in_any_batch(history in history()) {
        let limits = Limits::DEPLOYED;
        let mut batched = Keyspace::default();
        let mut single = Keyspace::default();
        for (now, batch) in history {
            let verdicts = run(&mut batched, &limits, now, &batch);
            run(&mut single, &limits, now, &[]);
            for (steps, verdict) in batch.iter().zip(verdicts) {
                let before = single.clone();
                let alone = run(&mut single, &limits, now, std::slice::from_ref(steps));
                prop_assert!(verdict.is_ok() || single == before);
                prop_assert_eq!(alone, [verdict]);
                let stores = steps.iter().any(|(_, action)| {
                    matches!(action, Action::Set { .. } | Action::Increment(_) | Action::Append(_))
                });
                let allowed = before.quota().max(before.usage().data_bytes);
                prop_assert!(!stores || single.usage().data_bytes <= allowed);
            }
        }
    }

    #[test]
    fn a_key_that_has_kept_its_stamp_is_unchanged(history in history()) {
        let mut keyspace = Keyspace::default();
        let keys = KEYS.map(Bytes::from);
        for (now, batch) in history {
            let before = keyspace.clone();
            run(&mut keyspace, &Limits { expired_max: usize::MAX, ..TINY }, now, &batch);
            let watched = || keys.iter().filter(|key| keyspace.stamp(key).is_some());
            for key in watched().filter(|key| keyspace.stamp(key) == before.stamp(key)) {
                prop_assert_eq!(keyspace.get(key), before.get(key));
                prop_assert_eq!(keyspace.deadline(key), before.deadline(key));
            }
            prop_assert_eq!(keyspace.watches(), watched().count());
            prop_assert!(keyspace.watches() as u64 <= TINY.watches_max);
        }
    }

    #[test]
    fn a_verdict_without_a_trusted_time_is_right_at_any_time(history in history()) {
        let mut keyspace = Keyspace::default();
        for (now, mut batch) in history {
            batch.retain(keeps_quota);
            for steps in batch.chunks(1) {
                let untrusted = Batch {
                    is_time_trusted: false,
                    is_logged: true,
                    ..Batch::new(now, steps.into())
                };
                let reply = keyspace.read(&Operation::Batch(untrusted));
                let much_later = run(&mut keyspace.clone(), &Limits::DEPLOYED, 1000, steps);
                let verdicts = [much_later, vec![Err(Abort::NoTime)]];
                prop_assert!(verdicts.map(|it| Reply::Batch(it.into())).contains(&reply));
                run(&mut keyspace, &Limits::DEPLOYED, now, steps);
            }
        }
    }

    /// One keyspace removes expired keys at once, and the other one at a time.
    #[test]
    fn expired_keys_are_invisible_at_once_and_chores_free_them(history in history()) {
        let at_once = Limits { expired_max: usize::MAX, ..TINY };
        let mut eager = Keyspace::default();
        let mut lazy = Keyspace::default();
        for (now, mut batch) in history {
            batch.retain(keeps_quota);
            let verdicts = run(&mut eager, &at_once, now, &batch);
            prop_assert_eq!(run(&mut lazy, &TINY, now, &batch), verdicts);
            prop_assert_eq!(contents(&lazy), contents(&eager));

            // From here on no client calls. The leader's clock is later or not trusted, or its
            // settings have another quota.
            for (clock, quota) in [(now + 5, lazy.quota()), (0, lazy.quota()), (now, 1 << 20)] {
                let idle = after_chores(lazy.clone(), clock, quota);
                prop_assert_eq!(idle.quota(), quota);
                let mut live_bytes = 0;
                for (key, value) in idle.entries(&Bytes::default()) {
                    let deadline = idle.deadline(&key);
                    prop_assert!(deadline.is_none_or(|deadline| clock <= deadline));
                    live_bytes += Usage::of_key(&key, &value, deadline.is_some());
                }
                prop_assert_eq!(idle.usage().data_bytes, live_bytes);
            }
        }
    }
}

fn after_chores(mut keyspace: Keyspace, now: u64, quota: u64) -> Keyspace {
    for _ in 0..KEYS.len() + 2 {
        let Some(chore) = keyspace.chore(now, quota) else {
            return keyspace;
        };
        run(&mut keyspace, &TINY, now, &[[chore].into()]);
    }
    panic!("the chores never end")
}
