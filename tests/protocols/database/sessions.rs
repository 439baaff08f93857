//! A session's token stays small, and keeps its promises where clocks differ and replicas lag.

use quorate_machine::{Input, NodeId, NodeSet};
use quorate_protocols::storage::database::{
    Call, Cell, Event, Level, Stamp, TOKEN_KEYS_MAX, Token, Version,
};
use quorate_protocols::values::clock::HybridTime;

use super::collection::{DELETED, OUTSIDER, ask, delete_and_collect, finish, members, read, write};
use crate::prelude::*;

/// The token of an answer that names one version, which one replica has.
fn answer(key: &str, physical: u64, holder: u64) -> Token {
    let stamp = Stamp {
        time: HybridTime {
            physical,
            counter: 0,
        },
        writer: NodeId(0),
    };
    let cell = Cell::Last(Version {
        stamp,
        value: None,
        lineage: None,
    });
    let mut token = Token::default();
    token.saw(key, &cell, NodeSet::from_iter([NodeId(holder)]));
    token
}

fn merged<'a>(answers: impl Iterator<Item = &'a Token>) -> Token {
    let mut token = Token::default();
    answers.for_each(|answer| token.merge(answer));
    token
}

#[test]
fn a_token_keeps_the_latest_versions_of_a_few_keys_in_whatever_order_the_answers_come() {
    let mut answers: Vec<Token> = (1..=40).map(|it| answer(&it.to_string(), it, 0)).collect();
    answers.extend([answer("40", 40, 1), answer("40", 39, 2)]);
    let token = merged(answers.iter());
    assert_eq!(token, merged(answers.iter().rev()));
    assert_eq!(token.time.physical, 40);
    assert_eq!(token.seen.len(), TOKEN_KEYS_MAX);
    assert_eq!(token.of("40").holders, NodeSet::first(2));
}

fn session_read(level: Level, token: Token) -> Call {
    Call::Read {
        call_id: 0,
        key: DELETED.into(),
        level,
        token,
    }
}

fn token_in(events: Vec<Event>) -> Token {
    let tokens = pick!(events, Event::Wrote { token, .. } | Event::Read { token, .. } => token);
    merged(tokens.iter())
}

/// The session has seen no stamp, since the tombstone is gone. Its write must still be later.
#[test]
fn a_write_with_a_slow_clock_follows_the_collected_delete_that_its_session_has_read() {
    let mut network = members();
    delete_and_collect(&mut network);
    let absent = ask(
        &mut network,
        1,
        None,
        session_read(Level::Quorum, Token::default()),
    );
    let call = Call::Write {
        call_id: 0,
        now: 1,
        writes: vec![(DELETED.into(), Some("A".into()))],
        level: Level::Quorum,
        token: token_in(absent),
    };
    ask(&mut network, OUTSIDER, None, call);
    assert_eq!(read(&mut network, 0, None, DELETED), Some(vec!["A".into()]));
}

/// Even without a session, a node's clock follows the versions that pass through it.
#[test]
fn a_write_with_a_slow_clock_follows_what_its_coordinator_has_stored_or_read() {
    for node in [1, OUTSIDER] {
        let mut network = members();
        ask(&mut network, 0, None, write(500, "k", Some("A")));
        read(&mut network, OUTSIDER, None, "k");
        ask(&mut network, node, None, write(1, "k", Some("B")));
        assert_eq!(read(&mut network, 0, None, "k").unwrap(), ["B"]);
    }
}

#[test]
fn a_read_waits_until_a_replica_that_lags_has_what_its_session_wrote() {
    for node in [2, OUTSIDER] {
        let mut network = members();
        network.give(0, Input::Call(write(10, DELETED, Some("A"))));
        network.deliver(|_, to, _| to != 2);
        let token = token_in(std::mem::take(&mut network.events));
        let late_write = std::mem::take(&mut network.in_flight);

        // Of the replicas, the reader reaches only n2, which answers before it has the write.
        let reaches = |to| to >= 2;
        network.give(node, Input::Call(session_read(Level::One, token)));
        network.deliver(|_, to, _| reaches(to));
        network.in_flight = late_write;
        finish(&mut network, node, reaches);
        assert_eq!(
            pick!(&network.events, Event::Read { values, .. } => values),
            [&["A"]]
        );
    }
}
