//! Runs in which a node holds a report that is no longer true, with the settings of a deployment.
//! Unlike in the models, heartbeats take time here, and the nodes send them at different moments.

use std::time::Duration;

use quorate_checker::action::Partition;
use quorate_machine::{Input, NodeId, NodeSet, Output};
use quorate_protocols::membership::split_brain::{Message, SplitBrain, Status, Timer};
use quorate_simulation::{FAST, Member, Simulation, ms};

use super::set;
use crate::harness::{give, pick};

/// Long enough for any partition to be resolved.
const RESOLVED: Duration = Duration::from_secs(10);

/// A cluster in which all members reach each other and serve.
fn deployed(count: usize, seed: u64) -> Simulation<SplitBrain> {
    let members = NodeSet::first(count);
    assert!(SplitBrain::new(NodeId(0), members).timing.is_sound());
    let machines = members.iter().map(|me| SplitBrain::new(me, members));
    let mut cluster = Simulation::new(machines, FAST, seed);
    cluster.run_for(RESOLVED);
    cluster
}

fn status(cluster: &Simulation<SplitBrain>, node: u64) -> Status {
    cluster.members[&NodeId(node)].state.volatile.status
}

/// Runs the cluster, and requires all along that no node serves outside a side that has taken over.
fn keeps_one_side(cluster: &mut Simulation<SplitBrain>, duration: Duration) {
    cluster.run_until(cluster.now + duration, |cluster, _, _| {
        let statuses = || {
            cluster
                .members
                .keys()
                .map(|node| (*node, status(cluster, node.0)))
        };
        let serving: NodeSet = statuses()
            .filter(|(_, status)| *status != Status::Aside)
            .map(|(node, _)| node)
            .collect();
        for (node, status) in statuses() {
            if let Status::TookOver(side) = status {
                assert!(
                    serving.is_subset(side),
                    "{serving} serve, and {node} has {side}"
                );
            }
        }
    });
}

/// n0 and n2 have lost each other. n1 restarts again and again, and reaches each of them in turn.
/// Its heartbeats are never missing for long, and each of the two only ever hears that n1 is on its
/// side alone.
#[test]
fn no_side_counts_a_member_that_keeps_changing_sides() {
    let mut cluster = deployed(3, 0);
    for cut_off in [0, 2].map(NodeId).into_iter().cycle().take(40) {
        cluster.lose(move |from, to, _| from == cut_off || to == cut_off);
        cluster.restart(NodeId(1));
        keeps_one_side(&mut cluster, Duration::from_millis(300));
    }
    assert_eq!(
        [0, 2].map(|node| status(&cluster, node)),
        [Status::Aside; 2]
    );
    keeps_one_side(&mut cluster, RESOLVED);
    assert_eq!(status(&cluster, 0), Status::TookOver(set(&[0, 1])));
}

/// n2 does not hear n3, so both step aside, and n0 takes over. That link heals, and before n2 can
/// report this, n0 stops hearing n2. So n0 learns of nothing until the old report times out.
#[test]
fn no_member_serves_again_before_the_side_that_took_over_notices() {
    let [n0, n2, n3] = [0, 2, 3].map(NodeId);
    for seed in 0..100 {
        let mut cluster = deployed(4, seed);
        cluster.partition(&Partition::OneWay { from: n3, to: n2 });
        cluster.run_for(RESOLVED);
        assert_eq!(status(&cluster, 2), Status::Aside);
        assert_eq!(status(&cluster, 0), Status::TookOver(set(&[0, 1])));
        cluster.heal();
        cluster.within(Duration::from_secs(1), |cluster| {
            let reports = &cluster.members[&n2].state.volatile.reports;
            reports.contains_key(&n3)
        });
        cluster.partition(&Partition::OneWay { from: n2, to: n0 });
        keeps_one_side(&mut cluster, RESOLVED);
    }
}

/// n2 is cut off, but its old heartbeats keep arriving, and so do those that it once got. They go
/// on after a restart too, when its rounds have the same numbers again.
#[test]
fn old_heartbeats_do_not_count_however_often_they_arrive() {
    for (count, restarts) in [(3, false), (3, true), (30, false)] {
        let cut_off = NodeId(2);
        let mut cluster = deployed(count, 0);
        let states = cluster.members.iter();
        let old: Vec<_> = states
            .filter(|(node, _)| **node != cut_off)
            .flat_map(|(node, _)| [(*node, cut_off), (cut_off, *node)])
            .map(|(from, to)| (from, to, last_heartbeat(&cluster, from, to)))
            .collect();
        cluster.isolate(cut_off);
        if restarts {
            cluster.restart(cut_off);
        }
        for _ in 0..150 {
            for (from, to, heartbeat) in &old {
                cluster.inject(*from, *to, heartbeat.clone());
            }
            keeps_one_side(&mut cluster, Duration::from_millis(100));
            let reports = &cluster.members[&cut_off].state.volatile.reports;
            assert!(!restarts || reports.is_empty());
        }
        let others = NodeSet::first(count).difference(cut_off.into());
        assert_eq!(status(&cluster, 0), Status::TookOver(others));
        assert_eq!(status(&cluster, 2), Status::Aside);
    }
}

/// The heartbeat that one node has just sent to another.
fn last_heartbeat(cluster: &Simulation<SplitBrain>, from: NodeId, to: NodeId) -> Message {
    let Member { machine, state, .. } = &cluster.members[&from];
    let outputs = give(machine, &mut state.clone(), Input::Timer(Timer::Heartbeat));
    let sent = pick!(outputs, Output::Send { to: node, message } => (node, message));
    sent.into_iter().find(|(node, _)| *node == to).unwrap().1
}

/// Links fail and heal at random, while heartbeats are late and repeated by up to many seconds.
#[test]
fn two_sides_never_serve_however_late_heartbeats_are() {
    let mut takeovers = 0;
    for seed in 0..30 {
        let count = 3 + usize::from(seed % 3 == 0) * 2;
        let mut cluster = deployed(count, seed);
        let shapes = Partition::all(count as u64);
        for _ in 0..8 {
            cluster.heal();
            let partition = cluster.rng.any_of(&shapes);
            cluster.partition(&partition);
            cluster.faults.repeated_percent = cluster.rng.any_of(&[0, 100]);
            cluster.faults.late_percent = cluster.rng.any_of(&[0, 0, 30, 100]);
            cluster.faults.lateness_max = cluster.rng.any_of(&[ms(400), ms(2_000), ms(20_000)]);
            let duration = cluster.rng.any_duration(ms(100)..RESOLVED * 2);
            keeps_one_side(&mut cluster, duration);
            takeovers += usize::from(matches!(status(&cluster, 0), Status::TookOver(_)));
        }
        cluster.heal();
        keeps_one_side(&mut cluster, RESOLVED * 4);
        assert!((0..count as u64).all(|node| status(&cluster, node) == Status::Whole));
    }
    assert!(takeovers > 10, "{takeovers}");
}

/// A decision waits for the reports of the others, which must not use up the limit.
#[test]
fn a_majority_serves_without_a_break_while_reports_settle() {
    for seed in 0..20 {
        let mut cluster = deployed(3, seed);
        let majority_serves = |cluster: &mut Simulation<SplitBrain>| {
            cluster.run_until(cluster.now + RESOLVED, |cluster, _, _| {
                assert!((0..2).all(|node| status(cluster, node) != Status::Aside));
            });
        };
        cluster.partition(&Partition::Isolate(NodeId(2)));
        majority_serves(&mut cluster);
        assert_eq!(status(&cluster, 0), Status::TookOver(set(&[0, 1])));
        cluster.heal();
        majority_serves(&mut cluster);
        assert_eq!(status(&cluster, 2), Status::Whole);
    }
}
