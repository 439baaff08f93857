//! The guarantees of settings that a user of the library can choose, and that no deployed node has.

use quorate_machine::{Input, NodeId, NodeSet};
use quorate_protocols::storage::database::{
    Call, Conflicts, Database, Event, Hints, Level, Message, QuorumMode, Refusal, Timer,
};
use quorate_protocols::storage::rebalance::Rebalance;
use quorate_protocols::values::kv::{Operation, RequestId};
use quorate_simulation::Manual;

use super::collection::{OUTSIDER, agreeing_members, ask, command, finish, quorum_read, write};

/// Three replicas of every key and the outsider, with the deployed settings except for `change`.
pub(super) fn members_with(change: impl Fn(&mut Database)) -> Manual<Database> {
    let deployed = Rebalance::new(NodeId(0), NodeSet::first(3), NodeSet::EMPTY);
    let mut database = deployed.expect("there is a member").database;
    change(&mut database);
    Manual::new(4, |me| Database {
        me: NodeId(me),
        ..database.clone()
    })
}

#[test]
fn a_sloppy_write_succeeds_exactly_if_enough_nodes_have_it_as_a_replica_or_as_a_hint() {
    for hints in [Hints::Off, Hints::Kept { max: 1 }] {
        for coordinator in [0, OUTSIDER] {
            for reachable in 1..=3 {
                let mut network = members_with(|database| {
                    database.quorum_mode = QuorumMode::Sloppy;
                    database.hints = hints;
                });
                network.give(coordinator, Input::Call(write(1, "k", Some("A"))));
                finish(&mut network, coordinator, |to| {
                    to < reachable || to == coordinator
                });
                let disks = network.states().map(|state| &state.durable);
                let copies =
                    disks.filter(|disk| disk.table.has_value("k") || !disk.hints.is_empty());
                assert_eq!(
                    matches!(network.events[..], [Event::Wrote { .. }]),
                    copies.count() >= 2,
                    "{hints:?}, at n{coordinator}, which reaches {reachable} replicas"
                );
            }
        }
    }
}

/// A hint is the last resort, since reads do not see it.
#[test]
fn a_sloppy_write_waits_for_a_quorum_of_replicas_until_its_first_timeout() {
    let mut network = members_with(|database| database.quorum_mode = QuorumMode::Sloppy);
    network.give(OUTSIDER, Input::Call(write(1, "k", Some("A"))));
    network.deliver(|_, to, _| to == 0 || to == OUTSIDER);
    assert_eq!(network.events, []);
}

#[test]
fn without_hints_a_dead_replica_takes_no_room_at_a_coordinator() {
    let mut network = members_with(|database| database.hints = Hints::Off);
    ask(&mut network, 0, Some(2), write(1, "k", Some("A")));
    assert!(network.state(0).durable.hints.is_empty());
}

#[test]
fn a_call_with_unlimited_retries_outlasts_a_long_partition() {
    let mut network = members_with(|database| {
        database.retries_max = None;
        assert_eq!(database.conflict(), None);
    });
    let call = Call::Read {
        call_id: 0,
        key: "k".into(),
        level: Level::All,
    };
    network.give(0, Input::Call(call));
    for _ in 0..100 {
        network.in_flight.clear();
        network.give(0, Input::Timer(Timer::Retry(0)));
    }
    network.deliver(|_, _, _| true);
    assert!(matches!(network.events[..], [Event::Read { .. }]));
}

/// Asserts that the only answer is that the settings of the node rule the client request out.
pub(super) fn assert_not_here(answers: &[Event]) {
    let refusal = Refusal::NotHere;
    let call_id = 0;
    assert_eq!(answers, [Event::Refused { call_id, refusal }]);
}

/// Such a node could not tell a retry from a new command.
#[test]
fn a_node_that_remembers_no_clients_refuses_request_ids() {
    let mut network = members_with(|database| {
        database.conflicts = Conflicts::Agreement;
        database.clients_max = 0;
    });
    let call = Call::Transact {
        call_id: 0,
        now: 1,
        request_id: Some(RequestId::new(7, 1)),
        operation: Operation::Delete { key: "k".into() },
    };
    assert_not_here(&ask(&mut network, 0, None, call));
}

/// A plain write could overwrite an agreed one, or vanish under it.
#[test]
fn a_cluster_refuses_the_calls_of_the_other_way_to_write() {
    let mut agreed = agreeing_members();
    assert_not_here(&ask(&mut agreed, 0, None, write(1, "k", Some("A"))));
    assert_not_here(&ask(&mut agreed, 0, None, quorum_read("k")));
    let delete = command(1, Operation::Delete { key: "k".into() });
    assert_not_here(&ask(&mut members_with(|_| {}), 0, None, delete));
}

/// A read that always wrote back would take twice as long, whichever settings are chosen.
#[test]
fn a_read_of_replicas_that_agree_writes_nothing() {
    let mut network = members_with(|_| {});
    ask(&mut network, 0, None, write(1, "k", Some("A")));
    network.events.clear();
    let read = Call::Read {
        call_id: 0,
        key: "k".into(),
        level: Level::Quorum,
    };
    network.give(1, Input::Call(read));
    network.deliver(|_, _, message| !matches!(message, Message::Write { .. }));
    assert!(matches!(network.events[..], [Event::Read { .. }]));
}
