//! Clusters whose clients move between members, under random calls and faults. Causality is judged
//! by sets of values that the test keeps itself, and never by the stamps of the protocol.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use quorate_machine::{CallId, Durable as _, Machine as _, NodeId, NodeSet};
use quorate_protocols::storage::causal::{Call, Causal, Durable, Event, Refusal, Update};
use quorate_protocols::values::clock::Vector;
use quorate_simulation::{FAST, Simulation};

use crate::shake::Shake as _;

const TICK: Duration = Duration::from_millis(50);
const CLIENTS: u64 = 6;

/// A set of writes. Each write has a number of its own as its value.
type Writes = BTreeSet<u64>;

struct Write {
    key: String,
    /// The writes that its member had delivered before.
    causes: Writes,
}

#[derive(Default)]
struct Client {
    token: Vector,
    /// The writes that the client has made or read, and their causes.
    seen: Writes,
    waiting: Option<Waiting>,
}

struct Waiting {
    key: String,
    since: Duration,
}

/// A cluster, and everything that its members have told their applications.
struct Storm {
    seed: u64,
    simulation: Simulation<Causal>,
    writes: BTreeMap<u64, Write>,
    delivered: BTreeMap<NodeId, Writes>,
    /// The clients by the id of their current call.
    clients: BTreeMap<CallId, Client>,
    next_call: CallId,
}

impl Storm {
    /// Starts a cluster of one of these sizes.
    fn new(seed: u64, sizes: &[usize]) -> Self {
        let mut simulation = Simulation::new([], FAST, seed);
        simulation.speed.round_trip = Duration::from_millis(simulation.dice.any_of(&[1, 40]));
        let members = NodeSet::first(simulation.dice.any_of(sizes));
        let held_max = simulation.dice.any_of(&[0, 2, 1_024]);
        for me in members {
            let machine = Causal {
                held_max,
                ..Causal::new(me, members)
            };
            simulation.start(me, machine, Durable::default());
        }
        Self {
            seed,
            simulation,
            writes: BTreeMap::new(),
            delivered: members.iter().map(|it| (it, Writes::new())).collect(),
            clients: (0..CLIENTS).map(|it| (it, Client::default())).collect(),
            next_call: CLIENTS,
        }
    }

    fn any_member(&mut self) -> NodeId {
        let running: Vec<NodeId> = self.simulation.members.keys().copied().collect();
        self.simulation.dice.any_of(&running)
    }

    /// A random client calls this member, unless it is waiting for an answer.
    fn make_any_call(&mut self, node: NodeId) {
        let ids: Vec<CallId> = self.clients.keys().copied().collect();
        let last_call = self.simulation.dice.any_of(&ids);
        if self.clients[&last_call].waiting.is_some() {
            return;
        }
        let mut client = self.clients.remove(&last_call).unwrap();
        let call_id = self.next_call;
        self.next_call += 1;
        let token = client.token.clone();
        let key = self.simulation.dice.below(3).to_string();
        client.waiting = Some(Waiting {
            key: key.clone(),
            since: self.simulation.now,
        });
        self.clients.insert(call_id, client);
        let call = match self.simulation.dice.below(2) {
            0 => Call::Get {
                call_id,
                token,
                key,
            },
            _ => Call::Put {
                call_id,
                token,
                key,
                value: call_id.to_string(),
            },
        };
        self.simulation.call(node, |_| call);
    }

    fn on_delivery(&mut self, node: NodeId, update: Update) {
        let value = update.version.value.parse().unwrap();
        let delivered = self.delivered.get_mut(&node).unwrap();
        let write = self.writes.entry(value).or_insert_with(|| Write {
            key: update.key,
            causes: delivered.clone(),
        });
        assert!(write.causes.is_subset(delivered), "seed {}", self.seed);
        assert!(delivered.insert(value), "seed {}: twice", self.seed);
    }

    /// Judges an answer. `value` is the write that the client has made or read, if any.
    fn on_answer(&mut self, node: NodeId, call_id: CallId, value: Option<u64>, token: Vector) {
        let seed = self.seed;
        let client = self.clients.get_mut(&call_id).expect("one answer");
        let Waiting { key, .. } = client.waiting.take().expect("one answer");
        let delivered = &self.delivered[&node];
        assert!(client.seen.is_subset(delivered), "seed {seed}: went back");
        for write in delivered.iter().map(|it| &self.writes[it]) {
            let is_current = value.is_some_and(|value| !write.causes.contains(&value));
            assert!(write.key != key || is_current, "seed {seed}: overwritten");
        }
        if let Some(value) = value {
            assert_eq!(self.writes[&value].key, key);
            client.seen.insert(value);
            client.seen.extend(&self.writes[&value].causes);
        }
        client.token = token;
    }

    fn tick(&mut self) {
        for (node, event) in self.simulation.run_for(TICK) {
            match event {
                Event::Sent(update) | Event::Delivered(update) => self.on_delivery(node, update),
                Event::Done { call_id, token } => {
                    self.on_answer(node, call_id, Some(call_id), token);
                }
                Event::Got {
                    call_id,
                    value,
                    token,
                } => self.on_answer(node, call_id, value.map(|it| it.parse().unwrap()), token),
                Event::Refused { call_id, refusal } => {
                    assert_eq!(refusal, Refusal::Behind);
                    let waiting = self.clients.get_mut(&call_id).unwrap().waiting.take();
                    let waited = self.simulation.now.abs_diff(waiting.unwrap().since);
                    assert!(waited >= Duration::from_secs(2), "seed {}", self.seed);
                }
            }
        }
        for waiting in self.clients.values().filter_map(|it| it.waiting.as_ref()) {
            let deadline = waiting.since + Duration::from_secs(3);
            assert!(self.simulation.now < deadline, "seed {}", self.seed);
        }
    }

    /// Ends the calls that a crash has just made their member forget.
    fn abandon_lost_calls(&mut self) {
        let members = self.simulation.members.values();
        let calls = members.flat_map(|it| it.state.volatile.waiting.iter());
        let remembered: BTreeSet<CallId> = calls.map(Call::call_id).collect();
        for (call_id, client) in &mut self.clients {
            client.waiting.take_if(|_| !remembered.contains(call_id));
        }
    }

    fn run_for(&mut self, seconds: u64) {
        let end = self.simulation.now + Duration::from_secs(seconds);
        while self.simulation.now < end {
            self.tick();
        }
    }

    fn assert_running_members_agree(&self) {
        let (one, first) = self.simulation.members.first_key_value().unwrap();
        for (other, member) in &self.simulation.members {
            let seed = self.seed;
            assert_eq!(self.delivered[other], self.delivered[one], "seed {seed}");
            assert_eq!(member.state.durable.store, first.state.durable.store);
            assert!(member.machine.holds(&member.state), "seed {seed}");
        }
    }

    fn longest_log(&self) -> usize {
        let members = self.simulation.members.values();
        members.map(|it| it.state.durable.log.len()).max().unwrap()
    }

    /// Without calls, all members must soon have every write, keep no log, and fall silent.
    /// They must write nothing more to their disks, either.
    fn assert_comes_to_rest(&mut self) {
        self.run_for(5);
        self.assert_running_members_agree();
        let mut delivered = self.delivered.values();
        assert!(delivered.all(|it| it.len() == self.writes.len()));
        assert_eq!(self.longest_log(), 0, "seed {}", self.seed);
        let before = self.simulation.traffic.messages;
        let disk = |storm: &Self| storm.simulation.members[&NodeId(0)].state.durable.clone();
        let disk_before = disk(self);
        self.run_for(1);
        assert_eq!(self.simulation.traffic.messages, before);
        assert_eq!(disk(self).changes_since(&disk_before), []);
    }
}

fn weather_storms(seeds: Range<u64>) {
    for seed in seeds {
        let mut storm = Storm::new(seed, &[2, 3, 4]);
        for _ in 0..8 {
            storm.simulation.shake(Duration::from_millis(500));
            storm.abandon_lost_calls();
            for _ in 0..6 {
                for _ in 0..2 {
                    let node = storm.any_member();
                    storm.make_any_call(node);
                }
                storm.tick();
            }
            if storm.simulation.dice.below(8) == 0 {
                storm.run_for(4); // The faults outlast the patience of the waiting calls.
            }
            for member in storm.simulation.members.values() {
                assert!(member.machine.holds(&member.state), "seed {seed}");
            }
        }
        storm.simulation.heal();
        let absent = storm.any_member();
        storm.simulation.crash(absent);
        storm.abandon_lost_calls();
        storm.run_for(1);
        storm.assert_running_members_agree();
        storm.simulation.heal();
        storm.assert_comes_to_rest();
    }
}

#[test]
fn no_effect_is_seen_before_its_cause_1() {
    weather_storms(0..30);
}

#[test]
fn no_effect_is_seen_before_its_cause_2() {
    weather_storms(30..60);
}

/// The members form a chain, so updates and acknowledgements must be passed on by all of them.
/// Only one end writes, so the others have no updates whose stamps could acknowledge anything.
#[test]
fn logs_level_off_under_load_while_cuts_last() {
    for size in [1, 3, 4] {
        let mut storm = Storm::new(0, &[size]);
        for from in NodeSet::first(size) {
            let members = NodeSet::first(size).iter();
            let far = members.filter(|to| from.0.abs_diff(to.0) > 1);
            storm
                .simulation
                .faults
                .cuts
                .extend(far.map(|to| (from, to)));
        }
        for _ in 0..120 {
            storm.make_any_call(NodeId(0));
            (0..2).for_each(|_| storm.tick());
            assert!(storm.longest_log() <= 25, "{size}: {}", storm.longest_log());
        }
        storm.assert_comes_to_rest();
    }
}
