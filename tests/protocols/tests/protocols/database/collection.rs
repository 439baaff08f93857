//! The guarantees that hold after tombstones have been collected, with the deployed settings.

use quorate_machine::{Input, NodeId, NodeSet};
use quorate_protocols::storage::database::{Call, Database, Event, Level, Message, Timer};
use quorate_protocols::storage::rebalance::Rebalance;
use quorate_protocols::values::clock::Vector;
use quorate_protocols::values::kv::{Operation, Reply, RequestId};
use quorate_simulation::Manual;

use crate::prelude::*;

pub(super) const DELETED: &str = "the deleted key";
/// A node that coordinates client requests, and is no replica.
pub(super) const OUTSIDER: u64 = 3;

/// Three replicas of every key, and the outsider.
pub(super) fn members() -> Manual<Database> {
    members_like(deployed())
}

/// Like [`members`], in a cluster that agrees on every command.
pub(super) fn agreeing_members() -> Manual<Database> {
    members_like(deployed().with_agreement())
}

fn deployed() -> Rebalance {
    Rebalance::new(NodeId(0), NodeSet::first(3), NodeSet::EMPTY).expect("there is a member")
}

fn members_like(deployed: Rebalance) -> Manual<Database> {
    Manual::new(4, |me| Database {
        me: NodeId(me),
        ..deployed.database.clone()
    })
}

/// A command without a request id.
pub(super) fn command(now: u64, operation: Operation) -> Call {
    Call::Transact {
        call_id: 0,
        now,
        request_id: None,
        operation,
    }
}

/// The replies among these events.
pub(super) fn replies(events: Vec<Event>) -> Vec<Reply> {
    pick!(events, Event::Replied { reply, .. } => reply)
}

/// Makes a client request at `node` while the member `away`, if any, is cut off. Returns the
/// answers.
pub(super) fn ask(
    network: &mut Manual<Database>,
    node: u64,
    away: Option<u64>,
    call: Call,
) -> Vec<Event> {
    network.events.clear();
    network.give(node, Input::Call(call));
    network.deliver(|_, to, _| Some(to) != away);
    network.in_flight.clear();
    network.events.clone()
}

pub(super) fn write(now: u64, key: &str, value: Option<&str>) -> Call {
    Call::Write {
        call_id: 0,
        now,
        writes: vec![(key.into(), value.map(String::from))],
        level: Level::Quorum,
        context: Vector::new(),
    }
}

pub(super) fn quorum_read(key: &str) -> Call {
    Call::Read {
        call_id: 0,
        key: key.into(),
        level: Level::Quorum,
    }
}

/// The values that a quorum read returns, if it is answered.
pub(super) fn read(
    network: &mut Manual<Database>,
    node: u64,
    away: Option<u64>,
    key: &str,
) -> Option<Vec<String>> {
    pick!(ask(network, node, away, quorum_read(key)), Event::Read { values, .. } => values).pop()
}

/// Deletes [`DELETED`] at the time 20, and has its tombstone collected.
pub(super) fn delete_and_collect(network: &mut Manual<Database>) {
    ask(network, 0, None, write(20, DELETED, None));
    collect(network);
}

fn collect(network: &mut Manual<Database>) {
    for _ in 0..2 {
        network.give(0, Input::Timer(Timer::Collect));
        network.deliver(|_, _, _| true);
    }
    for state in network.states() {
        assert!(!state.durable.table.cells.contains_key(DELETED));
    }
}

/// Delivers the messages to the nodes that `reaches` accepts, and lets `node` retry, until its
/// client requests have ended.
pub(super) fn finish(network: &mut Manual<Database>, node: u64, reaches: impl Fn(u64) -> bool) {
    for _ in 0..100 {
        network.deliver(|_, to, _| reaches(to));
        let pending = &network.state(node).volatile.pending;
        let Some(&number) = pending.keys().next() else {
            return;
        };
        network.give(node, Input::Timer(Timer::Retry(number)));
    }
    panic!("a call never ends");
}

#[test]
fn a_collected_key_takes_no_room_on_any_disk_or_in_any_memory() {
    let is_in = |bytes: Result<Vec<u8>, postcard::SerializerError<_, _>>| {
        String::from_utf8_lossy(&bytes.expect("it can be encoded")).contains(DELETED)
    };
    let assert_kept = |network: &Manual<Database>, is_kept: bool| {
        for state in network.states().take(3) {
            assert_eq!(is_in(postcard::to_vec(&state.durable)), is_kept);
            assert_eq!(is_in(postcard::to_vec(&state.volatile)), is_kept);
        }
    };
    let mut network = members();
    ask(&mut network, 0, None, write(1, "another key", Some("A")));
    ask(&mut network, 0, None, write(2, DELETED, Some("B")));
    assert_kept(&network, true);
    delete_and_collect(&mut network);
    assert_kept(&network, false);
}

#[test]
fn a_retry_is_not_executed_again_after_its_key_was_deleted_and_collected() {
    let key = || String::from(DELETED);
    let increment = |now| Call::Transact {
        call_id: 0,
        now,
        request_id: Some(RequestId::new(7, 1)),
        operation: Operation::Increment { key: key(), by: 1 },
    };
    for node in 0..3 {
        let mut network = agreeing_members();
        let first = ask(&mut network, 0, None, increment(10));
        assert_eq!(replies(first), [Reply::Value(Some("1".into()))]);
        let delete = command(20, Operation::Delete { key: key() });
        ask(&mut network, 0, None, delete);
        collect(&mut network);
        let retry = ask(&mut network, node, None, increment(30));
        assert_eq!(replies(retry), [Reply::Forgotten]);
        let get = command(40, Operation::Get { key: key() });
        let found = ask(&mut network, node, None, get);
        assert_eq!(replies(found), [Reply::Value(None)]);
    }
}

#[test]
fn any_majority_reads_a_value_that_is_older_than_a_collection_and_that_one_replica_missed() {
    for node in 0..3 {
        for away in (0..3).filter(|away| *away != node) {
            let mut network = members();
            ask(&mut network, 0, Some(2), write(1, "old", Some("A")));
            delete_and_collect(&mut network);
            let values = read(&mut network, node, Some(away), "old");
            assert_eq!(values, Some(vec!["A".into()]), "at {node}, without {away}");
        }
    }
}

#[test]
fn a_node_whose_clock_is_behind_a_collection_fails_one_write_at_most() {
    let mut network = members();
    delete_and_collect(&mut network);
    ask(&mut network, OUTSIDER, None, write(1, "new", Some("A")));
    ask(&mut network, OUTSIDER, None, write(2, "new", Some("B")));
    assert_eq!(read(&mut network, 0, None, "new"), Some(vec!["B".into()]));
}

/// Makes a client request, holds its messages back while [`DELETED`] is deleted and collected, and
/// then lets it end. Passes the network and the answer to `judge`.
///
/// This is repeated at a replica and at the outsider, for each number of messages that arrive
/// before the collection, and with the answers from before it arriving first or last.
fn overtake_by_collection(
    prepare: impl Fn(&mut Manual<Database>),
    call: &Call,
    judge: impl Fn(&mut Manual<Database>, &Event),
) {
    for (node, are_answers_last) in [(2, false), (OUTSIDER, false), (OUTSIDER, true)] {
        for early in 0.. {
            let mut network = members();
            prepare(&mut network);
            network.events.clear();
            network.give(node, Input::Call(call.clone()));
            (0..early).for_each(|_| network.deliver_one());
            if !network.events.is_empty() {
                break;
            }
            let delayed = std::mem::take(&mut network.in_flight).into_iter();
            let (last, first) = delayed.partition(|(_, to, _)| are_answers_last && *to == node);
            delete_and_collect(&mut network);
            network.events.clear();
            for messages in [first, last] {
                network.in_flight = messages;
                network.deliver(|_, _, _| true);
            }
            finish(&mut network, node, |_| true);
            println!("at {node}, after {early} messages, answers last: {are_answers_last}");
            let answer = network.events.pop().expect("the call is answered");
            judge(&mut network, &answer);
        }
    }
}

#[test]
fn a_read_that_a_collection_overtakes_succeeds_and_neither_revives_nor_loses_a_value() {
    for (key, left) in [(DELETED, Vec::new()), ("kept", vec![String::from("A")])] {
        for (level, away) in [(Level::Quorum, 2), (Level::All, 1), (Level::All, 2)] {
            let call = Call::Read {
                call_id: 0,
                key: key.into(),
                level,
            };
            let prepare = |network: &mut Manual<Database>| {
                ask(network, 0, Some(away), write(10, key, Some("A")));
            };
            overtake_by_collection(prepare, &call, |network, answer| {
                let is_right = |values: &Vec<String>| *values == left || values == &["A"];
                assert!(matches!(answer, Event::Read { values, .. } if is_right(values)));
                assert_eq!(read(network, 1, Some(0), key).as_ref(), Some(&left));
            });
        }
    }
}

/// The replica that has missed the delete answers before the collection, and another one after it.
/// The third still has the tombstone, and so would acknowledge a repair.
#[test]
fn a_read_that_begins_after_a_delete_does_not_return_the_value_although_the_tombstone_is_gone() {
    let mut network = members();
    ask(&mut network, 0, None, write(10, DELETED, Some("A")));
    ask(&mut network, 1, Some(0), write(20, DELETED, None));
    network.give(OUTSIDER, Input::Call(quorum_read(DELETED)));
    network.deliver(|_, to, _| to == 0);
    let delayed = std::mem::take(&mut network.in_flight);
    for _ in 0..2 {
        network.give(1, Input::Timer(Timer::Collect));
        network.deliver(|_, to, message| to != 2 || !matches!(message, Message::Swept { .. }));
    }
    network.in_flight = delayed;
    finish(&mut network, OUTSIDER, |_| true);
    let answer = network.events.pop();
    assert!(matches!(answer, Some(Event::Read { values, .. }) if values.is_empty()));
}

/// An acknowledgement of the first result must not count for the second.
#[test]
fn a_read_that_begins_again_returns_only_what_a_quorum_has() {
    let is_write = |message: &Message| matches!(message, Message::Write { .. });
    let mut network = members();
    let write_at_n0 = |network: &mut Manual<Database>, now, value| {
        network.give(0, Input::Call(write(now, "k", Some(value))));
        network.in_flight.clear();
    };
    write_at_n0(&mut network, 10, "A");
    // The read finds A. Its repair reaches n1 before a collection, and n2 after it.
    network.give(OUTSIDER, Input::Call(quorum_read("k")));
    network.deliver(|_, _, message| !is_write(message));
    network.deliver(|_, to, _| to == 1);
    let delayed = std::mem::take(&mut network.in_flight);
    delete_and_collect(&mut network);
    network.in_flight = delayed;
    network.deliver(|from, _, _| from != 1);
    let acknowledgement = std::mem::take(&mut network.in_flight);

    // The read begins again and finds B, whose repair is lost.
    write_at_n0(&mut network, 30, "B");
    network.give(OUTSIDER, Input::Timer(Timer::Retry(0)));
    network.deliver(|_, _, message| !is_write(message));
    network.in_flight = acknowledgement;
    network.deliver(|_, _, _| true);
    let returned = pick!(network.events.clone(), Event::Read { values, .. } => values).pop();
    let at_quorum = read(&mut network, 1, Some(0), "k");
    assert!(returned.is_none() || returned == at_quorum);
}

/// The collector learns that its only key is in use, and has yet to hear from the third replica.
#[test]
fn a_collection_that_is_left_without_keys_does_not_block_the_next_one() {
    let mut network = members();
    ask(&mut network, 0, None, write(1, "in use", None));
    ask(&mut network, 1, Some(0), write(2, "in use", Some("A")));
    for _ in 0..2 {
        network.give(0, Input::Timer(Timer::Collect));
        network.deliver(|_, to, _| to != 2);
        network.in_flight.clear();
    }
    ask(&mut network, 0, None, write(3, "in use", Some("B")));
    delete_and_collect(&mut network);
}

/// A collection fences off stamps that are slightly later than its tombstones. A replica that went
/// on from the tombstone's stamp would have its own next write rejected as too old.
#[test]
fn a_replica_with_a_slow_clock_can_write_after_a_collection() {
    let mut network = members();
    ask(&mut network, 0, None, write(20, DELETED, None));
    for _ in 0..2 {
        network.give(2, Input::Timer(Timer::Collect));
        network.deliver(|_, _, _| true);
    }
    assert!(!network.state(0).durable.table.cells.contains_key(DELETED));
    let answers = ask(&mut network, 0, None, write(1, "new", Some("B")));
    assert!(matches!(answers[..], [Event::Wrote { .. }]), "{answers:?}");
}
