//! A batch whose keys have different replicas meets its level for each key, and stays whole.

use std::time::Duration;

use quorate_machine::{NodeId, NodeSet};
use quorate_protocols::storage::database::{
    Call, Database, Event, Hints, KEY_BYTES_MAX, Level, Refusal, WRITE_KEYS_MAX,
};
use quorate_protocols::storage::rebalance::{self, Rebalance, View};
use quorate_protocols::values::clock::Vector;
use quorate_simulation::{FAST, Manual, Simulation};

use super::collection::{ask, finish};
use super::ring_changes::{copies, key_with};

const SPARE: NodeId = NodeId(3);

/// A node of a ring with three members and a spare, in which each key has a single replica.
fn node(me: NodeId) -> Rebalance {
    let spares = NodeSet::from_iter([SPARE]);
    Rebalance::in_racks(me, NodeSet::first(3), spares, 1, Vec::new()).unwrap()
}

fn members() -> Manual<Database> {
    Manual::new(3, |me| {
        let mut database = node(NodeId(me)).database;
        database.limits.pending_max = 2;
        database.hints = Hints::Off;
        database
    })
}

fn keys_of(member: u64, count: usize) -> Vec<String> {
    let placement = node(SPARE).database.placement;
    let keys = (0..1000).map(|number| number.to_string());
    keys.filter(|key| placement.replicas(key).contains(NodeId(member)))
        .take(count)
        .collect()
}

fn batch(keys: &[String]) -> Call {
    batch_at(0, keys, Level::All)
}

fn batch_at(call_id: u64, keys: &[String], level: Level) -> Call {
    let write = |key: &String| (key.clone(), Some("A".into()));
    Call::Write {
        call_id,
        now: 1,
        writes: keys.iter().map(write).collect(),
        level,
        context: Vector::new(),
    }
}

fn succeeds(network: &mut Manual<Database>, away: Option<u64>, keys: &[String]) -> bool {
    matches!(
        ask(network, 0, away, batch(keys))[..],
        [Event::Wrote { .. }]
    )
}

#[test]
fn a_batch_succeeds_exactly_if_the_replicas_of_all_its_keys_answer() {
    let spread = [keys_of(0, 1), keys_of(1, 1)].concat();
    for keys in [spread, keys_of(1, WRITE_KEYS_MAX)] {
        assert!(succeeds(&mut members(), Some(2), &keys), "{keys:?}");
        assert!(!succeeds(&mut members(), Some(1), &keys), "{keys:?}");
    }
}

/// A replica would drop the long key, so the rest would take effect alone, and the hint would stay.
#[test]
fn one_key_that_is_too_long_spoils_a_batch() {
    let keys = ["k".into(), "k".repeat(KEY_BYTES_MAX + 1)];
    let call_id = 0;
    let refusal = Refusal::Malformed;
    assert_eq!(
        ask(&mut members(), 0, None, batch(&keys)),
        [Event::Refused { call_id, refusal }]
    );
}

#[test]
fn hints_for_a_dead_member_do_not_block_a_batch_that_needs_no_other_node() {
    let mut network = members();
    for _ in 0..2 {
        ask(&mut network, 0, Some(1), batch(&keys_of(1, 2)));
        finish(&mut network, 0, |to| to != 1);
    }
    assert!(succeeds(&mut network, Some(1), &keys_of(0, 2)));
}

#[test]
fn a_failed_batch_becomes_whole_when_its_coordinator_gains_the_key_that_is_missing() {
    let mut cluster = Simulation::new(NodeSet::first(4).iter().map(node), FAST, 1);
    let proposal = node(SPARE).join(SPARE);
    let settled = View::Settled(node(SPARE).first);
    let joined = settled.advanced(Some(proposal)).unwrap();
    let moving = key_with(|key| joined.writers(key).new.contains(SPARE));
    let deaf = joined.writers(&moving).old;
    let involved = joined.writers(&moving).all();
    let staying = key_with(|key| joined.writers(key).all().is_disjoint(involved));
    cluster.interceptor = Some(Box::new(move |_, to, message| {
        let is_lost = deaf.contains(to) && matches!(message, rebalance::Message::Database { .. });
        if is_lost { Vec::new() } else { vec![message] }
    }));
    let keys = [moving, staying];
    cluster.submit(SPARE, |_| rebalance::Call::Database(batch(&keys)));
    cluster.run_for(Duration::from_secs(5));
    cluster.submit(NodeId(0), |call_id| rebalance::Call::Change {
        call_id,
        proposal,
    });
    cluster.run_for(Duration::from_secs(3));
    cluster.interceptor = None;
    cluster.run_for(Duration::from_secs(2));
    assert_eq!(keys.map(|key| copies(&cluster, &key)), [1, 1]);
}

/// Each case makes ten times as many batches as there is room for hints.
#[test]
fn batches_go_on_while_replicas_are_down_and_are_whole_after_their_return() {
    for (size, down, level) in [
        (3, 2..3, Level::Quorum),
        (3, 1..3, Level::One),
        (5, 4..5, Level::Quorum),
        (5, 4..5, Level::One),
    ] {
        let members = NodeSet::first(size);
        let node = |me| {
            let mut database = Rebalance::new(me, members, NodeSet::EMPTY)
                .unwrap()
                .database;
            database.hints = Hints::Kept { max: 6 };
            database.limits.pending_max = 4;
            database
        };
        let mut cluster = Simulation::new(members.iter().map(node), FAST, 1);
        for node in NodeSet::from(down) {
            cluster.crash(node);
        }
        let keys: Vec<_> = (0..200).map(|number| number.to_string()).collect();
        for pair in keys.chunks(2) {
            let event = cluster.call_with(NodeId(0), |id| batch_at(id, pair, level));
            assert!(matches!(event, Some(Event::Wrote { .. })), "{event:?}");
            cluster.run_for(Duration::from_millis(20));
        }
        assert_eq!(cluster.members[&NodeId(0)].state.durable.hints.len(), 6);
        cluster.heal();
        cluster.run_for(Duration::from_secs(20));
        for key in &keys {
            let disks = cluster.members.values().map(|member| &member.state.durable);
            assert_eq!(disks.filter(|disk| disk.table.has_value(key)).count(), 3);
        }
    }
}

#[test]
fn a_batch_keeps_its_hint_while_one_of_its_keys_is_at_no_replica() {
    let mut network = members();
    let keys = [keys_of(1, 1), keys_of(2, 1)].concat();
    for _ in 0..2 {
        assert!(!succeeds(&mut network, Some(2), &keys));
        finish(&mut network, 0, |to| to != 2);
    }
    let call_id = 0;
    let refusal = Refusal::NoRoomForHint;
    assert_eq!(
        ask(&mut network, 0, Some(2), batch(&keys)),
        [Event::Refused { call_id, refusal }]
    );
}
