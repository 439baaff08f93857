//! Clusters with random settings and tiny limits, under random calls and faults. They are judged
//! only by the promises of the book's page on gossip.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use quorate_machine::{Durable as _, Machine as _, NodeId};
use quorate_protocols::storage::gossip::{
    Call, Cell, Conflicts, Durable, Event, Exchange, Gossip, Message, Overwrites, Value,
};
use quorate_protocols::values::clock::{Vector, Version};
use quorate_protocols::values::group::Group;
use quorate_simulation::{FAST, Simulation};

use crate::shake::Shake as _;

/// The time between two looks at the cluster.
const TICK: Duration = Duration::from_millis(100);

/// The ways in which members learn that tombstones may go. Each must suffice alone, and would hide
/// the mistakes of the other.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Sweeps {
    ByTreeAlone,
    /// The network loses every message of the tree's sweeps.
    ByPollsAlone,
    Both,
}

/// A cluster, and everything that its clients have been told.
struct Storm {
    seed: u64,
    settings: Gossip,
    simulation: Simulation<Gossip>,
    /// The acknowledged writes of each key.
    writes: BTreeMap<String, Vec<Version<Value>>>,
    /// The context of the last read of each key, at any member.
    contexts: BTreeMap<String, Vector>,
    /// The latest digest of each member, also of one that is down.
    digests: BTreeMap<NodeId, Vector>,
    /// The latest time that any member has taken for stable.
    stable: u64,
    /// Every message that has been sent, with its sender and its receiver.
    recorded: Rc<RefCell<Vec<(NodeId, NodeId, Message)>>>,
    /// The number of writes so far, which makes each value unique.
    count: u64,
}

impl Storm {
    /// Starts a cluster of one of these sizes. The seed draws all settings.
    fn new(seed: u64, sizes: &[usize], sweeps: Sweeps) -> Self {
        let mut simulation = Simulation::new([], FAST, seed);
        simulation.speed.round_trip = Duration::from_millis(simulation.dice.any_of(&[1, 40, 150]));
        let members = Group::first(simulation.dice.any_of(sizes));
        let exchanges = [Exchange::Push, Exchange::Pull, Exchange::PushPull];
        let settings = Gossip {
            conflicts: simulation
                .dice
                .any_of(&[Conflicts::Siblings, Conflicts::LastWriterWins]),
            exchange: Some(simulation.dice.any_of(&exchanges)),
            batch_max: simulation.dice.any_of(&[1, 2, 1_024]),
            block_size: simulation.dice.any_of(&[1, 2, 32]),
            radix: simulation.dice.any_of(&[2, 3]),
            is_eager: simulation.dice.below(4) > 0,
            retries_max: simulation.dice.any_of(&[1, 3]),
            is_partial: simulation.dice.below(3) == 0,
            bypassed_max: simulation.dice.any_of(&[0, 1, usize::MAX]),
            has_polls: sweeps != Sweeps::ByTreeAlone,
            ..Gossip::new(NodeId(0), members)
        };
        for &me in settings.members.ids() {
            let mut machine = settings.clone();
            machine.me = me;
            machine.timeouts.visit_ms = 1_000;
            machine.timeouts.overdue_partial_ms = 3_000;
            simulation.start(me, machine, Durable::default());
        }
        let recorded = Rc::new(RefCell::new(Vec::new()));
        let copies = Rc::clone(&recorded);
        simulation.interceptor = Some(Box::new(move |from, to, message: Message| {
            if sweeps == Sweeps::ByPollsAlone && matches!(message, Message::Sweep { .. }) {
                return Vec::new();
            }
            if let Message::Delta(update, _) = &message {
                assert!(update.cells.len() <= settings.batch_max, "seed {seed}");
            }
            copies.borrow_mut().push((from, to, message.clone()));
            vec![message]
        }));
        Self {
            seed,
            settings,
            simulation,
            writes: BTreeMap::new(),
            contexts: BTreeMap::new(),
            digests: BTreeMap::new(),
            stable: 0,
            recorded,
            count: 0,
        }
    }

    fn any_member(&mut self) -> NodeId {
        let running: Vec<NodeId> = self.simulation.members.keys().copied().collect();
        self.simulation.dice.any_of(&running)
    }

    /// Makes a call, which must be answered before any message can have arrived.
    fn call(&mut self, node: NodeId, call: impl FnOnce(u64) -> Call) -> Event {
        self.simulation.call(node, call);
        let mut events = self.simulation.run_for(Duration::from_micros(1));
        events.pop().expect("no call waits").1
    }

    fn read(&mut self, node: NodeId, key: &str) -> Vec<String> {
        let get = |call_id| Call::Get {
            call_id,
            key: key.to_owned(),
        };
        let Event::Got {
            values, context, ..
        } = self.call(node, get)
        else {
            panic!("a get is answered by its values");
        };
        self.contexts.insert(key.to_owned(), context);
        values
    }

    /// Puts or deletes a key. A write must replace the values that its member had, unless its
    /// client says what it has read.
    fn write(&mut self, node: NodeId, key: &str, is_put: bool, overwrites: Overwrites) {
        self.count += 1;
        let value = is_put.then(|| self.count.to_string());
        let is_local = overwrites == Overwrites::Local;
        let write = |call_id| match (key.to_owned(), value.clone()) {
            (key, Some(value)) => Call::Put {
                call_id,
                key,
                value,
                overwrites,
            },
            (key, None) => Call::Delete {
                call_id,
                key,
                overwrites,
            },
        };
        let Event::Done { dot, past, .. } = self.call(node, write) else {
            panic!("seed {}: a write is refused", self.seed);
        };
        assert!(dot.counter > self.stable, "seed {}: {dot:?}", self.seed);
        if is_local {
            let values = self.read(node, key);
            assert_eq!(values, value.as_slice(), "seed {}", self.seed);
        }
        let writes = self.writes.entry(key.to_owned()).or_default();
        writes.push(Version { dot, past, value });
    }

    /// Makes a random call. The keys in use keep changing, so that later writes hide no loss.
    fn make_any_call(&mut self) {
        let node = self.any_member();
        let key = (self.count / 3 + self.simulation.dice.below(4)).to_string();
        let is_put = self.simulation.dice.below(3) > 0;
        let context = self.contexts.get(&key).cloned().unwrap_or_default();
        match self.simulation.dice.below(4) {
            0 => _ = self.read(node, &key),
            1 => self.write(node, &key, is_put, Overwrites::Read(context)),
            _ => self.write(node, &key, is_put, Overwrites::Local),
        }
    }

    /// Lets time pass. Every member must have seen all writes up to any member's stable time.
    fn tick(&mut self) {
        self.simulation.run_for(TICK);
        let before = self.stable;
        for (node, member) in &self.simulation.members {
            let state = &member.state;
            self.digests.insert(*node, state.durable.seen.clone());
            self.stable = self.stable.max(state.volatile.sweep.stable);
            assert!(state.volatile.bypassed.len() <= self.settings.bypassed_max);
            assert!(state.volatile.sweep.tally.entries() <= 2 * self.settings.members.ids().len());
        }
        if self.stable > before {
            for Version { dot, .. } in self.writes.values().flatten() {
                let is_seen = || self.digests.values().all(|seen| seen.covers(*dot));
                let seed = self.seed;
                assert!(
                    dot.counter > self.stable || is_seen(),
                    "seed {seed}: {dot:?}"
                );
            }
        }
    }

    #[track_caller]
    fn await_within(&mut self, seconds: u64, goal: &str, is_reached: impl Fn(&Self) -> bool) {
        let deadline = self.simulation.now + Duration::from_secs(seconds);
        while !is_reached(self) {
            let Self { seed, settings, .. } = &self;
            assert!(
                self.simulation.now < deadline,
                "{goal}: seed {seed}, {settings:?}"
            );
            (0..5).for_each(|_| self.tick());
        }
    }

    fn disks(&self) -> impl Iterator<Item = &Durable> {
        let members = self.simulation.members.values();
        members.map(|member| &member.state.durable)
    }

    fn all_have_equal_values(&self) -> bool {
        let first = self.disks().next().unwrap();
        let mut keys = self.writes.keys();
        keys.all(|key| self.disks().all(|it| it.values(key) == first.values(key)))
    }

    /// The time of the oldest tombstone at any member.
    fn oldest_tombstone(&self) -> Option<u64> {
        let cells = self.disks().flat_map(|disk| disk.cells.values());
        let tombstones = cells
            .flat_map(Cell::versions)
            .filter(|it| it.value.is_none());
        tombstones.map(|it| it.dot.counter).min()
    }

    /// Every member must have exactly the values that no write has superseded, and nothing else.
    fn assert_nothing_is_lost_or_resurrected(&self) {
        let conflicts = self.settings.conflicts;
        let mut expected = BTreeSet::new();
        for (key, writes) in &self.writes {
            for old in writes.iter().filter(|it| it.value.is_some()) {
                if !writes.iter().any(|new| conflicts.is_superseded(old, new)) {
                    expected.insert((key, &old.value));
                }
            }
        }
        for member in self.simulation.members.values() {
            let mut stored = BTreeSet::new();
            for (key, cell) in &member.state.durable.cells {
                stored.extend(cell.values().map(|value| (key, value)));
            }
            assert_eq!(stored, expected, "seed {}", self.seed);
            assert!(member.machine.holds(&member.state), "seed {}", self.seed);
        }
    }

    fn await_recovery(&mut self) {
        self.await_within(40, "all agree, without tombstones", |storm| {
            storm.oldest_tombstone().is_none() && storm.all_have_equal_values()
        });
        self.assert_nothing_is_lost_or_resurrected();
    }

    /// Waits until the members send nothing but one message for each exchange that they begin.
    /// From then on, they must write nothing to their disks.
    fn await_idleness(&mut self) {
        let exchanges_per_second = if self.settings.is_partial { 3 } else { 2 };
        let most = 2 * exchanges_per_second * self.simulation.members.len();
        let is_idle = (0..15).any(|_| {
            let before = self.simulation.traffic.messages;
            self.simulation.run_for(Duration::from_secs(2));
            self.simulation.traffic.messages - before <= most
        });
        assert!(is_idle, "seed {}", self.seed);
        let before: Vec<Durable> = self.disks().cloned().collect();
        self.tick();
        for (disk, before) in self.disks().zip(&before) {
            assert_eq!(disk.changes_since(before), [], "seed {}", self.seed);
        }
    }

    /// Delivers some messages of the whole past again.
    fn repeat_some(&mut self, count: usize) {
        let recorded = self.recorded.borrow();
        for _ in 0..count.min(recorded.len()) {
            let (from, to, message) = self.simulation.dice.any_of(&recorded);
            self.simulation.inject(from, to, message);
        }
    }
}

fn weather_storms(seeds: Range<u64>) {
    for seed in seeds {
        let sweeps = match seed % 3 {
            0 => Sweeps::ByTreeAlone,
            1 => Sweeps::ByPollsAlone,
            _ => Sweeps::Both,
        };
        let mut storm = Storm::new(seed, &[2, 3, 4, 5, 6], sweeps);
        for _ in 0..8 {
            storm.simulation.shake(Duration::from_secs(2));
            for _ in 0..storm.simulation.dice.below(12) {
                storm.make_any_call();
            }
            for _ in 0..=storm.simulation.dice.below(25) {
                if storm.simulation.dice.below(4) == 0 {
                    storm.make_any_call();
                    storm.repeat_some(2);
                }
                storm.tick();
            }
        }
        storm.simulation.heal();
        let absent = storm.any_member();
        storm.simulation.crash(absent);
        storm.await_within(30, "the survivors agree", Storm::all_have_equal_values);
        storm.simulation.heal();
        // The first member that removes tombstones forgets why, before the others have learnt it.
        let stable = storm.stable;
        for _ in 0..100 {
            storm.tick();
            let mut members = storm.simulation.members.iter();
            let first = members.find(|(_, it)| it.state.volatile.sweep.stable > stable);
            if let Some((&first, _)) = first {
                storm.simulation.restart(first);
                break;
            }
        }
        storm.await_recovery();

        // The tombstones are gone, and one member forgets that. Old writes must stay deleted.
        storm.simulation.restart(absent);
        storm.repeat_some(60);
        storm.await_idleness();
        storm.assert_nothing_is_lost_or_resurrected();
    }
}

/// A store that is never quiet must not depend on quiet to spread writes or to free tombstones.
/// Most clusters here have lost a link of the sweeps' tree for good, and one member starts behind.
fn bear_steady_loads(seeds: Range<u64>) {
    for seed in seeds {
        let mut storm = Storm::new(seed, &[3, 4, 5], Sweeps::Both);
        let members = storm.settings.members.clone();
        let late = storm.any_member();
        storm.tick();
        storm.simulation.crash(late);
        (0..15).for_each(|_| storm.make_any_call());
        storm.simulation.heal();
        if seed % 3 > 0 {
            let root = NodeId(0);
            let child = NodeId(seed % 3);
            storm.simulation.faults.cuts = [(root, child), (child, root)].into();
        }
        for _ in 0..2 {
            // Each writer's time is later than all that it has seen, so times rise with the load.
            let dots = storm.writes.values().flatten().map(|it| it.dot.counter);
            let latest = dots.max().unwrap();
            let deadline = storm.simulation.now + Duration::from_secs(40);
            while storm.stable < latest || storm.oldest_tombstone().is_some_and(|it| it <= latest) {
                assert!(storm.simulation.now < deadline, "seed {seed}");
                storm.make_any_call();
                // In half of the runs, every member deletes between any two exchanges.
                for node in members.ids().iter().filter(|_| seed % 2 == 0) {
                    storm.write(*node, &node.to_string(), false, Overwrites::Local);
                }
                (0..2).for_each(|_| storm.tick());
            }
        }
        storm.await_recovery();
    }
}

/// Declares one test for each range of seeds, so that each test is short.
macro_rules! for_seeds {
    ($test:ident: $($name:ident = $seeds:expr),+) => {
        $(#[test]
        fn $name() {
            $test($seeds);
        })+
    };
}

for_seeds!(weather_storms:
    nothing_is_lost_or_resurrected_1 = 0..32,
    nothing_is_lost_or_resurrected_2 = 32..64,
    nothing_is_lost_or_resurrected_3 = 64..96,
    nothing_is_lost_or_resurrected_4 = 96..128,
    nothing_is_lost_or_resurrected_5 = 128..160,
    nothing_is_lost_or_resurrected_6 = 160..192
);

for_seeds!(bear_steady_loads:
    tombstones_are_freed_under_load_1 = 0..20,
    tombstones_are_freed_under_load_2 = 20..40,
    tombstones_are_freed_under_load_3 = 40..60
);
