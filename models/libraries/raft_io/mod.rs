//! The worlds (finite models) that check the Raft library `raft-io`.
//!
//! No search of these worlds finds a violation. `simulate raft-io` finds two, since it draws the
//! calls of `any-calls`, and lifts its budgets.

mod glue;

use quorate_hosting::checker::check::Suite;
use quorate_hosting::log::Call::{Read, Write};
use quorate_hosting::prelude::*;

use crate::common::*;
use glue::Glue;

/// The budgets let a search end. A simulation has none.
fn one_election(nodes: usize) -> Cluster<Glue> {
    Cluster::new(nodes, Glue)
        .timer_budget(pattern!(Timer::Election), 1)
        .timer_budget(pattern!(Timer::Heartbeat), 0)
}

/// Four nodes without clients, so that a simulation draws calls of every kind. Progress is not
/// required: the glue skips the pre-vote, so a removed node would depose each new leader.
fn any_calls() -> log::LogWorld<Glue> {
    one_election(4)
        .log_world("any-calls", TIMEOUT)
        .network(Network::AtMostOnce)
        .except(log::PROGRESS)
        .except(log::SURVIVAL)
        .describe("Four nodes and one election. A simulation draws calls of every kind.")
}

pub fn checks() -> Suite {
    let worlds = vec![
        Check::holds(any_calls),
        Check::holds(|| {
            one_election(3)
                .timers_fire_if("only n0 times out", |id, _, _| id == N0)
                .client_at(N0, [Write(1), Read(1)])
                .log_world("write-and-read", TIMEOUT)
                .ordered(0)
                .describe("n0 leads, writes and reads. No heartbeats.")
        }),
    ];
    protocol("raft-io", "The crate raft-io 1.0.0.", worlds, Vec::new())
}
