//! The full Raft, as the server runs it.

use std::time::Duration;

use quorate_machine::{NodeId, NodeSet};
use quorate_protocols::consensus::raft::server::{Request, Server};
use quorate_protocols::consensus::raft::{Operation, Reply, Role, Term};
use quorate_server_simulation::{Cluster, Count, Simulation, SimulationError, Violation, Workload};
use quorate_udp::Deployment;

use crate::assert_passes;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Command {
    Get,
    Put(u64),
    /// Unlike a put, this shows if it is executed twice.
    Increment,
}

/// A command on one of three keys.
fn mixed(number: u64) -> (u64, Command) {
    let mut rng = fastrand::Rng::with_seed(number);
    let put = Command::Put(number * 1000);
    let command = [Command::Get, put, Command::Increment][rng.usize(..3)];
    (rng.u64(..3), command)
}

fn apply(value: &mut Option<u64>, (_, command): &(u64, Command)) -> Reply {
    match command {
        Command::Get => {}
        Command::Put(new) => {
            *value = Some(*new);
            return Reply::Done;
        }
        Command::Increment => *value.get_or_insert(0) += 1,
    }
    Reply::Value(value.map(|value| value.to_string()))
}

fn request((key, command): (u64, Command)) -> Request {
    let key = key.to_string();
    match command {
        Command::Get => Request::get(key),
        Command::Put(value) => Request::put(key, value.to_string()),
        Command::Increment => Request::Command(Operation::Increment { key, by: 1 }),
    }
}

fn raft(
    nodes: usize,
    build: fn(NodeId, NodeSet) -> Server,
    commands: fn(u64) -> (u64, Command),
) -> Simulation {
    let workload = Workload::default()
        .clients(4, NodeSet::first(nodes), commands)
        .linearizable(|(key, _)| *key, apply);
    let deployment = Deployment::machine("raft", build);
    Simulation::calling(deployment, nodes, workload, |node, command| {
        node.call(request(command)).into_future()
    })
}

fn with_tiny_snapshots(me: NodeId, members: NodeSet) -> Server {
    Server::deployed(me, members, 3, None)
}

#[test]
fn three_nodes_survive_every_kind_of_fault() {
    let totals = assert_passes(&raft(3, with_tiny_snapshots, mixed), 40);
    for count in [
        Count::UnknownOutcome,
        Count::Kill,
        Count::PowerLoss,
        Count::CrashAtDisk,
        Count::CrashAtSend,
        Count::CrashAtStart,
        Count::LostWrite,
        Count::TornWrite,
        Count::DiskError,
        Count::SlowDisk,
        Count::Pause,
        Count::Partition,
        Count::DroppedMessage,
        Count::DuplicatedMessage,
        Count::DelayedMessage,
        Count::Snapshot,
        Count::AbandonedSnapshot,
    ] {
        let is_replay = totals[Count::EventfulRun] == 1;
        assert!(is_replay || totals[count] > 0, "no {count:?}:\n{totals}");
    }
}

#[test]
fn snapshots_that_are_written_as_they_arrive_survive_faults() {
    let with_tiny_chunks = |me, members| {
        let mut server = Server::deployed(me, members, 2, None);
        server.raft.batch_bytes_max = 100;
        server.raft.small_snapshot_bytes = 0;
        server.raft.window_bytes_max = 150;
        server
    };
    assert_passes(&raft(3, with_tiny_chunks, mixed), 40);
}

#[test]
fn five_nodes_with_leases_survive_faults() {
    let with_leases = |me, members| Server::deployed(me, members, 8, Some(10));
    assert_passes(&raft(5, with_leases, mixed), 10);
}

#[test]
fn a_single_node_survives_faults() {
    assert_passes(&raft(1, with_tiny_snapshots, mixed), 20);
}

#[test]
fn sending_before_the_flush_is_caught() {
    let simulation = raft(3, with_tiny_snapshots, mixed).sending_before_flush();
    let outcome = simulation.run(0..100);
    assert!(
        matches!(
            outcome,
            Err(SimulationError::Failed {
                violation: Violation::LostState { .. },
                ..
            })
        ),
        "{outcome:?}"
    );
}

#[test]
fn a_seed_always_gives_the_same_run() {
    let simulation = raft(3, with_tiny_snapshots, mixed);
    let run = |seeds| simulation.run(seeds).unwrap();
    assert_eq!(run(0..3), run(0..3));
    assert_ne!(run(0..3), run(3..6));
}

/// The leader with the highest term.
fn leader(cluster: &Cluster) -> Option<(Term, NodeId)> {
    let leads = |id| {
        let state = cluster.state::<Server>(id)?;
        matches!(state.volatile.raft.role, Role::Leader(_)).then_some((state.durable.term, id))
    };
    NodeSet::first(3).iter().filter_map(leads).max()
}

/// Three nodes whose every flush takes 200 ms, after ten seconds of writes.
fn with_slow_disks(build: fn(NodeId, NodeSet) -> Server, seed: u64) -> Cluster {
    let writes = |number| (number % 3, Command::Put(number));
    let mut cluster = raft(3, build, writes).cluster(seed).unwrap();
    cluster.set_flush_time(Duration::from_millis(200));
    cluster.run_for(Duration::from_secs(10)).unwrap();
    cluster
}

/// Runs until there is a leader, and a write has been made and acknowledged from now on.
#[track_caller]
fn assert_serves_within_ten_seconds(cluster: &mut Cluster, seed: u64) -> (Term, NodeId) {
    let before = cluster.completed();
    for _ in 0..100 {
        cluster.run_for(Duration::from_millis(100)).unwrap();
        // A client's first reply may be to a write that was committed earlier.
        let mut counts = cluster.completed().into_iter().zip(&before);
        let has_new_write = counts.any(|(now, before)| now >= before + 2);
        if let Some(leader) = leader(cluster).filter(|_| has_new_write) {
            return leader;
        }
    }
    panic!("seed {seed}: no write has succeeded for ten seconds");
}

#[test]
fn with_flushes_of_200_ms_a_killed_leader_is_replaced_within_ten_seconds() {
    for seed in 0..20 {
        let mut cluster = with_slow_disks(Server::new, seed);
        let (_, leader) = assert_serves_within_ten_seconds(&mut cluster, seed);
        cluster.kill(leader);
        assert_serves_within_ten_seconds(&mut cluster, seed);
        cluster.check_history().unwrap();
    }
}

/// A node sends no heartbeat while it flushes. So with the default election timeout of 150 ms, such
/// a disk costs an election every few seconds. Two flushes may follow each other.
#[test]
fn with_flushes_of_200_ms_a_leader_stays_if_the_election_timeout_is_longer() {
    let patient = |me, members| {
        let mut server = Server::new(me, members);
        server.raft.timeouts.election_ms = 500;
        server.raft.timeouts.quorum_check_ms = 1000;
        server
    };
    for seed in 0..10 {
        let mut cluster = with_slow_disks(patient, seed);
        let first = assert_serves_within_ten_seconds(&mut cluster, seed);
        cluster.run_for(Duration::from_secs(30)).unwrap();
        assert_eq!(leader(&cluster), Some(first), "seed {seed}");
    }
}
