//! Coordinators that compete for one key, with the deployed settings, in simulated time.
//!
//! No world can require progress here, because on some fair runs two coordinators of Paxos preempt
//! each other forever. These tests count how often a call fails when the timers are random.

use std::time::Duration;

use quorate_machine::{NodeId, NodeSet};
use quorate_protocols::storage::database::{Attempt, Call, Database, Event, Failure};
use quorate_protocols::storage::rebalance::Rebalance;
use quorate_protocols::values::kv::{Operation, Reply, RequestId};

use crate::simulation::{FAST, Simulation, Speed};

const KEY: &str = "n";
const NEAR: Speed = Speed {
    round_trip: Duration::from_millis(10),
    ..FAST
};

/// The outcomes of the increments at one member.
#[derive(Clone, Copy, Debug, Default)]
struct Outcomes {
    done: usize,
    without_effect: usize,
    unknown: usize,
}

fn increment(simulation: &mut Simulation<Database>, node: NodeId) {
    let now = u64::try_from(simulation.now.as_millis()).unwrap();
    simulation.call(node, |call_id| Call::Command {
        call_id,
        now,
        request_id: RequestId::new(call_id, 1),
        attempt: Attempt::First,
        operation: Operation::Increment {
            key: KEY.into(),
            by: 1,
        },
    });
}

/// Runs a cluster with `clients[i]` clients at member `i` for 20 seconds. Each client increments
/// the key again as soon as it has an answer. Returns the outcomes for each member.
fn compete(clients: &[usize], speed: Speed, seed: u64) -> Vec<Outcomes> {
    let members = NodeSet::first(clients.len());
    let machines = members.iter().map(|me| deployed(me, members));
    let mut simulation = Simulation::new(machines, speed, seed);
    for (node, count) in members.iter().zip(clients) {
        (0..*count).for_each(|_| increment(&mut simulation, node));
    }
    let mut outcomes = vec![Outcomes::default(); clients.len()];
    simulation.run_until(Duration::from_secs(20), |simulation, node, event| {
        let outcomes = &mut outcomes[usize::try_from(node.0).unwrap()];
        match event {
            Event::Replied {
                reply: Reply::Value(_),
                ..
            } => outcomes.done += 1,
            Event::Failed {
                failure: Failure::NoEffect,
                ..
            } => outcomes.without_effect += 1,
            Event::Failed { .. } => outcomes.unknown += 1,
            Event::Wrote { .. }
            | Event::Read { .. }
            | Event::Transacted { .. }
            | Event::Replied { .. }
            | Event::Refused { .. } => panic!("{event:?}"),
        }
        increment(simulation, node);
    });
    outcomes
}

fn deployed(me: NodeId, members: NodeSet) -> Database {
    Rebalance::new(me, members, NodeSet::EMPTY)
        .unwrap()
        .database
}

/// A key remembers the replies to its last few clients only, and each increment here has a new
/// client id. So a preempted command must learn its outcome soon, or the outcome stays unknown.
#[test]
fn the_replicas_of_a_key_take_turns() {
    for (seed, speed) in (1..).zip([FAST, NEAR, NEAR, NEAR]) {
        for clients in [[1, 1, 0], [23, 1, 0], [2, 2, 2]] {
            let all = compete(&clients, speed, seed);
            let context = format!("{clients:?} at {speed:?}, seed {seed}: {all:?}");
            let total: usize = all.iter().map(|it| it.done).sum();
            for (outcomes, _) in all.iter().zip(clients).filter(|(_, count)| *count > 0) {
                assert!(outcomes.done > total / 5, "{context}");
                // Turns are random, so the end of a long queue sometimes runs out of retries.
                assert!(outcomes.without_effect <= total / 20, "{context}");
                assert!(outcomes.unknown <= total / 200, "{context}");
            }
        }
    }
}

/// This test shows a limit that the book states.
#[test]
fn a_coordinator_that_is_no_replica_is_starved() {
    let members = NodeSet::first(5);
    let replicas = deployed(NodeId(0), members).placement.replicas(KEY);
    let all = compete(&[1; 5], NEAR, 1);
    let total: usize = all.iter().map(|it| it.done).sum();
    for (node, outcomes) in members.iter().zip(&all) {
        let is_starved = outcomes.done < total / 10 && outcomes.unknown > 0;
        assert_eq!(is_starved, !replicas.contains(node), "{all:?}");
    }
}
