//! The outcomes of calls, their retries, and the bounds of the queues.

use std::collections::BTreeSet;

use quorate_machine::protocol::Answer::{self, Refused, Reply, Unknown};
use quorate_udp::CallError;

use crate::ms;
use crate::puppet::{Action, Call, reply, send};
use crate::rig::Rig;

/// The outcome of a call whose attempts get these answers. The last answer repeats.
fn outcome(rig: &mut Rig, answers: &[Answer<()>]) -> Result<(), CallError> {
    let pending = rig.handle.call(vec![Action::Answer(answers.into())]);
    loop {
        rig.turn_after(ms(10));
        if let Some(outcome) = pending.try_wait() {
            return outcome;
        }
    }
}

#[test]
fn a_call_without_a_request_id_is_made_once() {
    let mut rig = Rig::new();
    assert_eq!(outcome(&mut rig, &[Reply(())]), Ok(()));
    assert_eq!(outcome(&mut rig, &[Refused]), Err(CallError::Refused));
    assert_eq!(outcome(&mut rig, &[Unknown]), Err(CallError::Unknown));
    assert_eq!(rig.node.state().volatile.calls.len(), 3);
}

#[test]
fn a_retry_repeats_the_call_with_its_request_id() {
    let mut rig = Rig::new();
    assert_eq!(outcome(&mut rig, &[Refused, Unknown, Reply(())]), Ok(()));
    let calls = &rig.node.state().volatile.calls;
    assert_eq!(*calls, vec![calls[0].clone(); 3]);
    assert_eq!(rig.node.next_turn(), None);
}

#[test]
fn a_refusal_after_an_unknown_outcome_is_no_failure() {
    let mut rig = Rig::new();
    assert_eq!(
        outcome(&mut rig, &[Refused, Refused]),
        Err(CallError::Refused)
    );
    assert_eq!(
        outcome(&mut rig, &[Unknown, Refused]),
        Err(CallError::Unknown)
    );
}

/// A node of Raft without a leader refuses a call only after more than half of the timeout.
#[test]
fn a_slow_refusal_is_not_retried_into_an_unknown_outcome() {
    for (attempt_ms, expected) in [(2700, Err(CallError::Refused)), (2000, Ok(()))] {
        let mut rig = Rig::new();
        let answers = Action::Answer(vec![Refused, Reply(())]);
        let pending = rig.handle.call(vec![answers, Action::Take(attempt_ms)]);
        rig.turn();
        rig.turn_after(ms(20));
        assert_eq!(pending.try_wait(), Some(expected));
    }
}

#[test]
fn an_unanswered_call_times_out_as_unknown() {
    let mut rig = Rig::new();
    let pending = rig.handle.call(Vec::new());
    rig.turn();
    rig.turn_after(ms(4999));
    assert_eq!(pending.try_wait(), None);
    rig.turn_after(ms(1));
    assert_eq!(pending.try_wait(), Some(Err(CallError::Unknown)));
}

#[test]
fn a_call_without_an_id_ends_with_its_turn() {
    let mut rig = Rig::new();
    let pending = rig.handle.call_with(|_, _| Call {
        id: None,
        request_id: (0, 0),
        actions: vec![Action::Store(1)],
    });
    rig.turn();
    assert_eq!(pending.try_wait(), Some(Ok(None)));
}

#[test]
fn request_ids_never_repeat_and_their_clients_are_few() {
    let mut rig = Rig::new();
    let mut request_ids = Vec::new();
    for _ in 0..2 {
        for _ in 0..10 {
            let _concurrent = [(); 3].map(|()| rig.handle.call(vec![reply()]));
            rig.turn();
        }
        request_ids.extend(
            rig.node
                .state()
                .volatile
                .calls
                .iter()
                .map(|call| call.request_id),
        );
        rig = rig.restart();
    }
    let clients: BTreeSet<_> = request_ids.iter().map(|(client, _)| client).collect();
    assert_eq!(request_ids.iter().collect::<BTreeSet<_>>().len(), 60);
    assert_eq!(clients.len(), 6, "three for each start");
}

#[test]
fn queued_calls_and_calls_in_progress_are_bounded() {
    let mut rig = Rig::new();
    rig.turn();
    let _unanswered: Vec<_> = (0..4096).map(|_| rig.handle.call(Vec::new())).collect();
    assert_eq!(rig.handle.call(vec![reply()]).wait(), Err(CallError::Busy));

    while rig.node.state().volatile.calls.len() < 4096 {
        rig.turn();
    }
    assert_eq!(outcome(&mut rig, &[Reply(())]), Err(CallError::Busy));
    rig.turn_after(ms(5000));
    assert_eq!(outcome(&mut rig, &[Reply(())]), Ok(()));
}

#[test]
fn a_subscriber_that_lags_is_disconnected_rather_than_skipped() {
    let mut rig = Rig::new();
    let lagging = rig.handle.events().unwrap();
    for _ in 0..3 {
        rig.tell(vec![send(0, "event"); 2000]);
        rig.turn();
        assert!(!lagging.is_disconnected());
        assert_eq!(rig.turn().len(), 2000);
    }
    assert_eq!(lagging.iter().count(), 4096);
}
