//! Models in which an operator changes the ring while up to two nodes are down permanently.

use quorate_protocols::storage::database::Level;
use quorate_protocols::storage::rebalance::{Call, Proposal, Rebalance, Step};

use super::calls::{change, numbered, write};
use super::deployment::Deployment;
use super::properties::Nodes;
use super::{FAIR_SUFFIX_MAX, Model, client, is_quiescent, stage_on};
use crate::common::prelude::*;
use crate::storage::rebalance::VISIBLE;

pub(super) const LACKING: Property = Property {
    name: "changes that lack members are refused",
    meaning: "A change for which too few nodes are running is refused, and every other change \
        proceeds.",
};
pub(super) const HINTS_FREED: Property = Property {
    name: "hints are freed",
    meaning: "No hint is left after a member was removed, even if that member is down \
        permanently.",
    // A hint is a write that is kept for a replica that missed it.
};

const LEAVING: NodeId = NodeId(0);
const SPARE: NodeId = NodeId(4);
const MEMBERS: NodeSet = NodeSet::first(4);

/// The time for which nodes have been down when the operator calls.
const SILENCE: Duration = Duration::from_secs(3);

/// The required outcome of a change.
#[derive(Clone, Copy)]
enum Fate {
    Refused,
    /// The change begins, but gets no further until the joining node starts.
    Waits,
    Ends,
}

fn has_fate(nodes: &Nodes<'_>, fate: Fate) -> bool {
    let mut running = nodes.iter().filter_map(|node| node.up());
    running.all(|state| {
        let stage = stage_on(&state.durable);
        state.volatile.call.is_none()
            && match fate {
                Fate::Refused => state.durable.view.is_none(),
                Fate::Waits => stage.step == Step::Announced,
                Fate::Ends => stage.step == Step::Settled && state.durable.view.is_some(),
            }
    })
}

fn operator_call(proposal: Proposal) -> Call {
    numbered(900, change(proposal))
}

/// A model of four members and a spare node that may join. `fate` returns the required outcome of
/// the proposal, given the nodes that are down.
fn model(
    name: &str,
    proposal: Proposal,
    fate: fn(NodeSet) -> Fate,
    make: Make<'_, Rebalance>,
) -> Model {
    // The first member is a replica of the key, and misses the write.
    let deployment = Deployment::new(4, 1)
        .delivering("only n2 exchanges messages with others", |route| {
            route.involves(2)
        });
    let clients = vec![client(&[1], [write("f", Some("A"), Level::One)])];
    let is_right = move |nodes: &Nodes<'_>| {
        let down = (0..)
            .map(NodeId)
            .zip(nodes)
            .filter_map(|(id, node)| node.up().is_none().then_some(id));
        has_fate(nodes, fate(down.collect()))
    };
    // A majority need not have a write at ONE.
    let model = super::model(name, &deployment, clients, make).except(VISIBLE);
    model.recovers_with(LACKING, FAIR_SUFFIX_MAX, is_quiescent, |suffix| {
        suffix
            .without_history()
            .without_calls()
            .without_messages()
            .despite(2, deployment.nodes())
            .then_keeps(SILENCE, |_| ())
            .then_reaches(MEMBERS, operator_call(proposal), is_right)
    })
}

pub(super) fn join(name: &str, make: Make<'_, Rebalance>) -> Model {
    // For any two nodes, some key that moves has both among its old replicas or both among its new
    // replicas. So with two nodes down that key lacks a quorum, and the join must be refused.
    let fate = |down: NodeSet| match down.len() {
        2.. => Fate::Refused,
        _ if down.contains(SPARE) => Fate::Waits,
        _ => Fate::Ends,
    };
    let proposal = Deployment::new(4, 1).machine(SPARE).join(SPARE);
    model(name, proposal, fate, make)
        .describe("a spare is added to four members while any two nodes, or fewer, are down")
}

pub(super) fn leave(name: &str, make: Make<'_, Rebalance>) -> Model {
    // Each member that stays gains keys, so all of these members must be running.
    let fate = |down: NodeSet| {
        if down.iter().all(|node| node == LEAVING || node == SPARE) {
            Fate::Ends
        } else {
            Fate::Refused
        }
    };
    let has_no_hints = |nodes: &Nodes<'_>| {
        let mut running = nodes.iter().filter_map(|node| node.up());
        running.all(|state| state.durable.database.hints.is_empty())
    };
    let proposal = Proposal::Leave { node: LEAVING };
    model(name, proposal, fate, make)
        .sometimes("a hint waits for the member that will leave", |state| {
            let mut hints = state
                .durable_states()
                .flat_map(|(_, durable)| durable.database.hints.values());
            hints.any(|hint| hint.missing.contains(LEAVING))
        })
        .recovers_with(HINTS_FREED, FAIR_SUFFIX_MAX, is_quiescent, |suffix| {
            suffix
                .without_history()
                .without_calls()
                .without_messages()
                .despite(1, NodeSet::from_iter([LEAVING]))
                .then_reaches(MEMBERS, operator_call(proposal), has_no_hints)
        })
        .describe("one of four members is removed while any two nodes, or fewer, are down")
}

pub(super) fn models() -> Vec<Check> {
    vec![
        Check::holds(|| join("deployed-join-needs-members", &Variant::correct)),
        Check::holds(|| leave("deployed-leave-needs-members", &Variant::correct)),
    ]
}
