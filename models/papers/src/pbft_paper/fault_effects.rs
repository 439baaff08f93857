//! The typical effects of faults, which the models that are named after a fault must reach.

use quorate_checker::prelude::*;
use quorate_checker::state::NodeState;
use quorate_papers::pbft::{Durable, NewView, Pbft, Phase};

use super::properties::Model;
use crate::faults::crashed;

type Nodes<'a> = [&'a NodeState<MachineOf<Pbft>>];

fn is_byzantine(nodes: &Nodes<'_>, id: NodeId) -> bool {
    let mut nodes = (0..).map(NodeId).zip(nodes);
    nodes.any(|(other, node)| other == id && node.durable().is_none())
}

/// The new-view message of each replica that has committed a request in a later view than 0.
fn working_new_views<'a>(nodes: &'a Nodes<'_>) -> impl Iterator<Item = &'a Signed<NewView>> {
    let has_committed = |durable: &&Durable| {
        let mut entries = durable.log.values();
        entries.any(|entry| entry.phase == Phase::CommittedLocal)
    };
    nodes
        .iter()
        .filter_map(|node| node.durable())
        .filter(has_committed)
        .filter_map(|durable| durable.new_view.as_deref())
}

pub(super) fn crashing_before_execution(model: Model) -> Model {
    let name = "a replica crashes with a prepared request, which another executes";
    model.sometimes(name, |state| {
        crashed(state)
            .any(|(_, durable)| durable.executed.is_empty() && !durable.prepared.is_empty())
            && state
                .running()
                .any(|(_, other)| !other.durable.executed.is_empty())
    })
}

pub(super) fn lying_to_the_client(model: Model) -> Model {
    let name = "the client gets a true result, and the false one of a Byzantine backup";
    model.sometimes(name, |state| {
        let mut calls = state
            .running()
            .filter_map(|(_, node)| node.volatile.call.as_ref());
        calls.any(|call| call.results.values().min() != call.results.values().max())
    })
}

pub(super) fn following_a_byzantine_primary(model: Model) -> Model {
    let name = "a request commits in a view that a Byzantine primary has begun";
    model.sometimes(of_nodes(name), |nodes| {
        working_new_views(nodes).any(|new_view| is_byzantine(nodes, new_view.by))
    })
}

pub(super) fn using_a_byzantine_certificate(model: Model) -> Model {
    let name = "a request commits in a view that rests on a certificate of a Byzantine backup";
    model.sometimes(of_nodes(name), |nodes| {
        working_new_views(nodes)
            .flat_map(|new_view| &new_view.value.view_changes)
            .any(|change| is_byzantine(nodes, change.by) && !change.value.prepared.is_empty())
    })
}
