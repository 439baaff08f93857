//! PBFT: a replica behind a slow link catches up while the writes go on.
//!
//! Four replicas run in simulated time. Replica 3 has missed 1,000 values. Its link needs
//! over two seconds for them, and the others reach a checkpoint about every 0.16 s.

use std::time::Duration;

use quorate_machine::{NodeId, State};
use quorate_models::consensus::pbft::Symbolic;
use quorate_protocols::consensus::pbft::{
    Call, Durable, Event, Message, Node, Pbft, Sizes, View, Watermarks,
};
use quorate_protocols::values::kv::{Operation, RequestId};
use quorate_simulation::{Simulation, Speed, encoded_bytes, ms};

use super::replicas::Replica;

const LAGGARD: NodeId = NodeId(3);
const KEYS: u64 = 1_000;
const VALUE_BYTES: usize = 200;
/// The time that the link to the laggard takes for one byte: 100 kB/s.
const BYTE_TIME: Duration = Duration::from_micros(10);
/// The time between two writes.
const WRITE_MS: u64 = 20;

/// Returns the additional delay of a message to the laggard, or `None` if the message is lost. The
/// arguments are the second of the run, the sender and the message, which the function may alter.
type Fault = fn(u64, NodeId, &mut Message) -> Option<Duration>;

/// Four replicas. All links to the laggard are cut, and its messages take one slow link instead,
/// which all senders share.
struct Transfer {
    simulation: Simulation<Replica>,
    /// The time at which the slow link has sent all that it has been given.
    link_free: Duration,
    fault: Fault,
    /// The number of states that the laggard has installed.
    installed: u32,
}

impl Transfer {
    fn new(fault: Fault) -> Self {
        let watermarks = Watermarks {
            interval: 8,
            window: 16,
        };
        let speed = Speed {
            round_trip: ms(2),
            flush: Duration::ZERO,
        };
        let mut simulation = Simulation::new([], speed, 0);
        for me in (0..4).map(NodeId) {
            let machine = Pbft {
                // As in a deployment, a page has room for about three entries.
                page_bytes_max: 900,
                transfer_bytes: 4_000,
                ..Pbft::new(me, Sizes::of(4), watermarks, Symbolic::Of(me))
            };
            let mut durable = Durable::default();
            // This stands for the writes that the laggard has missed.
            for key in (0..KEYS).filter(|_| me != LAGGARD) {
                let value = "0".repeat(VALUE_BYTES);
                durable.service.values.insert(format!("key {key}"), value);
            }
            simulation.start(me, machine, durable);
            simulation.faults.partitions.insert((me, LAGGARD));
        }
        simulation.sent = Some(Vec::new());
        Self {
            simulation,
            link_free: Duration::ZERO,
            fault,
            installed: 0,
        }
    }

    fn state(&self, node: NodeId) -> &State<Replica> {
        &self.simulation.members[&node].state
    }

    /// Runs for a millisecond, and puts the messages for the laggard on the slow link.
    fn tick(&mut self) {
        for (_, event) in self.simulation.run_for(ms(1)) {
            self.installed += u32::from(matches!(event, Event::Transferred { .. }));
        }
        let now = self.simulation.now;
        let sent = self.simulation.sent.replace(Vec::new()).unwrap_or_default();
        // The laggard is cut off during the first second.
        for (from, _, mut message) in sent
            .into_iter()
            .filter(|envelope| envelope.1 == LAGGARD && now.as_secs() > 0)
        {
            if let Some(delay) = (self.fault)(now.as_secs(), from, &mut message) {
                let bytes = u32::try_from(encoded_bytes(&message)).unwrap();
                self.link_free = self.link_free.max(now) + bytes * BYTE_TIME;
                self.simulation
                    .inject_at(self.link_free + delay, from, LAGGARD, message);
            }
        }
    }

    /// Runs for `seconds`, while a client of the primary puts and deletes keys all over the state.
    fn write_for(&mut self, seconds: u64) {
        let per_second = 1_000 / WRITE_MS;
        let first = self.simulation.now.as_secs() * per_second + 1;
        for serial in first..first + seconds * per_second {
            let key = format!("key {}", serial * 7_919 % (KEYS + 100));
            let operation = if serial.is_multiple_of(5) {
                Operation::Delete { key }
            } else {
                let value = format!("{serial:0VALUE_BYTES$}");
                Operation::Put { key, value }
            };
            let call = Call {
                call_id: serial,
                request_id: RequestId::new(serial % 4, serial),
                operation,
            };
            (0..WRITE_MS).for_each(|_| self.tick());
            self.simulation.submit(NodeId(0), |_| call);
        }
    }

    /// The number of batches that the primary has executed, and the laggard has not.
    fn lag(&self) -> u64 {
        let executed = |node| self.state(node).durable.service.executed.0;
        executed(NodeId(0)) - executed(LAGGARD)
    }

    /// Asserts that the laggard follows the primary after `seconds`, without further transfers.
    fn assert_catches_up_within(&mut self, seconds: u64) {
        self.write_for(seconds);
        let installed = self.installed;
        self.write_for(1);
        let lag = self.lag();
        assert!(lag <= 1, "{lag} batches behind, after {installed} states");
        assert_eq!(self.installed, installed);
        let stable = |state: &State<Replica>| {
            state
                .durable
                .stable
                .as_ref()
                .map(|stable| stable.checkpoint)
        };
        for state in self.simulation.members.values().map(|member| &member.state) {
            assert_eq!(state.durable.view, View(0));
            assert_eq!(stable(state), stable(self.state(NodeId(0))));
            assert!(state.volatile.loans.is_empty() && state.volatile.source.is_none());
        }
    }
}

#[test]
fn a_replica_catches_up_although_its_transfer_outlasts_many_checkpoints() {
    Transfer::new(|_, _, _| Some(Duration::ZERO)).assert_catches_up_within(10);
}

#[test]
fn a_lost_page_does_not_restart_the_transfer() {
    let mut cluster = Transfer::new(|second, _, message| {
        let is_page = matches!(message, Message::Parts { .. });
        (!is_page || second != 3).then_some(Duration::ZERO)
    });
    cluster.write_for(5);
    let begun = |cluster: &Transfer| {
        let fetching = cluster.state(LAGGARD).volatile.fetching.as_ref().unwrap();
        (fetching.stable.checkpoint, fetching.service.values.len())
    };
    let (checkpoint, key_count) = begun(&cluster);
    cluster.write_for(2);
    assert!(begun(&cluster).0 == checkpoint && begun(&cluster).1 > key_count);
    cluster.assert_catches_up_within(8);
}

/// Lets replica 0 make the first offer of a state, so that it becomes the source.
fn after_replica_0(second: u64, from: NodeId, message: &Message) -> Option<Duration> {
    let is_early_offer = matches!(message, Message::State { .. }) && second < 3;
    (from == NodeId(0) || !is_early_offer).then_some(Duration::ZERO)
}

#[test]
fn a_source_that_sends_false_changes_is_replaced() {
    let mut cluster = Transfer::new(|second, from, message| {
        if let Message::State { parts, .. } = message
            && let Some(last) = parts.last_mut()
            && from == NodeId(0)
        {
            last.node = Node::Page(Vec::new());
            last.kept = 0;
        }
        after_replica_0(second, from, message)
    });
    cluster.write_for(10);
    assert_eq!(cluster.installed, 1, "no false change is applied");
    cluster.assert_catches_up_within(12);
}

#[test]
fn a_source_that_is_just_fast_enough_to_avoid_timeouts_is_replaced() {
    let mut cluster = Transfer::new(|second, from, message| {
        let begins_later_round = matches!(message, Message::State { base: Some(_), .. });
        if from == NodeId(0) && begins_later_round {
            return Some(ms(500));
        }
        after_replica_0(second, from, message)
    });
    cluster.write_for(12);
    let source = cluster.state(LAGGARD).volatile.source.as_ref();
    assert!(source.is_some_and(|source| source.node == NodeId(0) && source.rounds > 3));
    cluster.assert_catches_up_within(24);
}
