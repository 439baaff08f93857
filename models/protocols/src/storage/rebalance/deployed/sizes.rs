//! Scenarios whose data is too large for one message or one step, and the smallest cluster. Most of
//! their work is done in the fair suffix: the fair, fault-free run that checks liveness.

use quorate_protocols::storage::database::{self, KEY_BYTES_MAX, Level, VALUE_BYTES_MAX};
use quorate_protocols::storage::rebalance::{Message, Rebalance, Stream};
use quorate_protocols::values::kv::{Operation, Presence};

use super::calls::{
    Op, compare_and_set, delete, increment, join, leave, read, retried, serial_read, write,
};
use super::deployment::{
    Timers, agreed, deleted, delivering, firing, firing_if, one_spare, scaled, storing, unsettled,
    without, written,
};
use super::properties::{PROMPT, have_converged, is_idle};
use super::{
    ABOUT, DeployedBounds, Model, State, has_collected, machine_of, model, scripts_ended, some_disk,
};
use crate::common::prelude::*;
use crate::storage::database::properties::CONVERGE;

/// Adds [`PROMPT`]: from an idle cluster in which no client request has failed, the remaining
/// requests succeed before any timer fires.
pub(super) fn prompt(model: Model) -> Model {
    let is_healthy = |snapshot: &State<'_>| {
        let mut changes = snapshot.ghost.answers.values();
        !snapshot.ghost.calls.has_failure
            && changes.all(|answer| answer.is_chosen)
            && is_idle(&snapshot.nodes().collect::<Vec<_>>())
    };
    let has_ended = scripts_ended(&model);
    model.recovers_with(
        PROMPT,
        0,
        move |snapshot| has_ended(snapshot) && is_healthy(snapshot),
        |suffix| suffix.when(is_healthy).without_messages(),
    )
}

pub(super) fn commands() -> DeployedBounds {
    let long_key = "k".repeat(KEY_BYTES_MAX);
    let long_value = "v".repeat(VALUE_BYTES_MAX);
    let exchange = |new: String, presence| {
        let key = long_key.clone();
        Operation::Exchange { key, new, presence }
    };
    let [first, retry] = retried(exchange(long_value.to_uppercase(), Presence::Present));
    let calls = [
        compare_and_set("x", Some("A"), "B"),
        compare_and_set("x", None, "A"),
        compare_and_set("x", None, "C"),
        Op::Bare(Operation::Put {
            key: "n".into(),
            value: "1".into(),
        }),
        increment("n"),
        delete("n"),
        serial_read("x"),
        Op::Bare(exchange(long_value, Presence::Absent)),
        first,
        retry,
        serial_read(&long_key),
    ];
    nodes(2)
        .set(agreed)
        .limit(delivering(
            "the fourth call does not end",
            |route| match route.of_database() {
                Some(database::Message::Prepare { operation, .. }) => operation.number < 3,
                _ => true,
            },
        ))
        .client_at(0..1, calls)
}

fn writes() -> DeployedBounds {
    let long_key = "k".repeat(KEY_BYTES_MAX);
    let calls = [
        write(&long_key, Some(&"v".repeat(VALUE_BYTES_MAX)), Level::All),
        read(&long_key, Level::Quorum),
        write("", Some("E"), Level::Two),
    ];
    nodes(2).client_at(0..1, calls)
}

/// A single member, which collects tombstones and crashes.
fn alone(calls: [Op; 5]) -> DeployedBounds {
    nodes(1)
        .crashes(1)
        .limit(firing(Timers::Collections))
        .client_at(0..1, calls)
}

fn writes_alone() -> DeployedBounds {
    alone([
        write("x", Some("A"), Level::All),
        write("x", None, Level::One),
        write("y", None, Level::Quorum),
        write("x", Some("B"), Level::Quorum),
        read("y", Level::Quorum),
    ])
}

fn agrees_alone() -> DeployedBounds {
    alone([
        compare_and_set("x", None, "A"),
        delete("x"),
        delete("y"),
        compare_and_set("x", None, "B"),
        serial_read("y"),
    ])
    .set(agreed)
}

pub(super) fn many_keys() -> DeployedBounds {
    let longest = written(&"k".repeat(KEY_BYTES_MAX), "v", 0..1);
    let small = (0..19).map(|number| written(&format!("k{number}"), "v", 0..1));
    let large = (0..3).map(|number| written(&format!("l{number}"), &"v".repeat(400), 1..2));
    nodes(2)
        .limit(storing(
            "n0 has 20 keys, and n1 has 3 others with large values",
            small.chain(large).chain([longest]),
        ))
        .limit(delivering(
            "a comparison does not descend",
            |route| match route.of_database() {
                Some(database::Message::Compare { place, .. }) => place.depth == 0,
                _ => true,
            },
        ))
        .limit(firing_if(
            Timers::Comparisons,
            "only n1 begins a comparison, and only before it has got a key",
            |me, durable, _| me == 1 && durable.table.cells.len() == 3,
        ))
}

pub(super) fn converging(model: Model) -> Model {
    let machine = machine_of(&model);
    some_disk(model, "a replica has all keys", |durable| {
        durable.database.table.cells.len() == 23
    })
    .recovers_with(
        CONVERGE,
        // The limit allows just one comparison of trees, by node 0.
        Duration::from_millis(1_500),
        move |snapshot| have_converged(&machine, &snapshot.nodes().collect::<Vec<_>>()),
        quorate_checker::property::FairSuffix::without_messages,
    )
}

fn backlog() -> DeployedBounds {
    let both = NodeSet::first(2);
    nodes(2)
        .limit(scaled("a collection takes one key"))
        .limit(storing(
            "both members have two tombstones",
            [deleted("x", both), deleted("y", both)],
        ))
        .limit(firing_if(
            Timers::Collections,
            "a member repeats a request once, and begins nothing after its second collection",
            |_, durable, volatile| {
                let mut fences = durable.fences.values();
                let mut collections = volatile.collections.values();
                fences.all(|fence| fence.upto.time.counter < 2)
                    && collections.all(|collection| collection.resends < 2)
            },
        ))
        .set(|machine: &mut Rebalance| machine.database.limits.collected_keys_max = 1)
}

pub(super) fn streams() -> DeployedBounds {
    // The spare takes over these keys from node 0, so no majority of the new replicas has them
    // unless they are streamed.
    let holders = NodeSet::from_iter([NodeId(0), NodeId(2)]);
    let large = ["a", "b", "c"].map(|key| written(key, &"v".repeat(500), holders));
    let small = ["h", "j", "l", "s"].map(|key| written(key, "v", holders));
    nodes(4)
        .limit(one_spare)
        .set(|machine: &mut Rebalance| machine.database.limits.chunk_keys_max = 3)
        .set(|machine: &mut Rebalance| machine.database.limits.handover_keys_max = 2)
        .limit(scaled("a chunk has three keys, a hand-over two"))
        .limit(storing(
            "n0 and n2 have seven keys that n1 has missed",
            large.into_iter().chain(small),
        ))
        .limit(without(2))
        .limit(unsettled())
        .client_at(1..2, [join(3), leave(0)])
}

fn streams_of_four() -> DeployedBounds {
    // Nodes 2 and 3 are replicas of each of these keys, and so is one of the other members.
    let keys = ["a", "b", "d", "e", "h", "j", "n", "s"];
    nodes(5)
        .limit(one_spare)
        .limit(storing(
            "n2 and n3 have eight keys that the third replica has missed",
            keys.map(|key| written(key, "v", 2..4)),
        ))
        .limit(without(3))
        .limit(delivering("n2 does not learn of the join", |route| {
            route.to != 2 || !matches!(route.message, Message::Learn { .. })
        }))
        .client_at(0..1, [join(4)])
}

pub(super) fn add(suite: &mut Suite) {
    let mut table = suite.table(model).about(ABOUT);
    let collecting = |model| some_disk(prompt(model), "a tombstone is gone", has_collected);
    table
        .holds("deployed-commands", commands())
        .about("each kind of command, with the largest key and the largest value")
        .with(prompt);
    table
        .holds("deployed-writes", writes())
        .about("the largest key and the largest value")
        .with(prompt);
    table
        .holds("deployed-alone", writes_alone())
        .with(collecting);
    table
        .holds("deployed-agreed-alone", agrees_alone())
        .with(collecting);
    table
        .holds("deployed-many-keys", many_keys())
        .about("the members have 23 different keys, which take several messages in each direction")
        .with(converging)
        .by_subsumption();
    table
        .holds("deployed-backlog", backlog())
        .about("both members collect two tombstones")
        .with(|model| {
            some_disk(model, "both tombstones are gone", |durable| {
                durable.database.table.cells.is_empty()
            })
        })
        .by_subsumption()
        .long();
    table
        .holds("deployed-streams", streams())
        .about("the spare streams in chunks from two members")
        .with(|model| prompt(model).never(kind!(deliver Message::Ready)))
        .with(|model| {
            model.sometimes("the spare has its keys", |state| {
                let mut running = state.running();
                running.any(|(_, node)| node.volatile.stream == Stream::Done)
            })
        });
    table
        .holds("deployed-streams-of-four", streams_of_four())
        .about("the spare streams from two members, while the other two have the keys")
        .with(prompt)
        .with(|model| {
            model.sometimes("two sources are a quorum of some ranges only", |state| {
                state.running().any(|(_, node)| {
                    let stream = &node.volatile.stream;
                    matches!(stream, Stream::Pulling { complete, .. } if complete.len() == 2)
                })
            })
        });
}
