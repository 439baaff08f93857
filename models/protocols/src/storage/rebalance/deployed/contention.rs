//! Models in which ballots compete for one key. Those that need a third ballot begin after a
//! *prefix*: a fixed list of steps that runs before the search.
//!
//! A replica delays a ballot until the *turn* of the earlier one has ended, by its commit or by a
//! timer. A proposal is *open* at a replica that has accepted it without knowing whether it was
//! chosen. An *orphan* is an open proposal whose coordinator has died or given up. A *change* is a
//! compare-and-set. Among four members, the replicas of the key `a` are the nodes 1 to 3.

use quorate_checker::prefix::{N0, N1, N2, N3, PrefixStep, client_calls, deliver, fire, pattern};
use quorate_protocols::storage::database::{self, Task, Volatile};
use quorate_protocols::storage::rebalance::{Message, Timer};
use quorate_protocols::values::clock::HybridTime;

use super::calls::{compare_and_set, delete, serial_read};
use super::deployment::{Timers, agreed, delivering, firing_if, scaled, stamp};
use super::{ABOUT, DeployedBounds, Model, has_collected, model, some_disk};
use crate::common::prelude::*;
use crate::storage::database::cluster::retries;
use crate::storage::rebalance::in_database;

/// True if some ballot waits for another at this replica.
fn is_waited_for(volatile: &Volatile) -> bool {
    volatile.queues.values().any(|queue| queue.len() > 1)
}

/// True if a transaction of this coordinator needs a new ballot.
fn is_preempted(volatile: &Volatile) -> bool {
    let mut pending = volatile.pending.values();
    pending.any(
        |pending| matches!(&pending.task, Task::Transact(transaction) if transaction.is_preempted),
    )
}

/// The time of the second ballot of node 0, which follows that of the read at node 2.
const SECOND_BALLOT: HybridTime = HybridTime {
    physical: 20,
    counter: 1,
};

/// The prefix after which `proposed_twice` begins. Only node 1 accepts the first proposal of node
/// 0. A read at node 2 preempts that ballot. The second ballot of node 0 asks the nodes 2 and 3, so
/// it does not find the first proposal, and proposes the change again.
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

/// Either of two proposals of one compare-and-set may be chosen.
pub(super) fn proposed_twice() -> DeployedBounds {
    use database::Message::{Commit, Prepare, Propose};
    nodes(4)
        .set(agreed)
        .set(in_database(retries(2)))
        .limit(scaled("a call fails after two retries"))
        .limit(delivering(
            "the read at n2 reaches nobody, n3 hears only the prepare of the second ballot of n0, \
             and n1 hears nothing of that ballot",
            |route| match (route.from, route.to, route.of_database()) {
                (2, _, Some(Prepare { .. })) => false,
                (0, 3, Some(Prepare { ballot, .. })) => ballot.time == SECOND_BALLOT,
                (
                    0,
                    1,
                    Some(Prepare { ballot, .. } | Propose { ballot, .. } | Commit { ballot, .. }),
                ) => ballot.time != SECOND_BALLOT,
                (_, to, _) => to != 3,
            },
        ))
        .limit(firing_if(
            Timers::Turns,
            "a turn times out only while another ballot waits, and only once except at n2",
            |me, _, volatile| is_waited_for(volatile) && (me == 2 || volatile.slow.is_empty()),
        ))
        .limit(firing_if(
            Timers::Retries,
            "only n0 retries, and only when it is preempted",
            |me, _, volatile| me == 0 && is_preempted(volatile),
        ))
        .client_at(N0, [compare_and_set("a", None, "A")])
        .client_at(N2, [serial_read("a")])
        .client_at(N1, [serial_read("a")])
}

pub(super) fn after_two_proposals(model: Model) -> Model {
    model
        .begins_after(
            "only n1 accepts the change of n0, which is preempted and proposes it again",
            PROPOSED_TWICE,
        )
        .sometimes("the first proposal is chosen", |snapshot| {
            let mut disks = snapshot.durable_states();
            disks.any(|(_, disk)| disk.database.table.cell("a").stamp() == Some(stamp(10)))
        })
}

/// The prefix after which `collected_change` begins. Node 1 has accepted the compare-and-set of
/// node 0, but node 0 never learns of that. Node 1 then begins to read the value, and ends the turn
/// of node 0.
const CHOSEN_UNHEARD: &[PrefixStep<Message, Timer>] = &[
    client_calls(0, N0),
    deliver(N0, N1, database!(Prepare { .. })),
    deliver(N1, N0, database!(Promised { .. })),
    deliver(N0, N1, database!(Propose { .. })),
    client_calls(1, N1),
    fire(N1, pattern!(Timer::Database(database::Timer::Turn(_)))),
];

/// The steps from [`CHOSEN_UNHEARD`] until the nodes 1 and 2 have finished the compare-and-set for
/// the read, and have chosen the delete.
const DELETE_CHOSEN: &[PrefixStep<Message, Timer>] = &[
    deliver(N1, N2, database!(Prepare { .. })),
    deliver(N2, N1, database!(Promised { .. })),
    deliver(N1, N2, database!(Propose { .. })),
    deliver(N2, N1, database!(Accepted { .. })),
    deliver(N1, N2, database!(Commit { .. })),
    deliver(N2, N1, database!(Committed { .. })),
    client_calls(1, N1),
    deliver(
        N1,
        N2,
        database!(Prepare { operation, .. } if operation.number == 1),
    ),
    deliver(
        N2,
        N1,
        database!(Promised { operation, .. } if operation.number == 1),
    ),
    deliver(
        N1,
        N2,
        database!(Propose { operation, .. } if operation.number == 1),
    ),
    deliver(
        N2,
        N1,
        database!(Accepted { operation, .. } if operation.number == 1),
    ),
];

pub(super) fn collected_change() -> DeployedBounds {
    use database::Message::{Accepted, Commit, Prepare, Propose};
    nodes(3)
        .set(agreed)
        .set(in_database(retries(2)))
        .limit(scaled("a call fails after two retries"))
        .limit(delivering(
            "n0 does not reach n2, and hears neither that its change was accepted nor any ballot \
             of n1 but the commit of the delete",
            |route| match (route.from, route.to, route.of_database()) {
                (0, 2, _) | (1, 0, Some(Prepare { .. } | Propose { .. })) => false,
                (1, 0, Some(Commit { version, .. })) => version.value.is_none(),
                (1, 0, Some(Accepted { ballot, .. })) => *ballot != stamp(10),
                _ => true,
            },
        ))
        .limit(firing_if(
            Timers::Collections,
            "only n1 collects, once, after its delete",
            |me, durable, volatile| {
                me == 1
                    && volatile.pending.is_empty()
                    && durable.table.cell("x").is_tombstone()
                    && durable.fences.is_empty()
            },
        ))
        .limit(firing_if(
            Timers::Turns,
            "only one turn times out, at n1",
            |me, _, volatile| me == 1 && volatile.slow.is_empty() && is_waited_for(volatile),
        ))
        .limit(firing_if(
            Timers::Retries,
            "only n0 retries, once it is preempted and has heard of the delete",
            |me, durable, volatile| {
                let has_heard =
                    durable.table.cell("x").is_tombstone() || !durable.fences.is_empty();
                me == 0 && is_preempted(volatile) && has_heard
            },
        ))
        .client_at(N0, [compare_and_set("x", None, "A")])
        .client_at(N1, [serial_read("x"), delete("x")])
}

fn after_the_change(model: Model) -> Model {
    let beginning = "n1 accepts the change of n0, and begins to read its value";
    some_disk(model, "a tombstone is gone", has_collected).begins_after(beginning, CHOSEN_UNHEARD)
}

/// A longer prefix for [`collected_change`], after which a seeded bug is found sooner.
pub(super) fn after_the_delete(model: Model) -> Model {
    model.begins_after(
        "n1 finishes the change of n0, and a delete of its value is chosen",
        &[CHOSEN_UNHEARD, DELETE_CHOSEN].concat(),
    )
}

/// The prefix after which `superseded` begins. Node 0 alone has accepted its change, and has told
/// its client that the request timed out.
const GIVEN_UP: &[PrefixStep<Message, Timer>] = &[
    client_calls(0, N0),
    deliver(N0, N1, database!(Prepare { .. })),
    deliver(N1, N0, database!(Promised { .. })),
    fire(N0, pattern!(Timer::Database(database::Timer::Retry(0)))),
    fire(N0, pattern!(Timer::Database(database::Timer::Retry(0)))),
];

/// An orphan: the ballot that finishes it competes with a read that supersedes it, and with the
/// collection that removes the promises of that read. A second read must agree with the first.
pub(super) fn superseded() -> DeployedBounds {
    use database::Message::{Commit, Fence, Fenced, Prepare, Propose};
    nodes(3)
        .set(agreed)
        .set(in_database(retries(1)))
        .limit(scaled("a call fails after one retry"))
        .limit(delivering(
            "the first read reaches only n2, the second nobody, and only the later ballots of n0 \
             reach another node, which is n1",
            |route| match (route.from, route.to, route.of_database()) {
                (0, 1, Some(Propose { ballot, .. })) => *ballot != stamp(10),
                (1, 2, Some(Prepare { operation, .. })) => operation.number == 0,
                (_, _, Some(Fence { .. } | Fenced { .. })) => true,
                (0, 2, _) | (1, 0, Some(Prepare { .. } | Propose { .. } | Commit { .. })) => false,
                _ => true,
            },
        ))
        .limit(firing_if(
            Timers::Collections,
            "only n2 collects, at most twice, and only once it has accepted a proposal",
            |me, durable, _| {
                let mut promises = durable.promises.values();
                let mut fences = durable.fences.values();
                me == 2
                    && promises.any(|promise| promise.accepted.is_some())
                    && fences.all(|fence| fence.upto.time.counter < 2)
            },
        ))
        .limit(firing_if(Timers::Retries, "only n0 retries", |me, _, _| {
            me == 0
        }))
        .limit(firing_if(
            Timers::Orphans,
            "only n0 tries to finish its orphan, once",
            |me, _, volatile| me == 0 && volatile.next == 1,
        ))
        .client_at(N0, [compare_and_set("x", None, "A")])
        .client_at(N1, [serial_read("x"), serial_read("x")])
}

pub(super) fn after_giving_up(model: Model) -> Model {
    let model = some_disk(model, "a promise is freed", |durable| {
        has_collected(durable) && durable.database.promises.is_empty()
    });
    some_disk(model, "the orphan is committed", |durable| {
        durable.database.table.has_value("x")
    })
    .begins_after("n0 alone accepts its change, and gives up", GIVEN_UP)
}

pub(super) fn add(suite: &mut Suite) {
    let mut table = suite.table(model).about(ABOUT);
    table
        .holds("deployed-proposed-twice", proposed_twice())
        .about("a change is proposed twice, and a read may finish either proposal")
        .with(after_two_proposals)
        .by_subsumption();
    table
        .holds("deployed-collected-change", collected_change())
        .about("a change is chosen, deleted and collected before it is retried")
        .with(after_the_change)
        .with(|model| model.never(kind!(fire Timer::Database, database::Timer::Turn)))
        .by_subsumption();
    table
        .holds("deployed-superseded", superseded())
        .about("an orphan is finished while another node reads and a third collects")
        .with(after_giving_up)
        .by_subsumption()
        .deep();
}
