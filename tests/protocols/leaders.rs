//! The promises that every protocol with a leader makes. The simulation tests that it survives one
//! lasting failure. These tests add a second one.

use quorate_checker::action::Cut;
use quorate_machine::{NodeId, NodeSet, State};
use quorate_models::raft::SimulatedRaft;
use quorate_models::store::SimulatedStore;
use quorate_protocols::consensus::raft;
use quorate_protocols::storage::store;
use quorate_simulation::{Cluster, Subject};

/// The followers of a deaf leader still get its heartbeats, so only the leader can end its term.
/// The second leader turns deaf so soon that the first election has still lengthened its timeout.
fn one_deaf_leader_after_another_is_replaced<S: Subject>(
    subject: &S,
    member: impl Fn(NodeId, NodeSet) -> S::Machine,
    leads: impl Fn(&State<S::Machine>) -> bool,
) {
    for seed in 0..4 {
        let mut hearing = NodeSet::first(5);
        let machines = hearing.iter().map(|me| member(me, hearing));
        let mut cluster = Cluster::new(subject, machines.collect(), seed);
        for _ in 0..2 {
            let leader = |it: &Cluster<'_, S>| hearing.iter().find(|node| leads(it.state(*node)));
            cluster.within(cluster.promises.recovery, |it| leader(it).is_some());
            let leader = leader(&cluster).expect("a leader");
            cluster.run(cluster.promises.latency);
            hearing.remove(leader);
            cluster.simulation.cut(&Cut::Deaf(leader));
        }
        cluster.assert_serves(hearing, 1);
    }
}

#[test]
fn deaf_leaders_of_raft_are_replaced() {
    one_deaf_leader_after_another_is_replaced(
        &SimulatedRaft,
        |me, all| raft::server::Server::new(me, all, 10_000, None),
        |state| matches!(state.volatile.raft.role, raft::Role::Leader(_)),
    );
}

#[test]
fn deaf_leaders_of_the_store_are_replaced() {
    one_deaf_leader_after_another_is_replaced(
        &SimulatedStore,
        store::server::Server::new,
        |state| matches!(state.volatile.role, store::Role::Leader(_)),
    );
}
