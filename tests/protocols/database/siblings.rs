//! With siblings, a write replaces exactly the versions that its session has seen.

use quorate_machine::{Input, NodeId};
use quorate_protocols::storage::database::{
    Call, Conflicts, Database, Event, KEY_BYTES_MAX, Level, TOKEN_KEYS_MAX, Timer, Token,
    VALUE_BYTES_MAX, WRITE_BYTES_MAX,
};
use quorate_simulation::Manual;

use super::collection::{OUTSIDER, ask, finish, read, write};
use super::interruptions::swap;
use super::options::{assert_not_here, members_with};
use crate::prelude::*;

fn members() -> Manual<Database> {
    members_with(|database| database.conflicts = Conflicts::Siblings)
}

/// Writes at n0 while the member `away`, if any, is cut off, and adds the answer to the session.
fn write_in(
    session: &mut Token,
    network: &mut Manual<Database>,
    away: Option<u64>,
    (key, value): (&str, &str),
) {
    let call = Call::Write {
        call_id: 0,
        now: 1,
        writes: vec![(key.into(), Some(value.into()))],
        level: Level::Quorum,
        token: session.clone(),
    };
    let tokens = pick!(ask(network, 0, away, call), Event::Wrote { token, .. } => token);
    session.merge(tokens.first().expect("the write succeeds"));
}

fn read_one(session: &Token, key: &str) -> Call {
    Call::Read {
        call_id: 0,
        key: key.into(),
        level: Level::One,
        token: session.clone(),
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
fn a_session_overwrites_its_own_write_however_many_absent_keys_it_has_read_since() {
    let mut network = members();
    let mut session = Token::default();
    write_in(&mut session, &mut network, None, ("k", "A"));
    for number in 0..TOKEN_KEYS_MAX {
        let call = read_one(&session, &format!("never written {number}"));
        let tokens = pick!(ask(&mut network, 0, None, call), Event::Read { token, .. } => token);
        session.merge(&tokens[0]);
    }
    write_in(&mut session, &mut network, None, ("k", "B"));
    assert_eq!(read(&mut network, 1, None, "k").unwrap(), ["B"]);
}

#[test]
fn a_session_with_a_full_token_overwrites_what_it_has_just_written() {
    let mut network = members();
    let mut session = Token::default();
    for number in 0..TOKEN_KEYS_MAX {
        let key = format!("other {number}");
        write_in(&mut session, &mut network, None, (&key, "A"));
    }
    write_in(&mut session, &mut network, None, ("k", "A"));
    write_in(&mut session, &mut network, None, ("k", "B"));
    assert_eq!(read(&mut network, 1, None, "k").unwrap(), ["B"]);
}

#[test]
fn a_replica_that_missed_an_overwrite_shows_the_session_no_old_value_and_catches_up() {
    let mut network = members();
    let mut session = Token::default();
    write_in(&mut session, &mut network, None, ("k", "A"));
    write_in(&mut session, &mut network, Some(2), ("k", "B"));
    network.events.clear();
    network.give(2, Input::Call(read_one(&session, "k")));
    finish(&mut network, 2, |to| to == 2);
    assert!(matches!(network.events[..], [Event::Failed { .. }]));

    network.in_flight.clear();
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
        write_in(&mut Token::default(), &mut network, None, (&key, &value));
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
