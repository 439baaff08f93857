//! The other built-in protocols that are linearizable and survive the crash of all nodes.

use quorate_machine::{NodeSet, Quorums};
use quorate_papers::{pbft, raft, store};
use quorate_server_simulation::{Simulation, Workload};
use quorate_storage::register::Register;
use quorate_storage::register::client::Request;
use quorate_udp::Deployment;

use crate::assert_passes;

/// A value to write, or `None` for a read.
fn value(number: u64) -> Option<u64> {
    fastrand::Rng::with_seed(number).bool().then_some(number)
}

#[test]
fn the_raft_of_the_paper_survives_faults() {
    let command = |number| match value(number) {
        Some(value) => raft::Command::Set('x', value),
        None => raft::Command::Get('x'),
    };
    let workload = Workload::default()
        .clients(3, NodeSet::first(3), command)
        .linearizable(|_| (), |variables, command| command.apply(variables));
    let deployment = Deployment::protocol("raft", &raft::Raft);
    assert_passes(&Simulation::new(deployment, 3, workload), 10);
}

#[test]
fn the_strong_store_survives_faults() {
    let call = |number| match value(number) {
        Some(value) => store::Call::Put("x".into(), value.to_string()),
        None => store::Call::Get("x".into()),
    };
    let apply = |value: &mut Option<String>, call: &store::Call| {
        if let store::Call::Put(_, new) = call {
            return value.replace(new.clone());
        }
        value.clone()
    };
    let workload = Workload::default()
        .clients(3, NodeSet::first(3), call)
        .linearizable(|_| (), apply);
    let deployment = Deployment::protocol("store", &store::Store);
    assert_passes(&Simulation::new(deployment, 3, workload), 10);
}

#[test]
fn the_pbft_of_the_paper_survives_faults() {
    let operation = |number| value(number).map_or(pbft::Operation::Read, pbft::Operation::Add);
    let workload = Workload::default()
        .clients(1, NodeSet::first(4), operation)
        .linearizable(|_| (), |counter, operation| operation.execute(counter));
    let deployment = Deployment::protocol("pbft", &pbft::Pbft);
    assert_passes(&Simulation::new(deployment, 4, workload), 3);
}

#[test]
fn the_quorum_register_survives_faults() {
    let apply = |stored: &mut Option<u64>, written: &Option<u64>| {
        *stored = written.or(*stored);
        let read = stored.filter(|_| written.is_none());
        read.map(|value| value.to_string())
    };
    let workload = Workload::default()
        .clients(3, NodeSet::first(3), value)
        .linearizable(|_| (), apply);
    let deployment = Deployment::machine("register", |me, members| {
        Register::new(me, Quorums::new(members, 2, 2).unwrap())
    });
    let simulation = Simulation::calling(deployment, 3, workload, |node, written| async move {
        let key = "x".into();
        let request = match written.map(|value| value.to_string()) {
            Some(value) => Request::Put { key, value },
            None => Request::Get { key },
        };
        node.call(request).await.map(Result::unwrap)
    });
    assert_passes(&simulation, 10);
}
