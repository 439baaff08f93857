//! The further guarantees of the register with the settings of `quorate serve`.

use quorate_protocols::storage::quorum_register::client::Request;
use quorate_protocols::storage::quorum_register::{Message, Register};

use super::properties::{self, Model, OVERLAP, PUT_IS_SEEN_EARLY, crashing_in_a_put, put_call};
use super::{get, obsolete, on_fair_runs, put, reduced};
use crate::common::bugs::sent_only_by_timers;
use crate::common::prelude::*;
use crate::common::probes::PROMPT;
use crate::common::properties::SERVES_WHILE_PARTITION;

const FREED: Property = Property {
    name: "pending operations are freed",
    meaning: "Once faults have ended, no operation stays pending, even if a minority stays down.",
};

fn model(bounds: &Bounds<Register, Request>) -> Model {
    properties::model(bounds).recovers_with(
        PROMPT,
        0,
        |state| nobody_waits(state.clients),
        |suffix| {
            let idle = suffix.when(|state| nobody_waits(state.clients));
            idle.without_history().without_messages()
        },
    )
}

/// Adds the properties for failures that never end.
fn with_lasting_faults(model: Model) -> Model {
    let (all, second) = (NodeSet::first(model.len()), Duration::from_secs(1));
    let is_idle = |node: &State<Variant<Register>>| node.volatile.pending.is_empty();
    model
        .tolerates_partitions(
            SERVES_WHILE_PARTITION.means(
                "While a partition lasts, each node that reaches a majority completes its \
                 operations and serves a new put.",
            ),
            second,
            Partition::partial(all),
            move |state, partition| {
                let able = partition.with_majority(all);
                state
                    .running()
                    .all(|(id, node)| !able.contains(id) || is_idle(node))
            },
            |suffix, partition| {
                let able = partition.with_majority(all);
                // The put is never refused, so an idle node has completed it.
                suffix
                    .without_history()
                    .then_reaches(able, put_call(1000, "new"), move |nodes| {
                        let mut nodes = all.iter().zip(nodes);
                        nodes.all(|(id, node)| !able.contains(id) || node.up().is_some_and(is_idle))
                    })
            },
        )
        .recovers_with(
            FREED,
            second,
            move |state| state.running().all(|(_, node)| is_idle(node)),
            |suffix| {
                suffix
                    .without_history()
                    .despite_if_any(all.len() - all.majority(), all)
            },
        )
}

pub(super) fn add(suite: &mut Suite) {
    let mut table = suite.table(model).about("deployed settings");
    let writer = |count| nodes(count).client([put("A")]);
    table
        .holds(
            "deployed-crash",
            writer(3).client([get()]).crashes_of(0..1, 1),
        )
        .with(|model| crashing_in_a_put(on_fair_runs(reduced(model))));
    table
        .holds("deployed-permanent-partitions", writer(3).client([get()]))
        .about("calls at n0 or n1; then any partition lasts")
        .with(|model| with_lasting_faults(reduced(model)).contacts(NodeSet::first(2)));
    let alone = nodes(1).crashes(1).client([get(), put("A"), get()]);
    table
        .holds("deployed-alone", alone.client([put("B"), get()]))
        // Every call returns in the step that receives it.
        .with(|model| {
            obsolete::dropped(model)
                .except(OVERLAP)
                .except(PUT_IS_SEEN_EARLY)
        });

    table
        .seed(sent_only_by_timers())
        .changes("on_call")
        .breaks(PROMPT, writer(2))
        .long();
    table
        .bug(
            "asks-one-quorum",
            "a coordinator asks only the next replica, with which it has a quorum",
        )
        .changes("send_requests")
        .after_step(|node| {
            let next = NodeId((node.machine.me.0 + 1) % 3);
            node.outputs.retain(|output| {
                let Output::Send { to, message } = output else {
                    return true;
                };
                *to == next || !matches!(message, Message::Query { .. } | Message::Store { .. })
            });
        })
        .breaks(SERVES_WHILE_PARTITION, writer(3))
        .with(|model| with_lasting_faults(model).only(&[SERVES_WHILE_PARTITION.name]))
        .long();
    table
        .bug(
            "answered-operation-kept",
            "an operation stays pending after its call has returned",
        )
        .changes("end_store")
        .after_step(|node| {
            let pending = &mut node.state.volatile.pending;
            pending.merge_left(&node.before.volatile.pending);
        })
        .breaks(FREED, writer(3))
        .with(|model| with_lasting_faults(model).only(&[FREED.name]))
        .long();
}
