//! With siblings, a write replaces exactly the versions that its client has read.

use quorate_machine::{Input, NodeId};
use quorate_protocols::storage::database::{
    Call, Conflicts, Database, Event, KEY_BYTES_MAX, Level, Timer, VALUE_BYTES_MAX, WRITE_BYTES_MAX,
};
use quorate_protocols::values::clock::Vector;
use quorate_simulation::Manual;

use super::collection::{OUTSIDER, ask, quorum_read, read, write};
use super::interruptions::swap;
use super::options::{assert_not_here, members_with};
use crate::prelude::*;

fn members() -> Manual<Database> {
    members_with(|database| database.conflicts = Conflicts::Siblings)
}

/// The context that a read of the key returns.
fn context_of(network: &mut Manual<Database>, key: &str) -> Vector {
    let events = ask(network, 0, None, quorum_read(key));
    let mut contexts = pick!(events, Event::Read { context, .. } => context);
    contexts.pop().expect("the read succeeds")
}

/// A write that replaces the values of the read that returned `context`.
fn overwrite(key: &str, value: &str, context: Vector) -> Call {
    Call::Write {
        call_id: 0,
        now: 1,
        writes: vec![(key.into(), Some(value.into()))],
        level: Level::Quorum,
        context,
    }
}

/// Lets n0 compare its tree with those of the other replicas.
fn compare(network: &mut Manual<Database>) {
    for peer in [1, 2] {
        network.give(0, Input::Timer(Timer::Compare(NodeId(peer))));
        network.deliver(|_, _, _| true);
    }
}

#[test]
fn a_write_replaces_what_its_client_has_read_and_keeps_what_was_written_since() {
    let mut network = members();
    ask(&mut network, 0, None, write(1, "k", Some("A")));
    let context = context_of(&mut network, "k");
    ask(&mut network, 1, None, write(1, "k", Some("B")));
    ask(&mut network, 0, None, overwrite("k", "C", context));
    let mut values = read(&mut network, 2, None, "k").unwrap();
    values.sort();
    assert_eq!(values, ["B", "C"]);
}

#[test]
fn a_replica_that_missed_an_overwrite_catches_up() {
    let mut network = members();
    ask(&mut network, 0, None, write(1, "k", Some("A")));
    let context = context_of(&mut network, "k");
    ask(&mut network, 0, Some(2), overwrite("k", "B", context));
    assert_eq!(network.state(2).durable.table.cell("k").values(), ["A"]);

    compare(&mut network);
    assert_eq!(network.state(2).durable.table.cell("k").values(), ["B"]);
}

/// An outsider would give two writes the same number, and replicas would keep only one of them. And
/// no replica would store the result of a transaction over siblings.
#[test]
fn calls_whose_writes_would_be_lost_are_refused() {
    let mut network = members();
    assert_not_here(&ask(&mut network, OUTSIDER, None, write(1, "k", Some("A"))));
    assert_not_here(&ask(&mut network, 0, None, swap(1, None, "A")));
}

#[test]
fn the_longest_key_takes_siblings_up_to_the_documented_size() {
    let mut network = members();
    let key = "k".repeat(KEY_BYTES_MAX);
    let value = "v".repeat(WRITE_BYTES_MAX / 2);
    for _ in 0..2 {
        ask(&mut network, 0, None, write(1, &key, Some(&value)));
    }
    assert_eq!(read(&mut network, 1, None, &key).unwrap().len(), 2);
}

/// Two replicas each take a long value, unaware of the other. No write could carry both.
fn members_with_long_siblings() -> Manual<Database> {
    let mut network = members();
    let value = "v".repeat(VALUE_BYTES_MAX);
    for node in [0, 1] {
        network.give(node, Input::Call(write(1, "k", Some(&value))));
        network.in_flight.clear();
    }
    network
}

#[test]
fn siblings_that_outgrow_a_write_can_be_read_once_the_replicas_agree() {
    let mut network = members_with_long_siblings();
    compare(&mut network);
    assert_eq!(read(&mut network, 0, None, "k").unwrap().len(), 2);
}

#[test]
fn siblings_that_outgrow_a_write_can_be_read_while_the_replicas_differ() {
    let mut network = members_with_long_siblings();
    assert_eq!(read(&mut network, 0, None, "k").unwrap().len(), 2);
}
