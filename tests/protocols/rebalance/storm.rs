//! A ring keeps its promises while operators change it under random faults.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use quorate_machine::{CallId, Durable as _, Machine, NodeId, NodeSet};
use quorate_protocols::storage::database::{self, Conflicts, Hints, Level, Token};
use quorate_protocols::storage::rebalance::{
    Call, Event, Message, Proposal, Rebalance, Stage, Step, View,
};
use quorate_protocols::values::kv::{Operation, Reply};
use quorate_protocols::values::ring::{Epoch, Member, Rack, Ring};
use quorate_simulation::{FAST, Faults, Simulation};

use super::join;
use super::ledger::Ledger;
use crate::harness::assert_fits;
use crate::shake::Shake as _;

/// A deployed node with tiny limits. Without hints and anti-entropy, only the streams and the
/// handing over of cells move data, so nothing covers up for them. With an odd seed, the cluster
/// has agreement.
fn machine(me: NodeId, members: NodeSet, nodes: NodeSet, seed: u64) -> Rebalance {
    let mut machine = Rebalance::new(me, members, nodes.difference(members)).expect("a ring");
    let member = |node| (node, Member::new(node, Rack(0), 4));
    machine.first = Ring::new(3, members.iter().map(member)).expect("a ring");
    if seed % 2 == 1 {
        machine = machine.with_agreement();
    }
    let database = &mut machine.database;
    database.hints = Hints::Off;
    database.anti_entropy = None;
    database.limits.chunk_keys_max = [1, 3, 100][usize::try_from(seed % 3).unwrap()];
    database.limits.handover_keys_max = 7;
    machine
}

/// An operator's call that has not been answered.
struct Change {
    proposal: Proposal,
    node: NodeId,
    /// The node's incarnation at the time of the call. A crash excuses the node from answering.
    incarnation: u64,
}

struct Cluster {
    simulation: Simulation<Rebalance>,
    ledger: Ledger,
    calls: CallId,
    /// The keys that clients have written, and the value last sent for each.
    written: BTreeMap<String, String>,
    /// The key of each write that has not been acknowledged.
    writing: BTreeMap<CallId, String>,
    acknowledged: Vec<String>,
    replies: usize,
    changes: BTreeMap<CallId, Change>,
    /// The stage that each node has learned last.
    stages: BTreeMap<NodeId, Stage>,
    views: BTreeMap<Stage, View>,
}

impl Cluster {
    /// A ring of this many members, with two spares.
    fn new(size: u64, seed: u64) -> Self {
        println!("seed {seed}: {size} members");
        let members = (0..size).map(NodeId).collect();
        let nodes: NodeSet = (0..size + 2).map(NodeId).collect();
        let machines = nodes.iter().map(|me| machine(me, members, nodes, seed));
        Self {
            simulation: Simulation::new(machines, FAST, seed),
            ledger: Ledger::default(),
            calls: 0,
            written: BTreeMap::new(),
            writing: BTreeMap::new(),
            acknowledged: Vec::new(),
            replies: 0,
            changes: BTreeMap::new(),
            stages: BTreeMap::new(),
            views: BTreeMap::new(),
        }
    }

    fn view(&self, node: NodeId) -> View {
        let member = &self.simulation.members[&node];
        member.machine.view(&member.state.durable)
    }

    fn any_node(&mut self) -> NodeId {
        let nodes: Vec<NodeId> = self.simulation.members.keys().copied().collect();
        self.simulation.dice.any_of(&nodes)
    }

    fn has_agreement(&self) -> bool {
        let mut members = self.simulation.members.values();
        members.all(|it| it.machine.database.conflicts == Conflicts::Agreement)
    }

    /// Executes an operation at any node: by a transaction, or else at QUORUM.
    fn call(&mut self, operation: Operation) {
        self.calls += 1;
        let call_id = self.calls;
        self.ledger.called(call_id, operation.clone());
        let now = u64::try_from(self.simulation.now.as_millis()).unwrap();
        let key = operation.key().clone();
        let level = Level::Quorum;
        let token = Token::default();
        let call = if self.has_agreement() {
            database::Call::Transact {
                call_id,
                now,
                request_id: None,
                operation,
            }
        } else if let Some(value) = operation.values().next() {
            database::Call::Write {
                call_id,
                now,
                writes: vec![(key, Some(value.clone()))],
                level,
                token,
            }
        } else {
            database::Call::Read {
                call_id,
                key,
                level,
                token,
            }
        };
        let node = self.any_node();
        self.simulation.call(node, |_| Call::Database(call));
    }

    /// Writes a new key. Few of these values fit in one chunk of a stream.
    fn write(&mut self) {
        let key = format!("new {}", self.calls);
        let value = "v".repeat(self.simulation.dice.any_of(&[10, 300, 600]));
        self.written.insert(key.clone(), value.clone());
        self.writing.insert(self.calls + 1, key.clone());
        self.call(Operation::Put { key, value });
    }

    /// Tries to replace the value that was last sent for the key, if the cluster can compare.
    fn swap(&mut self, key: String) {
        if self.has_agreement() {
            let new = format!("{:0200}", self.calls);
            let expected = self.written.insert(key.clone(), new.clone());
            self.call(Operation::CompareAndSwap { key, expected, new });
        }
    }

    fn read(&mut self, key: String) {
        self.call(Operation::Get { key });
    }

    /// Asks `node` to add `subject` to its next ring, or to remove it from that ring. If the
    /// subject is just joining or leaving, that is an abort.
    fn change(&mut self, node: NodeId, subject: NodeId) {
        let proposal = if self.view(node).next().members().contains(subject) {
            Proposal::Leave { node: subject }
        } else {
            join(subject.0)
        };
        self.propose(node, proposal);
    }

    fn propose(&mut self, node: NodeId, proposal: Proposal) {
        self.calls += 1;
        let call_id = self.calls;
        let durable = &self.simulation.members[&node].state.durable;
        let change = Change {
            proposal,
            node,
            incarnation: durable.database.incarnation,
        };
        self.changes.insert(call_id, change);
        self.simulation
            .call(node, |_| Call::Change { call_id, proposal });
    }

    /// Loses all messages that match, from now on, in place of those that were lost so far.
    fn lose(&mut self, is_lost: fn(&Message) -> bool) {
        self.simulation.interceptor = Some(Box::new(move |_, _, message| {
            assert_fits(&message);
            if is_lost(&message) {
                vec![]
            } else {
                vec![message]
            }
        }));
    }

    fn run_for(&mut self, duration: Duration) {
        let mut events = Vec::new();
        let end = self.simulation.now + duration;
        self.simulation.run_until(end, |simulation, node, event| {
            let member = &simulation.members[&node];
            events.push((node, member.machine.view(&member.state.durable), event));
        });
        for (node, view, event) in events {
            self.judge(node, &view, event);
        }
        for member in self.simulation.members.values() {
            assert!(member.machine.holds(&member.state));
        }
        self.assert_writes_are_visible();
    }

    /// In the latest ring that a live node reads by, no quorum lacks an acknowledged write.
    fn assert_writes_are_visible(&self) {
        let members = &self.simulation.members;
        let views = members.keys().map(|node| self.view(*node));
        let latest = views.max_by_key(View::stage).expect("a live node");
        for key in &self.acknowledged {
            let readers = latest.readers(key);
            let live = readers.iter().filter_map(|node| members.get(&node));
            let tables = live.map(|member| &member.state.durable.database.table);
            let lacking = tables.filter(|table| !table.cells.contains_key(key));
            assert!(lacking.count() < readers.majority(), "{key} at {latest:?}");
        }
    }

    /// Writes to a newly settled ring no longer reach the ring before it. So no quorum of that ring
    /// may still answer reads.
    fn assert_old_ring_is_retired(&self, settled: &View) {
        let announcement = Stage {
            epoch: Epoch(settled.stage().epoch.0 - 1),
            step: Step::Announced,
        };
        let change = &self.views[&announcement];
        if change.old().members() == settled.members() {
            return; // The change was aborted.
        }
        for one in change.moves() {
            let is_behind = |node: &NodeId| self.stages.get(node) <= Some(&announcement);
            assert!(one.old.iter().filter(is_behind).count() < one.old.majority());
        }
    }

    /// Judges an event of a node, which has this view after the step of the event.
    fn judge(&mut self, node: NodeId, view: &View, event: Event) {
        match event {
            Event::Database(event) => self.record(event),
            Event::Learned { stage } => {
                assert!(self.stages.insert(node, stage) < Some(stage));
                let first = self.views.entry(view.stage()).or_insert(view.clone());
                assert_eq!(first, view, "nodes learn the same steps");
                if stage.step == Step::Settled {
                    self.assert_old_ring_is_retired(view);
                }
            }
            Event::Decided { call_id, is_chosen } => {
                let change = self.changes.remove(&call_id).expect("one answer");
                let is_member = view.next().members().contains(change.proposal.node());
                let is_join = matches!(change.proposal, Proposal::Join { .. });
                assert!(!is_chosen || is_member == is_join);
            }
            Event::Refused { call_id, .. } => assert!(self.changes.remove(&call_id).is_some()),
            Event::Proposed { .. } | Event::Streamed { .. } => {}
        }
    }

    fn record(&mut self, event: database::Event) {
        let (call_id, reply) = match event {
            database::Event::Wrote { call_id, .. } => (call_id, Reply::Done),
            database::Event::Read {
                call_id,
                mut values,
                ..
            } => (call_id, Reply::Value(values.pop())),
            database::Event::Replied { call_id, reply } => (call_id, reply),
            database::Event::Refused { call_id, .. } => return self.ledger.refused(call_id),
            database::Event::Failed { .. } => return,
        };
        self.replies += 1;
        self.acknowledged.extend(self.writing.remove(&call_id));
        self.ledger.returned(call_id, reply);
    }

    /// Ends all faults. Then expects that all changes are answered and end, that every key can be
    /// read, and that only its replicas keep it.
    fn assert_comes_to_rest(&mut self) {
        self.simulation.heal();
        self.lose(|_| false);
        self.run_for(Duration::from_secs(8));
        for change in self.changes.values() {
            let durable = &self.simulation.members[&change.node].state.durable;
            let has_crashed = durable.database.incarnation > change.incarnation;
            assert!(has_crashed, "{:?} is never answered", change.proposal);
        }
        let mut stages = BTreeSet::new();
        for (node, member) in &self.simulation.members {
            let view = self.view(*node);
            assert_eq!(view.stage().step, Step::Settled);
            stages.insert(view.stage());
            let durable = &member.state.durable.database;
            let mut keys = durable.table.cells.keys().chain(durable.promises.keys());
            assert!(keys.all(|key| view.readers(key).contains(*node)));
            assert!(durable.hints.is_empty());
        }
        assert_eq!(stages.len(), 1);
        for member in self.simulation.members.values() {
            let disk = &member.state.durable;
            assert!(disk.changes_since(disk).is_empty(), "no needless flush");
        }
        self.replies = 0;
        for key in self.written.clone().into_keys() {
            self.read(key);
        }
        self.run_for(Duration::from_secs(1));
        assert_eq!(self.replies, self.written.len());
        self.ledger.assert_linearizable();
    }
}

/// The kinds of message of which a round of a storm may lose all.
const LOSSES: [fn(&Message) -> bool; 5] = [
    |_| false,
    |_| false,
    |it| matches!(it, Message::Chunk { .. }),
    |it| matches!(it, Message::Learn { .. }),
    |it| matches!(it, Message::Ready { .. }),
];

fn storms(seeds: Range<u64>) {
    for seed in seeds {
        let mut cluster = Cluster::new(3 + seed / 2 % 2, seed);
        let round_trip = 1 + cluster.simulation.dice.below(60);
        cluster.simulation.speed.round_trip = Duration::from_millis(round_trip);
        let mut subject = cluster.any_node();
        for round in 0..20 {
            cluster.simulation.shake(Duration::from_millis(700));
            let lost_kind = cluster.simulation.dice.any_of(&LOSSES);
            cluster.lose(lost_kind);
            cluster.write();
            cluster.swap(format!("swapped {}", round / 3));
            // Operators compete, and often abort each other's changes.
            for _ in 0..cluster.simulation.dice.below(4) {
                if cluster.simulation.dice.below(2) == 0 {
                    subject = cluster.any_node();
                }
                let node = cluster.any_node();
                cluster.change(node, subject);
                let pause = 1 + cluster.simulation.dice.below(3 * round_trip);
                cluster.run_for(Duration::from_millis(pause));
            }
            let pause = 1 + cluster.simulation.dice.below(700);
            cluster.run_for(Duration::from_millis(pause));
        }
        cluster.assert_comes_to_rest();
    }
}

#[test]
fn competing_changes_in_a_storm_are_agreed_on_and_lose_nothing() {
    storms(0..3);
}

#[test]
fn competing_changes_in_further_storms_lose_nothing() {
    storms(3..6);
}

/// Every node proposes another change, and none hears what was chosen. So each must find that out
/// by a ballot of its own, among the late messages of all earlier ballots.
fn races(seeds: Range<u64>) {
    for seed in seeds {
        let mut cluster = Cluster::new(4 + seed % 2, seed);
        for member in cluster.simulation.members.values_mut() {
            member.machine.timeouts.ballot_ms = 20;
        }
        cluster.simulation.faults = Faults {
            lost_percent: 30,
            repeated_percent: 20,
            late_percent: 30,
            lateness_max: Duration::from_millis(60),
            ..Faults::default()
        };
        cluster.lose(|it| matches!(it, Message::Learn { .. }));
        for node in (0..6).map(NodeId) {
            cluster.change(node, node);
        }
        cluster.run_for(Duration::from_millis(290));
    }
}

#[test]
fn racing_operators_never_get_different_changes_chosen() {
    races(0..100);
}

/// The first proposer has promises from all members, but its proposal reaches them only after a
/// rival's has been chosen. Nobody hears of that choice, so later ballots must find it.
#[test]
fn a_proposal_that_arrives_late_does_not_replace_the_chosen_change() {
    let mut cluster = Cluster::new(5, 0);
    let withheld = Rc::new(RefCell::new(Vec::new()));
    let recorder = Rc::clone(&withheld);
    cluster.simulation.interceptor = Some(Box::new(move |from, to, message| {
        if matches!(message, Message::Accept { .. }) {
            recorder.borrow_mut().push((from, to, message));
            return vec![];
        }
        vec![message]
    }));
    cluster.change(NodeId(0), NodeId(5));
    cluster.run_for(Duration::from_millis(50));
    cluster.lose(|it| matches!(it, Message::Learn { .. }));
    cluster.simulation.isolate(NodeId(0));
    cluster.change(NodeId(1), NodeId(6));
    cluster.run_for(Duration::from_millis(50));
    for (from, to, message) in withheld.take() {
        cluster.simulation.inject(from, to, message);
    }
    cluster.run_for(Duration::from_secs(2));
    cluster.assert_comes_to_rest();
    assert!(cluster.view(NodeId(0)).members().contains(NodeId(6)));
}

/// Only the disks of the other members remember the change, and none of them knows that it was
/// chosen.
#[test]
fn a_chosen_change_ends_although_its_proposer_is_lost_and_all_others_restart() {
    let mut cluster = Cluster::new(4, 0);
    let spare = NodeId(4);
    cluster.lose(|it| matches!(it, Message::Learn { .. }));
    cluster.change(NodeId(0), spare);
    cluster.run_for(Duration::from_millis(50));
    assert!(cluster.view(NodeId(0)).next().members().contains(spare));
    cluster.simulation.members.remove(&NodeId(0));
    for node in (1..6).map(NodeId) {
        cluster.simulation.restart(node);
    }
    cluster.assert_comes_to_rest();
    assert!(cluster.view(spare).members().contains(spare));
}

/// The stream lasts for many polls, each of which repeats a request. If every repetition began a
/// stream of its own, the traffic would grow with the square of the data.
#[test]
fn a_healthy_ring_accepts_a_join_and_each_replica_streams_a_key_about_once() {
    const KEYS: usize = 60;
    let mut cluster = Cluster::new(3, 0);
    for _ in 0..KEYS {
        cluster.write();
    }
    cluster.run_for(Duration::from_secs(5));
    let chunks = Rc::new(Cell::new(0));
    let counter = Rc::clone(&chunks);
    cluster.simulation.interceptor = Some(Box::new(move |_, _, message| {
        counter.set(counter.get() + usize::from(matches!(message, Message::Chunk { .. })));
        vec![message]
    }));
    cluster.simulation.speed.round_trip = Duration::from_millis(100);
    let spare = NodeId(3);
    cluster.change(NodeId(0), spare);
    cluster.run_for(Duration::from_secs(8));
    assert!(cluster.view(spare).members().contains(spare));
    assert!(chunks.get() <= 2 * 3 * KEYS, "{} chunks", chunks.get());
    cluster.assert_comes_to_rest();
}

/// A spare is no acceptor, so a proposal that reached no member dies with the spare's crash.
#[test]
fn the_ring_can_change_after_a_spare_has_crashed_in_the_middle_of_its_ballot() {
    let mut cluster = Cluster::new(3, 0);
    let proposer = NodeId(3);
    let other_spare = NodeId(4);
    cluster.lose(|it| matches!(it, Message::Accept { .. }));
    cluster.change(proposer, proposer);
    cluster.run_for(Duration::from_millis(50));
    cluster.simulation.restart(proposer);
    cluster.assert_comes_to_rest();
    cluster.change(NodeId(0), other_spare);
    cluster.assert_comes_to_rest();
    assert!(cluster.view(NodeId(0)).members().contains(other_spare));
}

/// With one replica of each key, a spare with one token takes keys from a single member. The
/// other members crash when only the spare knows of the switch.
#[test]
fn after_the_switch_a_change_needs_only_the_old_replicas_of_the_keys_that_move() {
    let mut cluster = Cluster::new(3, 0);
    let members = (0..3).map(|node| (NodeId(node), Member::new(NodeId(node), Rack(0), 4)));
    let ring = Ring::new(1, members).expect("a ring");
    for member in cluster.simulation.members.values_mut() {
        member.machine.first = ring.clone();
    }
    cluster.lose(|it| matches!(it, Message::Learn { stage, .. } if stage.step == Step::Switched));
    let spare = NodeId(3);
    let proposal = Proposal::Join {
        node: spare,
        rack: Rack(0),
        virtual_nodes: 1,
    };
    cluster.propose(NodeId(0), proposal);
    cluster.run_for(Duration::from_millis(100));
    let view = cluster.view(spare);
    assert_eq!(view.stage().step, Step::Switched);
    let old_replicas: NodeSet = view.moves().iter().flat_map(|one| one.old).collect();
    assert_eq!(old_replicas.len(), 1);
    for node in ring.members().difference(old_replicas) {
        cluster.simulation.crash(node);
    }
    cluster.lose(|_| false);
    cluster.run_for(Duration::from_secs(2));
    assert_eq!(cluster.view(spare).stage().step, Step::Settled);
}

/// When a member leaves, most others gain keys, and each of them proposes the switch. On links
/// almost as slow as the default timeouts allow, their ballots must not preempt each other forever.
#[test]
fn a_member_can_leave_a_large_ring_over_slow_links() {
    for seed in 0..3 {
        let mut cluster = Cluster::new(7, seed);
        cluster.simulation.speed.round_trip = Duration::from_millis(250);
        let operator = NodeId(0);
        let leaver = NodeId(1);
        cluster.change(operator, leaver);
        cluster.run_for(Duration::from_secs(15));
        assert!(!cluster.view(operator).members().contains(leaver));
    }
}
