//! The outcomes of client requests, their retries, and the bounds of the queues.

use std::collections::BTreeSet;

use quorate_machine::protocol::Answer::{self, Refused, Reply, Unknown};
use quorate_udp::{CallError, Pending};

use crate::harness::Harness;
use crate::ms;
use crate::scripted_machine::{Action, Call, reply, send};

/// The outcome of a client request whose attempts get these answers. The last answer repeats.
fn outcome(harness: &mut Harness, answers: &[Answer<()>]) -> Result<(), CallError> {
    let pending = harness.handle.call(vec![Action::Answer(answers.into())]);
    loop {
        harness.turn_after(ms(10));
        if let Some(outcome) = pending.try_wait() {
            return outcome;
        }
    }
}

#[test]
fn a_call_without_a_request_id_is_made_once() {
    let mut harness = Harness::new();
    assert_eq!(outcome(&mut harness, &[Reply(())]), Ok(()));
    assert_eq!(outcome(&mut harness, &[Refused]), Err(CallError::Refused));
    assert_eq!(outcome(&mut harness, &[Unknown]), Err(CallError::Unknown));
    assert_eq!(harness.node.state().volatile.calls.len(), 3);
}

#[test]
fn a_retry_repeats_the_call_with_its_request_id() {
    let mut harness = Harness::new();
    assert_eq!(
        outcome(&mut harness, &[Refused, Unknown, Reply(())]),
        Ok(())
    );
    let calls = &harness.node.state().volatile.calls;
    assert_eq!(*calls, vec![calls[0].clone(); 3]);
    assert_eq!(harness.node.next_turn(), None);
}

#[test]
fn a_refusal_after_an_unknown_outcome_is_no_failure() {
    let mut harness = Harness::new();
    assert_eq!(
        outcome(&mut harness, &[Refused, Refused]),
        Err(CallError::Refused)
    );
    assert_eq!(
        outcome(&mut harness, &[Unknown, Refused]),
        Err(CallError::Unknown)
    );
}

/// A node of Raft without a leader refuses a client request only after more than half of the
/// timeout.
#[test]
fn a_slow_refusal_is_not_retried_into_an_unknown_outcome() {
    for (attempt_ms, expected) in [(2700, Err(CallError::Refused)), (2000, Ok(()))] {
        let mut harness = Harness::new();
        let answers = Action::Answer(vec![Refused, Reply(())]);
        let pending = harness.handle.call(vec![answers, Action::Take(attempt_ms)]);
        harness.turn();
        harness.turn_after(ms(20));
        assert_eq!(pending.try_wait(), Some(expected));
    }
}

#[test]
fn an_unanswered_call_times_out_as_unknown() {
    let mut harness = Harness::new();
    let pending = harness.handle.call(Vec::new());
    harness.turn();
    harness.turn_after(ms(4999));
    assert_eq!(pending.try_wait(), None);
    harness.turn_after(ms(1));
    assert_eq!(pending.try_wait(), Some(Err(CallError::Unknown)));
}

#[test]
fn a_call_without_an_id_ends_with_its_turn() {
    let mut harness = Harness::new();
    let pending = harness.handle.call_with(|_, _| Call {
        id: None,
        request_id: (0, 0),
        actions: vec![Action::Store(1)],
    });
    harness.turn();
    assert_eq!(pending.try_wait(), Some(Ok(None)));
}

#[test]
fn request_ids_never_repeat_and_their_clients_are_few() {
    let mut harness = Harness::new();
    let mut request_ids = Vec::new();
    for _ in 0..2 {
        for _ in 0..10 {
            let _concurrent = [(); 3].map(|()| harness.handle.call(vec![reply()]));
            harness.turn();
        }
        request_ids.extend(
            harness
                .node
                .state()
                .volatile
                .calls
                .iter()
                .map(|call| call.request_id),
        );
        harness = harness.restart();
    }
    let clients: BTreeSet<_> = request_ids.iter().map(|(client, _)| client).collect();
    assert_eq!(request_ids.iter().collect::<BTreeSet<_>>().len(), 60);
    assert_eq!(clients.len(), 6, "three for each start");
}

/// Fills the node with requests that it never answers.
fn fill(harness: &mut Harness) -> Vec<Pending<()>> {
    let full = harness.node.state().volatile.calls.len() + 4096;
    let unanswered = (0..4096).map(|_| harness.handle.call(Vec::new())).collect();
    while harness.node.state().volatile.calls.len() < full {
        harness.turn();
    }
    unanswered
}

#[test]
fn a_call_waits_for_room_within_its_timeout() {
    let mut harness = Harness::new();
    let _unanswered = fill(&mut harness);
    let early = harness.handle.call(vec![reply()]);
    harness.turn();
    harness.turn_after(ms(3000));
    assert_eq!(early.try_wait(), None);
    assert_eq!(outcome(&mut harness, &[Reply(())]), Ok(()));
    assert_eq!(early.try_wait(), Some(Err(CallError::Busy)));
    assert_eq!(harness.node.state().volatile.calls.len(), 4097);
}

#[test]
fn calls_that_have_timed_out_take_room_until_the_machine_replies() {
    let mut harness = Harness::new();
    // Each of these counts as 1 KiB.
    for _ in 0..4 {
        drop(fill(&mut harness));
        harness.turn_after(ms(5000));
    }
    let before = harness.node.state().volatile.calls.len();
    let calls: Vec<_> = (0..100).map(|_| harness.handle.call(Vec::new())).collect();
    (0..10).for_each(|_| drop(harness.turn_after(ms(1000))));
    assert_eq!(calls[99].try_wait(), Some(Err(CallError::Busy)));
    assert_eq!(harness.node.state().volatile.calls.len(), before + 1);

    assert_eq!(outcome(&mut harness, &[Reply(())]), Ok(()));
    drop(fill(&mut harness));
}

#[test]
fn a_long_queue_keeps_only_the_calls_that_are_awaited() {
    let mut harness = Harness::new();
    let call = || harness.handle.call(vec![reply()]);
    (0..10_000).for_each(|_| drop(call()));
    let awaited: Vec<_> = (0..1000).map(|_| call()).collect();
    for _ in 0..100 {
        harness.turn();
    }
    assert!(awaited.iter().all(|call| call.try_wait() == Some(Ok(()))));
    assert_eq!(harness.node.state().volatile.calls.len(), 4096 + 1000);
}

#[test]
fn a_subscriber_that_lags_is_disconnected_rather_than_skipped() {
    let mut harness = Harness::new();
    let lagging = harness.handle.events().unwrap();
    for _ in 0..3 {
        harness.tell(vec![send(0, "event"); 2000]);
        harness.turn();
        assert!(!lagging.is_disconnected());
        assert_eq!(harness.turn().len(), 2000);
    }
    assert_eq!(lagging.iter().count(), 4096);
}
