//! The bounds of the keyspace, and its encoding. `tests/clients` compares its commands with those of Redis.

use quorate_protocols::consensus::raft::KeyValues;
use quorate_protocols::values::keyspace::{EXPIRED_MAX, Keyspace, WATCHES_MAX};
use quorate_protocols::values::kv::{Operation, Reply};
use quorate_protocols::values::transaction::{
    Abort, Action, Batch, Condition, Expiry, Outcome, Verdict,
};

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
        0..=2 * EXPIRED_MAX + 1,
        Action::Set("v".into(), Condition::Always, Expiry::In(5)),
    );
    run(keyspace, 5, [0], Action::Watch);
    assert_eq!(
        run(keyspace, 6, [999], Action::Get),
        [Ok(vec![Outcome::Nil])]
    );
    assert_eq!(run(keyspace, 6, [""], Action::Count), []);
    assert_eq!(
        run(keyspace, 6, [""], Action::Count),
        [Ok(vec![Outcome::Number(0)])]
    );
    assert_eq!(
        run(keyspace, 6, [0], Action::Unchanged(1)),
        [Err(Abort::Changed)]
    );
    assert_eq!(keyspace.rows.len(), 1, "only the counters stay");
}

#[test]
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
                .all(|key| new.get(&key.into()) == Some(&key.into()))
    );
    assert_eq!(postcard::to_stdvec(&new).unwrap(), bytes);
}

#[test]
fn a_pattern_gets_a_bounded_number_of_steps() {
    let keyspace = &mut Keyspace::default();
    run(keyspace, 0, ["a".repeat(9000)], Action::Increment(1));
    let scan = Action::Scan(1, format!("*{}b", "a".repeat(900)).into());
    assert_eq!(run(keyspace, 0, [""], scan), [Err(Abort::TooLarge)]);
}
