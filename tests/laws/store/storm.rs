//! Served stores of random sizes and settings under random faults, judged only by their promises.

use std::ops::Range;
use std::time::Duration;

use quorate_machine::{Durable as _, Machine, NodeId, NodeSet};
use quorate_protocols::storage::store::server::Server;
use quorate_protocols::storage::store::{Durable, Operation, Role, Store, Term, Timeouts};

use super::clients::Clients;
use crate::simulation::{FAST, Simulation};

const TIMEOUTS: Timeouts = Timeouts {
    election_reset_ms: 1_000,
    quorum_check_ms: 300,
    give_up_ms: 400,
    ..Timeouts::DEFAULT
};
/// The longest time that a call at a live member may stay without an answer.
const PATIENCE: Duration = Duration::from_secs(3);

const fn ms(milliseconds: u64) -> Duration {
    Duration::from_millis(milliseconds)
}

struct Storm {
    simulation: Simulation<Server>,
    clients: Clients,
    /// The keys so far. Calls use the last two, which keeps the search for a linearization short.
    keys: Range<u64>,
}

impl Storm {
    fn new(size: usize, seed: u64) -> Self {
        let mut simulation = Simulation::new([], FAST, seed);
        let members = NodeSet::first(size);
        let clients_max = *simulation.any_of(&[1, 2, 16]);
        let election_doublings_max = *simulation.any_of(&[0, 1, 2]);
        for me in members {
            let store = Store {
                me,
                members,
                clients_max,
                timeouts: TIMEOUTS,
                election_doublings_max,
            };
            simulation.start(me, Server(store), Durable::default());
        }
        Self {
            simulation,
            clients: Clients::default(),
            keys: 0..2,
        }
    }

    fn live(&self) -> Vec<NodeId> {
        self.simulation.members.keys().copied().collect()
    }

    fn run(&mut self, time: Duration) {
        for (node, event) in self.simulation.run_for(time) {
            self.clients.on_event(node, event);
        }
        for member in self.simulation.members.values() {
            assert!(member.machine.holds(&member.state), "{:?}", member.state);
        }
        for call in self.clients.waiting.values() {
            assert!(self.simulation.now < call.since + PATIENCE, "{call:?}");
        }
    }

    /// Sends a new command to one of these members.
    fn call(&mut self, nodes: &[NodeId]) {
        let simulation = &mut self.simulation;
        let node = *simulation.any_of(nodes);
        let key = self.keys.end - 1 - simulation.below(2);
        let command = self.clients.choose(simulation, node, key.to_string());
        self.clients.send(simulation, node, command);
    }

    /// Draws new faults, and makes calls and retries while they last.
    fn round(&mut self) {
        let members = self.simulation.members.iter();
        let memories: Vec<_> = members
            .map(|(node, member)| (*node, member.state.volatile.clone()))
            .collect();
        self.simulation.shake(ms(300));
        // The calls of a member that has crashed or restarted are lost with its memory.
        for (node, memory) in memories {
            let member = self.simulation.members.get(&node);
            if member.is_none_or(|member| member.state.volatile != memory) {
                self.clients.disconnect(node);
            }
        }
        let live = self.live();
        for _ in 0..if live.is_empty() { 0 } else { 6 } {
            for _ in 0..self.simulation.below(4) {
                self.call(&live);
            }
            if let Some(retry) = self.clients.ended.pop() {
                let node = *self.simulation.any_of(&live);
                self.clients.send(&mut self.simulation, node, retry);
            }
            let pause = *self.simulation.any_of(&[2, 20, 200]);
            self.run(ms(pause));
        }
        self.keys.end += 1;
    }

    fn leader_at(&self, node: NodeId) -> Option<NodeId> {
        match self.simulation.members[&node].state.volatile.role {
            Role::Leader(_) => Some(node),
            Role::Follower { leader } => leader,
            Role::Candidate { .. } => None,
        }
    }

    /// The leader that all these members follow, and its term.
    fn leadership(&self, nodes: &[NodeId]) -> (NodeId, Term) {
        let view = |node: &NodeId| {
            let leader = self.leader_at(*node).expect("it has a leader");
            (leader, self.simulation.members[node].state.durable.term)
        };
        assert!(nodes.iter().all(|node| view(node) == view(&nodes[0])));
        view(&nodes[0])
    }

    /// Asserts that these members serve a burst of calls on new keys before any timer could help,
    /// and that their leader stays.
    fn assert_served_at(&mut self, nodes: &[NodeId]) {
        let leadership = self.leadership(nodes);
        let failures = self.clients.failures;
        self.keys.end += 2;
        for _ in 0..3 {
            for _ in 0..4 {
                self.call(nodes);
            }
            self.run(ms(25));
            assert!(
                self.clients.waiting.is_empty(),
                "{:?}",
                self.clients.waiting
            );
        }
        assert_eq!(self.clients.failures, failures);
        self.run(ms(700));
        assert_eq!(self.leadership(nodes), leadership);
    }

    /// Asserts that only heartbeats and their answers travel, and that no member writes to its
    /// journal or holds a call. Only the leader may still keep answers for retransmission.
    fn assert_idle(&mut self) {
        let members = self.simulation.members.values();
        let disks: Vec<Durable> = members.map(|it| it.state.durable.clone()).collect();
        let before = self.simulation.traffic.messages;
        self.run(10 * ms(TIMEOUTS.heartbeat_ms.into()));
        let links = 2 * (self.live().len() - 1);
        assert!(self.simulation.traffic.messages - before <= 11 * links);
        for (member, disk) in self.simulation.members.values().zip(&disks) {
            assert_eq!(member.state.durable.changes_since(disk), []);
            let memory = &member.state.volatile;
            assert!(memory.pending.is_empty());
            if let Role::Leader(leader) = &memory.role {
                assert!(leader.work.is_empty());
            } else {
                assert!(memory.slots.is_empty());
            }
        }
    }

    /// Makes one member deaf, mute or both for good, or cuts one of its links. Returns the members
    /// that the fault does not touch.
    fn cut_for_good(&mut self, victim: NodeId) -> Vec<NodeId> {
        let mut others = self.live();
        others.retain(|node| *node != victim);
        let (inwards, outwards) =
            *self
                .simulation
                .any_of(&[(true, false), (false, true), (true, true)]);
        let is_one_link = self.simulation.below(3) == 0;
        let count = if is_one_link { 1 } else { others.len() };
        for other in &others[..count] {
            let cuts = &mut self.simulation.faults.cuts;
            cuts.extend(inwards.then_some((*other, victim)));
            cuts.extend(outwards.then_some((victim, *other)));
        }
        others.split_off(is_one_link.into())
    }

    fn read_every_key(&mut self) {
        for key in self.keys.clone() {
            let key = key.to_string();
            let command = self.clients.begin(Operation::Get { key }, None);
            self.clients.send(&mut self.simulation, NodeId(0), command);
        }
        let failures = self.clients.failures;
        self.run(ms(25));
        assert!(self.clients.waiting.is_empty() && self.clients.failures == failures);
    }
}

fn keeps_its_promises(seeds: Range<u64>) {
    for (seed, size) in seeds.zip([3, 4, 3, 2, 3, 5, 3, 1].into_iter().cycle()) {
        println!("seed {seed}");
        let mut storm = Storm::new(size, seed);
        for _ in 0..10 {
            storm.round();
        }
        storm.simulation.heal();
        storm.run(ms(2_500));
        let all = storm.live();
        storm.assert_served_at(&all);
        storm.assert_idle();
        if all.len() >= 3 {
            let (leader, _) = storm.leadership(&all);
            let anyone = *storm.simulation.any_of(&all);
            let victim = *storm.simulation.any_of(&[leader, anyone]);
            let untouched = storm.cut_for_good(victim);
            storm.run(ms(2_000));
            storm.assert_served_at(&untouched);
            storm.simulation.heal();
            storm.run(ms(1_000));
            storm.assert_served_at(&all);
        }
        storm.read_every_key();
        storm.clients.assert_linearizable();
    }
}

#[test]
fn a_store_keeps_its_promises_in_storms_1() {
    keeps_its_promises(0..16);
}

#[test]
fn a_store_keeps_its_promises_in_storms_2() {
    keeps_its_promises(16..32);
}

#[test]
fn a_store_keeps_its_promises_in_storms_3() {
    keeps_its_promises(32..48);
}

#[test]
fn a_store_keeps_its_promises_in_storms_4() {
    keeps_its_promises(48..64);
}

/// Each leader is deposed by a failed quorum check, and hears of no later election. In the end only
/// former leaders are left, and their timeouts have grown.
#[test]
fn former_leaders_elect_one_of_themselves() {
    for seed in 0..8 {
        let mut storm = Storm::new(3, seed);
        let mut never_led = storm.live();
        for _ in 0..2 {
            storm.run(ms(2_000));
            let (leader, _) = storm.leadership(&never_led);
            storm.simulation.isolate(leader);
            never_led.retain(|node| *node != leader);
        }
        storm.simulation.members.remove(&never_led[0]);
        storm.run(ms(3_000));
        storm.simulation.heal();
        storm.run(ms(2_500));
        storm.assert_served_at(&storm.live());
    }
}

/// The followers of a deaf leader still get its heartbeats, so only the leader can end its term.
/// The second leader turns deaf so soon that its timeout is still the longer one.
#[test]
fn one_deaf_leader_after_another_is_replaced() {
    for seed in 0..8 {
        let mut storm = Storm::new(5, seed);
        let mut hearing = storm.live();
        storm.run(ms(1_000));
        for _ in 0..2 {
            let (leader, _) = storm.leadership(&hearing);
            hearing.retain(|node| *node != leader);
            let links = storm.live().into_iter().map(|node| (node, leader));
            storm.simulation.faults.cuts.extend(links);
            let deadline = storm.simulation.now + ms(5_000);
            while !hearing
                .iter()
                .any(|node| storm.leader_at(*node) == Some(*node))
            {
                assert!(storm.simulation.now < deadline);
                storm.run(ms(50));
            }
            storm.run(ms(50));
        }
        storm.assert_served_at(&hearing);
    }
}

/// The member n0 has been down for a thousand terms, and now only it reaches a majority.
#[test]
fn a_member_that_is_far_behind_is_elected_at_once() {
    let mut storm = Storm::new(4, 0);
    let all = storm.live();
    for node in &all[1..] {
        let machine = storm.simulation.members[node].machine.clone();
        let disk = Durable {
            term: Term(1_000),
            ..Durable::default()
        };
        storm.simulation.start(*node, machine, disk);
        let links = all[1..].iter().map(|other| (*node, *other));
        storm.simulation.faults.cuts.extend(links);
    }
    storm.run(ms(1_000));
    storm.assert_served_at(&all);
}
