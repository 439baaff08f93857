//! Models that require liveness while one link is down in one or both directions, or while one node
//! cannot receive, cannot send, or is isolated.

use quorate_protocols::storage::database::{self, Level};
use quorate_protocols::storage::rebalance::{Event, Message, Step};

use super::calls::{Op, compare_and_set, increment, join, leave, read, write};
use super::deployment::{
    agreed, deleted, delivering, one_spare, storing, unsettled, without, written,
};
use super::properties::{has_open_proposal, has_tombstone};
use super::{ABOUT, DeployedBounds, FAIR_SUFFIX_MAX, Model, machine_of, model};
use crate::common::prelude::*;
use crate::common::properties::SERVES_WHILE_PARTITION;
use crate::storage::database::reads_and_writes::{UNDER_A_PARTITION, worst_placed};
use crate::storage::rebalance::stage_on;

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
/// end and `op` then succeeds.
fn serving(model: Model, op: &Op) -> Model {
    let call = op.call(&machine_of(&model), NEW_CALL);
    model.tolerates_partitions(
        SERVES_WHILE_PARTITION.means(
            "While a partition lasts, every node that reaches a majority ends its calls and \
             serves a new one.",
        ),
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

pub(super) fn writes() -> DeployedBounds {
    nodes(3)
        .limit(without(2))
        .client_at(0..1, [write("x", Some("A"), Level::Quorum)])
        .client_at(1..2, [read("x", Level::Quorum)])
}

pub(super) fn serving_writes(model: Model) -> Model {
    serving(model, &write("x", Some("B"), Level::Quorum))
}

pub(super) fn transactions() -> DeployedBounds {
    nodes(3)
        .set(agreed)
        .limit(storing("only n1 has a tombstone", [deleted("b", 1..2)]))
        .limit(without(2))
        .crashes_of(0..1, 1)
        .client_at(0..1, [increment("a")])
}

/// Adds [`CLEANS_UP`], and that transactions are served.
pub(super) fn cleaning_up(model: Model) -> Model {
    serving(model, &compare_and_set("a", Some("1"), "B")).tolerates_partitions(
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
}

/// Adds [`CHANGE_ENDS`].
pub(super) fn ending_changes(model: Model) -> Model {
    let (all, machine) = (NodeSet::first(model.len()), machine_of(&model));
    let call = write("x", Some("B"), Level::Quorum).call(&machine, NEW_CALL);
    model.tolerates_partitions(
        CHANGE_ENDS,
        UNDER_A_PARTITION,
        Partition::partial(all),
        move |snapshot, partition| {
            let able = partition.with_majority(all);
            let running = || snapshot.running().filter(|(node, _)| able.contains(*node));
            let stages: BTreeSet<_> = running()
                .map(|(_, state)| stage_on(&state.durable))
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

pub(super) fn joining() -> DeployedBounds {
    nodes(4)
        .limit(one_spare)
        .limit(storing(
            "all members have a key",
            [written("x", "A", MEMBERS)],
        ))
        .limit(without(2))
        .limit(unsettled())
        .client_at(1..2, [join(3)])
}

pub(super) fn add(suite: &mut Suite) {
    let mut table = suite.table(model).about(ABOUT);
    table
        .holds("deployed-partition-writes", writes())
        .about("then any partition lasts, and a write follows")
        .with(serving_writes);
    table
        .holds("deployed-partition-transactions", transactions())
        .about("then any partition lasts, and a transaction follows")
        .with(cleaning_up);
    table
        .holds("deployed-partition-join", joining())
        .about("any partition begins before or after the switch, and lasts")
        .with(|model| ending_changes(model).never(kind!(deliver Message::Ready)));
    let silent = nodes(5)
        .limit(one_spare)
        .limit(delivering("no message arrives", |_| false));
    table
        .holds(
            "deployed-partition-leave",
            silent.client_at(1..2, [leave(0)]),
        )
        .about("the member leaves while any partition lasts")
        .with(|model| ending_changes(model).never(kind!(deliver Message::Prepare)));
}
