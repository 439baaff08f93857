//! Models in which an operator changes the ring while up to two nodes are down permanently.

use quorate_protocols::storage::database::Level;
use quorate_protocols::storage::rebalance::Step;

use super::calls::{Op, join, leave, write};
use super::deployment::{delivering, one_spare};
use super::properties::Nodes;
use super::{ABOUT, DeployedBounds, FAIR_SUFFIX_MAX, Model, machine_of, model};
use crate::common::prelude::*;
use crate::storage::database::properties::VISIBLE;
use crate::storage::rebalance::{is_quiescent, stage_on};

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

/// The id of the operator's call.
const NEW_CALL: CallId = 900;

/// Four members and a spare. The first member is a replica of the key, and misses the write.
pub(super) fn missed_write() -> DeployedBounds {
    nodes(5)
        .limit(one_spare)
        .limit(delivering(
            "only n2 exchanges messages with others",
            |route| route.involves(2),
        ))
        .client_at(1..2, [write("f", Some("A"), Level::One)])
}

/// Adds [`LACKING`]. `fate` returns the required outcome of the change, given the nodes that are
/// down.
fn changing(model: Model, change: &Op, fate: fn(NodeSet) -> Fate) -> Model {
    let (all, call) = (
        NodeSet::first(model.len()),
        change.call(&machine_of(&model), NEW_CALL),
    );
    let is_right = move |nodes: &Nodes<'_>| {
        let down = (0..)
            .map(NodeId)
            .zip(nodes)
            .filter_map(|(id, node)| node.up().is_none().then_some(id));
        has_fate(nodes, fate(down.collect()))
    };
    // A majority need not have a write at ONE.
    let model = model.except(VISIBLE);
    model.recovers_with(LACKING, FAIR_SUFFIX_MAX, is_quiescent, |suffix| {
        suffix
            .without_history()
            .without_calls()
            .without_messages()
            .despite(2, all)
            .then_keeps(SILENCE, |_| ())
            .then_reaches(MEMBERS, call, is_right)
    })
}

pub(super) fn joining(model: Model) -> Model {
    // For any two nodes, some key that moves has both among its old replicas or both among its new
    // replicas. So with two nodes down that key lacks a quorum, and the join must be refused.
    let fate = |down: NodeSet| match down.len() {
        2.. => Fate::Refused,
        _ if down.contains(SPARE) => Fate::Waits,
        _ => Fate::Ends,
    };
    changing(model, &join(SPARE.0), fate)
}

pub(super) fn leaving(model: Model) -> Model {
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
    let change = leave(LEAVING.0);
    let call = change.call(&machine_of(&model), NEW_CALL);
    changing(model, &change, fate)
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
                .then_reaches(MEMBERS, call, has_no_hints)
        })
}

pub(super) fn add(suite: &mut Suite) {
    let mut table = suite.table(model).about(ABOUT);
    table
        .holds("deployed-join-needs-members", missed_write())
        .about("then the spare is added while any two nodes, or fewer, are down")
        .with(joining);
    table
        .holds("deployed-leave-needs-members", missed_write())
        .about("then a member is removed while any two nodes, or fewer, are down")
        .with(leaving);
}
