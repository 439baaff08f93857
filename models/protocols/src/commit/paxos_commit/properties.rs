//! The properties of Paxos Commit: those of two-phase commit, and *AC5* (non-blocking).

use quorate_protocols::commit::paxos_commit::{Ballot, PaxosCommit, Phase};

use super::cluster::{self, CommitBounds, Member, Model, acceptors};
use crate::commit::two_phase_commit::atomic_commit::{
    AC5, CALLS_RETURN, FINISHED, UNDER_PARTITIONS, then_commits, with_crashed_coordinator,
    with_properties,
};
use crate::commit::two_phase_commit::history::{AC3, History, Orphans};
use crate::common::prelude::*;

pub(super) const VOTES_KEPT: Property = Property {
    name: "yes votes are kept",
    meaning: "A participant remembers each transaction for which it voted yes.",
};

/// The maximum number of timers that may fire between the last fault and the goal of a liveness
/// property. For each of two transactions, a coordinator resends its requests up to twenty times
/// before it begins a ballot. Each node in doubt also begins a ballot, and may be preempted.
const TIMER_FIRINGS_MAX: u32 = 80;

/// The model of a row, with the properties that hold whether or not crashed nodes restart.
fn model(bounds: &CommitBounds) -> Model {
    let transactions = bounds.requests().count();
    let model = with_properties(cluster::model(bounds), transactions)
        // A crash alone causes no abort, unlike in two-phase commit.
        .always(observed(AC3), |seen| {
            seen.ghost.require_causes_of_aborts(Orphans::Survive)
        })
        .sometimes(
            "a later ballot finds every participant prepared",
            |snapshot| led(snapshot).any(finds_all_prepared),
        )
        .sometimes("two nodes lead at once", |snapshot| {
            led(snapshot).count() > 1
        })
        .sometimes("a leader is overtaken", |snapshot| {
            led(snapshot).any(|(_, phase)| matches!(phase, Phase::Overtaken { .. }))
        });
    if transactions < 2 {
        return model;
    }
    model.sometimes(
        observed("a participant whose key is locked votes no"),
        |seen| seen.ghost.has_no_vote(),
    )
}

/// A model in which nodes that crash restart.
pub(super) fn restarting(bounds: &CommitBounds) -> Model {
    let quorums = acceptors(bounds);
    let acceptors = quorums.members();
    // The number of acceptors that may fail without blocking either phase.
    let spare = (0..acceptors.len())
        .map(|up| acceptors.iter().take(up).collect())
        .filter(|up| quorums.can_read(*up) && quorums.can_write(*up))
        .count();
    model(bounds)
        .always(VOTES_KEPT, every_vote_is_kept)
        .recovers_with(
            FINISHED,
            TIMER_FIRINGS_MAX,
            all_transactions_finished,
            |suffix| {
                suffix
                    .without_history()
                    .despite_if_any(spare, acceptors)
                    .despite_if_any(1, bounds.all().difference(acceptors))
            },
        )
        .recovers(of_clients(CALLS_RETURN), TIMER_FIRINGS_MAX, nobody_waits)
}

/// Adds [`UNDER_PARTITIONS`] to a model in which every node is an acceptor.
pub(super) fn with_permanent_partitions(model: Model) -> Model {
    let all = NodeSet::first(model.len());
    model.tolerates_partitions(
        UNDER_PARTITIONS,
        Duration::from_secs(5),
        Partition::partial(all),
        move |state, partition| {
            let mut able = partition.with_majority(all).iter();
            able.all(|id| state.node(id).is_some_and(has_decided_all))
        },
        |suffix, partition| {
            // The coordinator must reach every participant. The participants need not reach each
            // other.
            let coordinator = partition.well_connected(all).iter().take(1).collect();
            then_commits(suffix, coordinator, partition.with_majority(all))
        },
    )
}

/// Requires that the coordinator crashes at the worst time, and that another leader can commit in
/// its place.
pub(super) fn with_crash_effects(model: Model) -> Model {
    with_crashed_coordinator(model, |durable| &durable.branches).sometimes(
        "another leader proposes to commit the transaction of a crashed coordinator",
        |snapshot| {
            snapshot
                .running()
                .flat_map(|(_, state)| state.volatile.leading.iter())
                .any(|(transaction, leading)| {
                    is_down(snapshot, transaction.coordinator)
                        && leading.ballot != Ballot::Zero
                        && finds_all_prepared((leading.participants, &leading.phase))
                })
        },
    )
}

/// A model in which nodes that crash never restart. It checks *AC5* (non-blocking): the surviving
/// nodes decide every transaction that has begun, as long as at most `tolerated` acceptors have
/// crashed.
pub(super) fn stopping(bounds: &CommitBounds, tolerated: usize) -> Model {
    let (acceptors, coordinators) = (acceptors(bounds).members(), bounds.limits.coordinators);
    let crashed = move |snapshot: &Snapshot<'_, _, _>| {
        acceptors.iter().filter(|id| is_down(snapshot, *id)).count()
    };
    model(bounds)
        .crash_stop()
        .recovers_with(AC5, TIMER_FIRINGS_MAX, survivors_have_decided, |suffix| {
            suffix
                .without_history()
                .without_calls()
                .when(move |snapshot| crashed(snapshot) <= tolerated)
        })
        .sometimes("as many acceptors are dead as may be", move |snapshot| {
            crashed(snapshot) == tolerated
        })
        .sometimes(
            "the coordinator has crashed permanently, and a participant is in doubt",
            move |snapshot| {
                coordinators.iter().all(|id| is_down(snapshot, id))
                    && snapshot
                        .running()
                        .any(|(_, state)| state.durable.branches.in_doubt().next().is_some())
            },
        )
}

/// The participants and the phase of each ballot above 0 that a running node leads.
fn led<'a>(
    snapshot: &Snapshot<'a, Variant<PaxosCommit>, History>,
) -> impl Iterator<Item = (NodeSet, &'a Phase)> {
    let leading = snapshot
        .running()
        .flat_map(|(_, state)| state.volatile.leading.values());
    let higher = leading.filter(|leading| leading.ballot != Ballot::Zero);
    higher.map(|leading| (leading.participants, &leading.phase))
}

/// True if a leader proposes in phase two that each of these participants has prepared.
fn finds_all_prepared((participants, phase): (NodeSet, &Phase)) -> bool {
    matches!(phase, Phase::Two { values, .. } if values.prepared == participants)
}

fn every_vote_is_kept(
    snapshot: &Snapshot<'_, Variant<PaxosCommit>, History>,
) -> Result<(), Evidence> {
    snapshot
        .ghost
        .yes_votes()
        .try_for_each(|(transaction, node)| {
            let durable = snapshot.node(node).and_then(|node| node.durable());
            require!(
                durable.is_some_and(|durable| durable.branches.known.contains_key(&transaction)),
                "{node} has voted yes on {transaction:?}, but its disk has no record of it."
            )
        })
}

/// True if the node runs, is not in doubt, and waits for no outcome.
fn has_decided_all(node: &Member) -> bool {
    node.up().is_some_and(|state| {
        state.durable.branches.in_doubt().next().is_none()
            && state.volatile.pending.is_empty()
            && state.volatile.leading.is_empty()
    })
}

/// The goal of the property *transactions finish*: no client waits, and no running node is in doubt
/// or waits for an outcome.
fn all_transactions_finished(snapshot: &Snapshot<'_, Variant<PaxosCommit>, History>) -> bool {
    nobody_waits(snapshot.clients) && survivors_have_decided(snapshot)
}

/// Goal of *AC5*: no running node is in doubt or waits for an outcome.
fn survivors_have_decided(snapshot: &Snapshot<'_, Variant<PaxosCommit>, History>) -> bool {
    snapshot
        .nodes()
        .all(|node| node.up().is_none() || has_decided_all(node))
}
