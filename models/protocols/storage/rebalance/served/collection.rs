//! Worlds in which a collection of tombstones may begin and end at any point of a call: one world
//! for each kind of call.
//!
//! A *collection* makes all replicas store some tombstones, and then removes those tombstones. A
//! replica's *fence* is the stamp of the latest collection in which it has taken part. Among four
//! members, the replicas of the key `a` are the nodes 1 to 3.

use quorate_storage::database::{self, Database, Level, Limits, Seen, Task, Token};
use quorate_storage::rebalance::{Rebalance, Timer};
use quorate_values::kv::Operation;

use super::calls::{command, compare_and_set, delete, read, read_in_session, write};
use super::cleanup::is_of_write;
use super::deployment::{Deployment, EARLIER, Route, Stored, deleted, nodes, stored};
use super::ledger::Ledger;
use super::{COLLECT, Model, client, collecting, ledgered, some_disk};
use crate::prelude::*;

/// A deployment in which node 1 collects once.
fn collected_by_second(members: usize) -> Deployment {
    Deployment {
        fires: |timer| *timer == COLLECT,
        fires_at: |me, state, _| me == 1 && state.durable.database.fences.is_empty(),
        ..Deployment::new(members, 0)
    }
}

fn is_of_collection(route: Route<'_>) -> bool {
    use database::Message::{Fence, Fenced, Swept};
    matches!(
        route.of_database(),
        Some(Fence { .. } | Fenced { .. } | Swept { .. })
    )
}

/// Requires that some read begins again, which it does under a new number.
fn reading_again(world: Model<Ledger>, reader: NodeId) -> Model<Ledger> {
    world.sometimes("a read asks again", move |snapshot| {
        let state = snapshot.node(reader).and_then(NodeState::up);
        let second = state.and_then(|state| state.volatile.database.pending.get(&1));
        second.is_some_and(|pending| matches!(pending.task, Task::Read(_)))
    })
}

/// A world in which node 2 has missed a delete, and a node that is no replica increments the key.
pub(super) fn increment(name: &str, make: Make<'_, Rebalance>) -> Model<Ledger> {
    let deployment = Deployment {
        stored: vec![Stored {
            value: Some("100".into()),
            deleted: nodes(&[1, 3]),
            ..stored("a", 0, &[1, 2, 3])
        }],
        arrives: |route| is_of_collection(route) || !route.involves(3),
        ..collected_by_second(4)
    };
    let key = "a".into();
    let clients = vec![client(&[0], [command(Operation::Increment { key, by: 1 })])];
    collecting(ledgered(name, &deployment, clients, make))
        .with_ghost(|history| history.calls.may_time_out = true)
        .describe("four members; one increments a key whose delete a replica missed; one collects")
}

/// A world in which node 2 has missed the write of one key, and another key is collected.
pub(super) fn other_key(name: &str, make: Make<'_, Rebalance>) -> Model<Ledger> {
    let deployment = Deployment {
        stored: vec![stored("x", 1, &[0, 1]), deleted("y", &[0, 1, 2])],
        // The read asks only node 2, and the second write does not reach that node.
        arrives: |route| match route.of_database() {
            Some(database::Message::Read { .. }) => route.to == 2,
            Some(database::Message::Write { .. }) => (route.from, route.to) != (1, 2),
            _ => true,
        },
        ..collected_by_second(3)
    };
    let clients = vec![
        client(&[0], [read("x")]),
        client(&[1], [write("x", "B", Level::Quorum)]),
    ];
    reading_again(
        collecting(ledgered(name, &deployment, clients, make)),
        NodeId(0),
    )
    .describe("three members; a key that one missed is read and written; another is collected")
}

/// A world in which a key is deleted and collected while a node that is no replica reads it.
pub(super) fn read_of_deleted(name: &str, make: Make<'_, Rebalance>) -> Model<Ledger> {
    let deployment = Deployment {
        stored: vec![stored("a", 1, &[1, 2, 3])],
        // The delete reaches node 2, and the read asks the nodes 2 and 3.
        arrives: |route| match (route.from, route.to) {
            (0, 1) => false,
            (1, 3) => is_of_collection(route),
            _ => true,
        },
        ..collected_by_second(4)
    };
    let clients = vec![
        client(&[0], [read("a")]),
        client(&[1], [delete("a", Level::Quorum)]),
    ];
    reading_again(
        collecting(ledgered(name, &deployment, clients, make)),
        NodeId(0),
    )
    .describe("four members; one reads a key, while another deletes and collects it")
}

/// A world in which a session reads a key that it has written at ONE, and that only node 0 has.
pub(super) fn session(name: &str, make: Make<'_, Rebalance>) -> Model<Ledger> {
    let deployment = Deployment {
        stored: vec![stored("x", 1, &[0]), deleted("y", &[0, 1, 2])],
        ..collected_by_second(3)
    };
    let seen = Seen {
        stamp: Some(EARLIER),
        holders: nodes(&[0]),
        ..Seen::default()
    };
    let mut token = Token::default();
    token.seen.insert("x".into(), seen);
    let clients = vec![client(&[2], [read_in_session("x", token)])];
    collecting(ledgered(name, &deployment, clients, make))
        .describe("three members; a session reads a key that two missed; another key is collected")
}

/// A world in which a later tombstone of another key is collected during a compare-and-set.
pub(super) fn late_commit(name: &str, make: Make<'_, Rebalance>) -> Model<Ledger> {
    let deployment = Deployment {
        sizes: |database| Database {
            retries_max: Some(3),
            ..database
        },
        arrives: |route| {
            is_of_collection(route) || (!route.involves(2) && !is_of_write(route.of_database()))
        },
        ..collected_by_second(3)
    };
    let clients = vec![
        client(&[0], [compare_and_set("x", None, Some("A"))]),
        client(&[1], [delete("y", Level::One)]),
    ];
    collecting(ledgered(name, &deployment, clients, make))
        .with_ghost(|history| history.calls.may_time_out = true)
        .describe("three members; one runs a transaction while another collects a later tombstone")
}

/// A world with more tombstones than one collection takes, and two replicas that both collect.
fn backlog() -> Model<Ledger> {
    let deployment = Deployment {
        sizes: |database| Database {
            limits: Limits {
                collected_keys_max: 1,
                ..database.limits
            },
            ..database
        },
        stored: vec![deleted("x", &[0, 1]), deleted("y", &[0, 1])],
        fires: |timer| {
            *timer == COLLECT || matches!(timer, Timer::Database(database::Timer::Resume(_)))
        },
        fires_at: |_, state, timer| {
            let mut collections = state.volatile.database.collections.values();
            if *timer == COLLECT {
                state.durable.database.fences.is_empty()
            } else {
                // The request is in the network already, so one resend shows all there is to see.
                collections.all(|collection| collection.resends < 2)
            }
        },
        ..Deployment::new(2, 0)
    };
    let world = ledgered("served-backlog", &deployment, Vec::new(), &Variant::correct);
    some_disk(world, "both tombstones are gone", |durable| {
        durable.database.table.cells.is_empty()
    })
    .describe("two members both collect two tombstones, one at a time")
}

pub(super) fn worlds() -> Vec<Check> {
    vec![
        Check::holds(|| increment("served-collected-increment", &Variant::correct)),
        Check::holds_by_subsumption(|| other_key("served-collected-other-key", &Variant::correct)),
        Check::holds_by_subsumption(|| read_of_deleted("served-collected-read", &Variant::correct)),
        Check::holds(|| session("served-collected-session", &Variant::correct)),
        Check::holds_by_subsumption(|| late_commit("served-late-commit", &Variant::correct)),
        Check::holds(backlog),
    ]
}
