//! Client requests whose messages are lost or late at the worst moment.

use quorate_machine::Input;
use quorate_protocols::storage::database::{Call, Database, Event, Level, Message, Timer};
use quorate_protocols::storage::expired_records::Expired;
use quorate_protocols::values::kv::{Operation, Reply, RequestId};
use quorate_simulation::Manual;

use super::collection::{
    DELETED, OUTSIDER, agreeing_members, ask, command, finish, members, read, replies, write,
};

const KEY: &str = DELETED;

pub(super) fn swap(now: u64, expected: Option<&str>, new: &str) -> Call {
    let operation = Operation::CompareAndSwap {
        key: KEY.into(),
        expected: expected.map(String::from),
        new: new.into(),
    };
    command(now, operation)
}

/// The increment of a client, under the one request id that this client has.
fn increment(client: u64) -> Call {
    Call::Transact {
        call_id: client,
        now: 100 + client,
        request_id: Some(RequestId::new(client, 1)),
        operation: Operation::Increment {
            key: KEY.into(),
            by: 1,
        },
    }
}

fn number(number: u64) -> Reply {
    Reply::Value(Some(number.to_string()))
}

/// Reads the key by a transaction at n1.
fn get(network: &mut Manual<Database>, away: Option<u64>) -> Vec<Reply> {
    expire_turns(network);
    let get = command(1, Operation::Get { key: KEY.into() });
    replies(ask(network, 1, away, get))
}

/// Creates a key, and begins to delete it at the time `now`.
fn create_and_delete(network: &mut Manual<Database>, now: u64, key: &str) {
    let put = Operation::Put {
        key: key.into(),
        value: "old".into(),
    };
    ask(network, 0, None, command(now - 1, put));
    network.give(
        0,
        Input::Call(command(now, Operation::Delete { key: key.into() })),
    );
}

fn expire_turns(network: &mut Manual<Database>) {
    (0..3).for_each(|replica| network.give(replica, Input::Timer(Timer::Turn(KEY.into()))));
}

fn is_commit(message: &Message) -> bool {
    matches!(message, Message::Commit { .. })
}

fn is_acceptance(message: &Message) -> bool {
    matches!(message, Message::Accepted { .. })
}

/// Each client request finds a value that only one replica has, and whose stamp is ahead of its own
/// clock.
#[test]
fn a_call_outlasts_the_loss_of_its_first_messages_and_fails_if_all_are_lost() {
    let read_all = Call::Read {
        call_id: 0,
        key: KEY.into(),
        level: Level::All,
    };
    for (call, result) in [(write(900, KEY, Some("2")), "2"), (read_all, "1")] {
        for is_reachable in [false, true] {
            let mut network = members();
            network.give(0, Input::Call(write(500, KEY, Some("1"))));
            assert_outlasts_loss(&mut network, &call, is_reachable);
            if is_reachable {
                assert_eq!(read(&mut network, 1, Some(0), KEY).unwrap(), [result]);
            }
        }
    }
}

/// Each command finds a value whose stamp is ahead of its own clock.
#[test]
fn a_command_outlasts_the_loss_of_its_first_messages_and_fails_if_all_are_lost() {
    for call in [swap(1, Some("1"), "2"), increment(1)] {
        for is_reachable in [false, true] {
            let mut network = agreeing_members();
            ask(&mut network, 0, Some(2), swap(500, None, "1"));
            network.events.clear();
            assert_outlasts_loss(&mut network, &call, is_reachable);
            let result = 1 + u64::from(is_reachable);
            assert_eq!(get(&mut network, Some(0)), [number(result)]);
        }
    }
}

fn assert_outlasts_loss(network: &mut Manual<Database>, call: &Call, is_reachable: bool) {
    network.give(OUTSIDER, Input::Call(call.clone()));
    network.in_flight.clear();
    finish(network, OUTSIDER, |_| is_reachable);
    let has_failed = matches!(network.events[..], [Event::Failed { .. }]);
    assert_eq!(has_failed, !is_reachable, "{call:?}: {:?}", network.events);
}

#[test]
fn a_transaction_is_acknowledged_only_once_a_majority_has_stored_its_version() {
    let mut network = agreeing_members();
    network.give(0, Input::Call(swap(1, None, "A")));
    network.deliver(|_, _, message| !is_commit(message));
    assert_eq!(network.events, []);
    network.deliver(|_, to, _| to != 2);
    assert_eq!(replies(network.events), [Reply::Done]);
}

/// Such a transaction has no commit, which would otherwise end its turn.
#[test]
fn a_transaction_that_leaves_a_key_absent_does_not_hold_up_the_next_one() {
    let mut network = agreeing_members();
    for node in 0..3 {
        let answers = ask(&mut network, node, None, swap(10 + node, Some("A"), "B"));
        assert!(matches!(answers[..], [Event::Replied { .. }]));
    }
}

#[test]
fn a_transaction_with_a_slow_clock_waits_for_no_timer() {
    let mut network = agreeing_members();
    ask(&mut network, 0, None, swap(500, None, "A"));
    let answers = ask(&mut network, OUTSIDER, None, swap(1, Some("A"), "B"));
    assert_eq!(replies(answers), [Reply::Done]);
}

/// Each reservation arrives twice in a row, and once more after its transaction has ended.
#[test]
fn a_repeated_reservation_takes_no_further_place_and_holds_nobody_up() {
    let mut network = agreeing_members();
    network.give(0, Input::Call(swap(10, None, "A")));
    network.give(0, Input::Call(swap(11, Some("A"), "B")));
    let is_reservation = |message: &Message| matches!(message, Message::Reserve { .. });
    network.deliver(|_, _, message| {
        matches!(message, Message::Prepare { .. } | Message::Promised { .. })
    });
    let mut reservations = network.in_flight.clone();
    reservations.retain(|(_, _, message)| is_reservation(message));
    network.in_flight.extend(reservations.clone());
    network.deliver(|_, _, message| is_reservation(message));
    assert_eq!(network.state(1).volatile.queues.get(KEY).unwrap().len(), 2);
    network.deliver(|_, _, _| true);
    network.in_flight = reservations;
    network.deliver(|_, _, _| true);
    let answers = ask(&mut network, 1, None, swap(20, Some("B"), "C"));
    assert_eq!(replies(answers), [Reply::Done]);
}

/// Lets n0 collect, and returns the messages that would make the other replicas sweep.
fn collect_at_n0_alone(network: &mut Manual<Database>) -> Vec<(u64, u64, Message)> {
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
        let mut network = agreeing_members();
        create_and_delete(&mut network, 20, KEY);
        network.deliver(|_, _, message| !is_commit(message));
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
        assert_eq!(replies(answers), [Reply::Mismatched]);
    }
}

/// The ballot of n0 and its collection both follow the abandoned ballot, so their stamps are equal.
#[test]
fn a_chosen_change_survives_a_sweep_that_has_the_stamp_of_its_ballot() {
    let mut network = agreeing_members();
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
    assert_eq!(replies(answers), [Reply::Mismatched]);
}

#[test]
fn a_transaction_succeeds_although_a_collection_of_another_key_overtakes_its_commit() {
    let mut network = agreeing_members();
    network.give(OUTSIDER, Input::Call(swap(10, None, "A")));
    network.deliver(|_, _, message| !is_commit(message));
    let commits = std::mem::take(&mut network.in_flight);
    create_and_delete(&mut network, 20, "other");
    network.deliver(|_, _, _| true);
    network.events.clear();
    network.in_flight = [collect_at_n0_alone(&mut network), commits].concat();
    finish(&mut network, OUTSIDER, |_| true);
    assert_eq!(replies(network.events), [Reply::Done]);
}

/// Other commands finish the shared proposal and overwrite it, while its coordinator hears nothing.
#[test]
fn commands_that_share_a_ballot_get_their_own_replies_after_others_have_finished_it() {
    let bare = |now| {
        let key = KEY.into();
        command(now, Operation::Increment { key, by: 1 })
    };
    let mut network = agreeing_members();
    // The first command runs alone. Two attempts of one command are among those that wait.
    for call in [bare(1), bare(2), increment(7), increment(7), bare(3)] {
        network.give(OUTSIDER, Input::Call(call));
    }
    network.deliver(|_, _, message| {
        !matches!(message, Message::Accepted { operation, .. }
            if operation.number > 0)
    });
    network.in_flight.clear();
    assert_eq!(replies(network.events.clone()), [number(1)]);
    expire_turns(&mut network);
    for (node, sum) in [(0, 5), (1, 6)] {
        assert_eq!(
            replies(ask(&mut network, node, None, bare(200))),
            [number(sum)]
        );
    }
    network.events.clear();
    finish(&mut network, OUTSIDER, |_| true);
    assert_eq!(replies(network.events.clone()), [2, 3, 3, 4].map(number));
    assert_eq!(get(&mut network, None), [number(6)]);
}

/// The first coordinator's proposal is lost. Its next ballot finishes that of the second instead.
#[test]
fn a_coordinator_does_not_take_the_success_of_another_change_for_its_own() {
    let mut network = agreeing_members();
    network.give(OUTSIDER, Input::Call(swap(10, None, "A")));
    network.deliver(|_, _, message| !matches!(message, Message::Propose { .. }));
    network.in_flight.clear();
    orphan_a_proposal(&mut network);
    finish(&mut network, OUTSIDER, |_| true);
    assert!(!replies(network.events).contains(&Reply::Done));
}

/// Lets all replicas accept B from n0, which hears nothing of it.
fn orphan_a_proposal(network: &mut Manual<Database>) {
    expire_turns(network);
    network.give(0, Input::Call(swap(20, None, "B")));
    network.deliver(|_, _, message| !is_acceptance(message));
    network.in_flight.clear();
    expire_turns(network);
}

#[test]
fn a_replica_that_fails_to_finish_an_orphaned_proposal_answers_no_call() {
    let mut network = agreeing_members();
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
/// nothing. That coordinator still learns the result. A retry gets it from the replicas, unless a
/// restart has made them forget it.
#[test]
fn a_command_whose_record_has_expired_is_answered_and_not_executed_again() {
    // A version has 16 records, so 16 other commands only just displace this one.
    for (others, have_forgotten) in [(16, false), (19, false), (19, true)] {
        let mut network = agreeing_members();
        network.give(OUTSIDER, Input::Call(increment(0)));
        network.deliver(|_, _, message| !is_acceptance(message));
        network.in_flight.clear();
        expire_turns(&mut network);
        for client in 1..=others {
            ask(&mut network, 0, None, increment(client));
        }
        for state in network.states_mut().filter(|_| have_forgotten) {
            state.volatile.expired = Expired::default();
        }
        network.events.clear();
        finish(&mut network, OUTSIDER, |to| to != 0);
        assert_eq!(replies(network.events.clone()), [number(1)]);
        let retried = ask(&mut network, OUTSIDER, Some(0), increment(0));
        let expected = if have_forgotten {
            Reply::Forgotten
        } else {
            number(1)
        };
        assert_eq!(replies(retried), [expected]);
        assert_eq!(get(&mut network, None), [number(others + 1)]);
    }
}

#[test]
fn a_retry_whose_record_has_expired_is_answered_after_it_has_finished_another_command() {
    let mut network = agreeing_members();
    for client in 0..20 {
        ask(&mut network, 0, None, increment(client));
    }
    network.give(0, Input::Call(increment(20)));
    network.deliver(|_, _, message| !is_acceptance(message));
    network.in_flight.clear();
    expire_turns(&mut network);
    let answers = ask(&mut network, OUTSIDER, None, increment(0));
    assert_eq!(replies(answers), [number(1)]);
}
