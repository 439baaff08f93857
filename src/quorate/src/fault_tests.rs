//! Derives the commands `simulate-cluster` and `nemesis` from a user's model.

mod properties;

use quorate_checker::calls::{AnsweringModel, Answers};
use quorate_checker::value::DynValue;
use quorate_machine::Machine;
use quorate_protocols::consensus::raft::server::{Server, Timer};
use quorate_protocols::consensus::raft::{StateMachine, UserApplication};
use quorate_server::raft::Settings;
use quorate_server::state_machine::execute;
use quorate_server::{Failure, RaftError};
use quorate_server_simulation::{SeenNode, Simulation, Workload, reply_text};
use quorate_udp::CallError;

use crate::state_machine::Replica;
use properties::ModelProperties;

/// Each client of the model repeats its script. The replies must fit the model's `linearizable`, if
/// it has one, and its own safety properties must hold. `as_modelled` turns a deployed node into
/// one of the model.
pub(crate) fn workload<M: Answers, D: Machine>(
    model: &AnsweringModel<M>,
    as_modelled: fn(SeenNode<D>) -> SeenNode<M>,
) -> Workload<M::Request> {
    let mut workload = Workload::default().keeping(ModelProperties::new(model, as_modelled));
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
    let deployment = settings.deployment::<UserApplication<S>>(name);
    let deployment = deployment.expect("these settings are valid");
    Simulation::calling(deployment, nodes, workload, |node, command| async move {
        let as_call_error = |error: RaftError| match error.into() {
            Failure::Invalid(_) | Failure::Refused(_) => CallError::Refused,
            Failure::Failed(_) | Failure::Unknown(_) => CallError::Unknown,
        };
        execute(&node, &command).await.map_err(as_call_error)
    })
}

/// The part of a simulated server that is a node of the model.
pub(crate) fn as_replica<S: StateMachine>(
    node: SeenNode<Server<UserApplication<S>>>,
) -> SeenNode<Replica<S>> {
    let of_raft = |timer| {
        let Timer::Raft(timer) = timer else {
            return None;
        };
        Some(timer)
    };
    SeenNode {
        durable: node.durable,
        running: node.running.map(|(volatile, timers)| {
            (
                volatile.raft,
                timers.into_iter().filter_map(of_raft).collect(),
            )
        }),
    }
}

#[cfg(test)]
mod tests;
