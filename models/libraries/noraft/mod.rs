//! The worlds (finite models) that check the Raft library `noraft`.

mod application;
mod bugs;
mod glue;

use quorate_hosting::checker::check::Suite;
use quorate_hosting::log::Call::{Add, Compact, Remove, Write};
use quorate_hosting::prelude::*;

use crate::common::*;
use glue::Glue;

const THREE: Glue = Glue { voters: 3 };

fn two_elections() -> Cluster<Glue> {
    elections(THREE, 2).timer_budget(pattern!(Timer::Heartbeat), 0)
}

fn compaction() -> Cluster<Glue> {
    led_by_n0(THREE, &[Write(1), Compact, Write(2)])
}

pub fn checks() -> Suite {
    let worlds = vec![
        Check::holds(|| {
            two_elections()
                .log_world("elections", TIMEOUT)
                // Without scripts, a simulation draws reads too, which the library does not have.
                .except(log::READS)
                .crashes(0..3, 1)
                .with_two_leaders()
                .describe("Two elections and a crash, each at any node. No heartbeats.")
        }),
        Check::holds(|| {
            two_elections()
                .client([Write(1)])
                .log_world("two-terms", TIMEOUT)
                .with_two_leaders()
                .describe("Two elections and a write, each at any node. No heartbeats.")
        }),
        Check::holds(|| {
            let world = compaction().log_world("snapshot", TIMEOUT);
            with_snapshot_at_n2(world, |durable| !durable.snapshot.is_empty())
                .with_crash()
                .describe("n0 leads, writes, compacts and writes again. Any node crashes.")
        }),
        Check::holds(|| {
            led_by_n0(Glue { voters: 2 }, &[Add(N2), Remove(N1)])
                .log_world("membership", TIMEOUT)
                .crashes(0..3, 1)
                .with_changes(4)
                .describe("n0 leads, adds a third voter and removes the second. Any node crashes.")
        }),
        Check::holds(|| {
            elections(THREE, 2)
                .client([Write(1)])
                .log_world("two-terms-crash", TIMEOUT)
                .with_crash()
                .with_two_leaders()
                .describe("Two elections, a write and a crash, each at any node.")
        })
        .deep(),
    ];
    let violations = vec![
        Check::violates(log::ONE_LEADER, || {
            two_elections()
                .bug_at_restart(bugs::forget_vote)
                .log_world("forgets-vote", TIMEOUT)
                .crashes(0..3, 1)
                .describe("Seeded into `elections`: the vote is not stored.")
        }),
        Check::violates(log::SURVIVAL, || {
            compaction()
                .bug_at_restart(bugs::forget_commands)
                .log_world("forgets-commands", TIMEOUT)
                .describe("Seeded into `snapshot`: the values of commands are not stored.")
        }),
        Check::violates(log::AGREEMENT, || {
            compaction()
                .bug_before_step(bugs::empty_snapshot)
                .log_world("empty-snapshot", TIMEOUT)
                .describe("Seeded into `snapshot`: a snapshot is sent without its values.")
        }),
    ];
    protocol("noraft", "The crate noraft 0.7.1.", worlds, violations)
}
