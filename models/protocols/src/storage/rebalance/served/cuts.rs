//! Worlds that require progress while one link is down in one or both directions, or while one node
//! cannot receive, cannot send, or is isolated.

use quorate_protocols::storage::database::{self, Level};
use quorate_protocols::storage::rebalance::{Call, Event, Message, Proposal, Rebalance, Step};

use super::calls::{change, compare_and_set, increment, numbered, read, write};
use super::deployment::{Deployment, deleted, nodes, written};
use super::properties::{has_open_proposal, has_tombstone};
use super::{Model, QUIET_SUFFIX_MAX, client, world};
use crate::common::prelude::*;
use crate::storage::database::properties::SERVES_UNDER_CUTS;
use crate::storage::database::{UNDER_A_CUT, worst_placed};

pub(super) const CLEANS_UP: Promise = Promise {
    name: "cleans up while a cut lasts",
    meaning: "While a cut lasts, the replicas that reach a majority converge, and keep no \
        undecided Paxos proposal.",
    // If all replicas reach a majority, no tombstone is left either.
};
pub(super) const CHANGE_ENDS: Promise = Promise {
    name: "a change ends while a cut lasts",
    meaning: "While a cut lasts, the nodes that reach a majority finish a ring change, and serve \
        writes.",
    // They learn the same steps. The change ends, unless a node that gains keys cannot reach a
    // majority.
};

const MEMBERS: NodeSet = NodeSet::first(3);

/// The id of the call that is made while the cut lasts.
const NEW_CALL: CallId = 900;

fn is_success(event: &Event) -> bool {
    use database::Event::{Read, Replied, Wrote};
    matches!(
        event,
        Event::Database(Wrote { call_id, .. } | Read { call_id, .. } | Replied { call_id, .. })
            if *call_id == NEW_CALL
    )
}

/// Adds the property that, at each member that reaches a majority, the calls in progress end and
/// `call` then succeeds.
fn serving(world: Model, call: Call) -> Model {
    let call = numbered(NEW_CALL, call);
    world.tolerates_cuts(
        SERVES_UNDER_CUTS,
        UNDER_A_CUT,
        Cut::partial(MEMBERS),
        |snapshot, cut| {
            let able = cut.with_majority(MEMBERS);
            let mut running = snapshot.running().filter(|(node, _)| able.contains(*node));
            running.all(|(_, state)| state.volatile.database.pending.is_empty())
        },
        move |suffix, cut| {
            let contact = worst_placed(cut, MEMBERS);
            suffix
                .without_history()
                .then_serves(contact, call.clone(), is_success)
        },
    )
}

pub(super) fn writes(name: &str, make: Make<'_, Rebalance>) -> Model {
    let deployment = Deployment::new(3, 0).without(2);
    let clients = vec![
        client(&[0], [write("x", Some("A"), Level::Quorum)]),
        client(&[1], [read("x", Level::Quorum)]),
    ];
    let world = world(name, &deployment, clients, make);
    serving(world, write("x", Some("B"), Level::Quorum))
        .describe("three members; a cut begins during a write and a read, and a write follows")
}

pub(super) fn transactions(name: &str, make: Make<'_, Rebalance>) -> Model {
    let deployment = Deployment::agreed(3, 0)
        .storing("only n1 has a tombstone", [deleted("b", nodes(&[1]))])
        .without(2);
    let clients = vec![client(&[0], [increment("a")])];
    let world = world(name, &deployment, clients, make);
    serving(world, compare_and_set("a", Some("1"), "B"))
        .crashes(nodes(&[0]), 1)
        .tolerates_cuts(
            CLEANS_UP,
            QUIET_SUFFIX_MAX,
            Cut::partial(MEMBERS),
            |snapshot, cut| {
                let able = cut.with_majority(MEMBERS);
                let disks = || {
                    snapshot
                        .durable_states()
                        .filter(|(node, _)| able.contains(*node))
                };
                disks().all(|(_, durable)| {
                    disks().all(|(_, other)| other.database.table == durable.database.table)
                        && !has_open_proposal(durable)
                        && (able != MEMBERS || !has_tombstone(durable))
                })
            },
            |suffix, _| suffix.without_history(),
        )
        .describe("three members; a cut begins during an increment, whose coordinator may crash")
}

/// A world in which node 1 proposes a ring change, which must end while a cut lasts.
fn changing(
    name: &str,
    deployment: &Deployment,
    proposal: Proposal,
    make: Make<'_, Rebalance>,
) -> Model {
    let all = deployment.nodes();
    let clients = vec![client(&[1], [change(proposal)])];
    let world = world(name, deployment, clients, make);
    let machine = deployment.machine(NodeId(0));
    let call = numbered(NEW_CALL, write("x", Some("B"), Level::Quorum));
    world.tolerates_cuts(
        CHANGE_ENDS,
        UNDER_A_CUT,
        Cut::partial(all),
        move |snapshot, cut| {
            let able = cut.with_majority(all);
            let running = || snapshot.running().filter(|(node, _)| able.contains(*node));
            let stages: BTreeSet<_> = running()
                .map(|(_, state)| super::stage_on(&state.durable))
                .collect();
            stages.len() == 1
                && running().all(|(_, state)| {
                    let view = machine.view(&state.durable);
                    let has_to_wait = || view.moves().iter().any(|it| !it.gains().is_subset(able));
                    state.volatile.call.is_none()
                        && state.durable.vote.accepted.is_none()
                        && match view.stage().step {
                            Step::Settled => true,
                            Step::Announced => has_to_wait(),
                            Step::Switched => false,
                        }
                })
        },
        move |suffix, cut| {
            let contact = worst_placed(cut, all);
            suffix
                .without_history()
                .then_serves(contact, call.clone(), is_success)
        },
    )
}

pub(super) fn join(name: &str, make: Make<'_, Rebalance>) -> Model {
    let deployment = Deployment::new(3, 1)
        .storing("all members have a key", [written("x", "A", MEMBERS)])
        .without(2)
        .delivering("the new ring is not settled", |route| {
            !matches!(route.message, Message::Ready { .. })
        });
    let proposal = deployment.machine(NodeId(0)).join(NodeId(3));
    changing(name, &deployment, proposal, make)
        .describe("a cut begins while a spare joins three members, before or after the switch")
}

fn leave(name: &str) -> Model {
    let deployment = Deployment::new(4, 1).delivering("no message arrives", |_| false);
    let proposal = Proposal::Leave { node: NodeId(0) };
    changing(name, &deployment, proposal, &Variant::correct)
        .describe("one of four members leaves while a cut lasts; there is a spare")
}

pub(super) fn worlds() -> Vec<Check> {
    vec![
        Check::holds(|| writes("served-cut-writes", &Variant::correct)),
        Check::holds(|| transactions("served-cut-transactions", &Variant::correct)),
        Check::holds(|| {
            join("served-cut-join", &Variant::correct).never(kind!(deliver Message::Ready))
        }),
        Check::holds(|| leave("served-cut-leave").never(kind!(deliver Message::Prepare))),
    ]
}
