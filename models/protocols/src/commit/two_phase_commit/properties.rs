//! The properties of two-phase commit, and the model that has them.

use quorate_checker::property::FairSuffix;
use quorate_protocols::commit::two_phase_commit::client::Request;
use quorate_protocols::commit::two_phase_commit::{Call, Commit, Timer};

use super::atomic_commit::{
    AC5, CALLS_RETURN, FINISHED, TINY_VOTING_MAX, UNDER_PARTITIONS, any_call, calls_on_one_key,
    local_call, participants, then_commits, transaction, with_properties,
};
use super::history::{AC3, History, Orphans, READS, VETO};
use super::refinement;
use crate::common::prelude::*;

pub(super) const TERMINATION: Property = Property {
    name: "termination",
    meaning: "On every fair run every participant decides, and no key stays locked.",
};

/// The maximum number of timers that may fire between the last fault and the goal of a liveness
/// property. It covers the inquiries of each node in doubt, the retries of each decision, and the
/// timeout of a vote, during which retries continue.
const TIMER_FIRINGS_MAX: u32 = 24;

pub(super) type Model = ClusterModel<Variant<Commit>, History>;
type Member = NodeState<Variant<Commit>>;

/// The model of a row, with all properties that every model has.
pub(super) fn model(bounds: &Bounds<Commit, Request>) -> Model {
    let (all, participants) = (bounds.all(), participants(bounds));
    // The node that a client calls coordinates. That is one which takes no part, if there is any.
    let others = all.difference(participants);
    let model = bounds
        .model_of_machine(History::default(), |me| Commit::new(me, all))
        .state_view(crate::commit::state_view::of_two_phase_commit)
        .contacts(if others.is_empty() { all } else { others })
        .random_calls(move |draw| any_call(draw, participants))
        .playground_calls(move |id| calls_on_one_key(id, participants))
        .random_settings(|rng, node| node.voting_max = rng.any_of(TINY_VOTING_MAX))
        .refines(refinement());
    with_properties(model, bounds.requests().count())
        .always(observed(AC3), |seen| {
            seen.ghost.require_causes_of_aborts(Orphans::MayAbort)
        })
        .recovers(FINISHED, TIMER_FIRINGS_MAX, all_transactions_finished)
        .recovers(of_clients(CALLS_RETURN), TIMER_FIRINGS_MAX, nobody_waits)
        .sometimes(
            observed("a participant that was asked by another votes no"),
            |seen| seen.ghost.has_no_vote(),
        )
}

/// The goal of the property *transactions finish*: no node counts votes, is in doubt or has a
/// commit record.
fn all_transactions_finished(snapshot: &Snapshot<'_, Variant<Commit>, History>) -> bool {
    snapshot.nodes().all(|node| {
        has_decided_all(node)
            && node
                .durable()
                .is_some_and(|durable| durable.commits.is_empty())
    })
}

/// Goal of *AC5*: no running node counts votes or is in doubt.
pub(super) fn survivors_have_decided(snapshot: &Snapshot<'_, Variant<Commit>, History>) -> bool {
    snapshot
        .nodes()
        .all(|node| node.up().is_none() || has_decided_all(node))
}

fn has_decided_all(node: &Member) -> bool {
    node.up().is_some_and(|state| {
        state.volatile.voting.is_empty() && state.durable.branches.in_doubt().next().is_none()
    })
}

/// Requires liveness on every weakly fair run.
pub(super) fn on_fair_runs(model: Model) -> Model {
    model.eventually(TERMINATION, all_transactions_finished)
}

/// Adds [`UNDER_PARTITIONS`] to a model of two participants and a coordinator. No participant can
/// learn the outcome from a coordinator that cannot receive, cannot send or is isolated, so these
/// three partitions are left out.
pub(super) fn with_permanent_partitions(model: Model) -> Model {
    let all = NodeSet::first(3);
    let coordinator = NodeId(2);
    let mut partitions = Partition::partial(all);
    partitions.retain(|partition| partition.with_majority(all).contains(coordinator));
    // A participant that is cut off from the coordinator needs another one that it can ask.
    let both = NodeSet::first(2);
    let model = model.random_calls(move |draw| transaction(draw, both, &["x", "y"]));
    model.tolerates_partitions(
        UNDER_PARTITIONS,
        Duration::from_secs(3),
        partitions,
        move |state, partition| {
            let mut able = partition.with_majority(all).iter();
            able.all(|id| state.node(id).is_some_and(has_decided_all))
        },
        |suffix, partition| {
            let reached = all.iter().filter(|id| partition.connects(coordinator, *id));
            then_commits(suffix, coordinator.into(), reached.collect())
        },
    )
}

/// Adds an application at n0 that puts a veto on *x*, lifts it, and reads the key.
pub(super) fn with_application(model: Model) -> Model {
    let key = || "x".to_owned();
    let calls = [
        Call::Veto {
            call_id: 10,
            key: key(),
        },
        Call::Allow {
            call_id: 11,
            key: key(),
        },
        Call::Get {
            call_id: 12,
            key: key(),
        },
    ];
    model
        .client_at(NodeId(0), calls)
        .random_calls(|draw| {
            let keys = &["x", "y", "z"][..=draw.shape.any_index(3)];
            match draw.client {
                0 => transaction(draw, NodeSet::first(2), keys),
                _ => local_call(draw, keys),
            }
        })
        .always(observed(VETO), |seen| !seen.ghost.violations.of(VETO))
        .always(observed(READS), |seen| !seen.ghost.violations.of(READS))
}

/// A node that crashes never restarts. *AC5* is checked in its weakest form, so that a violation is
/// as convincing as possible: all faults end, the messages in flight are lost, and a participant
/// that has not voted is free to abort.
pub(super) fn crash_stop(model: Model) -> Model {
    model
        .crash_stop()
        .except(FINISHED)
        .never(kind!(fire Timer::Retry))
        .recovers_with(
            AC5,
            TIMER_FIRINGS_MAX,
            survivors_have_decided,
            FairSuffix::without_messages,
        )
}
