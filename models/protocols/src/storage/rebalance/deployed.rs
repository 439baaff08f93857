//! Models of the machine that `quorate serve` runs: [`Rebalance::in_racks`].
//!
//! With hints, anti-entropy and the collection of tombstones all on, a cluster has too many states
//! to search if every timer may fire at any time. So [`feature_combinations`] builds smaller
//! models, such that each pair of features occurs together in one of them. The mechanisms that a
//! model does not name run in the *fair suffix*: one fair, fault-free run that the checker makes
//! from every reachable state. In the fair suffix the clients continue their scripts, each answer
//! is checked, and the cluster must become quiescent with the right data.
//!
//! The other modules have what those models cannot reach: a third ballot (`contention`), large data
//! (`sizes`), and permanent faults (`partitions` and `members_down`).
//!
//! A *spare* is a node that may join the ring later. A *hint* is a write that its coordinator keeps
//! for the replicas that missed it. A *fence* is a stamp up to which a replica rejects writes, so
//! that tombstones can be collected.

use quorate_checker::refinement::REFINES;
use quorate_protocols::storage::rebalance::{Call, Durable, Event, Rebalance};

use super::abstraction::refinement_after_first_boot;
use super::history::History;
use super::log::logged;
use super::{
    CONVERGE, IN_ORDER, VISIBLE, is_quiescent, new_call, ring_change, stage_on, state_view,
};
use crate::common::prelude::*;
use crate::storage::database::KEY;
use crate::storage::database::is_served;
use crate::storage::database::properties::{SERVED, SERVES_UNDER_PARTITIONS};

mod bugs;
mod calls;
mod contention;
mod deployment;
mod feature_combinations;
mod history;
mod members_down;
mod partitions;
mod properties;
mod regressions;
mod sizes;

use bugs::Bug;
use calls::numbered;
use deployment::{Deployment, Timers, nodes};
pub(super) use feature_combinations::soundness_check;
use history::OneMap;
use properties::{AS_ONE_MAP, KEPT, PROMPT, RESTS};
use regressions::Described;
pub use regressions::Regression;

type Model = super::Model<OneMap>;
type State<'a> = super::State<'a, OneMap>;

/// The time limit of a fair suffix: enough for three collections of tombstones, and for the repair
/// that precedes them.
const FAIR_SUFFIX_MAX: Duration = Duration::from_secs(20);

/// A client, which may call any of the nodes in `contacts`.
struct Client {
    contacts: NodeSet,
    calls: Vec<Call>,
}

fn client(contacts: &[u64], calls: impl IntoIterator<Item = Call>) -> Client {
    Client {
        contacts: nodes(contacts),
        calls: calls.into_iter().collect(),
    }
}

/// Returns a predicate that is true once all clients have finished their scripts.
fn scripts_ended(model: &Model) -> impl Fn(&State<'_>) -> bool + use<> {
    let lengths: Vec<usize> = model.clients().map(|(_, calls)| calls.len()).collect();
    move |snapshot| {
        let mut clients = snapshot.clients.iter().zip(&lengths);
        nobody_waits(snapshot.clients) && clients.all(|(at, length)| at.next as usize == *length)
    }
}

/// A model with the server's settings, and with the properties that all such models have.
fn model(
    name: &str,
    deployment: &Deployment,
    clients: Vec<Client>,
    make: Make<'_, Rebalance>,
) -> Model {
    let map = OneMap::after(&deployment.stored);
    let history = History::new(deployment.nodes().len(), true, map);
    let called = clients.iter().flat_map(|client| &client.calls);
    let stored = deployment.stored.iter().map(|stored| stored.key.clone());
    let draw = state_view::of_keys(called.flat_map(state_view::keys_of).chain(stored).collect());
    let mut model = ClusterModel::new(name, deployment.machines(make), history).state_view(draw);
    if let Some(machines) = deployment.patient_machines(make) {
        model = model.fair_suffix_machines(machines);
    }
    let mut call_ids = 1..;
    for Client { contacts, calls } in clients {
        let calls = calls.into_iter().zip(&mut call_ids);
        model = model.client_at(contacts, calls.map(|(call, id)| numbered(id, call)));
    }
    model = match deployment.spares {
        0 => model.refines(refinement_after_first_boot(deployment.conflicts)),
        _ => logged(model.refines(ring_change::refinement(vec![KEY.into()])))
            .always(observed(IN_ORDER), |seen| {
                !seen.ghost.violations.of(IN_ORDER)
            }),
    };
    let timers = deployment.timers.clone();
    let keeping = deployment.machine(NodeId(0));
    let reading = keeping.clone();
    let model = model
        .fires_only_in_fair_suffix(&deployment.late_timers(), move |timer| {
            Timers::of(timer).is_none_or(|kind| !timers.contains(&kind))
        })
        .always(observed(AS_ONE_MAP), |seen| {
            !seen.ghost.calls.has_wrong_answer
        })
        .always(KEPT, move |state| {
            let nodes: Vec<_> = state.nodes().collect();
            properties::is_kept(&keeping, &nodes, &state.ghost.calls)
        })
        .always(VISIBLE, move |state| {
            let nodes: Vec<_> = state.nodes().collect();
            properties::is_visible(&reading, &nodes, &state.ghost.calls)
        });
    recovering(model, deployment)
}

/// Adds the two liveness properties that all deployed models have.
fn recovering(model: Model, deployment: &Deployment) -> Model {
    let all = deployment.nodes();
    let machine = deployment.machine(NodeId(0));
    let has_ended = scripts_ended(&model);
    // In the fair suffix a client request has all the time that it needs. So it may fail only if it
    // has used its retries before, or if a collection or another ballot has overtaken it.
    let causes = [Timers::Retries, Timers::Turns, Timers::Collections];
    let may_fail = causes.iter().any(|cause| deployment.timers.contains(cause));
    model
        .recovers_with(
            RESTS,
            FAIR_SUFFIX_MAX,
            move |snapshot| {
                has_ended(snapshot)
                    && !snapshot.ghost.calls.has_wrong_answer
                    && (may_fail || !snapshot.ghost.calls.has_failure)
                    && properties::is_at_rest(&machine, &snapshot.nodes().collect::<Vec<_>>())
            },
            quorate_checker::property::FairSuffix::without_messages,
        )
        .recovers_with(SERVED, FAIR_SUFFIX_MAX, is_quiescent, |suffix| {
            suffix
                .without_history()
                .without_calls()
                .without_messages()
                .despite_if_any((deployment.factor - 1) / 2, all)
                .then_serves(
                    all,
                    Call::Database(new_call(deployment.conflicts)),
                    |event| matches!(event, Event::Database(event) if is_served(event)),
                )
        })
}

/// Adds a `sometimes` property: the disk of some node satisfies `is_so`.
fn some_disk(model: Model, name: &'static str, is_so: fn(&Durable) -> bool) -> Model {
    model.sometimes(name, move |state| {
        state.durable_states().any(|(_, durable)| is_so(durable))
    })
}

/// True if a collection has removed something from this disk.
fn has_collected(durable: &Durable) -> bool {
    let mut fences = durable.database.fences.values();
    fences.any(|fence| fence.swept.is_some())
}

pub(super) fn models() -> Vec<Check> {
    let models = [
        feature_combinations::models(),
        contention::models(),
        sizes::models(),
        partitions::models(),
        members_down::models(),
    ];
    models.into_iter().flatten().collect()
}

/// A check that `bug` violates `property`. The model checks no other property, since most of
/// these bugs violate several.
#[track_caller]
fn seeded(
    bug: impl Described,
    property: Property,
    model: impl Fn(&str, Make<'_, Rebalance>) -> Model + Send + Sync + 'static,
) -> Check {
    Check::violates(property, move || {
        let model = model(&name_of(bug), &with(bug));
        let refines = model.refined_specification().map(|_| REFINES.name);
        let kept: Vec<&str> = refines.into_iter().chain([property.name]).collect();
        model.only(&kept).describe(bug.description())
    })
}

pub(super) fn bugs() -> Vec<Check> {
    use contention::{collected_change, proposed_twice, superseded};
    use members_down::{HINTS_FREED, LACKING};
    let mut bugs = feature_combinations::bugs();
    bugs.extend([
        seeded(Regression::OwnProposalForgotten, AS_ONE_MAP, proposed_twice),
        seeded(Bug::PromisesKept, RESTS, superseded),
        seeded(Bug::OpenProposalCollected, RESTS, superseded),
        seeded(Bug::CollectedChangeRepeated, KEPT, |name, make| {
            contention::after_the_delete(collected_change(name, make))
        }),
        seeded(Bug::SentOnRetry, PROMPT, sizes::commands),
        seeded(Bug::NoDescent, CONVERGE, sizes::many_keys),
        seeded(Bug::FirstChunkOnly, VISIBLE, sizes::streams),
        seeded(Bug::LateAnswerIgnored, HINTS_FREED, members_down::leave),
        seeded(Bug::SilenceIgnored, LACKING, members_down::join),
        seeded(
            Bug::WritesWaitForAll,
            SERVES_UNDER_PARTITIONS,
            partitions::writes,
        ),
        seeded(
            Bug::FirstReplicaCollects,
            partitions::CLEANS_UP,
            partitions::transactions,
        ),
        seeded(
            Bug::FirstMemberAnswersPolls,
            partitions::CHANGE_ENDS,
            partitions::join,
        ),
    ]);
    bugs
}
