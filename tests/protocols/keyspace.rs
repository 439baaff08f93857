//! The bounds of the keyspace, and its encoding. `tests/redis-clients` compares its commands with
//! those of Redis.

use std::collections::BTreeMap;

use proptest::prelude::*;
use quorate_protocols::consensus::raft::KeyValues;
use quorate_protocols::values::bytes::Bytes;
use quorate_protocols::values::keyspace::{
    EXPIRED_MAX, Keyspace, Limits, Packing, Usage, WATCHES_MAX,
};
use quorate_protocols::values::kv::{Operation, Record, Records, Reply};
use quorate_protocols::values::transaction::{
    Abort, Action, Batch, Condition, Expiry, Outcome, Transaction, VALUE_BYTES_MAX, Verdict,
};

mod histories;

/// Executes one logged transaction with this action on each key.
fn run(
    keyspace: &mut Keyspace,
    now: u64,
    keys: impl IntoIterator<Item: ToString>,
    action: Action,
) -> Vec<Verdict> {
    let steps = keys
        .into_iter()
        .map(|key| (key.to_string().into(), action.clone()));
    let batch = Batch {
        now,
        is_time_trusted: true,
        is_logged: true,
        transactions: [steps.collect()].into(),
    };
    let Reply::Batch(verdicts) = keyspace.execute(&Operation::Batch(batch)) else {
        panic!("no verdicts")
    };
    verdicts.to_vec()
}

#[test]
fn no_command_sees_the_expired_keys_that_wait_for_their_removal() {
    let keyspace = &mut Keyspace::default();
    run(
        keyspace,
        0,
        0..4 * EXPIRED_MAX,
        Action::Set {
            value: "v".into(),
            condition: Condition::Always,
            expiry: Expiry::In(5),
        },
    );
    run(keyspace, 5, [0], Action::Watch);
    assert_eq!(
        run(keyspace, 6, [999], Action::Get),
        [Ok(vec![Outcome::Nil])]
    );
    // The keys stay expired for a batch whose clock is behind.
    let keys = run(keyspace, 0, [""], Action::Scan(u64::MAX, "*".into()));
    assert_eq!(keys, [Ok(vec![Outcome::Keys(Vec::new(), None)])]);
    assert_eq!(keyspace.backlog().keys, 2 * EXPIRED_MAX as u64 - 1);
    assert_eq!(
        run(keyspace, 6, [""], Action::Count),
        [Ok(vec![Outcome::Number(0)])]
    );
    assert_eq!(
        run(keyspace, 6, [0], Action::Unchanged(1)),
        [Err(Abort::Changed)]
    );
    assert_eq!(keyspace.rows().len(), 1, "only the last watch stays");
}

#[test]
#[ignore = "long: `cargo test-long` runs it"]
fn the_oldest_watch_is_dropped_and_aborts() {
    let keyspace = &mut Keyspace::default();
    run(keyspace, 0, 0..=WATCHES_MAX, Action::Watch);
    assert_eq!(
        run(keyspace, 0, [0], Action::Unchanged(1)),
        [Err(Abort::Changed)]
    );
    assert_eq!(
        run(keyspace, 0, [1], Action::Unchanged(2)),
        [Ok(vec![Outcome::Nil])]
    );
}

#[test]
#[ignore = "long: `cargo test-long` runs it"]
fn a_key_that_is_watched_again_keeps_its_stamp_for_as_long_as_a_new_one() {
    let keyspace = &mut Keyspace::default();
    run(keyspace, 0, 0..WATCHES_MAX, Action::Watch);
    assert_eq!(
        run(keyspace, 0, [0], Action::Watch),
        [Ok(vec![Outcome::Number(1)])]
    );
    run(keyspace, 0, 1..WATCHES_MAX, Action::Watch);
    assert_eq!(
        run(keyspace, 0, [0], Action::Unchanged(1)),
        [Ok(vec![Outcome::Nil])]
    );
    run(keyspace, 0, ["new"], Action::Watch);
    assert_eq!(
        run(keyspace, 0, [0], Action::Unchanged(1)),
        [Err(Abort::Changed)]
    );
}

#[test]
fn a_snapshot_of_strings_is_a_keyspace() {
    let old: KeyValues = ["", "a", "\u{10ffff}"]
        .map(|it| (it.into(), it.into()))
        .into_iter()
        .collect();
    let bytes = postcard::to_stdvec(&old).unwrap();
    let new: Keyspace = postcard::from_bytes(&bytes).unwrap();
    assert!(
        new.count() == 3
            && old
                .keys()
                .all(|key| new.get(&key.into()) == Some(key.into()))
    );
    assert_eq!(postcard::to_stdvec(&new).unwrap(), bytes);
}

#[test]
fn a_pattern_gets_a_bounded_number_of_steps() {
    // To match the longer pattern to its end would take hours.
    for (key_bytes, pattern_bytes) in [(9000, 900), (2 << 20, 1 << 20)] {
        let keyspace = &mut Keyspace::default();
        run(keyspace, 0, ["a".repeat(key_bytes)], Action::Increment(1));
        let scan = Action::Scan(1, format!("*{}b", "a".repeat(pattern_bytes)).into());
        assert_eq!(run(keyspace, 0, [""], scan), [Err(Abort::TooLarge)]);
    }
}

/// The cost of an increment does not count the length of the value, and a transaction may have very
/// many increments. If each of them read the whole value, this test would take minutes.
#[test]
fn a_long_value_is_no_number_without_being_read() {
    let digits = Bytes::from("9".repeat(VALUE_BYTES_MAX));
    for _ in 0..2_000_000 {
        assert_eq!(digits.number(), None);
    }
}

fn put(value: &str) -> Action {
    Action::Set {
        value: value.into(),
        condition: Condition::Always,
        expiry: Expiry::Never,
    }
}

#[test]
fn long_watched_keys_take_bounded_memory() {
    let keyspace = &mut Keyspace::default();
    let keys = (0..1100).map(|key| format!("{key:016000}"));
    run(keyspace, 0, keys, Action::Watch);
    assert_eq!(keyspace.watches(), (32 << 20) / (2 * 16_000 + 52));
}

#[test]
fn a_flush_keeps_only_the_quota_and_the_watches_of_absent_keys() {
    let keyspace = &mut Keyspace::default();
    run(keyspace, 0, [""], Action::SetQuota(1 << 20));
    run(keyspace, 0, 0..5000, put("v"));
    run(keyspace, 0, 4000..6000, Action::Watch);
    // The empty key is a suffix of every other key, and of the keyspace's own rows.
    let lookalikes = (1..20).map(|length| "x".repeat(length));
    run(keyspace, 0, [""], put("v"));
    run(keyspace, 0, [""], Action::Watch);
    run(keyspace, 0, lookalikes.clone(), Action::Watch);
    run(keyspace, 0, [""], Action::Flush);
    for key in lookalikes {
        assert!(keyspace.stamp(&key.into()).is_some());
    }
    assert_eq!(keyspace.usage().data_bytes, 0);
    assert_eq!(keyspace.quota(), 1 << 20);
    for key in 4000..6000 {
        let stamp = keyspace.stamp(&key.to_string().into());
        assert_eq!(stamp, (5000 <= key).then_some(key - 3999));
    }
}

#[test]
fn remembered_replies_count_towards_the_quota_and_stay_within_a_quarter() {
    let keyspace = &mut Keyspace::default();
    run(keyspace, 0, [""], Action::SetQuota(4000));
    let mut sessions = Records::default();
    for client in 1..=100_u64 {
        let record = Record {
            serial: 1,
            digest: Operation::Get { key: "x".into() }.digest(),
            reply: Reply::Value(Some("r".repeat(400))),
            moment: client,
        };
        keyspace.remember(&mut sessions, client, record, 1000);
    }
    let remembered = sessions.range(..).map(|(_, record)| record.reply.bytes());
    assert_eq!(remembered.sum::<usize>(), 800);
    assert_eq!(sessions.len(), 100, "no command can be executed again");
    let mut write = |bytes| run(keyspace, 0, ["x"], put(&"v".repeat(bytes)));
    assert_eq!(write(3184), [Err(Abort::OverQuota)]);
    assert_eq!(write(3183), [Ok(vec![Outcome::Flag(true)])]);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(16))]

    /// The lengths lie on both sides of the longest value that a page takes.
    #[test]
    fn packed_rows_behave_as_a_map(
        writes in prop::collection::vec((0..600_u32, prop::option::of(0..300_usize)), 0..3000),
    ) {
        let mut keyspace = Keyspace::default();
        let mut map = BTreeMap::<Bytes, Bytes>::new();
        for (key, length) in writes {
            let name = Bytes::from(key.to_string());
            prop_assert_eq!(keyspace.get(&name), map.remove(&name));
            let value = length.map(|length| "v".repeat(length));
            let action = value.as_deref().map_or(Action::Delete(Condition::Always), put);
            run(&mut keyspace, 0, [key], action);
            map.extend(value.map(|value| (name, value.into())));
        }
        let bytes = postcard::to_stdvec(&keyspace).unwrap();
        prop_assert_eq!(&postcard::from_bytes::<Keyspace>(&bytes).unwrap(), &keyspace);
        prop_assert_eq!(keyspace.count(), map.len() as u64);
        prop_assert!(keyspace.entries(&Bytes::default()).eq(map));
    }
}

#[test]
fn deadlines_pass_the_quota_but_not_the_ceiling() {
    let keyspace = &mut Keyspace::default();
    run(
        keyspace,
        0,
        ["a", "b"],
        Action::Set {
            value: "v".into(),
            condition: Condition::Always,
            expiry: Expiry::Never,
        },
    );
    run(keyspace, 0, [""], Action::SetQuota(1));
    let bytes = |has_deadline| Usage::of_key(&"a".into(), b"v", has_deadline);
    let limits = Limits {
        ceiling_bytes: bytes(true) + bytes(false),
        ..Limits::DEPLOYED
    };
    let expire =
        |key: &str| [(key.into(), Action::Expire(Condition::Always, Expiry::In(5)))].into();
    let batch = Batch::new(0, [expire("a"), expire("b")].into());
    let verdicts: [Verdict; 2] = [Ok([Outcome::Flag(true)].into()), Err(Abort::OverQuota)];
    assert_eq!(
        keyspace.execute_within(&Operation::Batch(batch), &limits),
        Reply::Batch(verdicts.into())
    );
    assert_eq!(keyspace.usage().data_bytes, limits.ceiling_bytes);
}

/// A member answers nobody while it executes a batch. Each of these steps has a short outcome, but
/// walks over 1,000 keys or more.
#[test]
fn a_batch_of_laborious_steps_ends_early() {
    let mut keyspace = Keyspace::default();
    let expiring = Action::Expire(Condition::Always, Expiry::In(5));
    run(&mut keyspace, 0, 0..1001, put("v"));
    run(&mut keyspace, 0, 0..1001, expiring);
    run(&mut keyspace, 0, 2000..3000, Action::Watch);
    let limits = Limits {
        expired_max: 1,
        batch_cost_max: 1000,
        ..Limits::DEPLOYED
    };
    let scan = || Action::Scan(u64::MAX, "[a-z]".into());
    for (now, action) in [(0, scan()), (9, scan()), (0, Action::Flush)] {
        let steps: Transaction = [(Bytes::default(), action)].into();
        let batch = Batch {
            is_logged: true,
            ..Batch::new(now, [steps.clone(), steps].into())
        };
        let reply = keyspace
            .clone()
            .execute_within(&Operation::Batch(batch), &limits);
        assert!(matches!(reply, Reply::Batch(verdicts) if verdicts.len() == 1));
    }
}

/// Each entry takes over 200 bytes besides its content, and each write copies and journals one.
#[test]
fn short_rows_share_entries_of_a_moderate_size() {
    let Packing {
        entries_min,
        page_bytes_max,
    } = Limits::DEPLOYED.packing;
    let assert_packed = |keyspace: &Keyspace| {
        let sizes = || keyspace.rows().values().map(|content| content.len());
        assert!(sizes().all(|bytes| bytes <= 2 * page_bytes_max));
        let pages_max = 2 + 4 * sizes().sum::<usize>() / page_bytes_max;
        assert!(keyspace.rows().len() <= entries_min + pages_max);
    };
    let keys = || (0..3000).map(|key| format!("{key:020}"));
    let descending = &mut Keyspace::default();
    run(descending, 0, keys().rev(), put("v"));
    assert_packed(descending);

    let keyspace = &mut Keyspace::default();
    run(keyspace, 0, keys(), put("v"));
    assert_packed(keyspace);
    let most = keys().filter(|key| !key.ends_with('0'));
    run(keyspace, 0, most, Action::Delete(Condition::Always));
    assert_packed(keyspace);
    run(keyspace, 0, 0..500, Action::Watch);
    run(keyspace, 0, [""], Action::Flush);
    assert_packed(keyspace);
}

/// Only such a batch waits for new readings of the other members' clocks.
#[test]
fn a_batch_counts_from_now_if_its_time_matters_before_any_deadline() {
    let mut keyspace = Keyspace::default();
    let expire = |expiry| Action::Expire(Condition::Always, expiry);
    run(&mut keyspace, 0, ["x"], put("v"));
    run(&mut keyspace, 0, ["x"], expire(Expiry::At(50)));
    let expiries = [Expiry::In, Expiry::At, Expiry::Extend, Expiry::Renew];
    let reads = [Action::Get, Action::TimeToLive, Action::Deadline];
    for action in expiries.map(|it| expire(it(60))).into_iter().chain(reads) {
        let at = |now| {
            let mut after = keyspace.clone();
            (run(&mut after, now, ["x"], action.clone()), after)
        };
        let steps = [("y".into(), Action::Get), ("x".into(), action.clone())];
        let batch = Batch::new(0, [steps.into()].into());
        assert_eq!(batch.counts_from_now(), at(1) != at(2), "{action:?}");
    }
}
