//! Leases in real time: lost messages, and clocks that run slow.

use std::time::Duration;

use quorate_machine::{CallId, NodeId};
use quorate_protocols::membership::lease::{Call, Epoch, Event, Lease, Outcome, VALUE_BYTES_MAX};
use quorate_simulation::{FAST, Simulation};

use super::{AUTHORITY, RESOURCE, node};
use crate::harness::pick;

const HOLDERS: [NodeId; 2] = [NodeId(0), NodeId(1)];
const TERM: Duration = Duration::from_secs(10);

/// A write of the longest value, which spells the id of its client request.
fn write(call_id: CallId) -> Call {
    let value = format!("{call_id:0VALUE_BYTES_MAX$}");
    Call::Write { call_id, value }
}

fn acquire(call_id: CallId) -> Call {
    Call::Acquire { call_id }
}

fn renew(call_id: CallId) -> Call {
    Call::Renew { call_id }
}

/// The pending requests of a holder share a timer, so the answer to one must not end the retries of
/// another.
#[test]
fn a_lost_message_costs_neither_a_renewal_nor_a_write_beside_it() {
    for lost in [AUTHORITY, RESOURCE] {
        let mut cluster = Simulation::new((0..4).map(node), FAST, 0);
        cluster.submit(HOLDERS[0], acquire);
        cluster.run_for(TERM / 4);
        for _ in 0..6 {
            cluster.faults.partitions.insert((lost, HOLDERS[0]));
            cluster.submit(HOLDERS[0], renew);
            cluster.submit(HOLDERS[0], write);
            let mut events = cluster.run_for(TERM / 20);
            cluster.heal();
            events.extend(cluster.run_for(TERM / 4));
            let mut outcomes = pick!(events, (_, Event::Done { outcome, .. }) => outcome);
            outcomes.sort();
            assert_eq!(outcomes, [Outcome::Renewed, Outcome::Written]);
        }
    }
}

/// The term of a paused holder passes, and its request is sent again when another node holds the
/// lease. A shared token would let both write.
#[test]
fn a_holder_with_a_slow_clock_never_gets_the_token_of_its_successor() {
    let slow = Lease {
        term_ms: 100_000,
        ..node(0)
    };
    let mut cluster = Simulation::new([slow, node(1), node(2)], FAST, 0);
    cluster.faults.partitions.insert((AUTHORITY, HOLDERS[0]));
    cluster.submit(HOLDERS[0], acquire);
    cluster.run_for(TERM / 2);
    cluster.isolate(HOLDERS[0]);
    cluster.run_for(TERM * 2);
    let mut tokens = Vec::new();
    for _ in 0..10 {
        cluster.submit(HOLDERS[1], acquire);
        cluster.submit(HOLDERS[1], renew);
        let events = cluster.run_for(TERM / 2);
        tokens.extend(pick!(events, (node, Event::Held { epoch, .. }) => (node, epoch)));
        cluster.heal();
    }
    tokens.dedup();
    assert_eq!(tokens, [(HOLDERS[1], Epoch(2))]);
}

#[test]
fn a_holder_with_a_slow_clock_is_told_that_its_successor_has_written() {
    let slow = Lease {
        term_ms: 100_000,
        ..node(0)
    };
    let mut cluster = Simulation::new([slow, node(1), node(2), node(3)], FAST, 0);
    for holder in HOLDERS {
        cluster.submit(holder, acquire);
        cluster.run_for(TERM / 2);
        cluster.submit(holder, write);
        cluster.run_for(TERM);
    }
    cluster.submit(HOLDERS[0], write);
    let events = cluster.run_for(TERM / 10);
    let outcomes = pick!(events, (_, Event::Done { outcome, .. }) => outcome);
    assert_eq!(outcomes, [Outcome::Fenced]);
}
