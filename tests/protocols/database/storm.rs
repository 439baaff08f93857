//! The served database under random faults, with limits so small that they are all reached. Here
//! the last write wins. Agreed writes are a subject of the shared simulation.
//!
//! A seed draws the members, the replication factor, the limits and the clocks. The
//! [clients](super::clients) judge every answer. Once the faults end, the cluster must come to rest
//! with nothing but its live data, and must then serve without waiting for any timer.

use std::time::Duration;

use quorate_machine::{Durable as _, Machine, NodeId, NodeSet, State};
use quorate_protocols::storage::database::{Hints, Level, Limits, Tombstones};
use quorate_protocols::storage::rebalance::{Call, Durable, Proposal, Rebalance, View};
use quorate_protocols::values::merkle::keyed::Shape;
use quorate_simulation::{FAST, Simulation};

use super::clients::{CLIENTS, Clients, Cluster};
use crate::shake::Shake as _;

const ROUNDS: usize = 8;
const RETRY: Duration = Duration::from_millis(100);

/// Starts a cluster with settings that the seed draws.
fn any_cluster(seed: u64, spares: usize) -> Cluster {
    let mut cluster = Simulation::new([], FAST, seed);
    let sizes = [(1, 1), (2, 2), (3, 2), (3, 3), (3, 3), (4, 3), (5, 3)];
    let (size, factor) = cluster.dice.any_of(&sizes);
    let members = NodeSet::first(size);
    let all = NodeSet::first(size + spares);
    let limits = Limits {
        pending_max: cluster.dice.any_of(&[2, 8, 8]),
        commands_max: 1,
        delivered_max: cluster.dice.any_of(&[1, 8]),
        handover_keys_max: cluster.dice.any_of(&[1, 2, 8]),
        chunk_keys_max: cluster.dice.any_of(&[2, 8]),
        collected_keys_max: cluster.dice.any_of(&[1, 2, 8]),
    };
    let hints_max = cluster.dice.any_of(&[0, 2, 100]);
    let collect_ms = cluster.dice.any_of(&[20, 60, 300]);
    for me in all {
        let served = Rebalance::in_racks(me, members, all.difference(members), factor, vec![all]);
        let mut machine = served.unwrap();
        let database = &mut machine.database;
        database.limits = limits;
        database.hints = Hints::Kept { max: hints_max };
        database.anti_entropy = Some(Shape {
            fan_bits: 1,
            bucket_max: 1,
        });
        database.retries_max = Some(5);
        database.timeouts.collect_ms = collect_ms;
        database.timeouts.finish_ms = 1_200;
        assert_eq!(database.conflict(), None);
        cluster.start(me, machine, Durable::default());
    }
    cluster
}

/// Asks a random member to add a random node to the ring, or to remove it.
fn change_ring(cluster: &mut Cluster) {
    let nodes: Vec<NodeId> = cluster.members.keys().copied().collect();
    let [asked, node] = [(); 2].map(|()| cluster.dice.any_of(&nodes));
    let member = &cluster.members[&asked];
    let view = member.machine.view(&member.state.durable);
    let proposal = if view.next().members().contains(node) {
        Proposal::Leave { node }
    } else {
        member.machine.join(node)
    };
    cluster.call(asked, |call_id| Call::Change { call_id, proposal });
}

fn assert_local_invariants(cluster: &Cluster) {
    for member in cluster.members.values() {
        let State { durable, volatile } = &member.state;
        let database = member.machine.database_for(&member.machine.view(durable));
        let state = State {
            durable: durable.database.clone(),
            volatile: volatile.database.clone(),
        };
        assert!(database.holds(&state), "{state:?}");
    }
}

/// Describes something that a member has yet to finish, to free or to copy, if there is anything.
fn unfinished_work(cluster: &Cluster) -> Option<String> {
    let first = cluster.members.values().next()?;
    let view = first.machine.view(&first.state.durable);
    let keeps_tombstones = first.machine.database.tombstones == Tombstones::Kept;
    cluster.members.iter().find_map(|(node, member)| {
        let disk = &member.state.durable.database;
        let memory = &member.state.volatile.database;
        let may_keep = |key: &String| {
            let is_live = !disk.table.cell(key).values().is_empty();
            view.readers(key).contains(*node) && (keeps_tombstones || is_live)
        };
        let is_everywhere = |key: &String| {
            view.readers(key).iter().all(|replica| {
                let theirs = &cluster.members[&replica].state.durable.database;
                theirs.table.cell(key) == disk.table.cell(key)
            })
        };
        let is_at_rest = matches!(view, View::Settled(_))
            && member.machine.view(&member.state.durable) == view
            && disk
                .table
                .cells
                .keys()
                .all(|key| may_keep(key) && is_everywhere(key))
            && disk.promises.keys().all(may_keep)
            && disk.promises.values().all(|it| it.open_version().is_none())
            && disk.hints.is_empty()
            && memory.pending.is_empty()
            && memory.queues.is_empty()
            && memory.collections.is_empty();
        (!is_at_rest).then(|| format!("{node}: {:?}", member.state))
    })
}

fn come_to_rest(cluster: &mut Cluster, clients: &mut Clients) {
    let deadline = cluster.now + Duration::from_secs(40);
    clients.wait(cluster, Duration::from_secs(1)); // The last late messages arrive.
    while let Some(work) = unfinished_work(cluster) {
        assert!(cluster.now < deadline, "no rest at {work}");
        clients.wait(cluster, Duration::from_millis(500));
    }
    assert!(!clients.are_waiting());
    assert_local_invariants(cluster);
    clients.assert_nothing_is_lost(cluster);
}

/// An idle member sends each other member one comparison in a second, and polls where the ring can
/// change. It writes nothing to its disk.
fn assert_idle(cluster: &mut Cluster, clients: &mut Clients, spares: usize) {
    let disk = cluster.members[&NodeId(0)].state.durable.clone();
    let before = cluster.traffic.messages;
    clients.wait(cluster, Duration::from_secs(2));
    let links = cluster.members.len() * (cluster.members.len() - 1);
    let allowed = links * if spares == 0 { 2 } else { 9 };
    assert!(cluster.traffic.messages - before <= allowed);
    let later = &cluster.members[&NodeId(0)].state.durable;
    assert_eq!(later.changes_since(&disk), []);
}

/// Makes one call after the other at a quorum. If there are three replicas, one member is gone.
fn assert_serves_at_once(cluster: &mut Cluster, clients: &mut Clients) {
    let nodes: Vec<NodeId> = cluster.members.keys().copied().collect();
    let gone = cluster.dice.any_of(&nodes);
    if cluster.members[&gone]
        .machine
        .database
        .placement
        .replicas("")
        .len()
        > 2
    {
        cluster.crash(gone);
    }
    cluster.speed = FAST;
    clients.reconnect();
    clients.levels = vec![Level::Quorum];
    clients.failures = 0;
    let mut delayed = 0;
    for _ in 0..15 {
        clients.call(cluster, 0);
        clients.wait(cluster, RETRY / 2);
        delayed += usize::from(clients.are_waiting());
        while clients.are_waiting() {
            clients.wait(cluster, RETRY);
        }
    }
    assert_eq!(clients.failures, 0);
    // Once in thousands of calls, a collection makes a replica ask again.
    assert!(delayed <= 1, "{delayed} calls have waited for a timer");
}

fn storm(seed: u64, spares: usize) {
    println!("seed {seed}");
    let mut cluster = any_cluster(seed, spares);
    let mut clients = Clients::default();
    clients.levels = vec![Level::One, Level::Two, Level::Quorum, Level::All];
    let skew_max = cluster.dice.any_of(&[1, 50, 5_000]);
    for node in NodeSet::first(cluster.members.len()) {
        clients.skews.insert(node, 1 + cluster.dice.below(skew_max));
    }
    for _ in 0..ROUNDS {
        cluster.shake(RETRY * 4);
        cluster.speed.round_trip = Duration::from_millis(cluster.dice.any_of(&[1, 10, 40]));
        if spares > 0 {
            change_ring(&mut cluster);
        }
        for _ in 0..10 {
            for client in 0..CLIENTS {
                if cluster.dice.below(3) == 0 {
                    clients.call(&mut cluster, client);
                }
            }
            let pause = Duration::from_millis(cluster.dice.any_of(&[1, 5, 20, 150]));
            clients.wait(&mut cluster, pause);
        }
        assert_local_invariants(&cluster);
    }
    cluster.heal();
    come_to_rest(&mut cluster, &mut clients);
    assert_idle(&mut cluster, &mut clients, spares);
    assert_serves_at_once(&mut cluster, &mut clients);
}

/// Declares tests that each run some seeds, with this number of spares.
macro_rules! storms {
    ($($name:ident: $seeds:expr, $spares:expr;)+) => {$(
        #[test]
        fn $name() {
            $seeds.for_each(|seed| storm(seed, $spares));
        }
    )+};
}

storms! {
    a_fixed_ring_keeps_its_promises_1: 0..14, 0;
    a_fixed_ring_keeps_its_promises_2: 14..28, 0;
    a_fixed_ring_keeps_its_promises_3: 28..42, 0;
    a_changing_ring_keeps_its_promises_1: 100..106, 1;
    a_changing_ring_keeps_its_promises_2: 106..112, 2;
}
