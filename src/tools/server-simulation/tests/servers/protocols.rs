//! The other built-in stores that survive the crash of all nodes.

use quorate_machine::{Map, NodeSet, Quorums};
use quorate_papers::{pbft, raft, strong_store};
use quorate_protocols::consensus::pbft::Pbft;
use quorate_protocols::consensus::raft::{Operation, Reply};
use quorate_protocols::storage::causal::{self, Causal};
use quorate_protocols::storage::gossip::{self, Gossip};
use quorate_protocols::storage::quorum_register::Register;
use quorate_protocols::storage::quorum_register::client::Request;
use quorate_protocols::storage::rebalance::{self, Rebalance};
use quorate_protocols::values::clock::Vector;
use quorate_server_simulation::{Simulation, Workload};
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
    let deployment = Deployment::protocol("raft", &raft::Raft::default());
    assert_passes(&Simulation::new(deployment, 3, workload), 10);
}

#[test]
fn the_strong_store_survives_faults() {
    let call = |number| match value(number) {
        Some(value) => strong_store::Call::Put("x".into(), value.to_string()),
        None => strong_store::Call::Get("x".into()),
    };
    let apply = |value: &mut Option<String>, call: &strong_store::Call| {
        if let strong_store::Call::Put(_, new) = call {
            return value.replace(new.clone());
        }
        value.clone()
    };
    let workload = Workload::default()
        .clients(3, NodeSet::first(3), call)
        .linearizable(|_| (), apply);
    let deployment = Deployment::protocol("strong_store", &strong_store::Store);
    assert_passes(&Simulation::new(deployment, 3, workload), 10);
}

#[test]
fn the_pbft_of_the_paper_survives_faults() {
    let operation = |number| value(number).map_or(pbft::Operation::Read, pbft::Operation::Add);
    let workload = Workload::default()
        .clients(1, NodeSet::first(4), operation)
        .linearizable(|_| (), |counter, operation| operation.execute(counter));
    let deployment = Deployment::protocol("pbft", &pbft::Pbft::default());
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
    let deployment = Deployment::machine("quorum_register", |me, members| {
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

/// A read or a write of one key.
fn operation(number: u64) -> Operation {
    let key = "x".into();
    match value(number).map(|value| value.to_string()) {
        Some(value) => Operation::Put { key, value },
        None => Operation::Get { key },
    }
}

fn execute(values: &mut Map<String, String>, operation: &Operation) -> Reply {
    operation.execute(values)
}

#[test]
fn the_full_pbft_survives_faults() {
    let workload = Workload::default()
        .clients(2, NodeSet::first(4), operation)
        .linearizable(|_| (), execute);
    let deployment = Deployment::signing("pbft", Pbft::deployed);
    assert_passes(&Simulation::new(deployment, 4, workload), 3);
}

fn database(has_agreement: bool, workload: Workload<Operation>) -> Simulation {
    let deployment = Deployment::machine("database", move |me, members| {
        let database = Rebalance::in_racks(me, members, NodeSet::EMPTY, 3, vec![members]).unwrap();
        if has_agreement {
            database.with_agreement()
        } else {
            database
        }
    });
    Simulation::calling(deployment, 3, workload, |node, operation| async move {
        use rebalance::client::{Request, Timed};

        let key = operation.key().clone();
        let request = match operation.values().next().cloned() {
            Some(value) => Request::Put { key, value },
            None => Request::Get { key },
        };
        node.call(Timed { now: 1, request })
            .await
            .map(Result::unwrap)
    })
}

#[test]
fn the_database_with_agreed_writes_survives_faults() {
    let workload = Workload::default()
        .clients(3, NodeSet::first(3), operation)
        .linearizable(|_| (), execute);
    assert_passes(&database(true, workload), 10);
}

/// These stores are not linearizable, so their replies are not checked. Their recovery is, and so
/// is that no node stops, and that requests succeed after the faults.
#[test]
fn the_eventually_consistent_stores_survive_faults() {
    let workload = || Workload::default().clients(3, NodeSet::first(3), operation);
    assert_passes(&database(false, workload()), 5);

    let deployment = Deployment::machine("gossip", |me, members| Gossip::new(me, members.into()));
    let simulation = Simulation::calling(deployment, 3, workload(), |node, operation| async move {
        use gossip::client::Request;

        let key = operation.key().clone();
        let context = None;
        let request = match operation.values().next().cloned() {
            Some(value) => Request::Put {
                key,
                value,
                context,
            },
            None => Request::Delete { key, context },
        };
        node.call(request).await.map(Result::unwrap)
    });
    assert_passes(&simulation, 5);

    let deployment = Deployment::machine("causal", Causal::new);
    let simulation = Simulation::calling(deployment, 3, workload(), |node, operation| async move {
        use causal::client::Request;

        let key = operation.key().clone();
        let token = Vector::new();
        let request = match operation.values().next().cloned() {
            Some(value) => Request::Put { key, value, token },
            None => Request::Get { key, token },
        };
        node.call(request).await.map(Result::unwrap)
    });
    assert_passes(&simulation, 5);
}
