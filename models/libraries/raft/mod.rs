//! The worlds (finite models) that check TiKV's crate `raft`.

mod application;
mod glue;

use quorate_hosting::checker::check::Suite;
use quorate_hosting::checker::prefix::{PrefixStep, deliver, fire};
use quorate_hosting::log::Call::{Add, Compact, Read, Remove, Write};
use quorate_hosting::log::{
    AGREEMENT, Call, LINEARIZABLE_READS, LogWorld, ONE_LEADER, PROGRESS, SURVIVAL,
};
use quorate_hosting::prelude::*;
use raft::prelude::{Message, MessageType};

use crate::common::*;
use glue::Raft;

const THREE: Raft = Raft { voters: 3 };

/// Builds the pattern of the messages of one `MessageType`.
macro_rules! of_type {
    ($type:ident) => {
        pattern!(Message {
            msg_type: MessageType::$type,
            ..
        })
    };
}

/// An election without faults, after which no message is in flight.
const SETTLED_LEADER: &[PrefixStep<Message, Timer>] = &[
    fire(N0, pattern!(Timer::Election)),
    deliver(N0, N1, of_type!(MsgRequestVote)),
    deliver(N0, N2, of_type!(MsgRequestVote)),
    deliver(N1, N0, of_type!(MsgRequestVoteResponse)),
    deliver(N2, N0, of_type!(MsgRequestVoteResponse)),
    deliver(N0, N1, of_type!(MsgAppend)),
    deliver(N0, N2, of_type!(MsgAppend)),
    deliver(N1, N0, of_type!(MsgAppendResponse)),
    deliver(N2, N0, of_type!(MsgAppendResponse)),
    deliver(N0, N1, of_type!(MsgAppend)),
    deliver(N0, N2, of_type!(MsgAppend)),
    deliver(N1, N0, of_type!(MsgAppendResponse)),
    deliver(N2, N0, of_type!(MsgAppendResponse)),
];

fn one_write() -> Cluster<Raft> {
    elections(THREE, 1).client([Write(1)])
}

fn two_elections() -> Cluster<Raft> {
    elections(THREE, 2).timer_budget(pattern!(Timer::Heartbeat), 0)
}

fn write_and_read() -> Cluster<Raft> {
    led_by_n0(THREE, &[Write(1)]).client([Read(1)])
}

/// A world that begins after `prefix`, such as the election of n0. Any follower may campaign while
/// clients call any members.
///
/// Only the smaller worlds check progress. That check runs the cluster without faults from every
/// reachable state, which is slow on ordered links.
fn reads_across_terms(
    name: &str,
    prefix: &[PrefixStep<Message, Timer>],
    scripts: &[&[Call]],
) -> LogWorld<Raft> {
    let mut cluster = two_elections().begins_after("the first election is over", prefix);
    for calls in scripts {
        cluster = cluster.client(calls.iter().copied());
    }
    cluster
        .log_world(name, TIMEOUT)
        .ordered(0)
        .with_two_leaders()
        .except(PROGRESS)
        .except(SURVIVAL)
}

fn worlds() -> Vec<Check> {
    vec![
        Check::holds(|| {
            one_write()
                .log_world("crash", TIMEOUT)
                .with_crash()
                .describe("One election, a write and a crash, each at any node.")
        }),
        Check::holds(|| {
            two_elections()
                .log_world("elections", TIMEOUT)
                .crashes(0..3, 1)
                .with_two_leaders()
                .describe("Two elections and a crash, each at any node. No heartbeats.")
        }),
        Check::holds(|| {
            write_and_read()
                .log_world("read", TIMEOUT)
                .describe("n0 leads and writes, while a client reads at any node.")
        }),
        Check::holds(|| {
            let world = led_by_n0(THREE, &[Write(1), Compact]).log_world("snapshot", TIMEOUT);
            with_snapshot_at_n2(world, |durable| durable.compacted.0 > 0)
                .with_crash()
                .describe("n0 leads, writes and compacts. Any node crashes.")
        }),
        Check::holds(|| {
            led_by_n0(Raft { voters: 2 }, &[Add(N2), Remove(N0)])
                .log_world("membership", TIMEOUT)
                .crashes(0..3, 1)
                .with_changes(2)
                .describe("n0 leads, adds a third voter and removes itself. Any node crashes.")
        }),
        Check::holds(|| {
            two_elections()
                .client([Write(1)])
                .log_world("two-terms", TIMEOUT)
                .with_two_leaders()
                .describe("Two elections and a write, each at any node. No heartbeats.")
        })
        .deep(),
        Check::holds(|| {
            reads_across_terms(
                "reads-across-terms",
                SETTLED_LEADER,
                &[&[Read(1), Write(1), Read(2)]],
            )
            .describe("As `retried-read`, without the retry.")
        })
        .deep(),
    ]
}

fn violations() -> Vec<Check> {
    vec![
        Check::violates(ONE_LEADER, || {
            two_elections()
                .bug_at_restart(|durable| durable.state.vote = 0)
                .log_world("forgets-vote", TIMEOUT)
                .crashes(0..3, 1)
                .describe("Seeded into `elections`: the vote is not stored.")
        }),
        Check::violates(AGREEMENT, || {
            one_write()
                .bug_at_restart(|durable| durable.log.iter_mut().for_each(|it| it.clear_data()))
                .log_world("forgets-commands", TIMEOUT)
                .with_crash()
                .describe("Seeded into `crash`: entries are stored without their data.")
        }),
        Check::violates(LINEARIZABLE_READS, || {
            let cluster = write_and_read().bug_before_step(|host, input| {
                if let Input::Call(Read(id)) = *input {
                    host.reads
                        .insert(id.into(), host.node.raft.raft_log.committed);
                }
            });
            cluster
                .log_world("reads-locally", TIMEOUT)
                .describe("Seeded into `read`: a node reads at its own commit index.")
        }),
        Check::violates(LINEARIZABLE_READS, || {
            reads_across_terms(
                "retried-read",
                SETTLED_LEADER,
                &[&[Read(1), Write(1), Read(2), Read(1)]],
            )
            .describe("Found: a second election, a write, two reads and a retry, at any nodes.")
        }),
        Check::violates(LINEARIZABLE_READS, || {
            // The nodes differ only in their ids, so n0 may as well be the first to time out.
            reads_across_terms(
                "retried-read-from-start",
                &SETTLED_LEADER[..1],
                &[&[Read(1), Write(1), Read(2), Read(1)]],
            )
            .describe("Found: as `retried-read`, from the first election timeout on.")
        })
        .deep(),
        Check::violates(LINEARIZABLE_READS, || {
            let scripts: [&[Call]; 3] = [&[Write(1)], &[Read(1), Read(1)], &[Read(2), Read(2)]];
            reads_across_terms("retried-read-any-order", SETTLED_LEADER, &scripts)
                .describe("Found: a second election, a writer, and two readers that may retry.")
        })
        .deep(),
    ]
}

pub fn checks() -> Suite {
    protocol("raft", "The crate raft 0.7.0.", worlds(), violations())
}
