//! Served Raft with its default settings on slow networks and disks, in simulated time.
//!
//! Three [`Server`]s run as the runtime runs them. Timers start at the step. Outputs leave in
//! order, after the flush of their step and of all earlier ones. A node whose disk is busy repeats
//! its last heartbeats. Links have a limited rate, and deliver in order unless they have jitter.
//! Computation takes no time.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

use quorate_machine::{Input, Machine, NodeId, NodeSet, Output, State, Step};
use quorate_protocols::consensus::raft::server::{Call, Event, Message, Server, Timer};
use quorate_protocols::consensus::raft::{Durable, NO_WINDOW, Operation, RequestId, Role};

const SEEDS: u64 = 300;
const SECOND: Duration = Duration::from_secs(1);
/// The time between the repetitions of a heartbeat while the disk is busy.
const REPEAT: Duration = ms(50);

const fn ms(count: u64) -> Duration {
    Duration::from_millis(count)
}

#[derive(Clone, Copy, Debug)]
struct Conditions {
    round_trip: Duration,
    flush: Duration,
    bytes_per_second: u32,
    /// The longest random delay that is added to a message.
    jitter: Duration,
}

const LOOPBACK: Conditions = Conditions {
    round_trip: Duration::from_micros(100),
    flush: ms(1),
    bytes_per_second: 1_000_000_000,
    jitter: Duration::ZERO,
};
const SLOW_DISK: Conditions = Conditions {
    flush: ms(200),
    ..LOOPBACK
};
const FAR: Conditions = Conditions {
    round_trip: ms(320),
    ..LOOPBACK
};
const NEAR: Conditions = Conditions {
    round_trip: ms(20),
    ..LOOPBACK
};
/// Five megabits a second.
const NARROW: Conditions = Conditions {
    bytes_per_second: 625_000,
    ..NEAR
};

enum Action {
    Deliver { from: usize, message: Message },
    Fire(Timer),
    Release(Vec<Output<Server>>),
    RepeatHeartbeats,
}

/// The place of an action in the schedule. The serial number orders simultaneous actions.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Due {
    time: Duration,
    serial: u64,
    node: usize,
}

#[derive(Default)]
struct Simulated {
    state: Option<State<Server>>,
    timers: BTreeMap<Timer, Due>,
    /// The start and the end of the latest flush.
    flush: std::ops::Range<Duration>,
    heartbeats: BTreeMap<usize, Message>,
    is_cut_off: bool,
    /// The time until which the link to each node is busy.
    links: [Duration; 3],
    bytes_received: usize,
    messages_received: usize,
    /// The number of messages with entries for this node that are still to be lost.
    losses: usize,
}

struct Cluster {
    servers: Vec<Server>,
    nodes: [Simulated; 3],
    conditions: Conditions,
    schedule: BTreeMap<Due, Action>,
    now: Duration,
    serial: u64,
    random: u64,
    calls: u64,
    replies: u64,
    elections: u64,
}

fn index(node: NodeId) -> usize {
    usize::try_from(node.0).expect("one of three nodes")
}

impl Cluster {
    /// A cluster that has elected a leader on loopback, and from now on runs under `conditions`.
    fn new(seed: u64, conditions: Conditions, change: fn(&mut Server)) -> Self {
        let all = NodeSet::first(3);
        let servers = all.iter().map(|me| Server::new(me, all, 10_000, None));
        let mut cluster = Self {
            servers: servers.collect(),
            nodes: Default::default(),
            conditions: LOOPBACK,
            schedule: BTreeMap::new(),
            now: Duration::ZERO,
            serial: 0,
            random: seed,
            calls: 0,
            replies: 0,
            elections: 0,
        };
        cluster.servers.iter_mut().for_each(change);
        for node in 0..3 {
            let step = quorate_machine::boot(&cluster.servers[node], Durable::default());
            cluster.finish(node, step);
            cluster.plan(REPEAT, node, Action::RepeatHeartbeats);
        }
        cluster
            .time_until(10 * SECOND, Self::has_committing_leader)
            .expect("a leader on loopback");
        cluster.run(ms(100));
        cluster.conditions = conditions;
        cluster
    }

    fn plan(&mut self, time: Duration, node: usize, action: Action) -> Due {
        self.serial += 1;
        let serial = self.serial;
        let due = Due { time, serial, node };
        self.schedule.insert(due, action);
        due
    }

    fn draw(&mut self, delay: std::ops::Range<Duration>) -> Duration {
        // Knuth's linear congruential generator, of which only the high bits are used.
        self.random = self
            .random
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        let share = u32::try_from(self.random >> 48).expect("16 bits");
        delay.start + delay.end.saturating_sub(delay.start) * share / (1 << 16)
    }

    fn give(&mut self, node: usize, input: Input<Server>) {
        let state = self.nodes[node].state.take().expect("a booted node");
        let step = quorate_machine::step(&self.servers[node], state, input);
        self.finish(node, step);
    }

    /// Starts the timers of a step, and plans the release of its outputs.
    fn finish(&mut self, node: usize, step: Step<Server>) {
        self.nodes[node].state = Some(step.state);
        let flush = &mut self.nodes[node].flush;
        // Changes join a flush that has not started yet.
        if !step.sealed.is_clean() && flush.start <= self.now {
            let start = flush.end.max(self.now);
            *flush = start..start + self.conditions.flush;
        }
        let release = flush.end.max(self.now);
        let Ok(outputs) = step.sealed.persist(|_| Ok::<(), Infallible>(()));
        let outputs: Vec<Output<Server>> = outputs.into_iter().collect();
        for output in &outputs {
            if let Output::SetTimer(timer) | Output::CancelTimer(timer) = output
                && let Some(due) = self.nodes[node].timers.remove(timer)
            {
                self.schedule.remove(&due);
            }
            if let Output::SetTimer(timer) = output {
                let time = self.now + self.draw(self.servers[node].delay(timer));
                let due = self.plan(time, node, Action::Fire(*timer));
                self.nodes[node].timers.insert(*timer, due);
            }
        }
        self.plan(release, node, Action::Release(outputs));
    }

    fn send(&mut self, from: usize, to: usize, message: Message) {
        if self.nodes[from].is_cut_off || self.nodes[to].is_cut_off {
            return;
        }
        if 0 < self.nodes[to].losses && !message.is_heartbeat() {
            self.nodes[to].losses -= 1;
            return;
        }
        let bytes = postcard::to_allocvec(&message).expect("encodable").len();
        self.nodes[to].bytes_received += bytes;
        self.nodes[to].messages_received += 1;
        let bytes = u32::try_from(bytes).expect("a message of a few megabytes");
        let link = &mut self.nodes[from].links[to];
        *link = self.now.max(*link) + SECOND * bytes / self.conditions.bytes_per_second;
        let mut arrival = *link + self.conditions.round_trip / 2;
        if !self.conditions.jitter.is_zero() {
            arrival += self.draw(Duration::ZERO..self.conditions.jitter);
        }
        self.plan(arrival, to, Action::Deliver { from, message });
    }

    fn release(&mut self, node: usize, output: Output<Server>) {
        match output {
            Output::Send { to, message } => {
                if message.is_heartbeat() {
                    let heartbeats = &mut self.nodes[node].heartbeats;
                    heartbeats.insert(index(to), message.clone());
                }
                self.send(node, index(to), message);
            }
            Output::Event(event) => {
                self.elections += u64::from(matches!(event, Event::Elected { .. }));
                self.replies += u64::from(matches!(event, Event::Replied { .. }));
            }
            Output::SetTimer(_) | Output::CancelTimer(_) => {}
        }
    }

    fn perform(&mut self, node: usize, action: Action) {
        match action {
            Action::Deliver { from, message } => {
                let from = NodeId(from as u64);
                self.give(node, Input::Message { from, message });
            }
            Action::Fire(timer) => self.give(node, Input::Timer(timer)),
            Action::Release(outputs) => {
                for output in outputs {
                    self.release(node, output);
                }
            }
            Action::RepeatHeartbeats => {
                if self.now < self.nodes[node].flush.end {
                    for (to, message) in self.nodes[node].heartbeats.clone() {
                        self.send(node, to, message);
                    }
                }
                self.plan(self.now + REPEAT, node, Action::RepeatHeartbeats);
            }
        }
    }

    /// Runs until the goal holds, and returns how long that took. Returns `None` at the limit.
    fn time_until(&mut self, limit: Duration, goal: impl Fn(&Self) -> bool) -> Option<Duration> {
        let start = self.now;
        while !goal(self) {
            let next = self.schedule.first_entry().expect("timers never end");
            if start + limit < next.key().time {
                self.now = start + limit;
                return None;
            }
            let (due, action) = next.remove_entry();
            self.now = due.time;
            self.perform(due.node, action);
        }
        Some(self.now.saturating_sub(start))
    }

    fn run(&mut self, time: Duration) {
        self.time_until(time, |_| false);
    }

    fn state(&self, node: usize) -> &State<Server> {
        self.nodes[node].state.as_ref().expect("a booted node")
    }

    fn leader(&self) -> Option<usize> {
        let leads = |node: &usize| matches!(self.state(*node).volatile.raft.role, Role::Leader(_));
        (0..3).filter(leads).find(|it| !self.nodes[*it].is_cut_off)
    }

    /// True if a leader has committed an entry of its own term.
    fn has_committing_leader(&self) -> bool {
        self.leader().is_some_and(|leader| {
            let State { durable, volatile } = self.state(leader);
            let committed = durable.log.position(volatile.raft.commit);
            committed.is_some_and(|position| position.term == durable.term)
        })
    }

    /// Writes a value of so many bytes to a new key, at the leader if there is one.
    fn put(&mut self, bytes: usize) {
        self.calls += 1;
        let Some(leader) = self.leader() else { return };
        let call = Call::Command {
            call_id: self.calls,
            request_id: RequestId {
                client: self.calls,
                serial: 1,
                since: self.state(leader).volatile.raft.commit.0,
            },
            operation: Operation::Put {
                key: format!("key {}", self.calls),
                value: "v".repeat(bytes),
            },
        };
        self.give(leader, Input::Call(call));
    }

    /// Cuts off the leader, and returns the time until another one commits, if that is under 10 s.
    fn fail_over(&mut self) -> Option<Duration> {
        let leader = self.leader().expect("a leader to lose");
        self.nodes[leader].is_cut_off = true;
        self.time_until(10 * SECOND, Self::has_committing_leader)
    }

    fn a_follower(&self) -> usize {
        (self.leader().expect("a leader") + 1) % 3
    }

    /// Lets a follower miss so many values of 10 kB on loopback, and returns it, connected again.
    fn leave_behind(&mut self, values: usize) -> usize {
        let follower = self.a_follower();
        let conditions = std::mem::replace(&mut self.conditions, LOOPBACK);
        self.nodes[follower].is_cut_off = true;
        for _ in 0..values {
            self.put(10_000);
            self.run(ms(1));
        }
        self.run(2 * SECOND);
        self.conditions = conditions;
        self.nodes[follower].is_cut_off = false;
        follower
    }

    /// The time until a follower has applied every entry that the leader has now.
    fn catch_up(&mut self, follower: usize, limit: Duration) -> Option<Duration> {
        let commit = self.state(self.leader()?).volatile.raft.commit;
        self.time_until(limit, |it| {
            commit <= it.state(follower).volatile.raft.commit
        })
    }
}

#[test]
#[ignore = "long: `cargo test-long` runs it"]
fn a_slow_cluster_replaces_its_leader_within_ten_seconds_and_keeps_the_new_one() {
    for conditions in [SLOW_DISK, FAR] {
        let mut slowest = Duration::ZERO;
        for seed in 0..SEEDS {
            let mut cluster = Cluster::new(seed, conditions, |_| {});
            let time = cluster.fail_over();
            slowest = slowest.max(time.unwrap_or_else(|| panic!("{conditions:?}, seed {seed}")));
            let elections = cluster.elections;
            for _ in 0..10 {
                cluster.put(10);
                cluster.run(ms(300));
            }
            cluster.run(SECOND);
            assert_eq!(cluster.elections, elections, "{conditions:?}, seed {seed}");
            assert_eq!(cluster.replies, 10, "{conditions:?}, seed {seed}");
        }
        println!("{conditions:?}: the slowest failover took {slowest:?}");
    }
}

#[test]
fn a_slow_cluster_elects_nobody_if_timeouts_do_not_grow() {
    for conditions in [SLOW_DISK, FAR] {
        for seed in 0..10 {
            let mut cluster = Cluster::new(seed, conditions, |server| {
                server.raft.election_doublings_max = 0;
            });
            assert_eq!(cluster.fail_over(), None, "{conditions:?}, seed {seed}");
        }
    }
}

#[test]
fn failover_is_fast_again_after_slow_elections_and_a_long_partition() {
    for seed in 0..SEEDS / 10 {
        let mut cluster = Cluster::new(seed, FAR, |_| {});
        cluster.fail_over().expect("a second leader");
        cluster.conditions = LOOPBACK;
        cluster.nodes.iter_mut().for_each(|it| it.is_cut_off = true);
        cluster.run(30 * SECOND);
        cluster
            .nodes
            .iter_mut()
            .for_each(|it| it.is_cut_off = false);
        let healed = cluster.time_until(10 * SECOND, Cluster::has_committing_leader);
        cluster.run(SECOND);
        // One timeout of at most 300 ms, or two after a split vote.
        for time in [healed, cluster.fail_over()] {
            assert!(time.is_some_and(|it| it < ms(620)), "seed {seed}: {time:?}");
        }
    }
}

#[test]
#[ignore = "long: `cargo test-long` runs it"]
fn a_follower_catches_up_at_over_25_megabytes_a_second() {
    // The log keeps 10 MB, and 100 MB need a snapshot.
    for megabytes in [10, 100] {
        let mut cluster = Cluster::new(0, NEAR, |_| {});
        let follower = cluster.leave_behind(100 * megabytes);
        let time = cluster.catch_up(follower, ms(40 * megabytes as u64));
        println!("{megabytes} MB took {time:?}");
        assert!(time.is_some(), "{megabytes} MB");
    }
}

#[test]
fn a_narrow_link_carries_entries_and_snapshots_once() {
    let changes: [fn(&mut Server); 2] = [|_| {}, |server| server.snapshot_bytes = 500_000];
    for change in changes {
        let mut cluster = Cluster::new(0, NARROW, change);
        let follower = cluster.leave_behind(400);
        cluster.catch_up(follower, 8 * SECOND).expect("4 MB in 8 s");
        cluster.run(SECOND);
        let bytes = cluster.nodes[follower].bytes_received;
        assert!(bytes < 4_200_000, "{bytes} bytes");
    }
}

#[test]
fn the_conflicts_after_one_loss_repeat_the_entries_once() {
    let bytes_received = |change: fn(&mut Server)| {
        let mut cluster = Cluster::new(0, NEAR, change);
        let follower = cluster.a_follower();
        cluster.nodes[follower].losses = 1;
        for _ in 0..30 {
            cluster.put(1000);
        }
        cluster.run(SECOND);
        assert!(cluster.catch_up(follower, Duration::ZERO).is_some());
        cluster.nodes[follower].bytes_received
    };
    assert!(bytes_received(|_| {}) < 65_000);
    assert!(200_000 < bytes_received(|server| server.raft.window_bytes_max = NO_WINDOW));
}

#[test]
fn a_steady_load_commits_in_little_more_than_a_round_trip() {
    for (per_second, bytes) in [(10_000, 10), (100, 10_000)] {
        let mut cluster = Cluster::new(0, NEAR, |_| {});
        let follower = cluster.a_follower();
        for _ in 0..per_second / 2 {
            cluster.put(bytes);
            cluster.run(SECOND / per_second);
        }
        // The calls of the last 30 ms may be unanswered.
        let unanswered = cluster.calls - cluster.replies;
        let messages = cluster.nodes[follower].messages_received;
        println!("{per_second} a second: {unanswered} unanswered, {messages} messages");
        assert!(unanswered <= u64::from(per_second) * 30 / 1000);
        assert!(messages < 1000, "entries share messages");
    }
}

#[test]
fn a_stalled_disk_does_not_depose_the_leader() {
    // The leader's disk, and then those of both followers.
    for offsets in [0..1, 1..3] {
        let mut cluster = Cluster::new(0, LOOPBACK, |_| {});
        let leader = cluster.leader().expect("a leader");
        let term = cluster.state(leader).durable.term;
        for offset in offsets {
            cluster.nodes[(leader + offset) % 3].flush = cluster.now..cluster.now + 5 * SECOND;
        }
        cluster.run(6 * SECOND);
        assert_eq!(cluster.leader(), Some(leader));
        assert_eq!(cluster.state(leader).durable.term, term);
    }
}

#[test]
fn reordering_neither_stalls_a_snapshot_nor_multiplies_its_bytes() {
    let jitter = ms(10);
    for seed in 0..3 {
        let mut cluster = Cluster::new(seed, Conditions { jitter, ..NEAR }, |server| {
            server.snapshot_bytes = 100_000;
            server.kept_bytes_max = 100_000;
            server.raft.batch_bytes_max = 30_000;
        });
        let follower = cluster.leave_behind(200);
        let time = cluster.catch_up(follower, 60 * SECOND);
        let bytes = cluster.nodes[follower].bytes_received;
        assert!(time.is_some_and(|it| it < ms(500)), "seed {seed}: {time:?}");
        assert!(bytes < 2_200_000, "seed {seed}: {bytes} bytes");
    }
}
