//! Histories on which a plain search takes exponential time. The tests bound the search by memory
//! rather than by time, so that their results do not depend on the machine's speed.

use std::time::Duration;

use fastrand::Rng;
use quorate_check_history::specifications::*;
use quorate_linearizability::*;

use crate::generate::{
    Owned, Size, borrowed, cas_call, make_stale, register_call, run, store_call,
};

const SMALL: Limits = Limits {
    time: None,
    memory_bytes: 32 << 20,
};

type Step = (StoreCall, Option<StoreReply>);

/// Operations on one key, one after the other.
fn sequence(
    key: u8,
    steps: impl IntoIterator<Item = Step>,
) -> Vec<Owned<(u8, StoreCall), StoreReply>> {
    let operation = |(at, (call, reply)): (usize, Step)| Owned {
        client: 0,
        call: (at, (key, call)),
        reply: Some(at).zip(reply),
    };
    steps.into_iter().enumerate().map(operation).collect()
}

fn get(value: &str) -> Step {
    (StoreCall::Get, Some(StoreReply::Value(Some(value.into()))))
}

fn put(value: &str) -> Step {
    (StoreCall::Put(Some(value.into())), Some(StoreReply::Done))
}

/// The verdict on these steps under the specification `Store`. If they are valid, also asserts that
/// `check_function`, which has no search hints, finds them valid.
fn verdict(steps: impl Iterator<Item = Step>) -> Verdict {
    let history = sequence(0, steps);
    let apply = |value: &mut _, call: &_| {
        let reply;
        (*value, reply) = Store::apply(value, call);
        reply
    };
    let verdict = decide(&Store::default(), &borrowed(&history), SMALL);
    if verdict == Verdict::Valid {
        assert_eq!(
            check_function(None, apply, |call| call.0, &borrowed(&history), SMALL).verdict(),
            verdict
        );
    }
    verdict
}

#[test]
fn pending_appends_are_not_tried_in_every_order() {
    let append = |text: &str, reply| (StoreCall::Append(text.into()), reply);
    for count in [8, 9, 200] {
        for (read, expected) in [
            ("a,X,A,", Verdict::Valid),
            ("a,3,A,X,", Verdict::Valid),
            ("a,X,", Verdict::Invalid),
            ("a,X,A,X,", Verdict::Invalid),
        ] {
            let pending = (0..count).map(|number| append(&format!("{number},"), None));
            let rest = [
                put("a,"),
                append("X,", None),
                append("A,", Some(StoreReply::Done)),
                get(read),
            ];
            assert_eq!(verdict(pending.chain(rest)), expected, "{count}: {read}");
        }
    }
}

#[test]
fn pending_increments_are_not_tried_in_every_subset() {
    for (sum, expected) in [
        (0, Verdict::Valid),
        (14, Verdict::Valid),
        (822, Verdict::Valid),
        (1640, Verdict::Valid),
        (-2, Verdict::Invalid),
        (821, Verdict::Invalid),
        (1642, Verdict::Invalid),
    ] {
        let pending = (1..=40).map(|amount| (StoreCall::Increment(2 * amount), None));
        assert_eq!(
            verdict(pending.chain([put("0"), get(&sum.to_string())])),
            expected,
            "{sum}"
        );
    }
}

/// Two easy operations, followed by a subset-sum problem: the search must find which of 50
/// increments of unknown outcome add up to the result of a final read.
fn hard_key(key: u8) -> Vec<Owned<(u8, StoreCall), StoreReply>> {
    let mut rng = Rng::with_seed(1);
    let pending = (0..50).map(|_| (StoreCall::Increment(rng.i64(0..1 << 56)), None));
    sequence(
        key,
        [put("0"), get("0")]
            .into_iter()
            .chain(pending)
            .chain([get(&(12_i64 << 56).to_string())]),
    )
}

#[test]
fn a_limit_gives_unknown_and_the_progress() {
    let history = [hard_key(0), hard_key(1)].concat();
    let report = check(
        &Store::default(),
        &borrowed(&history),
        Limits {
            memory_bytes: 1 << 20,
            ..SMALL
        },
    );
    assert_eq!(
        (report.verdict(), report.undecided.len()),
        (Verdict::Unknown(Limit::Memory), 2)
    );
    assert_eq!(report.undecided[0].explained[..2], [0, 1].map(OperationId));
    let hurried = Limits {
        time: Some(Duration::from_millis(20)),
        ..Limits::default()
    };
    assert_eq!(
        decide(&Store::default(), &borrowed(&history), hurried),
        Verdict::Unknown(Limit::Time)
    );
}

#[test]
fn a_hard_key_hides_no_violation_of_another() {
    let mut history = hard_key(0);
    history.extend((1..=5).flat_map(|key| sequence(key, [put("a"), put("b"), get("a")])));
    let report = check(&Store::default(), &borrowed(&history), Limits::default());
    assert_eq!(
        (report.violations.len(), report.undecided[0].limit),
        (5, Limit::Violation)
    );
}

#[test]
fn long_histories_with_many_unknown_outcomes_are_decided() {
    fn decides<S: Specification<Key: Clone, Reply: Clone>>(
        initial: &S,
        call: impl Fn(&mut Rng, usize) -> S::Call,
    ) {
        for unknown in [0, 5, 30] {
            let rng = &mut Rng::with_seed(1);
            let name = std::any::type_name::<S>();
            let size = Size {
                operations: 1000,
                clients: 10,
                unknown_percent: unknown,
            };
            let mut history = run(initial, rng, size, &call);
            assert_eq!(
                decide(initial, &borrowed(&history), SMALL),
                Verdict::Valid,
                "{name}, {unknown} %"
            );
            make_stale(rng, &mut history);
            assert_ne!(
                decide(initial, &borrowed(&history), SMALL),
                Verdict::Unknown(Limit::Memory),
                "{name}, {unknown} %"
            );
        }
    }
    decides(&CasRegister(0), register_call);
    decides(&CasRegister(0), cas_call);
    decides(&Store::default(), |rng, number| {
        (0_u8, store_call(rng, number))
    });
    decides(&Set::default(), |rng, number| {
        [SetCall::Read, SetCall::Add(number)][rng.usize(..2)]
    });
    decides(&Counter(0), |rng, _| {
        [CounterCall::Read, CounterCall::Add(rng.i64(1..5))][rng.usize(..2)]
    });
    decides(&Queue::default(), |rng, number| {
        [QueueCall::Dequeue, QueueCall::Enqueue(number)][rng.usize(..2)]
    });
    decides(&Log::default(), |rng, number| {
        [LogCall::ReadFrom(0), LogCall::Append(number)][rng.usize(..2)]
    });
}

#[test]
fn a_long_history_is_recorded_and_still_refuses_misuse() {
    let mut history = History::default();
    for id in (0..200_000).rev().map(OperationId) {
        assert_eq!(history.returned(id, ()), Err(Misuse::NeverCalled(id)));
        history.called(id, ()).unwrap();
        assert_eq!(history.called(id, ()), Err(Misuse::CalledTwice(id)));
        history.returned(id, ()).unwrap();
        assert_eq!(history.returned(id, ()), Err(Misuse::ReturnedTwice(id)));
    }
    assert_eq!(history.operations().len(), 200_000);
}
