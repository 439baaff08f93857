//! The requests and the properties that two-phase commit shares with Paxos Commit.

use quorate_checker::model::Draw;
use quorate_checker::property::FairSuffix;
use quorate_protocols::commit::two_phase_commit::client::Request;
use quorate_protocols::commit::two_phase_commit::{Branches, Call, Event, Outcome, Writes};

use super::history::{AC1, AC2, AC4, History, ONE_ORDER};
use crate::common::prelude::*;
use crate::common::properties;

pub(crate) const AC5: Property = Property {
    name: "AC5 non-blocking",
    meaning: "Every participant that stays up decides, whichever nodes stay down.",
};
pub(crate) const ONE_LOCK: Property = Property {
    name: "one lock per key",
    meaning: "No two transactions that are in doubt at a node write the same key there.",
};
pub(crate) const FINISHED: Property = Property {
    name: "transactions finish",
    meaning: "Once faults end, every participant decides, and no key stays locked.",
};
pub(crate) const UNDER_PARTITIONS: Property = Property {
    name: "decides while a partition lasts",
    meaning: "While a partition lasts, the nodes connected to a majority decide, and commit a new \
        transaction.",
};
pub(crate) const CALLS_RETURN: Property =
    properties::CALLS_RETURN.means("Once faults end, every call at a live node returns.");

/// The values of `voting_max` that a random run draws from. No model has more than two clients,
/// and each waits for its answer, so only 1 makes a coordinator refuse.
pub(crate) const TINY_VOTING_MAX: &[usize] = &[1, 1, 2];

/// A transaction that writes `value` under the key *x* at each of the first `participants` nodes,
/// so that any two transactions conflict everywhere.
pub(crate) fn write(value: &str, participants: usize) -> Request {
    let branches = writes_of(value, NodeSet::first(participants));
    Request::Begin { branches }
}

fn writes_of(value: &str, participants: NodeSet) -> Map<NodeId, Writes> {
    let writes = Writes::from_iter([("x".to_owned(), value.to_owned())]);
    let branches = participants.iter().map(|node| (node, writes.clone()));
    branches.collect()
}

/// The nodes at which the scripted transactions write.
pub(crate) fn participants<M: Machine, L>(bounds: &Bounds<M, Request, L>) -> NodeSet {
    let mut all = NodeSet::EMPTY;
    for request in bounds.requests() {
        if let Request::Begin { branches } = request {
            all.extend(branches.keys().copied());
        }
    }
    all
}

/// A request of a random run. Most are transactions, which have some of the `participants`, and
/// write one or two of up to three keys at each. The others are vetoes and reads.
pub(crate) fn any_call(draw: &mut Draw, participants: NodeSet) -> Call {
    let keys = &["x", "y", "z"][..=draw.shape.any_index(3)];
    if draw.rng.one_in(4) {
        // The liveness check needs a transaction on *x* to commit, so *x* is never vetoed.
        return local_call(draw, &["y", "z"]);
    }
    let mut chosen = draw.rng.any_subset(participants);
    chosen.insert(NodeId(draw.rng.below(participants.len() as u64)));
    transaction(draw, chosen, keys)
}

/// The requests of a playground, which all meet on *x*: a transaction of each set of
/// `participants`, a read, and a veto with its lifting.
pub(crate) fn calls_on_one_key(call_id: CallId, participants: NodeSet) -> Vec<Call> {
    let mut sets = vec![NodeSet::EMPTY];
    for node in participants {
        for mut set in sets.clone() {
            set.insert(node);
            sets.push(set);
        }
    }
    let begin = |set: NodeSet| Call::Begin {
        call_id,
        branches: writes_of(&call_id.to_string(), set),
    };
    let mut calls: Vec<Call> = sets.into_iter().skip(1).map(begin).collect();
    let key = || "x".to_owned();
    calls.extend([
        Call::Get {
            call_id,
            key: key(),
        },
        Call::Veto {
            call_id,
            key: key(),
        },
        Call::Allow {
            call_id,
            key: key(),
        },
    ]);
    calls
}

/// A transaction that writes its id under one of the `keys` at each of the `participants`. `draw`
/// supplies the random choices.
pub(super) fn transaction(draw: &mut Draw, participants: NodeSet, keys: &[&str]) -> Call {
    let call_id = draw.id;
    let branch = |node| {
        let count = draw.rng.any_of(&[1, 1, 2]);
        let write = |_| (draw.rng.any_of(keys).to_owned(), call_id.to_string());
        (node, (0..count).map(write).collect::<Writes>())
    };
    let branches = participants.iter().map(branch).collect();
    Call::Begin { call_id, branches }
}

/// A random request of a node's application, on one of these keys. Most vetoes are soon lifted.
pub(super) fn local_call(draw: &mut Draw, keys: &[&str]) -> Call {
    let call_id = draw.id;
    let key = draw.rng.any_of(keys).to_owned();
    match draw.rng.below(5) {
        0 => Call::Veto { call_id, key },
        1 | 2 => Call::Get { call_id, key },
        _ => Call::Allow { call_id, key },
    }
}

/// Extends a liveness check: once its goal is reached, a new transaction of these participants must
/// commit. The transaction writes the same key as the scripts, so their locks must have been
/// released.
pub(crate) fn then_commits<M: Machine<Call = Call, Event = Event>>(
    suffix: FairSuffix<M, History>,
    coordinator: NodeSet,
    participants: NodeSet,
) -> FairSuffix<M, History> {
    let begin = Call::Begin {
        call_id: CallId::MAX,
        branches: writes_of("new", participants),
    };
    suffix.without_history().then_serves(
        coordinator,
        begin,
        |event| matches!(event, Event::Done { outcome, .. } if *outcome == Outcome::Commit),
    )
}

/// Adds the properties of every protocol of atomic commit.
pub(crate) fn with_properties<M: Machine<Call = Call, Event = Event>>(
    model: ClusterModel<M, History>,
    transactions: usize,
) -> ClusterModel<M, History> {
    let model = model
        .always(observed(AC1), |seen| seen.ghost.require_agreement())
        .always(observed(AC2), |seen| seen.ghost.require_unanimity())
        .always(observed(AC4), |seen| !seen.ghost.violations.of(AC4))
        // The local invariant of both protocols requires the same of the locks on each disk.
        .always(observed(ONE_LOCK), |seen| {
            seen.ghost.require_exclusive_votes()
        })
        .sometimes(observed("everybody commits"), |seen| {
            seen.ghost.has_commit()
        })
        .sometimes(observed("everybody votes yes, and yet it aborts"), |seen| {
            seen.ghost.has_needless_abort()
        });
    if transactions < 2 {
        return model;
    }
    model
        .always(observed(ONE_ORDER), |seen| seen.ghost.require_one_order())
        .sometimes(observed("two transactions that meet take effect"), |seen| {
            seen.ghost.has_conflicting_commits()
        })
}

/// Requires a crash of the coordinator at the worst time. `branches` finds a participant's
/// transactions on its disk.
pub(crate) fn with_crashed_coordinator<M: Machine<Call = Call, Event = Event>>(
    model: ClusterModel<M, History>,
    branches: fn(&M::Durable) -> &Branches,
) -> ClusterModel<M, History> {
    model.sometimes(
        "the coordinator crashes while a participant is in doubt",
        move |snapshot| {
            snapshot
                .running()
                .flat_map(|(_, state)| branches(&state.durable).in_doubt())
                .any(|transaction| is_down(snapshot, transaction.coordinator))
        },
    )
}

/// Requires that a partition keeps the decision from a participant. `branches` finds a
/// participant's transactions on its disk.
pub(crate) fn with_cut_off_participant<M: Machine<Call = Call, Event = Event>>(
    model: ClusterModel<M, History>,
    branches: fn(&M::Durable) -> &Branches,
) -> ClusterModel<M, History> {
    sometimes_partitioned(
        model,
        "a participant in doubt is cut off from the coordinator",
        move |snapshot, partition| {
            snapshot.running().any(|(id, state)| {
                branches(&state.durable)
                    .in_doubt()
                    .any(|transaction| partition.blocks(transaction.coordinator, id))
            })
        },
    )
}
