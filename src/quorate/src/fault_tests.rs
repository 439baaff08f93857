//! Derives the commands `simulate-cluster` and `nemesis` from a user's model.

use quorate_checker::calls::{AnsweringModel, Answers};
use quorate_checker::value::DynValue;
use quorate_protocols::consensus::raft::StateMachine;
use quorate_server::Failure;
use quorate_server::raft::Settings;
use quorate_server::state_machine::{call_async, deployment};
use quorate_server_simulation::{Simulation, Workload, reply_text};
use quorate_udp::CallError;

/// Each client of the model repeats its script, and the replies must fit the model's
/// `linearizable`, if it has one.
pub(crate) fn workload<M: Answers>(model: &AnsweringModel<M>) -> Workload<M::Request> {
    let mut workload = Workload::default();
    for (contacts, calls) in model.clients() {
        workload = workload.script(contacts, calls.iter().map(|call| call.1.clone()).collect());
    }
    let Some(check) = model.specification() else {
        return workload;
    };
    workload.checked_by(move |history, limits| {
        let replies: Vec<_> = history
            .iter()
            .map(|operation| operation.reply.cloned().map(DynValue::new))
            .collect();
        let operations: Vec<_> = history
            .iter()
            .zip(&replies)
            .map(|(operation, reply)| operation.with(operation.call, reply.as_ref()))
            .collect();
        check(
            &operations,
            |reply| DynValue::new(reply_text(&reply)),
            limits,
        )
    })
}

/// Simulates `S` as the server runs it, but with a snapshot every few commands, so that nodes often
/// restore the state and send it to each other.
pub(crate) fn simulate_state_machine<S: StateMachine>(
    name: &str,
    nodes: usize,
    workload: Workload<S::Command>,
) -> Simulation {
    let settings = Settings {
        snapshot_entries: 8,
        ..Settings::default()
    };
    let deployment = deployment::<S>(name, settings).expect("these settings are valid");
    Simulation::calling(deployment, nodes, workload, |node, command| async move {
        call_async(&node, &command)
            .await
            .map_err(|failure| match failure {
                Failure::Invalid(_) | Failure::Refused(_) => CallError::Refused,
                Failure::Failed(_) | Failure::Unknown(_) => CallError::Unknown,
            })
    })
}
