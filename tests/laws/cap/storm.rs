//! Whole clusters of the CAP store keep their promises under random faults, under load, and in the
//! few scenarios that random faults rarely reach.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use quorate_machine::{CallId, Machine, NodeId, NodeSet};
use quorate_protocols::storage::cap::{
    Call, Cap, Effect, Epoch, Event, Level, Message, PENDING_MAX, Setting, Timeouts,
};
use quorate_protocols::values::kv::{Operation, Reply, RequestId};

use super::ledger::Ledger;
use crate::simulation::{FAST, Simulation};

mod leaders;

/// Time enough for any call to use up its claims.
const PATIENCE: Duration = Duration::from_secs(12);

const QUORUMS: Setting = Setting::Leaderless {
    reads: Level::Quorum,
    writes: Level::Quorum,
};

fn put(key: &str) -> Operation {
    Operation::Put {
        key: key.into(),
        value: "A".into(),
    }
}

/// A call that has not been answered.
struct Waiting {
    call: Call,
    node: NodeId,
    /// The node's incarnation at the time of the call. A crash excuses the node from answering.
    incarnation: u64,
    is_retry: bool,
}

/// A cluster with its clients, which retry each refused command that has a request id.
struct Cluster {
    simulation: Simulation<Cap>,
    setting: Setting,
    ledger: Ledger,
    calls: CallId,
    waiting: BTreeMap<CallId, Waiting>,
    to_retry: BTreeMap<CallId, Call>,
    /// The number of calls that were refused, or answered as forgotten.
    failures: usize,
    epochs: BTreeSet<Epoch>,
}

impl Cluster {
    fn new(size: u64, setting: Setting, seed: u64) -> Self {
        println!("seed {seed}: {size} members, {setting:?}");
        let members: NodeSet = (0..size).map(NodeId).collect();
        let machines = members.iter().map(|me| Cap {
            me,
            members,
            setting,
            timeouts: Timeouts::DEFAULT,
        });
        Self {
            simulation: Simulation::new(machines, FAST, seed),
            setting,
            ledger: Ledger::default(),
            calls: 0,
            waiting: BTreeMap::new(),
            to_retry: BTreeMap::new(),
            failures: 0,
            epochs: BTreeSet::new(),
        }
    }

    fn nodes(&self) -> Vec<NodeId> {
        self.simulation.members.keys().copied().collect()
    }

    fn send(&mut self, node: NodeId, call_id: CallId, call: Call, is_retry: bool) {
        self.simulation.call(node, |_| call.clone());
        let waiting = Waiting {
            call,
            node,
            incarnation: self.simulation.members[&node].state.durable.incarnation,
            is_retry,
        };
        self.waiting.insert(call_id, waiting);
    }

    /// Makes a call of any kind that the setting supports.
    fn call(&mut self, node: NodeId, key: &str) {
        let has_commands = matches!(
            self.setting,
            Setting::Leader {
                clients_max: 1..,
                ..
            }
        );
        let is_command = has_commands && self.simulation.below(3) > 0;
        let key = key.to_owned();
        let value = (self.calls * 1_000).to_string();
        let operation = match self.simulation.below(if is_command { 14 } else { 6 }) {
            0..3 => Operation::Get { key },
            3..5 => Operation::Put { key, value },
            5 => Operation::Delete { key },
            _ => Operation::Increment { key, by: 1 },
        };
        self.submit(node, operation, is_command);
    }

    fn get(&mut self, node: NodeId, key: &str) {
        self.submit(node, Operation::Get { key: key.into() }, false);
    }

    /// Half of the commands get a request id, each of a new client.
    fn submit(&mut self, node: NodeId, operation: Operation, is_command: bool) {
        self.calls += 1;
        let call_id = self.calls;
        let durable = &self.simulation.members[&node].state.durable;
        let request_id = RequestId {
            since: durable.version(operation.key()).tag.time(),
            ..RequestId::new(call_id, 1)
        };
        self.ledger.called(call_id, operation.clone());
        let call = match (operation, is_command) {
            (Operation::Get { key }, false) => Call::Get { call_id, key },
            (Operation::Delete { key }, false) => Call::Delete { call_id, key },
            (Operation::Put { key, value }, false) => Call::Put {
                call_id,
                key,
                value,
            },
            (operation, _) if self.simulation.below(2) == 0 => Call::Apply { call_id, operation },
            (operation, _) => Call::Command {
                call_id,
                request_id,
                operation,
            },
        };
        self.send(node, call_id, call, false);
    }

    /// Loses all messages that match, from now on, in place of those that were lost so far.
    fn lose(&mut self, is_lost: fn(&Message) -> bool) {
        self.simulation.interceptor = Some(Box::new(move |_, _, message| {
            if is_lost(&message) {
                vec![]
            } else {
                vec![message]
            }
        }));
    }

    fn run_for(&mut self, duration: Duration) {
        for (_, event) in self.simulation.run_for(duration) {
            match event {
                Event::Elected { epoch } => assert!(self.epochs.insert(epoch), "{epoch:?} again"),
                Event::Done { call_id, .. } => self.on_reply(call_id, Reply::Done),
                Event::Got { call_id, value, .. } => self.on_reply(call_id, Reply::Value(value)),
                Event::Replied { call_id, reply, .. } => self.on_reply(call_id, reply),
                Event::Refused {
                    call_id, effect, ..
                } => self.on_refusal(call_id, effect),
            }
        }
        for member in self.simulation.members.values() {
            assert!(member.machine.holds(&member.state));
        }
    }

    fn on_reply(&mut self, call_id: CallId, reply: Reply) {
        self.waiting.remove(&call_id).expect("a call ends once");
        if reply == Reply::Forgotten {
            self.failures += 1;
        } else {
            self.ledger.returned(call_id, reply);
        }
    }

    fn on_refusal(&mut self, call_id: CallId, effect: Effect) {
        let waiting = self.waiting.remove(&call_id).expect("a call ends once");
        self.failures += 1;
        if effect == Effect::None && !waiting.is_retry {
            self.ledger.refused(call_id);
        } else if matches!(waiting.call, Call::Command { .. }) {
            self.to_retry.insert(call_id, waiting.call);
        }
    }

    /// Makes calls at random members under changing faults. Then ends the faults, after which all
    /// calls must return. At last every message arrives once more, and all keys are read.
    fn storm(&mut self) {
        let sent = Rc::new(RefCell::new(Vec::new()));
        let recorder = Rc::clone(&sent);
        self.simulation.interceptor = Some(Box::new(move |from, to, message: Message| {
            recorder.borrow_mut().push((from, to, message.clone()));
            vec![message]
        }));
        self.simulation.speed.round_trip = Duration::from_millis(1 + self.simulation.below(80));
        for round in 0..24 {
            self.simulation.shake(Duration::from_millis(1_500));
            let nodes = self.nodes();
            for _ in 0..self.simulation.below(8) {
                let node = *self.simulation.any_of(&nodes);
                match self.to_retry.pop_first() {
                    Some((call_id, call)) => self.send(node, call_id, call, true),
                    None => self.call(node, &format!("key {}", round / 3)),
                }
                let pause_max = *self.simulation.any_of(&[10, 100, 1_200]);
                let pause = 1 + self.simulation.below(pause_max);
                self.run_for(Duration::from_millis(pause));
            }
        }
        self.simulation.heal();
        self.run_for(PATIENCE);
        for (from, to, message) in sent.take() {
            self.simulation.inject(from, to, message);
        }
        self.run_for(PATIENCE);
        for number in 0..8 {
            self.get(NodeId(0), &format!("key {number}"));
        }
        self.run_for(PATIENCE);
        for (call_id, waiting) in std::mem::take(&mut self.waiting) {
            let durable = &self.simulation.members[&waiting.node].state.durable;
            let has_crashed = durable.incarnation > waiting.incarnation;
            assert!(has_crashed, "call {call_id} never returns");
        }
    }

    /// Calls at each live member in turn, and expects no failure.
    fn assert_every_member_serves(&mut self) {
        self.failures = 0;
        for node in self.nodes() {
            self.call(node, &format!("key of call {}", self.calls));
            self.run_for(PATIENCE);
            assert!(self.waiting.is_empty() && self.failures == 0, "{node}");
        }
    }

    fn assert_is_idle(&mut self) {
        let messages = self.simulation.traffic.messages;
        self.run_for(PATIENCE);
        assert_eq!(self.simulation.traffic.messages, messages);
        for member in self.simulation.members.values() {
            assert_eq!(member.running_timers(), 0);
            let volatile = &member.state.volatile;
            assert!(volatile.pending.is_empty() && volatile.passed.is_empty());
        }
    }
}

fn cp_keeps_its_promises(seeds: Range<u64>) {
    for seed in seeds {
        let pick = |options: &[u32]| options[usize::try_from(seed).unwrap() % options.len()];
        let claims_max = pick(&[8, 2, 1, 3, 8]);
        let setting = Setting::Leader {
            claims_max,
            clients_max: pick(&[16, 1, 2, 16, 0, 1, 16]),
        };
        let mut cluster = Cluster::new(3 + seed % 3, setting, seed);
        cluster.storm();
        cluster.assert_is_idle();
        if setting == Setting::CP {
            cluster.assert_every_member_serves();
            let leader = cluster.epochs.last().and_then(|epoch| epoch.leader);
            cluster.simulation.crash(leader.expect("a leader"));
            cluster.assert_every_member_serves();
        }
        cluster.ledger.assert_linearizable();
    }
}

#[test]
fn cp_is_linearizable_in_a_storm_and_then_serves_and_rests() {
    cp_keeps_its_promises(0..14);
}

#[test]
fn cp_is_linearizable_in_further_storms() {
    cp_keeps_its_promises(14..27);
}

#[test]
fn cp_is_linearizable_in_yet_further_storms() {
    cp_keeps_its_promises(27..40);
}

#[test]
fn quorums_without_a_leader_are_linearizable_in_a_storm() {
    for seed in 0..9 {
        let mut cluster = Cluster::new(3 + seed % 3, QUORUMS, seed);
        cluster.storm();
        cluster.assert_is_idle();
        cluster.assert_every_member_serves();
        cluster.ledger.assert_linearizable();
    }
}

#[test]
fn ap_refuses_nothing_in_a_storm_and_then_converges() {
    for seed in 0..4 {
        let mut cluster = Cluster::new(2 + seed, Setting::AP, seed);
        cluster.storm();
        assert_eq!(cluster.failures, 0);
        let members = cluster.simulation.members.values();
        let copies: BTreeSet<_> = members.map(|it| &it.state.durable.versions).collect();
        assert_eq!(copies.len(), 1);
    }
}

/// A change of leader would lose the expired records, and with them the new request ids.
#[test]
fn under_load_at_all_members_one_leader_serves_without_timers_and_in_bounded_memory() {
    let mut cluster = Cluster::new(3, Setting::CP, 0);
    cluster.call(NodeId(0), "first");
    cluster.run_for(PATIENCE);
    for _ in 0..10 {
        for node in cluster.nodes().repeat(15) {
            cluster.call(node, "busy");
        }
        let within_first_retry = Timeouts::DEFAULT.retry_ms - 1;
        cluster.run_for(Duration::from_millis(within_first_retry.into()));
        assert!(cluster.waiting.is_empty());
    }
    assert_eq!((cluster.failures, cluster.epochs.len()), (0, 1));
    let leader = &cluster.simulation.members[&NodeId(0)].state.volatile;
    assert!(leader.taken.values().all(|it| it.replies.len() <= 30));
    cluster.assert_is_idle();
}

/// The loss outlasts the first retry of a request, and ends long before its call would be given up.
#[test]
fn a_short_loss_of_any_kind_of_message_fails_no_call_and_deposes_no_leader() {
    let kinds: [fn(&Message) -> bool; 6] = [
        |it| matches!(it, Message::Query { .. }),
        |it| matches!(it, Message::Answer { .. }),
        |it| matches!(it, Message::Store { .. }),
        |it| matches!(it, Message::Stored { .. }),
        |it| matches!(it, Message::Pass { .. }),
        // The reply to a get is let through, since a write without a request id follows a get.
        |it| matches!(it, Message::Return { reply, .. } if *reply != Reply::Value(None)),
    ];
    for (seed, kind) in (0..).zip(kinds) {
        for setting in [Setting::CP, QUORUMS] {
            let mut cluster = Cluster::new(3, setting, seed);
            cluster.assert_every_member_serves();
            cluster.lose(kind);
            for (key, node) in cluster.nodes().repeat(8).into_iter().enumerate() {
                cluster.call(node, &key.to_string());
            }
            cluster.run_for(Duration::from_millis(250));
            cluster.simulation.interceptor = None;
            cluster.run_for(PATIENCE);
            assert!(cluster.waiting.is_empty() && cluster.failures == 0);
            assert!(cluster.epochs.len() <= 1);
        }
    }
}

#[test]
fn every_member_of_a_healthy_cluster_serves_with_the_smallest_limits() {
    for (claims_max, clients_max) in [(1, 0), (1, 1), (2, 0), (2, 1)] {
        let setting = Setting::Leader {
            claims_max,
            clients_max,
        };
        let mut cluster = Cluster::new(3, setting, 0);
        for _ in 0..5 {
            cluster.assert_every_member_serves();
        }
    }
}

/// The put reaches only the disk of its own node, either before the get begins or while the get
/// waits for answers.
#[test]
fn a_value_that_a_quorum_read_has_returned_survives_the_crash_of_its_writer() {
    for (reader, delay_ms) in [(0, 0), (0, 10), (1, 10)] {
        let mut cluster = Cluster::new(3, QUORUMS, 0);
        cluster.lose(|it| matches!(it, Message::Store { .. }));
        cluster.submit(NodeId(0), put("x"), false);
        cluster.run_for(Duration::from_millis(delay_ms));
        cluster.get(NodeId(reader), "x");
        cluster.run_for(PATIENCE);
        cluster.simulation.crash(NodeId(0));
        cluster.simulation.interceptor = None;
        cluster.get(NodeId(2), "x");
        cluster.run_for(PATIENCE);
        cluster.ledger.assert_linearizable();
    }
}

/// The old leader reads a key of its own epoch, so it learns of its successor only when it stores.
#[test]
fn a_leader_that_was_deposed_unawares_still_answers_a_get() {
    let mut cluster = Cluster::new(3, Setting::CP, 0);
    for writer in [NodeId(0), NodeId(1)] {
        cluster.submit(writer, put("x"), false);
        cluster.run_for(PATIENCE);
        cluster.simulation.isolate(NodeId(0));
    }
    cluster.simulation.heal();
    cluster.get(NodeId(0), "x");
    cluster.run_for(PATIENCE);
    assert!(cluster.waiting.is_empty() && cluster.failures == 0);
}

/// A leader stores a command and is deposed by a node that reads it. The leader's second attempt
/// reaches nobody, but its refusal must not deny the effect of the first. The seeds choose commands
/// with and without request ids.
#[test]
fn the_refusal_of_a_last_attempt_admits_the_effect_of_an_earlier_one() {
    let setting = Setting::Leader {
        claims_max: 2,
        clients_max: 1,
    };
    for seed in 0..6 {
        let mut cluster = Cluster::new(3, setting, seed);
        cluster.assert_every_member_serves();
        cluster.lose(|it| {
            matches!(it, Message::Pass { .. } | Message::Store { .. })
                || matches!(it, Message::Query { epoch, .. } if epoch.number > 2)
        });
        cluster.get(NodeId(1), "x");
        cluster.run_for(Duration::from_millis(700));
        cluster.submit(NodeId(0), put("x"), true);
        cluster.run_for(PATIENCE);
        cluster.simulation.interceptor = None;
        cluster.get(NodeId(0), "x");
        cluster.run_for(PATIENCE);
        cluster.ledger.assert_linearizable();
    }
}

/// Passed calls count against the limit twice: at the follower, and at the leader.
#[test]
fn no_member_exceeds_its_limit_of_operations_in_a_flood_at_the_followers() {
    let mut cluster = Cluster::new(3, Setting::CP, 0);
    cluster.assert_every_member_serves();
    cluster.lose(|it| matches!(it, Message::Query { .. }));
    for _ in 0..=PENDING_MAX {
        cluster.get(NodeId(1), "x");
    }
    cluster.get(NodeId(2), "x");
    cluster.run_for(Duration::from_millis(10));
    assert_eq!(cluster.failures, 1);
    for member in cluster.simulation.members.values() {
        let volatile = &member.state.volatile;
        assert!(volatile.pending.len() + volatile.passed.len() <= PENDING_MAX);
    }
}
