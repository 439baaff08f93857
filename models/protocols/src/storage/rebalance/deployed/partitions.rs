//! Models that require liveness while one link is down in one or both directions, or while one node
//! cannot receive, cannot send, or is isolated.

use quorate_protocols::storage::database::{self, Level};
use quorate_protocols::storage::rebalance::{Call, Event, Message, Proposal, Rebalance, Step};

use super::calls::{change, compare_and_set, increment, numbered, read, write};
use super::deployment::{Deployment, deleted, nodes, written};
use super::properties::{has_open_proposal, has_tombstone};
use super::{FAIR_SUFFIX_MAX, Model, client, model};
use crate::common::prelude::*;
use crate::storage::database::properties::SERVES_UNDER_PARTITIONS;
use crate::storage::database::{UNDER_A_PARTITION, worst_placed};

pub(super) const CLEANS_UP: Property = Property {
    name: "cleans up while a partition lasts",
    meaning: "While a partition lasts, the replicas that reach a majority converge, and keep no \
        undecided Paxos proposal.",
    // If all replicas reach a majority, no tombstone is left either.
};
pub(super) const CHANGE_ENDS: Property = Property {
    name: "a change ends while a partition lasts",
    meaning: "While a partition lasts, the nodes that reach a majority finish a ring change, and \
        serve writes.",
    // They learn the same steps. The change ends, unless a node that gains keys cannot reach a
    // majority.
};

const MEMBERS: NodeSet = NodeSet::first(3);

/// The id of the client request that is made while the partition lasts.
const NEW_CALL: CallId = 900;

fn is_success(event: &Event) -> bool {
    use database::Event::{Read, Replied, Wrote};
    matches!(
        event,
        Event::Database(Wrote { call_id, .. } | Read { call_id, .. } | Replied { call_id, .. })
            if *call_id == NEW_CALL
    )
}

/// Adds the property that, at each member that reaches a majority, the client requests in progress
/// end and `call` then succeeds.
fn serving(model: Model, call: Call) -> Model {
    let call = numbered(NEW_CALL, call);
    model.tolerates_partitions(
        SERVES_UNDER_PARTITIONS,
        UNDER_A_PARTITION,
        Partition::partial(MEMBERS),
        |snapshot, partition| {
            let able = partition.with_majority(MEMBERS);
            let mut running = snapshot.running().filter(|(node, _)| able.contains(*node));
            running.all(|(_, state)| state.volatile.database.pending.is_empty())
        },
        move |suffix, partition| {
            let contact = worst_placed(partition, MEMBERS);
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
    let model = model(name, &deployment, clients, make);
    serving(model, write("x", Some("B"), Level::Quorum)).describe(
        "three members; a partition begins during a write and a read, and a write follows",
    )
}

pub(super) fn transactions(name: &str, make: Make<'_, Rebalance>) -> Model {
    let deployment = Deployment::agreed(3, 0)
        .storing("only n1 has a tombstone", [deleted("b", nodes(&[1]))])
        .without(2);
    let clients = vec![client(&[0], [increment("a")])];
    let model = model(name, &deployment, clients, make);
    serving(model, compare_and_set("a", Some("1"), "B"))
        .crashes(nodes(&[0]), 1)
        .tolerates_partitions(
            CLEANS_UP,
            FAIR_SUFFIX_MAX,
            Partition::partial(MEMBERS),
            |snapshot, partition| {
                let able = partition.with_majority(MEMBERS);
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
        .describe(
            "three members; a partition begins during an increment, whose coordinator may crash",
        )
}

/// A model in which node 1 proposes a ring change, which must end while a partition lasts.
fn changing(
    name: &str,
    deployment: &Deployment,
    proposal: Proposal,
    make: Make<'_, Rebalance>,
) -> Model {
    let all = deployment.nodes();
    let clients = vec![client(&[1], [change(proposal)])];
    let model = model(name, deployment, clients, make);
    let machine = deployment.machine(NodeId(0));
    let call = numbered(NEW_CALL, write("x", Some("B"), Level::Quorum));
    model.tolerates_partitions(
        CHANGE_ENDS,
        UNDER_A_PARTITION,
        Partition::partial(all),
        move |snapshot, partition| {
            let able = partition.with_majority(all);
            let running = || snapshot.running().filter(|(node, _)| able.contains(*node));
            let stages: BTreeSet<_> = running()
                .map(|(_, state)| super::stage_on(&state.durable))
                .collect();
            stages.len() == 1
                && running().all(|(_, state)| {
                    let view = machine.view(&state.durable);
                    let has_to_wait = || {
                        view.moves()
                            .iter()
                            .any(|range| !range.gains().is_subset(able))
                    };
                    state.volatile.call.is_none()
                        && state.durable.vote.accepted.is_none()
                        && match view.stage().step {
                            Step::Settled => true,
                            Step::Announced => has_to_wait(),
                            Step::Switched => false,
                        }
                })
        },
        move |suffix, partition| {
            let contact = worst_placed(partition, all);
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
    changing(name, &deployment, proposal, make).describe(
        "a partition begins while a spare joins three members, before or after the switch",
    )
}

fn leave(name: &str) -> Model {
    let deployment = Deployment::new(4, 1).delivering("no message arrives", |_| false);
    let proposal = Proposal::Leave { node: NodeId(0) };
    changing(name, &deployment, proposal, &Variant::correct)
        .describe("one of four members leaves while a partition lasts; there is a spare")
}

pub(super) fn models() -> Vec<Check> {
    vec![
        Check::holds(|| writes("deployed-partition-writes", &Variant::correct)),
        Check::holds(|| transactions("deployed-partition-transactions", &Variant::correct)),
        Check::holds(|| {
            join("deployed-partition-join", &Variant::correct).never(kind!(deliver Message::Ready))
        }),
        Check::holds(|| leave("deployed-partition-leave").never(kind!(deliver Message::Prepare))),
    ]
}
