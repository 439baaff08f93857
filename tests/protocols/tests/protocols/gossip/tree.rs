//! The trees repair themselves. Anti-entropy is disabled here, since it would hide their mistakes.
//!
//! All writes are made at n0, whose tree has the paths 0-1, 0-2-3, 0-4-5 and 0-4-6-7.

use std::time::Duration;

use quorate_machine::NodeId;
use quorate_protocols::storage::gossip::{Gossip, Message, Overwrites};
use quorate_simulation::Simulation;

use super::put;
use super::repair::{agree_within, settings, start, write};

const ROOT: NodeId = NodeId(0);

fn start_tree(bypassed_max: usize) -> Simulation<Gossip> {
    start(&Gossip {
        exchange: None,
        radix: 2,
        retries_max: 0,
        bypassed_max,
        ..settings(8)
    })
}

/// A cluster whose root has written these keys while it was cut off. The partition has ended.
fn with_lost_pushes(keys: &[&str]) -> Simulation<Gossip> {
    let mut cluster = start_tree(0);
    cluster.isolate(ROOT);
    for key in keys {
        write(&mut cluster, ROOT, key);
    }
    cluster.heal();
    cluster
}

#[test]
fn a_write_passes_any_two_dead_members() {
    for one in 1..8 {
        for other in one..8 {
            let mut cluster = start_tree(usize::MAX);
            cluster.crash(NodeId(one));
            cluster.crash(NodeId(other));
            write(&mut cluster, ROOT, "x");
            assert!(agree_within(&mut cluster, 2, 1), "{one} and {other}");
        }
    }
}

/// Only one child may be bypassed at a time, so one that has recovered must give up its place.
#[test]
fn a_write_passes_a_dead_member_after_another_has_recovered() {
    let mut cluster = start_tree(1);
    cluster.crash(NodeId(2));
    write(&mut cluster, ROOT, "x");
    assert!(agree_within(&mut cluster, 2, 1));
    cluster.restart(NodeId(2));
    write(&mut cluster, ROOT, "y");
    assert!(agree_within(&mut cluster, 2, 2));
    cluster.crash(NodeId(4));
    write(&mut cluster, ROOT, "z");
    assert!(agree_within(&mut cluster, 2, 3));
}

#[test]
fn writes_pass_a_dead_member_even_if_they_reach_its_parent_in_reverse_order() {
    let mut cluster = start_tree(1);
    cluster.crash(NodeId(6));
    let mut overtaken = None;
    cluster.interceptor = Some(Box::new(move |_, to, message| {
        if to != NodeId(4) {
            return vec![message];
        }
        if matches!(&message, Message::Push(update) if update.after == 0) {
            overtaken = Some(message);
            return Vec::new();
        }
        [message].into_iter().chain(overtaken.take()).collect()
    }));
    write(&mut cluster, ROOT, "x");
    write(&mut cluster, ROOT, "y");
    assert!(agree_within(&mut cluster, 2, 2));
}

#[test]
fn a_write_reaches_all_although_the_lost_ones_before_it_exceed_a_batch() {
    let mut cluster = with_lost_pushes(&["a", "b", "c", "d", "e"]);
    write(&mut cluster, ROOT, "x");
    cluster.run_for(Duration::from_secs(2));
    for (node, member) in &cluster.members {
        assert_eq!(member.state.durable.values("x").len(), 1, "{node}");
    }
}

/// An overwritten write changes no value, but a digest that lacks it keeps all later tombstones.
#[test]
fn a_write_brings_along_a_lost_one_even_if_it_overwrites_it() {
    for lost in ["x", "another key"] {
        let mut cluster = with_lost_pushes(&[lost]);
        cluster.submit(ROOT, |call_id| put(call_id, "x", "A", Overwrites::Local));
        cluster.run_for(Duration::from_millis(100));
        // The links become slow, so each member asks its parent before the parent has an answer.
        cluster.speed.round_trip = Duration::from_millis(200);
        cluster.run_for(Duration::from_secs(2));
        let root = &cluster.members[&ROOT].state.durable;
        for (node, member) in &cluster.members {
            assert_eq!(&member.state.durable, root, "{node}, {lost}");
        }
    }
}
