//! Worlds in which coordinators compete for one key.
//!
//! A replica delays a ballot until the *turn* of the earlier one has ended, by its commit or by a
//! timer. Among four members, the replicas of the key `a` are the nodes 1 to 3.

use quorate_checker::prefix::{N0, N1, N2, N3, PrefixStep, client_calls, deliver, fire, pattern};
use quorate_storage::database::{self, Answer, Database, Task};
use quorate_storage::rebalance::{Message, Rebalance, Timer};
use quorate_values::clock::HybridTime;

use super::calls::{compare_and_set, serial_read};
use super::deployment::{Deployment, stamp};
use super::properties::Nodes;
use super::{Client, Model, client, is_turn, is_waited_for, world};
use crate::database::properties::{LINEARIZABLE, SETTLED};
use crate::database::transactions::History;
use crate::prelude::*;

fn competing(
    name: &str,
    deployment: &Deployment,
    clients: Vec<Client>,
    make: Make<'_, Rebalance>,
) -> Model<History> {
    let is_right = |_: &Rebalance, _: &Nodes<'_>, it: &History| it.is_linearizable && it.is_settled;
    world(
        name,
        deployment,
        clients,
        History::default(),
        is_right,
        make,
    )
    .always(observed(LINEARIZABLE), |seen| {
        seen.ghost.calls.is_linearizable
    })
    .always(observed(SETTLED), |seen| seen.ghost.calls.is_settled)
}

/// A world in which two members race for a lock.
fn turns() -> Model<History> {
    let deployment = Deployment {
        sizes: |database| Database {
            retries_max: Some(1),
            ..database
        },
        ..Deployment::new(2, 0)
    };
    let clients = vec![
        client(&[0], [compare_and_set("a", None, Some("A"))]),
        client(&[1], [compare_and_set("a", None, Some("B"))]),
        client(&[1], [serial_read("a")]),
    ];
    let some_ticket = |world: Model<History>, name: &'static str, answer| {
        world.sometimes(name, move |snapshot| {
            let replicas = snapshot.running().map(|(_, it)| &it.volatile.database);
            let mut tickets = replicas.flat_map(|it| it.queues.values()).flatten();
            tickets.any(|ticket| ticket.answer == answer)
        })
    };
    let world = competing("served-turns", &deployment, clients, &Variant::correct);
    let world = some_ticket(world, "a ballot waits for its turn", Answer::Delayed);
    let world = some_ticket(world, "a queued call reserves its turn", Answer::Reserved);
    some_ticket(world, "a place is kept for a ballot", Answer::Rejected)
        .describe("two members race for a lock and take turns, and one also reads it")
}

/// The time of the second ballot of node 0, which follows that of the read at node 2.
const SECOND_BALLOT: HybridTime = HybridTime {
    physical: 20,
    counter: 1,
};

/// The run after which `proposed_twice` begins. Only node 1 accepts the first proposal of node 0. A
/// read at node 2 preempts that ballot. The second ballot of node 0 asks the nodes 2 and 3, so it
/// does not find the first proposal, and proposes the change again.
const PROPOSED_TWICE: &[PrefixStep<Message, Timer>] = &[
    client_calls(0, N0),
    deliver(N0, N1, database!(Prepare { .. })),
    deliver(N0, N2, database!(Prepare { .. })),
    deliver(N1, N0, database!(Promised { .. })),
    deliver(N2, N0, database!(Promised { .. })),
    deliver(N0, N1, database!(Propose { .. })),
    client_calls(1, N2),
    fire(N2, pattern!(Timer::Database(database::Timer::Turn(_)))),
    deliver(N0, N2, database!(Propose { .. })),
    deliver(N2, N0, database!(Preempted { .. })),
    fire(N0, pattern!(Timer::Database(database::Timer::Retry(0)))),
    deliver(
        N0,
        N2,
        database!(Prepare { ballot, .. } if *ballot != stamp(10)),
    ),
    fire(N2, pattern!(Timer::Database(database::Timer::Turn(_)))),
    deliver(
        N0,
        N3,
        database!(Prepare { ballot, .. } if *ballot != stamp(10)),
    ),
    deliver(
        N2,
        N0,
        database!(Promised { ballot, .. } if *ballot != stamp(10)),
    ),
    deliver(N3, N0, database!(Promised { .. })),
];

/// A world in which either of two proposals of one compare-and-set may be chosen.
pub(super) fn proposed_twice(name: &str, make: Make<'_, Rebalance>) -> Model<History> {
    use database::Message::{Commit, Prepare, Propose};
    let deployment = Deployment {
        sizes: |database| Database {
            retries_max: Some(2),
            ..database
        },
        // The read at node 2 reaches nobody, and node 3 only promises the second ballot of node 0.
        arrives: |route| match (route.from, route.to, route.of_database()) {
            (2, _, Some(Prepare { .. })) => false,
            (0, 3, Some(Prepare { ballot, .. })) => ballot.time == SECOND_BALLOT,
            (
                0,
                1,
                Some(Prepare { ballot, .. } | Propose { ballot, .. } | Commit { ballot, .. }),
            ) => ballot.time != SECOND_BALLOT,
            (_, to, _) => to != 3,
        },
        fires: |timer| is_turn(timer) || *timer == Timer::Database(database::Timer::Retry(0)),
        fires_at: |me, state, timer| {
            let mut pending = state.volatile.database.pending.values();
            if is_turn(timer) {
                is_waited_for(state) && (me == 2 || state.volatile.database.slow.is_empty())
            } else {
                me == 0
                    && pending.any(|it| matches!(&it.task, Task::Transact(it) if it.is_preempted))
            }
        },
        ..Deployment::new(4, 0)
    };
    let clients = vec![
        client(&[0], [compare_and_set("a", None, Some("A"))]),
        client(&[2], [serial_read("a")]),
        client(&[1], [serial_read("a")]),
    ];
    competing(name, &deployment, clients, make)
        .begins_after("TODO", PROPOSED_TWICE)
        .sometimes("the first proposal is chosen", |snapshot| {
            let mut disks = snapshot.durable_states();
            disks.any(|(_, it)| it.database.table.cell("a").stamp() == Some(stamp(10)))
        })
        .describe("four members; a change is proposed twice, and a read may finish either proposal")
}

pub(super) fn worlds() -> Vec<Check> {
    vec![
        Check::holds_by_subsumption(turns),
        Check::holds_by_subsumption(|| proposed_twice("served-proposed-twice", &Variant::correct)),
    ]
}
