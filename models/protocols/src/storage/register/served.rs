//! The register as `quorate serve` runs it: majorities, and atomic reads.

use quorate_protocols::storage::register::{Call, Reads, Register, Timer};

use super::obsolete::{obsolete_at_receiver, obsolete_at_sender};
use super::script::Op::{Get, Put};
use super::script::Script;
use super::{Bug, Cluster, FAIR_RUNS, Model, world};
use crate::common::prelude::*;
use crate::common::probes::{self, PROMPT};

const UNDER_CUTS: Promise = Promise {
    name: "serves while a cut lasts",
    meaning: "While a cut lasts, each node that reaches a majority completes its operations and \
        serves a new put.",
    // This holds under every cut of one node or one link.
};
const FREED: Promise = Promise {
    name: "pending operations are freed",
    meaning: "Once faults have ended, no operation stays pending, even if a minority stays down.",
};

/// A world with all properties but [`FAIR_RUNS`] and those of [`with_lasting_cuts`].
fn served(replicas: usize, clients: &[Script], make: Make<'_, Register>) -> Model {
    let all = NodeSet::first(replicas);
    let cluster = Cluster {
        replicas,
        coordinators: 0,
        read: all.majority(),
        write: all.majority(),
        reads: Reads::Atomic,
    };
    world("", cluster, clients, make).recovers_with(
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
    served(replicas, clients, &Variant::correct)
        .drop_obsolete(obsolete_at_sender, obsolete_at_receiver)
}

/// True if none of these nodes has a pending operation.
fn are_idle(state: &Snapshot<'_, Variant<Register>, super::History>, nodes: NodeSet) -> bool {
    let mut running = state.running();
    running.all(|(id, node)| !nodes.contains(id) || node.volatile.pending.is_empty())
}

/// Adds [`UNDER_CUTS`] and [`FREED`].
fn with_lasting_cuts(world: Model) -> Model {
    let all = NodeSet::first(world.len());
    let bound = Duration::from_secs(1);
    world
        .tolerates_cuts(
            UNDER_CUTS,
            bound,
            Cut::partial(all),
            move |state, cut| are_idle(state, cut.with_majority(all)),
            |suffix, cut| {
                let able = cut.with_majority(all);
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
                            node.up().is_some_and(|it| it.volatile.pending.is_empty())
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

pub(super) fn worlds() -> Vec<Check> {
    vec![
        Check::holds(|| {
            correct(3, &[&[Put("A")], &[Get]])
                .eventually(of_clients(FAIR_RUNS), nobody_waits)
                .named("served-crash")
                .describe("as served: 3 replicas, n0 may crash; one client puts, another gets")
                .crashes(0..1, 1)
                .never(kind!(fire Timer::Retry))
        }),
        Check::holds(|| {
            with_lasting_cuts(correct(3, &[&[Put("A")], &[Get]]))
                .named("served-lasting-cuts")
                .describe("as served: 3 replicas; a put and a get at n0 or n1; then any cut lasts")
                .contacts(NodeSet::first(2))
                .never(kind!(fire Timer::Retry))
        }),
        Check::holds(|| {
            correct(1, &[&[Get, Put("A"), Get], &[Put("B"), Get]])
                .named("served-alone")
                .describe("as served: 1 replica, 1 crash; two clients put and get")
                .crashes(0..1, 1)
                // Every call returns in the step that receives it.
                .except("operations overlap")
                .except("a get sees a put that has not returned")
        }),
    ]
}

pub(super) fn bugs() -> Vec<Check> {
    vec![
        Check::violates(PROMPT, || {
            let bug = probes::Bug::SentOnlyByTimers;
            bug.label(served(2, &[&[Put("A")]], &with(bug)))
        }),
        Check::violates(UNDER_CUTS, || {
            let bug = Bug::AsksOneQuorum;
            with_lasting_cuts(served(3, &[&[Put("A")]], &with(bug)))
                .only(&[UNDER_CUTS.name])
                .named(&name_of(bug))
                .describe("a coordinator asks only the next replica, with which it has a quorum")
        }),
        Check::violates(FREED, || {
            let bug = Bug::AnsweredOperationKept;
            with_lasting_cuts(served(3, &[&[Put("A")]], &with(bug)))
                .only(&[FREED.name])
                .named(&name_of(bug))
                .describe("an operation stays pending after its call has returned")
        }),
    ]
}
