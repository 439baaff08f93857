//! Coordinators that compete for one key, with the deployed settings, in simulated time.
//!
//! No model can require liveness here, because a turn may time out at any moment, and two
//! coordinators of Paxos may then preempt each other forever. These tests have realistic timers.

use std::time::Duration;

use quorate_machine::{NodeId, NodeSet};
use quorate_protocols::storage::database::{Call, Conflicts, Database, Event, Failure, Level};
use quorate_protocols::storage::rebalance::Rebalance;
use quorate_protocols::values::kv::{Operation, Reply};
use quorate_simulation::{FAST, Simulation, Speed};

use super::collection::write;

const KEY: &str = "n";
const NEAR: Speed = Speed {
    round_trip: Duration::from_millis(10),
    ..FAST
};
/// A ballot takes three round trips, and so outlasts the interval between two retries.
const FAR: Speed = Speed {
    round_trip: Duration::from_millis(90),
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
    simulation.submit(node, |call_id| Call::Transact {
        call_id,
        now,
        request_id: None,
        operation: Operation::Increment {
            key: KEY.into(),
            by: 1,
        },
    });
}

/// Starts a cluster with `clients[i]` clients at member `i`.
fn start(clients: &[usize], speed: Speed, seed: u64) -> Simulation<Database> {
    let members = NodeSet::first(clients.len());
    let machines = members.iter().map(|me| deployed(me, members));
    let mut simulation = Simulation::new(machines, speed, seed);
    for (node, count) in members.iter().zip(clients) {
        (0..*count).for_each(|_| increment(&mut simulation, node));
    }
    simulation
}

/// Runs for some seconds, in which each client increments the key again as soon as it has an
/// answer. Returns the outcomes for each member.
fn compete(simulation: &mut Simulation<Database>, seconds: u64) -> Vec<Outcomes> {
    let mut outcomes = vec![Outcomes::default(); simulation.members.len()];
    let end = simulation.now + Duration::from_secs(seconds);
    simulation.run_until(end, |simulation, node, event| {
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
        .with_agreement()
        .database
}

/// Asserts that no request has failed, and that all clients have had about equal shares.
#[track_caller]
fn assert_fair(all: &[Outcomes], clients: &[usize]) {
    let total: usize = all.iter().map(|client| client.done).sum();
    let share = total / clients.iter().sum::<usize>();
    assert!(share > 0, "{clients:?}: {all:?}");
    for (outcomes, count) in all.iter().zip(clients) {
        let failed = outcomes.without_effect + outcomes.unknown;
        assert!(
            outcomes.done >= count * share * 2 / 3 && failed == 0,
            "{clients:?}: {all:?}"
        );
    }
}

fn assert_all_layouts_are_fair(speed: Speed, seed: u64) {
    let layouts: [&[usize]; 6] = [
        &[1, 1, 0],
        &[23, 1, 0],
        &[2, 2, 2],
        // Two of five members, and four of seven, are no replicas of the key.
        &[1, 1, 1, 1, 1],
        &[8, 1, 0, 1, 8],
        &[2; 7],
    ];
    for clients in layouts {
        assert_fair(&compete(&mut start(clients, speed, seed), 8), clients);
    }
}

#[test]
fn the_clients_of_a_key_take_turns_and_no_call_fails() {
    assert_all_layouts_are_fair(NEAR, 2);
}

#[test]
#[ignore = "slow"]
fn the_clients_of_a_key_take_turns_on_a_fast_network() {
    assert_all_layouts_are_fair(FAST, 1);
}

#[test]
fn the_clients_of_a_key_take_turns_on_a_slow_network() {
    let clients = [1; 5];
    assert_fair(&compete(&mut start(&clients, FAR, 1), 20), &clients);
}

/// A ballot takes three round trips. A command waits for the one that its coordinator has under
/// way, and then for its own. Before each of these, every other coordinator has a turn.
#[test]
fn the_time_of_a_command_does_not_grow_with_the_number_of_clients_of_its_key() {
    const SECONDS: u64 = 4;
    let clients = [200, 200, 200];
    let all = compete(&mut start(&clients, NEAR, 1), SECONDS);
    assert_fair(&all, &clients);
    let longest_wait = 2 * 3 * 3 * NEAR.round_trip;
    let calls_of_each = Duration::from_secs(SECONDS).div_duration_f64(longest_wait);
    for outcomes in all {
        let done = f64::from(u32::try_from(outcomes.done).unwrap());
        assert!(done >= 200.0 * calls_of_each.floor(), "{outcomes:?}");
    }
}

/// The read always finds replicas that differ, and its repair takes longer than a retry.
#[test]
fn a_key_that_is_written_all_the_time_can_be_read_on_a_very_slow_network() {
    let mut simulation = start(&[0; 3], FAR, 1);
    for member in simulation.members.values_mut() {
        member.machine.conflicts = Conflicts::LastWriterWins;
    }
    simulation.speed.round_trip = Duration::from_millis(300);
    let mut events = Vec::new();
    for now in 1..50 {
        simulation.submit(NodeId(0), |_| write(now, KEY, Some("A")));
        if now == 5 {
            simulation.submit(NodeId(1), |call_id| Call::Read {
                call_id,
                key: KEY.into(),
                level: Level::All,
            });
        }
        events.extend(simulation.run_for(Duration::from_millis(50)));
    }
    assert!(
        events
            .iter()
            .any(|event| matches!(event.1, Event::Read { .. }))
    );
}

/// With one replica down, no other answer can make up for a lost one.
#[test]
fn no_call_fails_although_a_replica_is_down_and_messages_are_lost() {
    let clients = [1, 1, 0];
    for seed in 1..=3 {
        let mut simulation = start(&clients, NEAR, seed);
        simulation.crash(NodeId(2));
        simulation.faults.lost_percent = 10;
        assert_fair(&compete(&mut simulation, 30), &clients);
    }
}

/// A coordinator that hears nothing begins ballots and ends none, so each of its turns expires.
/// The others wait for that, so they are slower, and a few of their client requests may fail.
#[test]
fn a_deaf_coordinator_leaves_the_key_to_the_others_and_gets_its_share_once_it_hears() {
    let clients = [2, 2, 12];
    // The measure is the rate of the other clients when they have the key to themselves.
    let alone = compete(&mut start(&[2, 2, 0], NEAR, 1), 2);
    let healthy: usize = alone.iter().map(|client| client.done).sum();
    let mut simulation = start(&clients, NEAR, 1);
    compete(&mut simulation, 2);
    let deaf = NodeId(2);
    simulation
        .faults
        .partitions
        .extend([(NodeId(0), deaf), (NodeId(1), deaf)]);
    let all = compete(&mut simulation, 8);
    let done = all[0].done + all[1].done;
    assert!(done > healthy, "{healthy} in 2 s, then {all:?} in 8 s");
    simulation.heal();
    compete(&mut simulation, 4);
    assert_fair(&compete(&mut simulation, 2), &clients);
}

/// A queue that is too long for the deadline costs errors, but none that leaves a client in doubt.
/// The client requests that have failed keep no places in it, so every member is still served.
#[test]
fn calls_that_wait_too_long_fail_without_effect() {
    for (clients, speed, seconds) in [(200, NEAR, 8), (40, FAR, 20)] {
        let mut simulation = start(&[clients, 1, 1], speed, 1);
        for member in simulation.members.values_mut() {
            member.machine.limits.commands_max = 1;
        }
        let all = compete(&mut simulation, seconds);
        assert!(all[0].without_effect > 0, "{all:?}");
        assert!(all.iter().all(|client| client.done >= 10), "{all:?}");
        assert!(all.iter().all(|client| client.unknown == 0), "{all:?}");
    }
}
