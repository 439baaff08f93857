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

use quorate_protocols::storage::rebalance::{Call, Durable, Event, Rebalance};

use super::abstraction::refinement_after_first_boot;
use super::history::History;
use super::log::logged;
use super::{IN_ORDER, is_quiescent, new_call, ring_change, state_view};
use crate::common::prelude::*;
use crate::storage::database::KEY;
use crate::storage::database::cluster::is_served;
use crate::storage::database::properties::{SERVED, VISIBLE};

mod bugs;
mod calls;
mod contention;
mod deployment;
mod feature_combinations;
mod history;
mod members_down;
mod partitions;
mod properties;
mod sizes;

use calls::Op;
use deployment::{Limits, Timers};
use history::{AS_ONE_MAP, OneMap};
use properties::{KEPT, RESTS};

type DeployedBounds = Bounds<Rebalance, Op, Limits>;
type Model = super::Model<OneMap>;
type State<'a> = super::State<'a, OneMap>;

/// The time limit of a fair suffix: enough for three collections of tombstones, and for the repair
/// that precedes them.
const FAIR_SUFFIX_MAX: Duration = Duration::from_secs(20);

/// The clause with which the description of each model begins.
const ABOUT: &str = "deployed settings";

pub(super) fn add(suite: &mut Suite) {
    feature_combinations::add(suite);
    contention::add(suite);
    sizes::add(suite);
    partitions::add(suite);
    members_down::add(suite);
    bugs::add(suite);
}

/// The settings of the first node.
fn machine_of(model: &Model) -> Rebalance {
    let first = model.machines().next().expect("there are nodes");
    first.machine().clone()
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
fn model(bounds: &DeployedBounds) -> Model {
    let limits = &bounds.limits;
    let machine = bounds.configured(deployment::machine(bounds, NodeId(0)));
    let history = History::new(bounds.nodes, true, OneMap::after(&limits.stored));
    let mut ids = 1..;
    let calls = |_, script: &[Op]| {
        let numbered = script.iter().zip(&mut ids);
        numbered.map(|(op, id)| op.call(&machine, id)).collect()
    };
    let mut model = bounds.model(history, |me| deployment::variant(bounds, me), calls);
    let called = model.clients().flat_map(|(_, calls)| calls);
    let stored = limits.stored.iter().map(|stored| stored.key.clone());
    let keys = called.flat_map(state_view::keys_of).chain(stored).collect();
    model = model.state_view(state_view::of_keys(keys));
    if let Some(machines) = deployment::patient_variants(bounds) {
        model = model.fair_suffix_machines(machines);
    }
    model = match limits.spares {
        0 => model.refines(refinement_after_first_boot(machine.database.conflicts)),
        _ => logged(model.refines(ring_change::refinement(vec![KEY.into()])))
            .always(observed(IN_ORDER), |seen| {
                !seen.ghost.violations.of(IN_ORDER)
            }),
    };
    let timers = limits.timers.clone();
    let (keeping, reading) = (machine.clone(), machine);
    let model = model
        .fires_only_in_fair_suffix(&limits.late_timers(), move |timer| {
            Timers::of(timer).is_none_or(|kind| !timers.contains(&kind))
        })
        .always(observed(AS_ONE_MAP), |seen| {
            !seen.ghost.calls.violations.of(AS_ONE_MAP)
        })
        .always(KEPT, move |state| {
            let nodes: Vec<_> = state.nodes().collect();
            properties::kept(&keeping, &nodes, &state.ghost.calls)
        })
        .always(VISIBLE, move |state| {
            let nodes: Vec<_> = state.nodes().collect();
            properties::visible(&reading, &nodes, &state.ghost.calls)
        });
    recovering(model, bounds)
}

/// Adds the two liveness properties that all deployed models have.
fn recovering(model: Model, bounds: &DeployedBounds) -> Model {
    let (all, limits) = (bounds.all(), &bounds.limits);
    let machine = machine_of(&model);
    let (factor, conflicts) = (machine.first.factor(), machine.database.conflicts);
    let has_ended = scripts_ended(&model);
    // In the fair suffix a client request has all the time that it needs. So it may fail only if it
    // has used its retries before, or if a collection or another ballot has overtaken it.
    let causes = [Timers::Retries, Timers::Turns, Timers::Collections];
    let may_fail = causes.iter().any(|cause| limits.timers.contains(cause));
    model
        .recovers_with(
            RESTS,
            FAIR_SUFFIX_MAX,
            move |snapshot| {
                has_ended(snapshot)
                    && !snapshot.ghost.calls.violations.of(AS_ONE_MAP)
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
                .despite_if_any((factor - 1) / 2, all)
                .then_serves(
                    all,
                    Call::Database(new_call(conflicts)),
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
