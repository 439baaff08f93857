//! Scenarios whose data is too large for one message or one step, and the smallest cluster. Most of
//! their work is done in the fair suffix: the fair, fault-free run that checks liveness.

use quorate_protocols::storage::database::{self, KEY_BYTES_MAX, Level, VALUE_BYTES_MAX};
use quorate_protocols::storage::rebalance::{Call, Message, Proposal, Rebalance, Stream};
use quorate_protocols::values::kv::{Operation, Presence};

use super::calls::{
    change, command, compare_and_set, delete, increment, read, retried, serial_read, write,
};
use super::deployment::{Deployment, Timers, deleted, nodes, written};
use super::properties::{PROMPT, have_converged, is_idle};
use super::{Model, State, client, has_collected, model, scripts_ended, some_disk};
use crate::common::prelude::*;
use crate::storage::rebalance::CONVERGE;

/// Adds [`PROMPT`]: from an idle cluster in which no client request has failed, the remaining
/// requests succeed before any timer fires.
fn prompt(model: Model) -> Model {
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

pub(super) fn commands(name: &str, make: Make<'_, Rebalance>) -> Model {
    let deployment = Deployment::agreed(2, 0).delivering("the fourth call does not end", |route| {
        match route.of_database() {
            Some(database::Message::Prepare { operation, .. }) => operation.number < 3,
            _ => true,
        }
    });
    let long_key = "k".repeat(KEY_BYTES_MAX);
    let long_value = "v".repeat(VALUE_BYTES_MAX);
    let exchange = |new: String, presence| {
        let key = long_key.clone();
        command(Operation::Exchange { key, new, presence })
    };
    let [first, retry] = retried(&exchange(long_value.to_uppercase(), Presence::Present));
    let calls = [
        compare_and_set("x", Some("A"), "B"),
        compare_and_set("x", None, "A"),
        compare_and_set("x", None, "C"),
        command(Operation::Put {
            key: "n".into(),
            value: "1".into(),
        }),
        increment("n"),
        delete("n"),
        serial_read("x"),
        exchange(long_value.clone(), Presence::Absent),
        first,
        retry,
        serial_read(&long_key),
    ];
    prompt(model(name, &deployment, vec![client(&[0], calls)], make))
        .describe("two members; each kind of command, with the largest key and the largest value")
}

fn writes() -> Model {
    let long_key = "k".repeat(KEY_BYTES_MAX);
    let calls = [
        write(&long_key, Some(&"v".repeat(VALUE_BYTES_MAX)), Level::All),
        read(&long_key, Level::Quorum),
        write("", Some("E"), Level::Two),
    ];
    let clients = vec![client(&[0], calls)];
    let deployment = Deployment::new(2, 0);
    prompt(model(
        "deployed-writes",
        &deployment,
        clients,
        &Variant::correct,
    ))
    .describe("two members; plain calls, with the largest key and the largest value")
}

/// A model of a single member, which collects tombstones and crashes.
fn alone(name: &str, deployment: Deployment, calls: [Call; 5]) -> Model {
    let deployment = deployment.firing(Timers::Collections);
    let clients = vec![client(&[0], calls)];
    let model = model(name, &deployment, clients, &Variant::correct);
    some_disk(prompt(model), "a tombstone is gone", has_collected).crashes(deployment.nodes(), 1)
}

fn writes_alone() -> Model {
    let calls = [
        write("x", Some("A"), Level::All),
        write("x", None, Level::One),
        write("y", None, Level::Quorum),
        write("x", Some("B"), Level::Quorum),
        read("y", Level::Quorum),
    ];
    alone("deployed-alone", Deployment::new(1, 0), calls)
        .describe("one member writes, deletes and collects, and crashes")
}

fn agrees_alone() -> Model {
    let calls = [
        compare_and_set("x", None, "A"),
        delete("x"),
        delete("y"),
        compare_and_set("x", None, "B"),
        serial_read("y"),
    ];
    alone("deployed-agreed-alone", Deployment::agreed(1, 0), calls)
        .describe("one member runs transactions, deletes and collects, and crashes")
}

pub(super) fn many_keys(name: &str, make: Make<'_, Rebalance>) -> Model {
    let longest = written(&"k".repeat(KEY_BYTES_MAX), "v", nodes(&[0]));
    let small = (0..19).map(|number| written(&format!("k{number}"), "v", nodes(&[0])));
    let large = (0..3).map(|number| written(&format!("l{number}"), &"v".repeat(400), nodes(&[1])));
    let deployment = Deployment::new(2, 0)
        .storing(
            "n0 has 20 keys, and n1 has 3 others with large values",
            small.chain(large).chain([longest]),
        )
        .delivering("a comparison does not descend", |route| {
            match route.of_database() {
                Some(database::Message::Compare { place, .. }) => place.depth == 0,
                _ => true,
            }
        })
        .firing_if(
            Timers::Comparisons,
            "only n1 begins a comparison, and only before it has got a key",
            |me, durable, _| me == 1 && durable.table.cells.len() == 3,
        );
    let machine = deployment.machine(NodeId(0));
    let model = model(name, &deployment, Vec::new(), make);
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
    .describe("two members have 23 different keys, which take several messages in each direction")
}

fn backlog() -> Model {
    let both = NodeSet::first(2);
    let deployment = Deployment::new(2, 0)
        .scaling("a collection takes one key", |database| {
            database.limits.collected_keys_max = 1;
        })
        .storing(
            "both members have two tombstones",
            [deleted("x", both), deleted("y", both)],
        )
        .firing_if(
            Timers::Collections,
            "a member repeats a request once, and begins nothing after its second collection",
            |_, durable, volatile| {
                let mut fences = durable.fences.values();
                let mut collections = volatile.collections.values();
                fences.all(|fence| fence.upto.time.counter < 2)
                    && collections.all(|collection| collection.resends < 2)
            },
        );
    let model = model(
        "deployed-backlog",
        &deployment,
        Vec::new(),
        &Variant::correct,
    );
    some_disk(model, "both tombstones are gone", |durable| {
        durable.database.table.cells.is_empty()
    })
    .describe("two members both collect two tombstones, one at a time")
}

pub(super) fn streams(name: &str, make: Make<'_, Rebalance>) -> Model {
    // The spare takes over these keys from node 0, so no majority of the new replicas has them
    // unless they are streamed.
    let large = ["a", "b", "c"].map(|key| written(key, &"v".repeat(500), nodes(&[0, 2])));
    let small = ["h", "j", "l", "s"].map(|key| written(key, "v", nodes(&[0, 2])));
    let deployment = Deployment::new(3, 1)
        .scaling("a chunk has three keys, a hand-over two", |database| {
            database.limits.chunk_keys_max = 3;
            database.limits.handover_keys_max = 2;
        })
        .storing(
            "n0 and n2 have seven keys that n1 has missed",
            large.into_iter().chain(small),
        )
        .without(2)
        .delivering("the new ring is not settled", |route| {
            !matches!(route.message, Message::Ready { .. })
        });
    let join = deployment.machine(NodeId(0)).join(NodeId(3));
    let leave = Proposal::Leave { node: NodeId(0) };
    let clients = vec![client(&[1], [change(join), change(leave)])];
    prompt(model(name, &deployment, clients, make))
        .sometimes("the spare has its keys", |state| {
            let mut running = state.running();
            running.any(|(_, node)| node.volatile.stream == Stream::Done)
        })
        .describe("a spare streams in chunks from two of three members; then a member leaves")
}

fn streams_of_four() -> Model {
    // Nodes 2 and 3 are replicas of each of these keys, and so is one of the other members.
    let keys = ["a", "b", "d", "e", "h", "j", "n", "s"];
    let deployment = Deployment::new(4, 1)
        .storing(
            "n2 and n3 have eight keys that the third replica has missed",
            keys.map(|key| written(key, "v", nodes(&[2, 3]))),
        )
        .without(3)
        .delivering("n2 does not learn of the join", |route| {
            route.to != 2 || !matches!(route.message, Message::Learn { .. })
        });
    let join = deployment.machine(NodeId(0)).join(NodeId(4));
    let clients = vec![client(&[0], [change(join)])];
    let name = "deployed-streams-of-four";
    prompt(model(name, &deployment, clients, &Variant::correct))
        .sometimes("two sources are a quorum of some ranges only", |state| {
            state.running().any(|(_, node)| {
                let stream = &node.volatile.stream;
                matches!(stream, Stream::Pulling { complete, .. } if complete.len() == 2)
            })
        })
        .describe("a spare streams from two of four members, while the other two have the keys")
}

pub(super) fn models() -> Vec<Check> {
    vec![
        Check::holds(|| commands("deployed-commands", &Variant::correct)),
        Check::holds(writes),
        Check::holds(writes_alone),
        Check::holds(agrees_alone),
        Check::holds_by_subsumption(|| many_keys("deployed-many-keys", &Variant::correct)),
        Check::holds_by_subsumption(backlog),
        Check::holds(|| {
            streams("deployed-streams", &Variant::correct).never(kind!(deliver Message::Ready))
        }),
        Check::holds(streams_of_four),
    ]
}
