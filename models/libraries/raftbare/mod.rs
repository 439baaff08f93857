//! The worlds (finite models) that check the Raft library `raftbare`. Its interface is nearly that
//! of its successor `noraft`, so the two share their adapter code.
//!
//! The library numbers its messages, so every heartbeat leads to new states. These worlds therefore
//! limit heartbeats and use ordered links.
#![allow(
    clippy::duplicate_mod,
    reason = "the files are compiled against another library here"
)]

#[path = "../noraft/application.rs"]
mod application;
#[path = "../noraft/bugs.rs"]
mod bugs;
#[path = "../noraft/glue.rs"]
mod glue;

use quorate_foreign::checker::check::Suite;
use quorate_foreign::log::Call::{Add, Compact, Remove, Write};
use quorate_foreign::prelude::*;
use raftbare as library;

use crate::common::*;
use glue::Glue;

const THREE: Glue = Glue { voters: 3 };

fn receive(node: &mut library::Node, message: library::Message) -> Fallible {
    node.handle_message(message);
    Ok(())
}

fn world(name: &str, cluster: Cluster<Glue>, heartbeats: u32, resets: u8) -> log::LogWorld<Glue> {
    cluster
        .timer_budget(pattern!(Timer::Heartbeat), heartbeats)
        .log_world(name, TIMEOUT)
        .ordered(resets)
}

fn one_write() -> Cluster<Glue> {
    elections(THREE, 1).client([Write(1)])
}

fn compaction() -> Cluster<Glue> {
    led_by_n0(THREE, &[Write(1), Compact])
}

pub fn checks() -> Suite {
    let worlds = vec![
        Check::holds(|| {
            world("crash", one_write(), 1, 0)
                .with_crash()
                .describe("One election, a write, a heartbeat and a crash, each at any node.")
        }),
        Check::holds(|| {
            // `two-terms` shows what goes wrong if further elections follow.
            world("elections", elections(THREE, 2), 0, 0)
                .crashes(0..3, 1)
                .with_two_leaders()
                .except(log::SURVIVAL)
                .except(log::PROGRESS)
                .describe("Two elections and a crash, each at any node. No heartbeats.")
        }),
        Check::holds(|| {
            let world = world("snapshot", compaction(), 1, 1);
            with_snapshot_at_n2(world, |durable| !durable.snapshot.is_empty())
                .describe("n0 leads, writes, compacts, and sends one heartbeat.")
        }),
        Check::holds(|| {
            let cluster = led_by_n0(Glue { voters: 2 }, &[Add(N2)]);
            world("addition", cluster, 1, 0)
                .crashes(0..3, 1)
                .with_changes(2)
                .describe("n0 leads, adds a third voter, and sends a heartbeat. Any node crashes.")
        }),
        Check::holds(|| {
            world("removal", led_by_n0(THREE, &[Remove(N1)]), 1, 0)
                .with_changes(2)
                .describe("n0 leads, removes a follower, and sends a heartbeat.")
        }),
    ];
    let violations = vec![
        Check::violates(log::ONE_LEADER, || {
            let cluster = elections(THREE, 2).bug_at_restart(bugs::forget_vote);
            world("forgets-vote", cluster, 0, 0)
                .crashes(0..3, 1)
                .describe("Seeded into `elections`: the vote is not stored.")
        }),
        Check::violates(log::SURVIVAL, || {
            let cluster = one_write().bug_at_restart(bugs::forget_commands);
            world("forgets-commands", cluster, 1, 0)
                .describe("Seeded into `crash`: the values of commands are not stored.")
        }),
        Check::violates(log::AGREEMENT, || {
            let cluster = compaction().bug_before_step(bugs::empty_snapshot);
            world("empty-snapshot", cluster, 1, 1)
                .describe("Seeded into `snapshot`: a snapshot is sent without its values.")
        }),
        Check::violates(log::SURVIVAL, || {
            world("two-terms", elections(THREE, 2), 0, 0)
                .describe("Found: two elections at any nodes.")
        }),
    ];
    protocol("raftbare", "The crate raftbare 0.2.2.", worlds, violations)
}
