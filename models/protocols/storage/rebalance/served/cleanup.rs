//! Worlds in which a transaction leaves Paxos state behind, and no later call touches its key.
//!
//! Terms used here:
//!
//! - A proposal or version is *open* at a replica that has accepted it without knowing whether it
//!   was chosen. An *orphan* is an open proposal whose coordinator has died or given up.
//! - A *collection* removes old tombstones and promises. First it *fences* each replica, which then
//!   rejects ballots up to the stamp of the fence.
//! - A *change* is a compare-and-set.
//! - The *recovery* is the fair, fault-free run that the checker makes from every state.

use quorate_checker::prefix::{N0, N1, PrefixStep, client_calls, deliver, fire, pattern};
use quorate_storage::database::{self, Database, Level};
use quorate_storage::rebalance::{Message, Rebalance, Timer};
use quorate_values::kv::Operation;

use super::calls::{command, compare_and_set, delete, serial_read};
use super::deployment::{Deployment, nodes, stamp};
use super::ledger::Ledger;
use super::properties::{are_promises_freed, has_open_proposal, has_tombstone};
use super::{
    COLLECT, Client, FINISH, Model, RECOVERY, State, client, ledgered, settings, some_disk, world,
};
use crate::database::properties::{LINEARIZABLE, SETTLED};
use crate::database::transactions;
use crate::prelude::*;

/// Once faults end no tombstone is left, even if a coordinator that is not a replica stays down.
pub(super) const TOMBSTONES_FREED: &str = "tombstones are freed";
/// Once faults end no running node has an open proposal, even if any one node stays down.
pub(super) const FINISHED: &str = "orphaned proposals are finished";
/// Once faults end no promise is left for a key without a value.
pub(super) const PROMISES_FREED: &str = "promises are freed";

/// Two clients. The first increments a key at node 0. The second, at node 1, deletes another key
/// that has the same replicas, with a later stamp. Among four members, those replicas are the nodes
/// 1 to 3.
pub(super) fn increment_and_delete() -> Vec<Client> {
    let key = "a".into();
    vec![
        client(&[0], [command(Operation::Increment { key, by: 1 })]),
        client(&[1], [delete("b", Level::One)]),
    ]
}

/// True for the messages of a plain write.
pub(super) fn is_of_write(message: Option<&database::Message>) -> bool {
    matches!(message, Some(database::Message::Write { .. }))
}

/// A world of [`increment_and_delete`]. Tombstones must be collected even if one of the `outsiders`
/// stays down.
fn orphaned(
    name: &str,
    deployment: &Deployment,
    outsiders: NodeSet,
    make: Make<'_, Rebalance>,
) -> Model<Ledger> {
    let all = deployment.nodes();
    let has_no_tombstone = |snapshot: &State<'_, Ledger>| {
        let mut running = snapshot.running();
        running.all(|(_, state)| !has_tombstone(&state.durable))
    };
    let has_no_proposal = |snapshot: &State<'_, Ledger>| {
        let mut running = snapshot.running();
        running.all(|(_, state)| !has_open_proposal(&state.durable))
    };
    ledgered(name, deployment, increment_and_delete(), make)
        .recovers_with(TOMBSTONES_FREED, RECOVERY, has_no_tombstone, |recovery| {
            let recovery = recovery.without_history().without_calls();
            recovery.without_messages().despite(1, outsiders)
        })
        .recovers_with(FINISHED, RECOVERY, has_no_proposal, |recovery| {
            let recovery = recovery.without_history().without_calls();
            recovery.without_messages().despite(1, all)
        })
}

pub(super) fn orphan(name: &str, make: Make<'_, Rebalance>) -> Model<Ledger> {
    let deployment = Deployment {
        // Node 2 misses the prepare phase of the increment, and first hears of it through the
        // proposal.
        arrives: |route| match route.of_database() {
            Some(database::Message::Prepare { .. }) => route.to == 1,
            message => !is_of_write(message) && route.from != 2,
        },
        ..Deployment::new(3, 0)
    };
    orphaned(name, &deployment, NodeSet::EMPTY, make)
        .crashes(nodes(&[0]), 1)
        .sometimes("a proposal has lost its coordinator", |state| {
            state.running().all(|(node, _)| node != NodeId(0))
                && state
                    .durable_states()
                    .all(|(_, durable)| has_open_proposal(durable))
        })
        .describe("three members; one crashes at any point of an increment, and another deletes")
}

pub(super) fn orphan_of_outsider(name: &str, make: Make<'_, Rebalance>) -> Model<Ledger> {
    let deployment = Deployment {
        arrives: |route| !is_of_write(route.of_database()) && !route.involves(3),
        ..Deployment::new(4, 0)
    };
    let world = orphaned(name, &deployment, nodes(&[0]), make);
    some_disk(world, "a proposal is older than a tombstone", |durable| {
        has_open_proposal(durable) && has_tombstone(durable)
    })
    .describe("four members; one that is no replica dies permanently at any point of an increment")
}

/// The run after which `superseded` begins. Node 0 alone has accepted its change, and has told its
/// client that the call timed out.
const GIVEN_UP: &[PrefixStep<Message, Timer>] = &[
    client_calls(0, N0),
    deliver(N0, N1, database!(Prepare { .. })),
    deliver(N1, N0, database!(Promised { .. })),
    fire(N0, pattern!(Timer::Database(database::Timer::Retry(0)))),
    fire(N0, pattern!(Timer::Database(database::Timer::Retry(0)))),
];

/// A world with an orphan: an accepted proposal whose coordinator has given up. The ballot that
/// finishes the orphan competes with a read that supersedes the orphan, and with the collection
/// that frees the promises of that read. A second read must agree with the first.
pub(super) fn superseded(name: &str, make: Make<'_, Rebalance>) -> Model<transactions::History> {
    use database::Message::{Commit, Fence, Fenced, Prepare, Propose};
    let deployment = Deployment {
        sizes: |database| Database {
            retries_max: Some(1),
            ..database
        },
        // The first read reaches node 2, the ballot of node 0 reaches node 1, and the second read
        // is left to the recovery.
        arrives: |route| match (route.from, route.to, route.of_database()) {
            (0, 1, Some(Propose { ballot, .. })) => *ballot != stamp(10),
            (1, 2, Some(Prepare { operation, .. })) => operation.number == 0,
            (_, _, Some(Fence { .. } | Fenced { .. })) => true,
            (0, 2, _) | (1, 0, Some(Prepare { .. } | Propose { .. } | Commit { .. })) => false,
            _ => true,
        },
        fires: |timer| {
            matches!(timer, Timer::Database(database::Timer::Retry(_)))
                || [COLLECT, FINISH].contains(timer)
        },
        fires_at: |me, state, timer| {
            if *timer == COLLECT {
                let mut promises = state.durable.database.promises.values();
                me == 2 && promises.any(|promise| promise.accepted.is_some())
            } else {
                // Node 0 tries once to finish its orphan, in up to two ballots.
                me == 0 && (*timer != FINISH || state.volatile.database.next == 1)
            }
        },
        ..Deployment::new(3, 0)
    };
    let clients = vec![
        client(&[0], [compare_and_set("x", None, Some("A"))]),
        client(&[1], [serial_read("x"), serial_read("x")]),
    ];
    let is_right = |_: &Rebalance, _: &super::properties::Nodes<'_>, it: &transactions::History| {
        it.is_linearizable && it.is_settled
    };
    let ghost = transactions::History::default();
    let world = world(name, &deployment, clients, ghost, is_right, make);
    let machine = settings(&world);
    let world = some_disk(world, "a promise is freed", |durable| {
        let mut fences = durable.database.fences.values();
        fences.any(|it| it.swept.is_some()) && durable.database.promises.is_empty()
    });
    some_disk(world, "the orphan is committed", |durable| {
        durable.database.table.has_value("x")
    })
    .begins_after("TODO", GIVEN_UP)
    .always(observed(LINEARIZABLE), |seen| {
        seen.ghost.calls.is_linearizable
    })
    .always(observed(SETTLED), |seen| seen.ghost.calls.is_settled)
    .recovers_with(
        PROMISES_FREED,
        RECOVERY,
        move |snapshot| are_promises_freed(&machine, &snapshot.nodes().collect::<Vec<_>>()),
        |recovery| {
            recovery
                .without_history()
                .without_calls()
                .without_messages()
        },
    )
    .describe("three members; an orphan is finished while another reads and a third collects")
}

pub(super) fn worlds() -> Vec<Check> {
    vec![
        Check::holds(|| orphan("served-orphan", &Variant::correct)),
        Check::holds(|| orphan_of_outsider("served-orphan-of-outsider", &Variant::correct)),
        Check::holds_by_subsumption(|| superseded("served-superseded", &Variant::correct)),
    ]
}
