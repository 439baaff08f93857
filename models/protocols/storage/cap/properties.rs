//! Properties of the CAP store.

use quorate_values::clock::Stamp;

use super::{KEY, Model, ROUNDS, State, recovering};
use crate::prelude::*;

/// Each operation takes effect at one moment between call and return.
pub(super) const LINEARIZABLE: &str = "linearizable";
/// An acknowledged version, or a later one, is on the disks of a majority.
pub(super) const MINORITY: &str = "a minority never acknowledges";
/// No get returns the value of a put that was refused with [`Effect::None`].
///
/// [`Effect::None`]: quorate_storage::cap::Effect::None
pub(super) const REFUSED: &str = "failed calls have no effect";
/// Each epoch has at most one election.
pub(super) const EPOCH_ONCE: &str = "an epoch begins once";
/// A node connected to a live majority answers, though faults persist.
pub(super) const MAJORITY_SERVES: &str = "a majority serves";
/// Once faults have ended, every call is answered or refused, and a majority serves a new put.
pub(super) const CALLS_RETURN: &str = "calls return";
/// No call returns twice.
pub(super) const RETURN_ONCE: &str = "calls return at most once";
/// All copies with one tag have one value, on every disk and in every message.
pub(super) const ONE_VALUE: &str = "a tag names one value";
/// Every call is answered in the step that receives it.
pub(super) const ALONE: &str = "answers locally";
/// A version that a node acknowledged, or a later one, is on its disk.
pub(super) const STAYS: &str = "acknowledged writes stay";
/// A node never returns a value that is older than a version which it has already returned.
pub(super) const NOT_BACK: &str = "answers do not go back";
/// A write has a later tag than every version that its node had returned before.
pub(super) const EFFECTS_LATER: &str = "effects are later";
/// Once faults have ended, all copies become equal.
pub(super) const CONVERGENCE: &str = "convergence";
/// Every live node answers, though faults persist. CP does not guarantee it.
pub(super) const AVAILABLE: &str = "available";
/// The store is both linearizable and available. No setting guarantees this during a cut.
pub(super) const BOTH: &str = "linearizable and available";
/// A client reads what it wrote, or something later. AP does not guarantee it to clients that
/// change nodes.
pub(super) const RYW: &str = "read your writes";
/// A client never reads an earlier version than it read or wrote before. AP does not guarantee
/// this.
pub(super) const READS_NOT_BACK: &str = "reads of a client do not go back";

/// Adds the properties of CP, except [`MAJORITY_SERVES`].
pub(super) fn of_cp(world: Model) -> Model {
    recovering(world)
        .always(observed(LINEARIZABLE), |seen| seen.ghost.is_linearizable)
        .always(MINORITY, a_majority_has_the_latest)
        .always(observed(REFUSED), |seen| !seen.ghost.violates(REFUSED))
        .always(observed(EPOCH_ONCE), |seen| {
            !seen.ghost.violates(EPOCH_ONCE)
        })
        .always(observed(RETURN_ONCE), |seen| {
            !seen.ghost.violates(RETURN_ONCE)
        })
        .sometimes(observed("a get sees a put"), |seen| seen.ghost.saw_a_put())
        .sometimes(observed("two epochs begin"), |seen| {
            seen.ghost.epochs.len() > 1
        })
        .sometimes(observed("a put is refused permanently"), |seen| {
            !seen.ghost.refused.is_empty()
        })
        .sometimes(
            observed("a node refuses that could not reach enough"),
            |seen| !seen.ghost.unavailable.is_empty(),
        )
}

/// Adds the properties of AP.
pub(super) fn of_ap(world: Model) -> Model {
    let all = NodeSet::first(world.len());
    world
        .always(observed(ALONE), |seen| nobody_waits(seen.clients))
        .always(STAYS, acknowledged_writes_stay)
        .always(observed(NOT_BACK), |seen| !seen.ghost.violates(NOT_BACK))
        .always(observed(EFFECTS_LATER), |seen| {
            !seen.ghost.violates(EFFECTS_LATER)
        })
        .recovers_with(CONVERGENCE, ROUNDS, all_are_equal, |recovery| {
            recovery
                .without_history()
                .despite_if_any(all.len() - 2, all)
        })
        .sometimes("two writes have one time", |state| {
            let stamps: Vec<Stamp> = state
                .durable_states()
                .filter_map(|(_, durable)| durable.version(KEY).tag.stamp)
                .collect();
            let ties = |one: &Stamp| {
                let mut others = stamps.iter();
                others.any(|other| one.time == other.time && one.node != other.node)
            };
            stamps.iter().any(ties)
        })
        .sometimes("a write reaches another node", |state| {
            state.durable_states().any(|(id, durable)| {
                let stamp = durable.version(KEY).tag.stamp;
                stamp.is_some_and(|stamp| stamp.node != id)
            })
        })
}

/// True if all running nodes have the same versions.
pub(crate) fn all_are_equal(state: &State<'_>) -> bool {
    let mut versions = state.running().map(|(_, node)| &node.durable.versions);
    let first = versions.next();
    versions.all(|other| Some(other) == first)
}

fn a_majority_has_the_latest(state: &State<'_>) -> bool {
    let latest = state.ghost.latest();
    let holders = state
        .durable_states()
        .filter(|(_, durable)| latest <= durable.version(KEY).tag);
    latest.stamp.is_none() || NodeSet::first(state.nodes().len()).majority() <= holders.count()
}

fn acknowledged_writes_stay(state: &State<'_>) -> bool {
    state.ghost.returned.iter().all(|(node, tag)| {
        let durable = state.node(*node).and_then(|node| node.durable());
        // The ghost keeps one tag for each node, whatever the key.
        let mut versions = durable
            .into_iter()
            .flat_map(|durable| durable.versions.values());
        tag.stamp.is_none() || versions.any(|version| *tag <= version.tag)
    })
}
