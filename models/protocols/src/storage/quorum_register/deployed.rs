//! Models of the register with the settings of `quorate serve`: majorities, and atomic reads.

use quorate_protocols::storage::quorum_register::{Call, Reads, Register, Timer};

use super::obsolete::{obsolete_at_receiver, obsolete_at_sender};
use super::script::Op::{Get, Put};
use super::script::Script;
use super::{Bug, Cluster, FAIR_RUNS, Model, UNFINISHED_PUT, has_unfinished_put, model};
use crate::common::prelude::*;
use crate::common::probes::{self, PROMPT};

const UNDER_PARTITIONS: Property = Property {
    name: "serves while a partition lasts",
    meaning: "While a partition lasts, each node that reaches a majority completes its operations \
        and serves a new put.",
    // This holds under every partition that isolates one node or cuts one link.
};
const FREED: Property = Property {
    name: "pending operations are freed",
    meaning: "Once faults have ended, no operation stays pending, even if a minority stays down.",
};

/// A model with all properties but [`FAIR_RUNS`] and those of [`with_permanent_partitions`].
fn deployed(replicas: usize, clients: &[Script], make: Make<'_, Register>) -> Model {
    let all = NodeSet::first(replicas);
    let cluster = Cluster {
        replicas,
        coordinators: 0,
        read: all.majority(),
        write: all.majority(),
        reads: Reads::Atomic,
    };
    model("", cluster, clients, make).recovers_with(
        PROMPT,
        0,
        |state| nobody_waits(state.clients),
        |suffix| {
            suffix
                .when(|state| nobody_waits(state.clients))
                .without_history()
                .without_messages()
        },
    )
}

fn correct(replicas: usize, clients: &[Script]) -> Model {
    deployed(replicas, clients, &Variant::correct)
        .drop_obsolete(obsolete_at_sender, obsolete_at_receiver)
}

/// True if none of these nodes has a pending operation.
fn are_idle(state: &Snapshot<'_, Variant<Register>, super::History>, nodes: NodeSet) -> bool {
    let mut running = state.running();
    running.all(|(id, node)| !nodes.contains(id) || node.volatile.pending.is_empty())
}

/// Adds [`UNDER_PARTITIONS`] and [`FREED`].
fn with_permanent_partitions(model: Model) -> Model {
    let all = NodeSet::first(model.len());
    let bound = Duration::from_secs(1);
    model
        .tolerates_partitions(
            UNDER_PARTITIONS,
            bound,
            Partition::partial(all),
            move |state, partition| are_idle(state, partition.with_majority(all)),
            |suffix, partition| {
                let able = partition.with_majority(all);
                let put = Call::Put {
                    call_id: 1000,
                    key: "x".into(),
                    value: "new".into(),
                };
                // The put is made at each node in `able`. The put is never refused, so a node
                // without a pending operation has completed it.
                suffix
                    .without_history()
                    .then_reaches(able, put, move |nodes| {
                        let mut nodes = all.iter().zip(nodes).filter(|(id, _)| able.contains(*id));
                        nodes.all(|(_, node)| {
                            node.up()
                                .is_some_and(|state| state.volatile.pending.is_empty())
                        })
                    })
            },
        )
        .recovers_with(
            FREED,
            bound,
            move |state| are_idle(state, all),
            |suffix| {
                suffix
                    .without_history()
                    .despite_if_any(all.len() - all.majority(), all)
            },
        )
}

pub(super) fn models() -> Vec<Check> {
    vec![
        Check::holds(|| {
            correct(3, &[&[Put("A")], &[Get]])
                .eventually(of_clients(FAIR_RUNS), nobody_waits)
                .named("deployed-crash")
                .describe(
                    "deployed settings: 3 replicas, n0 may crash; one client puts, another gets",
                )
                .crashes(0..1, 1)
                .never(kind!(fire Timer::Retry))
                .sometimes(UNFINISHED_PUT, has_unfinished_put)
        }),
        Check::holds(|| {
            with_permanent_partitions(correct(3, &[&[Put("A")], &[Get]]))
                .named("deployed-permanent-partitions")
                .describe(
                    "deployed settings: 3 replicas; a put and a get at n0 or n1; then any \
                     partition lasts",
                )
                .contacts(NodeSet::first(2))
                .never(kind!(fire Timer::Retry))
        }),
        Check::holds(|| {
            correct(1, &[&[Get, Put("A"), Get], &[Put("B"), Get]])
                .named("deployed-alone")
                .describe("deployed settings: 1 replica, 1 crash; two clients put and get")
                .crashes(0..1, 1)
                // Every client request returns in the step that receives it.
                .except("operations overlap")
                .except("a get sees a put that has not returned")
        }),
    ]
}

pub(super) fn bugs() -> Vec<Check> {
    vec![
        Check::violates(PROMPT, || {
            let bug = probes::Bug::SentOnlyByTimers;
            bug.label(deployed(2, &[&[Put("A")]], &with(bug)))
        }),
        Check::violates(UNDER_PARTITIONS, || {
            let bug = Bug::AsksOneQuorum;
            with_permanent_partitions(deployed(3, &[&[Put("A")]], &with(bug)))
                .only(&[UNDER_PARTITIONS.name])
                .named(&name_of(bug))
                .describe("a coordinator asks only the next replica, with which it has a quorum")
        }),
        Check::violates(FREED, || {
            let bug = Bug::AnsweredOperationKept;
            with_permanent_partitions(deployed(3, &[&[Put("A")]], &with(bug)))
                .only(&[FREED.name])
                .named(&name_of(bug))
                .describe("an operation stays pending after its call has returned")
        }),
    ]
}
