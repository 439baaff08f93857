//! The work that a database does between client requests: anti-entropy, hints, and the collection
//! of tombstones. Each must get its work done alone, in time, and with messages of a bounded size.

use std::ops::Range;
use std::time::Duration;

use quorate_machine::{NodeId, NodeSet};
use quorate_protocols::storage::database::{
    Call, Cell, Database, Durable, Hints, KEY_BYTES_MAX, Level, Message, Stamp, Version,
};
use quorate_protocols::storage::rebalance::Rebalance;
use quorate_protocols::values::clock::{HybridTime, Vector};
use quorate_simulation::{FAST, Simulation, Wait, ms};

use super::collection::write;
use crate::prelude::*;

const SECOND: Duration = Duration::from_secs(1);
const N0: NodeId = NodeId(0);
const N1: NodeId = NodeId(1);
const N2: NodeId = NodeId(2);

/// Starts one member for each disk, with the deployed settings as `adjust` changes them.
fn cluster(disks: &[Durable], adjust: impl Fn(&mut Database)) -> Simulation<Database> {
    let members = NodeSet::first(disks.len());
    let mut cluster = Simulation::new([], FAST, 1);
    for (me, disk) in members.iter().zip(disks) {
        let mut machine = Rebalance::new(me, members, NodeSet::EMPTY)
            .unwrap()
            .database;
        adjust(&mut machine);
        cluster.start(me, machine, disk.clone());
    }
    cluster
}

pub(super) fn stamp(physical: u64, counter: u32, writer: u64) -> Stamp {
    Stamp {
        time: HybridTime { physical, counter },
        writer: NodeId(writer),
    }
}

/// A disk on which these keys, padded to `key_bytes`, all have the same version.
pub(super) fn disk(
    keys: Range<usize>,
    key_bytes: usize,
    stamp: Stamp,
    value: Option<&str>,
) -> Durable {
    let cell = Cell::Last(Version {
        stamp,
        value: value.map(String::from),
        lineage: None,
    });
    let mut disk = Durable::default();
    for key in keys {
        disk.table
            .cells
            .insert(format!("{key:key_bytes$}"), cell.clone());
    }
    disk
}

fn cells_at(cluster: &Simulation<Database>, node: NodeId) -> usize {
    cluster.members[&node].state.durable.table.cells.len()
}

#[test]
fn anti_entropy_fills_an_empty_replica_with_messages_that_fit_a_datagram() {
    for value_bytes in [0, 200, 500] {
        let value = "v".repeat(value_bytes);
        let full = disk(0..150, 1, stamp(1, 0, 0), Some(&value));
        let mut cluster = cluster(&[full.clone(), Durable::default()], |_| {});
        cluster.interceptor = Some(Box::new(|_, _, message| {
            assert_fits(&message);
            vec![message]
        }));
        cluster.run_for(5 * SECOND);
        assert_eq!(cluster.members[&N1].state.durable.table, full.table);
    }
}

#[test]
fn anti_entropy_finds_the_smallest_difference_without_sending_the_table() {
    let old = disk(0..500, 20, stamp(1, 0, 0), Some("old"));
    for later in [stamp(2, 0, 0), stamp(1, 1, 0), stamp(1, 0, 1)] {
        let mut new = old.clone();
        for (key, cell) in &disk(7..8, 20, later, Some("new")).table.cells {
            new.table.merge(key, cell);
        }
        let mut cluster = cluster(&[old.clone(), new.clone()], |_| {});
        cluster.run_for(3 * SECOND);
        assert!(cluster.members[&N0].state.durable.table == new.table);
        assert!(cluster.traffic.bytes < 2_000, "{:?}", cluster.traffic);
    }
}

/// Three members that repair by hints alone. The third is down.
fn hinting_cluster() -> Simulation<Database> {
    let mut cluster = cluster(&vec![Durable::default(); 3], |machine| {
        machine.anti_entropy = None;
        machine.hints = Hints::Kept { max: 100 };
        machine.limits.pending_max = 4;
        machine.limits.delivered_max = 4;
        machine.timeouts.expire_hints_ms = 20_000;
    });
    cluster.crash(N2);
    cluster
}

/// Writes each key at the first member, ten in a second.
fn write_keys(cluster: &mut Simulation<Database>, keys: Range<usize>) {
    for key in keys {
        cluster.submit(N0, |_| write(1, &key.to_string(), Some("A")));
        cluster.run_for(SECOND / 10);
    }
}

#[test]
fn hints_reach_a_replica_that_returns_while_their_coordinator_goes_on_writing() {
    for restarts in [false, true] {
        let mut cluster = hinting_cluster();
        write_keys(&mut cluster, 0..10);
        if restarts {
            cluster.restart(N0);
        }
        cluster.heal();
        write_keys(&mut cluster, 10..50);
        assert_eq!(cells_at(&cluster, N2), 50);
        assert!(cluster.members[&N0].state.durable.hints.is_empty());
    }
}

#[test]
fn hints_for_a_dead_replica_expire_unless_they_must_last() {
    let interludes: [fn(&mut Simulation<Database>); 3] = [
        |_| {},
        |cluster| cluster.restart(N0),
        // The replica is back for one write, whose hint is freed, and gets none of the others.
        |cluster| {
            cluster.heal();
            write_keys(cluster, 2..3);
            cluster.crash(N2);
        },
    ];
    for (interlude, batches) in interludes
        .into_iter()
        .flat_map(|interlude| [(interlude, 0), (interlude, 1)])
    {
        let mut cluster = hinting_cluster();
        for _ in 0..batches {
            cluster.submit(N0, |call_id| Call::Write {
                call_id,
                now: 1,
                writes: vec![("a".into(), None), ("b".into(), None)],
                level: Level::Quorum,
                context: Vector::new(),
            });
        }
        write_keys(&mut cluster, 0..2);
        interlude(&mut cluster);
        assert_eq!(cluster.members[&N0].state.durable.hints.len(), batches + 2);
        cluster.run_for(21 * SECOND);
        assert_eq!(cluster.members[&N0].state.durable.hints.len(), batches);
    }
}

/// Members that all have 120 tombstones, of which one collection takes two. The first member begins
/// to collect after 20 to 40 seconds, and the others never.
fn littered_cluster(members: usize) -> Simulation<Database> {
    let littered = disk(0..120, 1, stamp(1, 0, 0), None);
    cluster(&vec![littered; members], |machine| {
        machine.anti_entropy = None;
        machine.limits.collected_keys_max = 2;
        if machine.me != N0 {
            machine.timeouts.collect_ms = u32::MAX;
        }
    })
}

/// Runs until the first member has freed some tombstones, but far from all.
fn await_first_collection(cluster: &mut Simulation<Database>) {
    let limit = (41 * SECOND).saturating_sub(cluster.now);
    let time = Wait::at_most(limit).in_steps_of(ms(5)).until(
        cluster,
        |cluster, step| drop(cluster.run_for(step)),
        |cluster| cells_at(cluster, N0) != 120,
    );
    assert!(time.is_some(), "nothing is collected");
    assert!(cells_at(cluster, N0) > 100, "one step does too much");
}

/// If each collection waited for a timer, steady deletes would outrun the collector.
#[test]
fn one_collection_follows_the_other_until_no_tombstone_is_left() {
    for (members, lost_percent, allowed) in [(1, 0, SECOND), (3, 0, SECOND), (3, 5, 5 * SECOND)] {
        let mut cluster = littered_cluster(members);
        await_first_collection(&mut cluster);
        cluster.faults.lost_percent = lost_percent;
        cluster.run_for(allowed);
        assert_eq!(cells_at(&cluster, N0), 0, "{members} members");
    }
}

#[test]
fn a_collection_waits_quietly_for_a_replica_that_is_down_and_then_goes_on() {
    let mut cluster = littered_cluster(3);
    await_first_collection(&mut cluster);
    cluster.crash(N2);
    let before = cluster.traffic.messages;
    cluster.run_for(60 * SECOND);
    assert!(cluster.traffic.messages - before < 50);
    cluster.heal();
    cluster.run_for(21 * SECOND);
    assert_eq!(cells_at(&cluster, N0), 0);
}

#[test]
fn collections_go_on_after_the_rest_of_their_garbage_was_overwritten() {
    let mut cluster = littered_cluster(1);
    await_first_collection(&mut cluster);
    for key in 0..120 {
        cluster.submit(N0, |_| write(2, &key.to_string(), Some("A")));
    }
    cluster.submit(N0, |_| write(3, "0", None));
    cluster.run_for(41 * SECOND);
    assert_eq!(cells_at(&cluster, N0), 119);
}

/// A collector that has raised some fences may die, or find its garbage overwritten.
#[test]
fn a_collection_overtakes_one_that_was_abandoned() {
    let mut cluster = littered_cluster(3);
    let abandoned = Message::Fence {
        group: NodeSet::first(3),
        upto: stamp(9, 0, 2),
        cells: Vec::new(),
    };
    cluster.inject(N2, N1, abandoned);
    cluster.run_for(61 * SECOND);
    assert_eq!(cells_at(&cluster, N0), 0);
}

#[test]
fn a_collection_of_long_keys_takes_fewer_of_them() {
    let littered = disk(0..300, KEY_BYTES_MAX, stamp(1, 0, 0), None);
    let mut cluster = cluster(&[littered.clone(), littered], |settings| {
        settings.anti_entropy = None;
    });
    cluster.interceptor = Some(Box::new(|_, _, message| {
        assert!(postcard::to_vec(&message).unwrap().len() < 20_000);
        vec![message]
    }));
    cluster.run_for(41 * SECOND);
    assert_eq!(cells_at(&cluster, N0), 0);
}
