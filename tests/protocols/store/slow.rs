//! Failover with slow links and slow disks, in simulated time.

use std::time::Duration;

use quorate_machine::{NodeId, NodeSet};
use quorate_protocols::storage::store::server::Server;
use quorate_protocols::storage::store::{Call, ELECTION_DOUBLINGS_MAX, Event, Message, Role, Term};
use quorate_simulation::{FAST, Member, Simulation, Speed};

const SEEDS: u64 = 20;
/// The time from the death of a leader by which the last election must be over.
const FAILOVER: Duration = Duration::from_secs(10);
/// The interval between the puts at each member.
const PUT_INTERVAL: Duration = Duration::from_millis(250);

const SLOW_DISKS: Speed = Speed {
    flush: Duration::from_millis(200),
    ..FAST
};
const SLOW_LINKS: Speed = Speed {
    round_trip: Duration::from_millis(320),
    ..FAST
};

struct Cluster {
    simulation: Simulation<Server>,
    last_election: Duration,
    puts_done: usize,
}

impl Cluster {
    /// Three members that have run fast, so that they have a leader and the shortest timeouts.
    fn led(seed: u64, doublings_max: u32) -> Self {
        let all = NodeSet::first(3);
        let servers = all.iter().map(|me| {
            let mut server = Server::new(me, all);
            server.0.election_doublings_max = doublings_max;
            server
        });
        let mut cluster = Self {
            simulation: Simulation::new(servers, FAST, seed),
            last_election: Duration::ZERO,
            puts_done: 0,
        };
        cluster.run(Duration::from_secs(15));
        assert!(cluster.has_shortest_timeouts());
        cluster
    }

    fn has_shortest_timeouts(&self) -> bool {
        let mut members = self.simulation.members.values();
        members.all(|member| member.state.volatile.growth.doublings == 0)
    }

    /// Runs for this time, while each member gets puts of different keys.
    fn run(&mut self, time: Duration) {
        let end = self.simulation.now + time;
        while self.simulation.now < end {
            for node in NodeSet::first(3) {
                self.simulation.call(node, |call_id| Call::Put {
                    call_id,
                    key: (call_id % 61).to_string(),
                    value: "value".into(),
                });
            }
            let next = self.simulation.now + PUT_INTERVAL;
            self.simulation.run_until(next, |simulation, _, event| {
                if let Event::Elected { .. } = event {
                    self.last_election = simulation.now;
                } else if let Event::Done { .. } = event {
                    self.puts_done += 1;
                }
            });
        }
    }

    /// Kills the leader and slows the others down. True if they elect a leader in time, which then
    /// stays and serves for longer than the timeouts take to shrink.
    fn fails_over(&mut self, speed: Speed) -> bool {
        let leads = |member: &Member<Server>| matches!(member.state.volatile.role, Role::Leader(_));
        self.simulation.members.retain(|_, member| !leads(member));
        assert_eq!(self.simulation.members.len(), 2);
        self.simulation.speed = speed;
        let death = self.simulation.now;
        self.puts_done = 0;
        self.run(FAILOVER);
        let has_served = 0 < self.puts_done;
        self.puts_done = 0;
        self.run(Duration::from_secs(25));
        // Two members get 100 puts each. A few are under way at either end of that time.
        has_served
            && (death..death + FAILOVER).contains(&self.last_election)
            && 190 <= self.puts_done
    }
}

/// The number of seeds with which the failover succeeds.
fn failovers(speed: Speed, doublings_max: u32) -> u64 {
    let succeeds = |seed| Cluster::led(seed, doublings_max).fails_over(speed);
    (0..SEEDS).map(|seed| u64::from(succeeds(seed))).sum()
}

#[test]
#[ignore = "long: `cargo test-long` runs it"]
fn a_slow_cluster_has_a_stable_leader_within_ten_seconds() {
    assert_eq!(failovers(SLOW_DISKS, ELECTION_DOUBLINGS_MAX), SEEDS);
    assert_eq!(failovers(SLOW_LINKS, ELECTION_DOUBLINGS_MAX), SEEDS);
}

#[test]
#[ignore = "long: `cargo test-long` runs it"]
fn only_a_fast_cluster_does_without_growth() {
    assert_eq!(failovers(FAST, 0), SEEDS);
    assert_eq!(failovers(SLOW_DISKS, 0), 0);
    assert_eq!(failovers(SLOW_LINKS, 0), 0);
}

#[test]
fn timeouts_shrink_only_when_heartbeats_are_punctual() {
    let mut cluster = Cluster::led(0, ELECTION_DOUBLINGS_MAX);
    assert!(cluster.fails_over(SLOW_DISKS));
    assert!(!cluster.has_shortest_timeouts());
    cluster.simulation.speed = FAST;
    cluster.run(Duration::from_secs(12));
    assert!(cluster.has_shortest_timeouts());
}

/// A timeout must not shrink between two failed elections, however soon it may shrink otherwise.
#[test]
fn slow_links_permit_an_election_with_any_time_of_reset() {
    for seed in 0..3 {
        let mut cluster = Cluster::led(seed, ELECTION_DOUBLINGS_MAX);
        for member in cluster.simulation.members.values_mut() {
            member.machine.0.timeouts.election_reset_ms = 50;
        }
        assert!(cluster.fails_over(SLOW_LINKS));
    }
}

/// With one doubling, the timeout covers one round trip of these links, but never two.
#[test]
fn an_election_needs_a_timeout_of_only_one_round_trip() {
    for seed in 0..3 {
        assert!(Cluster::led(seed, 1).fails_over(SLOW_LINKS));
    }
}

/// The leader's heartbeats are 1.1 seconds apart, so n0 needs its longer timeout for each of them.
/// The shorter time of reset ends while n0 is waiting for a heartbeat.
#[test]
fn a_timeout_does_not_shrink_while_it_is_needed() {
    let follower = NodeId(0);
    let leader = NodeId(1);
    let is_still_following = |simulation: &mut Simulation<Server>| {
        simulation.inject(leader, follower, Message::Heartbeat { term: Term(1) });
        simulation.run_for(Duration::from_millis(1_100));
        let role = &simulation.members[&follower].state.volatile.role;
        matches!(role, Role::Follower { leader: Some(_) })
    };
    for reset_ms in [10_000, 700] {
        let server = Server::new(follower, NodeSet::first(3));
        let mut simulation = Simulation::new([server], FAST, 0);
        // The timeout grows while n0 loses its leader a few times.
        for _ in 0..8 {
            is_still_following(&mut simulation);
        }
        let member = simulation.members.get_mut(&follower).unwrap();
        member.machine.0.timeouts.election_reset_ms = reset_ms;
        for _ in 0..100 {
            assert!(is_still_following(&mut simulation), "{reset_ms}");
        }
    }
}
