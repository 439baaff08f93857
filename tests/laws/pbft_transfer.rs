//! PBFT: a replica behind a slow link catches up while the writes go on.
//!
//! Four replicas run in simulated time. Replica 3 has missed a state of 70 pages. Its link needs
//! over two seconds for them, and the others reach a checkpoint about every 0.16 s.

use std::collections::BTreeMap;

use quorate_machine::{Input, Machine as _, NodeId, Outbox, Output, State, boot, handle};
use quorate_models::pbft::Symbolic;
use quorate_protocols::consensus::pbft::{
    Call, Durable, Event, Message, Pbft, Sizes, Timer, View, Watermarks,
};
use quorate_protocols::values::kv::{Operation, RequestId};

type Replica = Pbft<Symbolic>;

const LAGGARD: NodeId = NodeId(3);
const KEYS: u64 = 1_000;
const VALUE_BYTES: usize = 200;
/// The time that the link to the laggard takes for one byte: 100 kB/s.
const BYTE_US: u64 = 10;
const LATENCY_US: u64 = 1_000;
/// The time between two writes.
const WRITE_US: u64 = 20_000;
const SECOND_US: u64 = 1_000_000;

/// Returns the additional delay of a message to the laggard, or `None` if the message is lost. The
/// arguments are the time, the sender and the message, which the function may alter.
type Fault = fn(u64, NodeId, &mut Message) -> Option<u64>;

struct Cluster {
    replicas: Vec<(Replica, State<Replica>)>,
    /// The coming inputs, by their time and the order in which they were scheduled.
    agenda: BTreeMap<(u64, u64), (NodeId, Input<Replica>)>,
    scheduled: u64,
    /// The key in `agenda` of each timer's latest setting.
    timers: BTreeMap<(NodeId, Timer), (u64, u64)>,
    now_us: u64,
    /// The time at which the link to the laggard has sent all that it has been given.
    link_free_us: u64,
    fault: Fault,
    /// The number of states that the laggard has installed.
    installed: u32,
}

impl Cluster {
    fn new(fault: Fault) -> Self {
        let watermarks = Watermarks {
            interval: 8,
            window: 16,
        };
        let replica = |me: NodeId| {
            let machine = Pbft {
                page_bytes_max: 4_000,
                ..Pbft::new(me, Sizes::of(4), watermarks, Symbolic::Of(me))
            };
            let mut durable = Durable::default();
            // This stands for the writes that the laggard has missed.
            for key in (0..KEYS).filter(|_| me != LAGGARD) {
                let value = Some("0".repeat(VALUE_BYTES).into());
                let key = format!("key {key}").into();
                durable.service.values.restore_row(&key, value);
            }
            let state = boot(&machine, durable).state;
            (machine, state)
        };
        Self {
            replicas: (0..4).map(NodeId).map(replica).collect(),
            agenda: BTreeMap::new(),
            scheduled: 0,
            timers: BTreeMap::new(),
            now_us: 0,
            link_free_us: 0,
            fault,
            installed: 0,
        }
    }

    fn schedule(&mut self, at_us: u64, node: NodeId, input: Input<Replica>) -> (u64, u64) {
        self.scheduled += 1;
        self.agenda.insert((at_us, self.scheduled), (node, input));
        (at_us, self.scheduled)
    }

    fn send(&mut self, from: NodeId, to: NodeId, mut message: Message) {
        let mut at_us = self.now_us;
        if to == LAGGARD {
            let delay_us = (self.fault)(self.now_us, from, &mut message);
            // The laggard is cut off during the first second.
            let Some(delay_us) = delay_us.filter(|_| self.now_us >= SECOND_US) else {
                return;
            };
            let bytes = postcard::to_stdvec(&message).unwrap().len() as u64;
            self.link_free_us = self.link_free_us.max(self.now_us) + bytes * BYTE_US;
            at_us = self.link_free_us + delay_us;
        }
        self.schedule(at_us + LATENCY_US, to, Input::Message { from, message });
    }

    fn step(&mut self, node: NodeId, input: Input<Replica>) {
        let index = usize::try_from(node.0).unwrap();
        let (machine, state) = &mut self.replicas[index];
        let mut out = Outbox::default();
        handle(&*machine, state, input, &mut out);
        for output in out.drain() {
            if let Output::SetTimer(timer) | Output::CancelTimer(timer) = &output
                && let Some(earlier) = self.timers.remove(&(node, *timer))
            {
                self.agenda.remove(&earlier);
            }
            match output {
                Output::Send { to, message } => self.send(node, to, message),
                Output::SetTimer(timer) => {
                    let delay = self.replicas[index].0.delay(&timer).start;
                    let at_us = self.now_us + u64::try_from(delay.as_micros()).unwrap();
                    let key = self.schedule(at_us, node, Input::Timer(timer));
                    self.timers.insert((node, timer), key);
                }
                Output::Event(Event::Transferred { .. }) => self.installed += 1,
                Output::CancelTimer(_) | Output::Event(_) => {}
            }
        }
    }

    /// Runs for `seconds`, while a client of the primary puts and deletes keys all over the state.
    fn write_for(&mut self, seconds: u64) {
        let first = self.now_us / WRITE_US + 1;
        for serial in first..first + seconds * SECOND_US / WRITE_US {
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
            let at_us = serial * WRITE_US;
            while let Some(next) = self.agenda.first_entry().filter(|it| it.key().0 <= at_us) {
                self.now_us = next.key().0;
                let (node, input) = next.remove();
                self.step(node, input);
            }
            self.now_us = at_us;
            self.step(NodeId(0), Input::Call(call));
        }
    }

    /// The number of batches that the primary has executed, and the laggard has not.
    fn lag(&self) -> u64 {
        let executed = |index: usize| self.replicas[index].1.durable.service.executed.0;
        executed(0) - executed(3)
    }

    /// Asserts that the laggard follows the primary after `seconds`, without further transfers.
    fn assert_catches_up_within(&mut self, seconds: u64) {
        self.write_for(seconds);
        let installed = self.installed;
        self.write_for(1);
        let lag = self.lag();
        assert!(lag <= 1, "{lag} batches behind, after {installed} states");
        assert_eq!(self.installed, installed);
        let stable = |state: &State<Replica>| state.durable.stable.as_ref().map(|it| it.checkpoint);
        for (_, state) in &self.replicas {
            assert_eq!(state.durable.view, View(0));
            assert_eq!(stable(state), stable(&self.replicas[0].1));
            assert!(state.volatile.loans.is_empty() && state.volatile.source.is_none());
        }
    }
}

#[test]
fn a_replica_catches_up_although_its_transfer_outlasts_many_checkpoints() {
    Cluster::new(|_, _, _| Some(0)).assert_catches_up_within(10);
}

#[test]
fn a_lost_page_does_not_restart_the_transfer() {
    let mut cluster = Cluster::new(|now_us, _, message| {
        let is_page = matches!(message, Message::Page { .. });
        (!is_page || now_us / SECOND_US != 3).then_some(0)
    });
    cluster.write_for(5);
    let begun = |cluster: &Cluster| {
        let fetching = cluster.replicas[3].1.volatile.fetching.as_ref().unwrap();
        (fetching.stable.checkpoint, fetching.pages)
    };
    let (checkpoint, pages) = begun(&cluster);
    cluster.write_for(2);
    assert!(begun(&cluster).0 == checkpoint && begun(&cluster).1 > pages);
    cluster.assert_catches_up_within(8);
}

/// Lets replica 0 make the first offer of a state, so that it becomes the source.
fn after_replica_0(now_us: u64, from: NodeId, message: &Message) -> Option<u64> {
    let is_early_offer = matches!(message, Message::State { .. }) && now_us < 3 * SECOND_US;
    (from == NodeId(0) || !is_early_offer).then_some(0)
}

#[test]
fn a_source_that_sends_false_patches_is_replaced() {
    let mut cluster = Cluster::new(|now_us, from, message| {
        if let Message::Patches { patches, .. } = message
            && from == NodeId(0)
        {
            patches[0].pieces.pop();
        }
        after_replica_0(now_us, from, message)
    });
    cluster.write_for(10);
    assert_eq!(cluster.installed, 1, "no false patch is applied");
    cluster.assert_catches_up_within(12);
}

#[test]
fn a_source_that_is_just_fast_enough_to_avoid_timeouts_is_replaced() {
    let mut cluster = Cluster::new(|now_us, from, message| {
        if from == NodeId(0) && matches!(message, Message::Patches { index: 0, .. }) {
            return Some(SECOND_US / 2);
        }
        after_replica_0(now_us, from, message)
    });
    cluster.write_for(12);
    let source = cluster.replicas[3].1.volatile.source.as_ref();
    assert!(source.is_some_and(|it| it.node == NodeId(0) && it.rounds > 3));
    cluster.assert_catches_up_within(24);
}
