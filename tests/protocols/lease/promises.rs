//! The promises of leases, in real time, among holders that call at random.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_machine::{CallId, Durable as _, Machine, NodeId};
use quorate_protocols::membership::lease::{
    Call, Durable, Epoch, Event, Lease, Outcome, VALUE_BYTES_MAX,
};
use quorate_simulation::{FAST, Simulation};

use super::{AUTHORITY, RESOURCE, node};
use crate::harness::pick;
use crate::shake::Shake as _;

const HOLDERS: [NodeId; 2] = [NodeId(0), NodeId(1)];
const TERM: Duration = Duration::from_secs(10);

/// A write of the longest value, which spells the id of its call.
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

/// All that an observer of the whole cluster knows.
#[derive(Default)]
struct Observer {
    /// The unanswered calls, each with its holder and that holder's incarnation.
    pending: BTreeMap<CallId, (NodeId, u64)>,
    last_token: Epoch,
    /// The values that the resource has had. Each is the id of its call.
    accepted: BTreeSet<CallId>,
}

impl Observer {
    /// Runs for a while, and judges the events.
    fn run_for(&mut self, cluster: &mut Simulation<Lease>, duration: Duration) {
        // A holder that has crashed owes no reply.
        self.pending.retain(|_, (node, incarnation)| {
            let member = cluster.members.get(node);
            member.is_some_and(|it| it.state.durable.incarnation == *incarnation)
        });
        cluster.run_until(cluster.now + duration, |cluster, _, event| {
            let members = || cluster.members.values();
            assert!(
                members()
                    .filter(|it| it.state.volatile.holding.is_some())
                    .count()
                    <= 1
            );
            assert!(members().all(|it| it.machine.holds(&it.state)));
            if let Event::Accepted { .. } = event {
                let value = &cluster.members[&RESOURCE].state.durable.resource.value;
                let call_id = value.parse().unwrap();
                assert!(
                    self.accepted.last() < Some(&call_id),
                    "writes keep their order"
                );
                self.accepted.insert(call_id);
            } else if let Event::Done { call_id, outcome } = event {
                assert!(self.pending.remove(&call_id).is_some(), "answered twice");
                assert_ne!(outcome, Outcome::Fenced, "the clocks are right");
                assert!(outcome != Outcome::Written || self.accepted.contains(&call_id));
                if let Outcome::Acquired(token) = outcome {
                    assert!(self.last_token < token);
                    self.last_token = token;
                }
            }
        });
    }
}

#[test]
fn one_node_holds_the_lease_at_a_time_and_every_call_returns_whatever_the_faults() {
    for seed in 0..100 {
        println!("seed {seed}");
        let mut cluster = Simulation::new((0..4).map(node), FAST, seed);
        let mut observer = Observer::default();
        for _ in 0..15 {
            cluster.shake(TERM * 2);
            for _ in 0..15 {
                let holder = cluster.dice.any_of(&HOLDERS);
                let call = cluster.dice.any_of(&[acquire, renew, write]);
                if let Some(member) = cluster.members.get(&holder) {
                    let caller = (holder, member.state.durable.incarnation);
                    cluster.call(holder, |call_id| {
                        observer.pending.insert(call_id, caller);
                        call(call_id)
                    });
                }
                let pause = cluster
                    .dice
                    .any_of(&[FAST.flush, TERM / 100, TERM / 10, TERM / 3]);
                observer.run_for(&mut cluster, pause);
            }
        }
        cluster.heal();
        observer.run_for(&mut cluster, TERM * 8);
        assert_eq!(observer.pending, BTreeMap::new());

        let before = cluster.traffic.messages;
        cluster.call(HOLDERS[0], acquire);
        let events = cluster.run_for(TERM * 2);
        let outcomes = pick!(events, (_, Event::Done { outcome, .. }) => outcome);
        assert!(matches!(outcomes[..], [Outcome::Acquired(_)]));
        assert_eq!(cluster.traffic.messages, before + 2);
    }
}

/// The calls of a holder share a timer, so the answer to one must not end the retries of another.
#[test]
fn a_lost_message_costs_neither_a_renewal_nor_a_write_beside_it() {
    for lost in [AUTHORITY, RESOURCE] {
        let mut cluster = Simulation::new((0..4).map(node), FAST, 0);
        cluster.call(HOLDERS[0], acquire);
        cluster.run_for(TERM / 4);
        for _ in 0..6 {
            cluster.faults.cuts.insert((lost, HOLDERS[0]));
            cluster.call(HOLDERS[0], renew);
            cluster.call(HOLDERS[0], write);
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
    cluster.faults.cuts.insert((AUTHORITY, HOLDERS[0]));
    cluster.call(HOLDERS[0], acquire);
    cluster.run_for(TERM / 2);
    cluster.isolate(HOLDERS[0]);
    cluster.run_for(TERM * 2);
    let mut tokens = Vec::new();
    for _ in 0..10 {
        cluster.call(HOLDERS[1], acquire);
        cluster.call(HOLDERS[1], renew);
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
        cluster.call(holder, acquire);
        cluster.run_for(TERM / 2);
        cluster.call(holder, write);
        cluster.run_for(TERM);
    }
    cluster.call(HOLDERS[0], write);
    let events = cluster.run_for(TERM / 10);
    let outcomes = pick!(events, (_, Event::Done { outcome, .. }) => outcome);
    assert_eq!(outcomes, [Outcome::Fenced]);
}

/// Otherwise every message would wait for a flush of the disk.
#[test]
fn an_unchanged_state_is_not_written_again() {
    let disk = Durable::default();
    assert_eq!(disk.changes_since(&disk), []);
}
