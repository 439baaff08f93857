//! Long random histories of the keyspace, which are compared with its specification.
//!
//! The keyspace is no machine, so it has no simulation of its own. And its worlds execute only a
//! few commands, even when they are enlarged.

use quorate_models::keyspace::Specification;
use quorate_protocols::values::bytes::Bytes;
use quorate_protocols::values::keyspace::{Keyspace, Limits, Packing};
use quorate_protocols::values::kv::{Operation, Presence};
use quorate_protocols::values::transaction::{Action, Batch, Condition, Expiry, Transaction};
use quorate_simulation::Rng;

use super::limit::{Limit, limits};
use super::{assert_met, kinds};

const SEEDS: u64 = 200;
const OPERATIONS_PER_RUN: u64 = 100;

/// The last key begins with the byte that marks the keyspace's own rows.
const KEYS: [&[u8]; 6] = [b"", b"a", b"b", b"c", b"a longer key", b"\xff\x01a"];

fn any_limits(rng: &mut Rng) -> Limits {
    let limits = Limits {
        expired_max: rng.any_of(&[1, 2, 9]),
        watches_max: rng.any_of(&[2, 9]),
        watch_bytes_max: rng.any_of(&[120, 1_000]),
        value_bytes_max: rng.any_of(&[31, 200]),
        packing: Packing {
            entries_min: rng.any_of(&[1, 4]),
            page_bytes_max: 48,
        },
        ..Limits::DEPLOYED
    };
    if !rng.one_in(3) {
        return limits;
    }
    Limits {
        // The keyspace assumes that a lone write fits a transaction, and does not roll one back. A
        // flush costs 16 for each watch.
        watches_max: 2,
        transaction_cost_max: rng.any_of(&[50, 90]),
        batch_cost_max: rng.any_of(&[15, 40]),
        ..limits
    }
}

fn any_value(rng: &mut Rng) -> String {
    "9".repeat(rng.any_of(&[0, 1, 1, 2, 30, 70]))
}

fn any_condition(rng: &mut Rng) -> Condition {
    let others = [
        Condition::Absent,
        Condition::Present,
        Condition::Equals(any_value(rng).into()),
        Condition::Persistent,
        Condition::Expiring,
        Condition::Later,
        Condition::Earlier,
        Condition::ExpiringAndEarlier,
    ];
    let other = rng.any_of(&others);
    rng.any_of(&[Condition::Always, other])
}

fn any_expiry(rng: &mut Rng, now: u64) -> Expiry {
    let span = 1 + rng.below(20);
    rng.any_of(&[
        Expiry::Never,
        Expiry::Keep,
        Expiry::In(span),
        // Several keys get this deadline, and so expire together.
        Expiry::At(now - now % 20 + 20),
        Expiry::At(now + span - 3),
        Expiry::Extend(span),
        Expiry::Renew(span),
    ])
}

fn any_action(rng: &mut Rng, now: u64, limits: &Limits) -> Action {
    let value = Bytes::from(any_value(rng));
    let condition = any_condition(rng);
    let expiry = any_expiry(rng, now);
    // The specification knows the cost of a scan only roughly.
    let may_scan = limits.batch_cost_max == Limits::DEPLOYED.batch_cost_max;
    match rng.below(32) {
        0 => Action::Get,
        1 => Action::Length,
        2 => Action::Delete(condition),
        3..6 => Action::Expire(condition, expiry),
        6 => Action::Increment(rng.any_of(&[1, -10, i64::MAX])),
        7 => Action::Append(value),
        8 => Action::TimeToLive,
        9 => Action::Deadline,
        10..14 => Action::Watch,
        14 => Action::Unchanged(rng.any_of(&[1, 2, 3, 5])),
        15 if may_scan => Action::Scan(rng.below(5), rng.any_of(&["*", "?", "a*"]).into()),
        16 => Action::Count,
        17 => rng.any_of(&[Action::Flush, Action::Sweep, Action::Sweep]),
        _ => Action::Set {
            value,
            condition,
            expiry,
        },
    }
}

fn any_batch(rng: &mut Rng, now: u64, limits: &Limits) -> Batch {
    let mut transactions = Vec::<Transaction>::new();
    for _ in 0..rng.below(4) {
        let count = rng.any_of(&[1, 1, 2, 4]);
        let step = |_| (rng.any_of(&KEYS).into(), any_action(rng, now, limits));
        transactions.push((0..count).map(step).collect());
    }
    // The server changes the quota in a transaction of its own. Nothing says which quota would
    // bind the other steps.
    if rng.one_in(12) {
        let step = ("".into(), Action::SetQuota(rng.any_of(&[200, 500, 5_000])));
        transactions.insert(rng.any_place(transactions.len() + 1), [step].into());
    }
    Batch {
        now,
        is_time_trusted: !rng.one_in(6),
        is_logged: !rng.one_in(6),
        transactions: transactions.into(),
    }
}

fn any_operation(rng: &mut Rng, now: u64, limits: &Limits) -> Operation {
    let key = rng.any_of(&["a", "b"]).into();
    let new = any_value(rng);
    match rng.below(30) {
        0 => Operation::Get { key },
        1 => Operation::Put { key, value: new },
        2 => Operation::Delete { key },
        3 => {
            let expected = rng.one_in(2).then(|| any_value(rng));
            Operation::CompareAndSwap { key, expected, new }
        }
        4 => Operation::Increment { key, by: 1 },
        5 => {
            let presence = rng.any_of(&[Presence::Any, Presence::Absent, Presence::Present]);
            Operation::Exchange { key, new, presence }
        }
        _ => Operation::Batch(any_batch(rng, now, limits)),
    }
}

#[test]
fn every_kind_of_operation_gets_the_specified_reply_at_every_limit() {
    let limits = limits![Limits:
        expired_max,
        watches_max,
        watch_bytes_max,
        value_bytes_max,
        transaction_cost_max,
        batch_cost_max,
        packing.page_bytes_max,
    ];
    let mut missing = kinds::of_type::<Operation>();
    missing.extend(Limit::kinds(&limits, &Limits::DEPLOYED));
    for seed in 0..SEEDS {
        let rng = &mut Rng::of_run(seed);
        let tiny = any_limits(rng);
        let mut keyspace = Keyspace::default();
        let mut specification = Specification::default();
        for time in 10..10 + OPERATIONS_PER_RUN {
            // The clocks of members differ, so the time may go back.
            let now = time + rng.below(4);
            let operation = any_operation(rng, now, &tiny);
            let execute = |limits: &Limits| {
                let mut after = keyspace.clone();
                (after.execute_within(&operation, limits), after)
            };
            if !missing.is_empty() {
                missing = &missing - &kinds::of_value(&operation);
                Limit::remove_reached(&limits, &mut missing, &tiny, execute);
            }
            let (reply, after) = execute(&tiny);
            let expected = specification.execute(&operation, &tiny);
            let usage = after.usage();
            assert_eq!(
                (reply, usage.data_bytes, usage.watch_bytes),
                (
                    expected,
                    specification.data_bytes(),
                    specification.watch_bytes()
                ),
                "seed {seed}: {operation:?} on {keyspace:?}, with {tiny:?}"
            );
            keyspace = after;
        }
    }
    assert_met("keyspace", &missing);
}
