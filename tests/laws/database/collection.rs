//! The promises that hold after tombstones have been collected, with the deployed settings.

use quorate_machine::{Input, NodeId, NodeSet};
use quorate_protocols::storage::database::{Attempt, Call, Database, Event, Level, Timer, Token};
use quorate_protocols::storage::rebalance::Rebalance;
use quorate_protocols::values::kv::{Operation, RequestId};

use super::network::Network;
use crate::prelude::*;

const DELETED: &str = "the deleted key";

fn three_members() -> Network<Database> {
    Network::new(3, |me| {
        let served = Rebalance::new(NodeId(me), NodeSet::first(3), NodeSet::EMPTY);
        served.expect("there is a member").database
    })
}

/// Makes a call at `node` while the member `away`, if any, is cut off. Returns the answers.
fn ask(network: &mut Network<Database>, node: u64, away: Option<u64>, call: Call) -> Vec<Event> {
    network.events.clear();
    network.give(node, Input::Call(call));
    network.deliver(|_, to, _| Some(to) != away);
    network.in_flight.clear();
    network.events.clone()
}

fn write(now: u64, key: &str, value: Option<&str>) -> Call {
    Call::Write {
        call_id: 0,
        now,
        writes: vec![(key.into(), value.map(String::from))],
        level: Level::Quorum,
        token: Token::default(),
    }
}

/// The values that a quorum read returns, if it is answered.
fn read(
    network: &mut Network<Database>,
    node: u64,
    away: Option<u64>,
    key: &str,
) -> Option<Vec<String>> {
    let call = Call::Read {
        call_id: 0,
        key: key.into(),
        level: Level::Quorum,
        token: Token::default(),
    };
    pick!(ask(network, node, away, call), Event::Read { values, .. } => values).pop()
}

/// Deletes [`DELETED`] at the time 20, and has its tombstone collected.
fn delete_and_collect(network: &mut Network<Database>) {
    ask(network, 0, None, write(20, DELETED, None));
    for _ in 0..2 {
        network.give(0, Input::Timer(Timer::Collect));
        network.deliver(|_, _, _| true);
    }
    for state in &network.states {
        assert!(!state.durable.table.cells.contains_key(DELETED));
    }
}

#[test]
fn a_collected_key_takes_no_room_on_any_disk_or_in_any_memory() {
    let is_in = |bytes: postcard::Result<Vec<u8>>| {
        String::from_utf8_lossy(&bytes.expect("it can be encoded")).contains(DELETED)
    };
    let assert_kept = |network: &Network<Database>, is_kept: bool| {
        for state in &network.states {
            assert_eq!(is_in(postcard::to_stdvec(&state.durable)), is_kept);
            assert_eq!(is_in(postcard::to_stdvec(&state.volatile)), is_kept);
        }
    };
    let mut network = three_members();
    ask(&mut network, 0, None, write(1, "another key", Some("A")));
    ask(&mut network, 0, None, write(2, DELETED, Some("B")));
    assert_kept(&network, true);
    delete_and_collect(&mut network);
    assert_kept(&network, false);
}

#[test]
fn a_retry_is_not_executed_again_after_its_key_was_deleted_and_collected() {
    let increment = |now, attempt| Call::Command {
        call_id: 0,
        now,
        request_id: RequestId::new(7, 1),
        attempt,
        operation: Operation::Increment {
            key: DELETED.into(),
            by: 1,
        },
    };
    for node in 0..3 {
        let mut network = three_members();
        ask(&mut network, 0, None, increment(10, Attempt::First));
        let once = Some(vec![String::from("1")]);
        assert_eq!(read(&mut network, node, None, DELETED), once);
        delete_and_collect(&mut network);
        let answers = ask(&mut network, node, None, increment(30, Attempt::Retry));
        assert_eq!(answers.len(), 1, "{answers:?}");
        assert_eq!(read(&mut network, node, None, DELETED), Some(Vec::new()));
    }
}

#[test]
fn any_majority_reads_a_value_that_is_older_than_a_collection_and_that_one_replica_missed() {
    for node in 0..3 {
        for away in (0..3).filter(|away| *away != node) {
            let mut network = three_members();
            ask(&mut network, 0, Some(2), write(1, "old", Some("A")));
            delete_and_collect(&mut network);
            let values = read(&mut network, node, Some(away), "old");
            assert_eq!(values, Some(vec!["A".into()]), "at {node}, without {away}");
        }
    }
}
