//! The worlds (finite models) that check the async Raft library `openraft`.

mod application;
mod glue;

use openraft::EntryPayload;
use quorate_hosting::asynchronous::Packet;
use quorate_hosting::checker::check::Suite;
use quorate_hosting::checker::prefix::{PrefixStep, deliver, fire};
use quorate_hosting::log::Call::{Read, Write};
use quorate_hosting::log::LogWorld;
use quorate_hosting::prelude::*;

use crate::common::*;
use application::{Disk, Reply, Request};
use glue::Glue;

const CORRECT: Glue = Glue {
    reads_locally: false,
};

/// An election of n0 without faults, after which no message is in flight.
fn settled_leader() -> Vec<PrefixStep<Packet<Request, Reply>, Timer>> {
    let mut steps = vec![fire(N0, pattern!(Timer::Election))];
    // The rounds are the vote, the leader's first entry, and the news that it is committed.
    for _ in 0..3 {
        steps.extend([N1, N2].map(|to| deliver(N0, to, pattern!(Packet::Request(..)))));
        steps.extend([N1, N2].map(|from| deliver(from, N0, pattern!(Packet::Reply(..)))));
    }
    steps
}

/// Progress is not checked: without a digest, its long runs from every state would all be replayed.
fn world(name: &str, cluster: Cluster<Glue>) -> LogWorld<Glue> {
    cluster
        .timer_budget(pattern!(Timer::Heartbeat), 0)
        .log_world(name, TIMEOUT)
        .ordered(0)
        .except(log::PROGRESS)
        .except(log::SURVIVAL)
}

fn write_after_election() -> Cluster<Glue> {
    led_by_n0(CORRECT, &[Write(1)]).begins_after("n0 leads", &settled_leader())
}

/// After n0 has been elected, n1 campaigns and is asked to write, and n0 is asked to read.
fn deposed_reader(glue: Glue) -> Cluster<Glue> {
    elections(glue, 2)
        .begins_after("n0 leads", &settled_leader())
        .timers_fire_if(
            "n0 campaigns before the first commit, and n1 after it",
            |id, view, _| id == if view.committed.is_empty() { N0 } else { N1 },
        )
        .client_at(N1, [Write(1)])
        .client_at(N0, [Read(1)])
}

fn forget_commands(disk: &mut Disk) {
    for entry in &mut disk.log {
        if matches!(entry.payload, EntryPayload::Normal(_)) {
            entry.payload = EntryPayload::Blank;
        }
    }
}

pub fn checks() -> Suite {
    let worlds = vec![
        Check::holds(|| {
            world("crash", write_after_election())
                .with_crash()
                .describe("n0 leads and writes. Any node crashes.")
        }),
        Check::holds(|| {
            world("write", elections(CORRECT, 1).client([Write(1)]))
                .describe("One election and a write, each at any node.")
        })
        .deep(),
    ];
    let violations = vec![
        Check::violates(log::AGREEMENT, || {
            let cluster = write_after_election().bug_at_restart(forget_commands);
            world("forgets-commands", cluster)
                .crashes(0..3, 1)
                .describe("Seeded into `crash`: entries are stored without their data.")
        }),
        Check::violates(log::LINEARIZABLE_READS, || {
            world(
                "reads-locally",
                deposed_reader(Glue {
                    reads_locally: true,
                }),
            )
            .describe("Seeded: n0 reads without asking a quorum, while n1 campaigns and writes.")
        }),
    ];
    protocol("openraft", "The crate openraft 0.10.2.", worlds, violations)
}
