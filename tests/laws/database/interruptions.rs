//! Calls whose messages are lost or late at the worst moment.

use quorate_machine::Input;
use quorate_protocols::storage::database::{
    Attempt, Call, CompareAndSet, Database, Event, Level, Message, Outcome, Timer, Token,
};
use quorate_protocols::storage::expired::Expired;
use quorate_protocols::values::kv::{Operation, Reply, RequestId};

use super::collection::{DELETED, OUTSIDER, ask, finish, members, read, write};
use super::network::Network;
use crate::prelude::*;

const KEY: &str = DELETED;

pub(super) fn swap(now: u64, expected: Option<&str>, new: &str) -> Call {
    let expected = expected.map(String::from);
    let new = Some(new.into());
    let change = Some(CompareAndSet { expected, new });
    Call::Transact {
        call_id: 0,
        now,
        key: KEY.into(),
        change,
    }
}

fn increment(client: u64, attempt: Attempt) -> Call {
    Call::Command {
        call_id: client,
        now: 100 + client,
        request_id: RequestId::new(client, 1),
        attempt,
        operation: Operation::Increment {
            key: KEY.into(),
            by: 1,
        },
    }
}

fn expire_turns(network: &mut Network<Database>) {
    (0..3).for_each(|replica| network.give(replica, Input::Timer(Timer::Turn(KEY.into()))));
}

fn is_commit(message: &Message) -> bool {
    matches!(message, Message::Commit { .. })
}

fn is_acceptance(message: &Message) -> bool {
    matches!(message, Message::Accepted { .. })
}

fn outcomes(events: Vec<Event>) -> Vec<Outcome> {
    pick!(events, Event::Transacted { outcome, .. } => outcome)
}

/// Each call finds a value that only one replica has, and whose stamp is ahead of its own clock.
#[test]
fn a_call_outlasts_the_loss_of_its_first_messages_and_fails_if_all_are_lost() {
    let read_all = Call::Read {
        call_id: 0,
        key: KEY.into(),
        level: Level::All,
        token: Token::default(),
    };
    let calls = [
        (write(900, KEY, Some("2")), "2"),
        (read_all, "1"),
        (swap(1, Some("1"), "2"), "2"),
        (increment(1, Attempt::First), "2"),
    ];
    for (call, result) in calls {
        for is_reachable in [false, true] {
            let mut network = members();
            network.give(0, Input::Call(write(500, KEY, Some("1"))));
            network.give(OUTSIDER, Input::Call(call.clone()));
            network.in_flight.clear();
            finish(&mut network, OUTSIDER, |_| is_reachable);
            let has_failed = matches!(network.events[..], [Event::Failed { .. }]);
            assert_eq!(has_failed, !is_reachable, "{call:?}: {:?}", network.events);
            if is_reachable {
                assert_eq!(read(&mut network, 1, Some(0), KEY).unwrap(), [result]);
            }
        }
    }
}

#[test]
fn a_transaction_is_acknowledged_only_once_a_quorum_read_would_see_it() {
    let mut network = members();
    network.give(0, Input::Call(swap(1, None, "A")));
    network.deliver(|_, _, message| !is_commit(message));
    network.in_flight.clear();
    let is_acknowledged = !network.events.is_empty();
    assert!(!is_acknowledged || read(&mut network, 1, Some(0), KEY).unwrap() == ["A"]);
}

/// Such a transaction has no commit, which would otherwise end its turn.
#[test]
fn a_transaction_that_leaves_a_key_absent_does_not_hold_up_the_next_one() {
    let mut network = members();
    for node in 0..3 {
        let answers = ask(&mut network, node, None, swap(10 + node, Some("A"), "B"));
        assert!(matches!(answers[..], [Event::Transacted { .. }]));
    }
}

#[test]
fn a_transaction_with_a_slow_clock_waits_for_no_timer() {
    let mut network = members();
    ask(&mut network, 0, None, swap(500, None, "A"));
    let answers = ask(&mut network, OUTSIDER, None, swap(1, Some("A"), "B"));
    assert_eq!(outcomes(answers), [Outcome::Applied]);
}

/// Each reservation arrives twice in a row, and once more after its transaction has ended.
#[test]
fn a_repeated_reservation_takes_no_further_place_and_holds_nobody_up() {
    let mut network = members();
    network.give(0, Input::Call(swap(10, None, "A")));
    network.give(0, Input::Call(swap(11, Some("A"), "B")));
    let is_reservation = |message: &Message| matches!(message, Message::Reserve { .. });
    network.deliver(|_, _, it| matches!(it, Message::Prepare { .. } | Message::Promised { .. }));
    let mut reservations = network.in_flight.clone();
    reservations.retain(|(_, _, message)| is_reservation(message));
    network.in_flight.extend(reservations.clone());
    network.deliver(|_, _, message| is_reservation(message));
    assert_eq!(network.states[1].volatile.queues.get(KEY).unwrap().len(), 2);
    network.deliver(|_, _, _| true);
    network.in_flight = reservations;
    network.deliver(|_, _, _| true);
    let answers = ask(&mut network, 1, None, swap(20, Some("B"), "C"));
    assert_eq!(outcomes(answers), [Outcome::Applied]);
}

/// Lets n0 collect, and returns the messages that would make the other replicas sweep.
fn collect_at_n0_alone(network: &mut Network<Database>) -> Vec<(u64, u64, Message)> {
    for _ in 0..2 {
        network.give(0, Input::Timer(Timer::Collect));
        network.deliver(|_, _, message| !matches!(message, Message::Swept { .. }));
    }
    std::mem::take(&mut network.in_flight)
}

/// A is chosen by n1 and n2, and is not yet stored anywhere. n0 has accepted an earlier ballot.
#[test]
fn a_chosen_change_survives_late_messages_about_the_past_of_its_key() {
    for coordinator in [0, 1] {
        let mut network = members();
        network.give(0, Input::Call(write(20, KEY, None)));
        let mut late = network.in_flight.clone();
        network.deliver(|_, _, _| true);
        late.extend(collect_at_n0_alone(&mut network));
        ask(&mut network, 0, None, swap(25, Some("no match"), "never"));

        network.give(OUTSIDER, Input::Call(swap(30, None, "A")));
        network.deliver(|_, to, message| to != 0 && !is_commit(message));
        network.in_flight = late;
        network.deliver(|_, _, _| true);
        expire_turns(&mut network);
        let answers = ask(&mut network, coordinator, Some(2), swap(40, None, "B"));
        assert_eq!(outcomes(answers), [Outcome::Unexpected(Some("A".into()))]);
    }
}

/// The ballot of n0 and its collection both follow the abandoned ballot, so their stamps are equal.
#[test]
fn a_chosen_change_survives_a_sweep_that_has_the_stamp_of_its_ballot() {
    let mut network = members();
    network.give(OUTSIDER, Input::Call(swap(20, None, "abandoned")));
    network.deliver(|_, to, _| to != OUTSIDER);
    network.in_flight.clear();
    network.give(0, Input::Call(swap(1, None, "A")));
    let sweep = collect_at_n0_alone(&mut network);
    expire_turns(&mut network);
    network.deliver(|_, _, message| !is_commit(message));
    network.in_flight = sweep;
    network.deliver(|_, _, _| true);
    expire_turns(&mut network);
    let answers = ask(&mut network, 1, Some(0), swap(40, None, "B"));
    assert_eq!(outcomes(answers), [Outcome::Unexpected(Some("A".into()))]);
}

#[test]
fn a_transaction_succeeds_although_a_collection_of_another_key_overtakes_its_commit() {
    let mut network = members();
    network.give(OUTSIDER, Input::Call(swap(10, None, "A")));
    network.deliver(|_, _, message| !is_commit(message));
    let commits = std::mem::take(&mut network.in_flight);
    ask(&mut network, 0, None, write(20, "other", None));
    network.in_flight = [collect_at_n0_alone(&mut network), commits].concat();
    finish(&mut network, OUTSIDER, |_| true);
    assert_eq!(outcomes(network.events), [Outcome::Applied]);
}

/// Three calls get the same time. The plain write loses all records up to that time.
#[test]
fn a_new_command_is_not_taken_for_forgotten_after_it_has_finished_another_change() {
    let mut network = members();
    network.give(0, Input::Call(write(100, KEY, Some("1"))));
    network.give(1, Input::Call(swap(100, Some("1"), "2")));
    network.deliver(|_, _, message| !is_acceptance(message));
    network.in_flight.clear();
    expire_turns(&mut network);
    ask(&mut network, OUTSIDER, None, increment(0, Attempt::First));
    assert_eq!(read(&mut network, 0, None, KEY).unwrap(), ["3"]);
}

/// The first coordinator's proposal is lost. Its next ballot finishes that of the second instead.
#[test]
fn a_coordinator_does_not_take_the_success_of_another_change_for_its_own() {
    let mut network = members();
    network.give(OUTSIDER, Input::Call(swap(10, None, "A")));
    network.deliver(|_, _, message| !matches!(message, Message::Propose { .. }));
    network.in_flight.clear();
    orphan_a_proposal(&mut network);
    finish(&mut network, OUTSIDER, |_| true);
    assert!(!outcomes(network.events).contains(&Outcome::Applied));
}

/// Lets all replicas accept B from n0, which hears nothing of it.
fn orphan_a_proposal(network: &mut Network<Database>) {
    expire_turns(network);
    network.give(0, Input::Call(swap(20, None, "B")));
    network.deliver(|_, _, message| !is_acceptance(message));
    network.in_flight.clear();
    expire_turns(network);
}

#[test]
fn a_replica_that_fails_to_finish_an_orphaned_proposal_answers_no_call() {
    let mut network = members();
    orphan_a_proposal(&mut network);
    (0..2).for_each(|_| network.give(1, Input::Timer(Timer::Finish)));
    assert!(!network.in_flight.is_empty());
    finish(&mut network, 1, |_| false);
    assert_eq!(network.events, []);
}

#[test]
fn a_late_sweep_does_not_let_a_deleted_value_return() {
    let mut network = members();
    ask(&mut network, 0, None, write(10, "other", None));
    let first_sweep = collect_at_n0_alone(&mut network);
    network.give(OUTSIDER, Input::Call(write(15, KEY, Some("A"))));
    let old_write = std::mem::take(&mut network.in_flight);
    ask(&mut network, 0, None, write(20, KEY, None));
    let second_sweep = collect_at_n0_alone(&mut network);
    network.in_flight = [second_sweep, first_sweep, old_write].concat();
    network.deliver(|_, _, _| true);
    assert_eq!(read(&mut network, 1, Some(0), KEY), Some(Vec::new()));
}

/// Other commands finish the proposal, and then displace its record, while its coordinator hears
/// nothing. It must learn the result from the replicas, unless a restart has made them forget it.
#[test]
fn a_command_whose_record_has_expired_is_answered_and_not_executed_again() {
    // A version has 16 records, so 16 other commands only just displace this one.
    for (others, have_forgotten) in [(16, false), (19, false), (19, true)] {
        let mut network = members();
        network.give(OUTSIDER, Input::Call(increment(0, Attempt::First)));
        network.deliver(|_, _, message| !is_acceptance(message));
        network.in_flight.clear();
        expire_turns(&mut network);
        for client in 1..=others {
            ask(&mut network, 0, None, increment(client, Attempt::First));
        }
        for state in network.states.iter_mut().filter(|_| have_forgotten) {
            state.volatile.expired = Expired::default();
        }
        network.events.clear();
        finish(&mut network, OUTSIDER, |to| to != 0);
        let mut replies = pick!(network.events.clone(), Event::Replied { reply, .. } => reply);
        let retried = ask(
            &mut network,
            OUTSIDER,
            Some(0),
            increment(0, Attempt::Retry),
        );
        replies.extend(pick!(retried, Event::Replied { reply, .. } => reply));
        if have_forgotten {
            assert_eq!(replies, [Reply::Forgotten]);
        } else {
            assert_eq!(replies, vec![Reply::Value(Some("1".into())); 2]);
        }
        assert_eq!(
            read(&mut network, 1, None, KEY).unwrap(),
            [(others + 1).to_string()]
        );
    }
}

#[test]
fn a_retry_whose_record_has_expired_is_answered_after_it_has_finished_another_command() {
    let mut network = members();
    for client in 0..20 {
        ask(&mut network, 0, None, increment(client, Attempt::First));
    }
    network.give(0, Input::Call(increment(20, Attempt::First)));
    network.deliver(|_, _, message| !is_acceptance(message));
    network.in_flight.clear();
    expire_turns(&mut network);
    let answers = ask(&mut network, OUTSIDER, None, increment(0, Attempt::Retry));
    let replies = pick!(answers, Event::Replied { reply, .. } => reply);
    assert_eq!(replies, [Reply::Value(Some("1".into()))]);
}
