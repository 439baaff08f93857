//! A directed test on the simulated cluster. The simulation tests that Raft survives one permanent
//! failure. This test adds a second one.

use quorate_checker::action::Partition;
use quorate_machine::{NodeSet, State};
use quorate_models::consensus::raft::SimulatedRaft;
use quorate_protocols::consensus::raft::{Role, server::Server};
use quorate_simulation::Cluster;

/// The followers of a deaf leader still get its heartbeats, so only the leader can end its term.
/// The second leader turns deaf so soon that the first election has still lengthened its timeout.
#[test]
fn one_deaf_leader_after_another_is_replaced() {
    let leads = |state: &State<Server>| matches!(state.volatile.raft.role, Role::Leader(_));
    for seed in 0..4 {
        let mut hearing = NodeSet::first(5);
        let machines = hearing.iter().map(|me| Server::new(me, hearing));
        let mut cluster = Cluster::new(&SimulatedRaft, machines.collect(), seed);
        for _ in 0..2 {
            let leader = |cluster: &Cluster<'_, SimulatedRaft>| {
                hearing.iter().find(|node| leads(cluster.state(*node)))
            };
            cluster.within(cluster.guarantees.recovery, |cluster| {
                leader(cluster).is_some()
            });
            let leader = leader(&cluster).expect("a leader");
            cluster.run(cluster.guarantees.latency);
            hearing.remove(leader);
            cluster.simulation.partition(&Partition::Deaf(leader));
        }
        cluster.assert_serves(hearing, 1);
    }
}
