//! The models of [`quorate_protocols::commit::two_phase_commit`], and the parts that
//! [`crate::commit::paxos_commit`] shares.
//!
//! AC1 to AC5 are the properties of atomic commit. A participant is *in doubt* from its yes vote
//! until it learns the outcome. A *veto* is a local application's way to make its participant vote
//! no on a key.

use quorate_checker::model::Draw;
use quorate_checker::property::FairSuffix;
use quorate_protocols::commit::two_phase_commit::{
    Branches, Call, Commit, Event, Outcome, Timer, Writes,
};

mod abstraction;
mod bugs;
mod history;
mod obsolete;
pub(crate) mod script;
pub mod specification;
pub(crate) mod transactions;

pub use abstraction::{OneTransaction, SPECIFICATION, refinement};
use bugs::Bug;
pub use history::History;
use obsolete::{obsolete_at_receiver, obsolete_at_sender};
use specification::{Stage, refines};

use crate::common::prelude::*;
use script::Op::Transact;
use script::Script;

pub(crate) const AC1: Property = Property {
    name: "AC1 agreement",
    meaning: "No two nodes decide differently.",
};
pub(crate) const AC2: Property = Property {
    name: "AC2 unanimity",
    meaning: "A commit is decided only if every participant voted yes.",
};
pub(crate) const AC3: Property = Property {
    name: "AC3 no abort without a cause",
    meaning: "An abort is decided only after a vote of no, a timeout or a crash.",
};
pub(crate) const AC4: Property = Property {
    name: "AC4 decisions are stable",
    meaning: "A node that has decided neither changes its decision nor votes again.",
};
pub(crate) const AC5: Property = Property {
    name: "AC5 non-blocking",
    meaning: "Every participant that stays up decides, whichever nodes stay down.",
};
pub(crate) const ONE_LOCK: Property = Property {
    name: "one lock per key",
    meaning: "No two transactions that are in doubt at a node write the same key there.",
};
pub(crate) const ONE_ORDER: Property = Property {
    name: "one order",
    meaning: "Two transactions that conflict at two nodes take effect in the same order at both.",
};
const VETO: Property = Property {
    name: "a veto makes a participant vote no",
    meaning: "No participant votes yes on a key while its application's veto holds.",
};
const READS: Property = Property {
    name: "a read sees what has committed",
    meaning: "A read at a participant finds a value exactly if some node has decided to commit \
        one.",
};
pub(crate) const FINISHED: Property = Property {
    name: "transactions finish",
    meaning: "Once faults end, every participant decides, and no key stays locked.",
};
const TERMINATION: Property = Property {
    name: "termination",
    meaning: "On every fair run every participant decides, and no key stays locked.",
};
pub(crate) const CALLS_RETURN: Property = Property {
    name: "calls return",
    meaning: "Once faults end, every call at a live node returns.",
};
pub(crate) const UNDER_PARTITIONS: Property = Property {
    name: "decides while a partition lasts",
    meaning: "While a partition lasts, the nodes connected to a majority decide, and commit a new \
        transaction.",
};

/// The maximum number of timers that may fire between the last fault and the goal of a liveness
/// property. It covers the inquiries of each node in doubt, the retries of each decision, and the
/// timeout of a vote, during which retries continue.
const TIMER_FIRINGS_MAX: u32 = 24;

/// The values of `voting_max` that a random run draws from. No model has more than two clients,
/// and each waits for its answer, so only 1 makes a coordinator refuse.
pub(crate) const TINY_VOTING_MAX: &[usize] = &[1, 1, 2];

type Model = ClusterModel<Variant<Commit>, History>;
type Member = NodeState<Variant<Commit>>;

/// The nodes of a model. The participants come first. The coordinator is one of them, or a separate
/// last node.
#[derive(Clone, Copy)]
struct Cluster {
    participants: usize,
    /// 1 if the coordinator is a separate node, and 0 if any participant may coordinate.
    separate_coordinators: usize,
}

/// Three participants and a separate coordinator.
const THREE: Cluster = Cluster {
    participants: 3,
    separate_coordinators: 1,
};
/// Three participants, any of which may coordinate.
const THREE_PEERS: Cluster = Cluster {
    separate_coordinators: 0,
    ..THREE
};
/// Two participants and a separate coordinator.
const TWO: Cluster = Cluster {
    participants: 2,
    ..THREE
};
/// Two participants, either of which may coordinate.
const TWO_PEERS: Cluster = Cluster {
    separate_coordinators: 0,
    ..TWO
};

impl Cluster {
    fn all(self) -> NodeSet {
        NodeSet::first(self.participants + self.separate_coordinators)
    }

    /// The nodes to which clients send transactions, and which therefore coordinate.
    fn contacts(self) -> NodeSet {
        let participants = NodeSet::first(self.participants);
        match self.separate_coordinators {
            0 => participants,
            _ => self.all().difference(participants),
        }
    }
}

/// Adds a client for each script. Each transaction writes its value under the
/// key *x* of every participant, so that any two transactions conflict everywhere. A transaction of
/// a random run has some of the participants, and writes one or two of up to three keys at each.
/// Such a run also has vetoes and reads.
pub(crate) fn with_clients<M: Machine<Call = Call, Event = Event>>(
    mut model: ClusterModel<M, History>,
    participants: usize,
    clients: &[Script],
) -> ClusterModel<M, History> {
    let mut call_ids = 0..;
    for ops in clients {
        let calls = ops
            .iter()
            .copied()
            .zip(&mut call_ids)
            .map(|(Transact(value), call_id)| {
                let writes = Writes::from_iter([("x".to_owned(), value.to_owned())]);
                let participants = NodeSet::first(participants).iter();
                Call::Begin {
                    call_id,
                    branches: participants.map(|node| (node, writes.clone())).collect(),
                }
            });
        model = model.client(calls.collect::<Vec<_>>());
    }
    model.random_calls(move |draw| {
        let keys = &["x", "y", "z"][..=draw.shape.any_index(3)];
        if draw.rng.one_in(4) {
            // The liveness check needs a transaction on *x* to commit, so *x* is never vetoed.
            return local_call(draw, &["y", "z"]);
        }
        let all = NodeSet::first(participants);
        let mut chosen = draw.rng.any_subset(all);
        chosen.insert(NodeId(draw.rng.below(participants as u64)));
        transaction(draw, chosen, keys)
    })
}

/// A transaction that writes its id under one of the `keys` at each of the `participants`. `draw`
/// supplies the random choices.
fn transaction(draw: &mut Draw, participants: NodeSet, keys: &[&str]) -> Call {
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
fn local_call(draw: &mut Draw, keys: &[&str]) -> Call {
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
    let writes = Writes::from_iter([("x".to_owned(), "new".to_owned())]);
    let branches = participants.iter().map(|node| (node, writes.clone()));
    let begin = Call::Begin {
        call_id: CallId::MAX,
        branches: branches.collect(),
    };
    suffix.without_history().then_serves(
        coordinator,
        begin,
        |event| matches!(event, Event::Done { outcome, .. } if *outcome == Outcome::Commit),
    )
}

/// Adds the properties of every protocol of atomic commit. `branches` finds the votes and locks on
/// a node's disk.
pub(crate) fn with_properties<M: Machine<Call = Call, Event = Event>>(
    model: ClusterModel<M, History>,
    clients: &[Script],
    branches: fn(&M::Durable) -> &Branches,
) -> ClusterModel<M, History> {
    let model = model
        // `observed`, `of_nodes` and `of_clients` declare which part of the state a property reads.
        // `ghost` is the history variable.
        .always(observed(AC1), |seen| seen.ghost.agrees())
        .always(observed(AC2), |seen| seen.ghost.is_unanimous())
        .always(observed(AC4), |seen| seen.ghost.is_stable())
        .always(of_nodes(ONE_LOCK), move |nodes| {
            let mut disks = nodes.iter().filter_map(|node| node.durable());
            disks.all(|durable| branches(durable).locks_are_exclusive())
        })
        .sometimes(observed("everybody commits"), |seen| {
            seen.ghost.has_commit()
        })
        .sometimes(observed("everybody votes yes, and yet it aborts"), |seen| {
            seen.ghost.has_needless_abort()
        });
    if clients.concat().len() < 2 {
        return model;
    }
    model
        .always(observed(ONE_ORDER), |seen| seen.ghost.has_one_order())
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

/// Adds one partition of any shape, and requires that it keeps the decision from a participant.
/// `branches` finds a participant's transactions on its disk.
pub(crate) fn with_partition<M: Machine<Call = Call, Event = Event>>(
    model: ClusterModel<M, History>,
    branches: fn(&M::Durable) -> &Branches,
) -> ClusterModel<M, History> {
    let partitions = Partition::all(model.len() as u64);
    sometimes_partitioned(
        model.partitions(partitions, 1),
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

/// A model with all properties.
/// `make` wraps each correct machine in a `Variant`, with or without a seeded bug.
fn model(
    name: &str,
    cluster: Cluster,
    clients: &[Script],
    crashes: u32,
    make: Make<'_, Commit>,
) -> Model {
    let members = cluster.all();
    let machines = members.iter().map(|me| make(Commit::new(me, members)));
    let members_only = ClusterModel::new(name, machines.collect(), History::default())
        .state_view(crate::commit::state_view::of_two_phase_commit)
        .contacts(cluster.contacts())
        .crashes(members, crashes)
        .random_settings(|rng, node| node.voting_max = rng.any_of(TINY_VOTING_MAX))
        .refines(refinement());
    let model = with_clients(members_only, cluster.participants, clients);
    with_properties(model, clients, |durable| &durable.branches)
        .always(observed(AC3), |seen| {
            seen.ghost.has_crashed || seen.ghost.aborts_have_causes()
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
fn survivors_have_decided(snapshot: &Snapshot<'_, Variant<Commit>, History>) -> bool {
    snapshot
        .nodes()
        .all(|node| node.up().is_none() || has_decided_all(node))
}

fn has_decided_all(node: &Member) -> bool {
    node.up().is_some_and(|state| {
        state.volatile.voting.is_empty() && state.durable.branches.in_doubt().next().is_none()
    })
}

/// Adds [`UNDER_PARTITIONS`] to a model of [`TWO`]. No participant can learn the outcome from a
/// coordinator that cannot receive, cannot send or is isolated, so these three partitions are left
/// out.
fn with_permanent_partitions(model: Model) -> Model {
    let all = TWO.all();
    let coordinator = NodeId(2);
    let mut partitions = Partition::partial(all);
    partitions.retain(|partition| partition.with_majority(all).contains(coordinator));
    // A participant that is cut off from the coordinator needs another one that it can ask.
    let both = NodeSet::first(TWO.participants);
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
fn with_application(model: Model) -> Model {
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
                0 => transaction(draw, NodeSet::first(TWO.participants), keys),
                _ => local_call(draw, keys),
            }
        })
        .always(observed(VETO), |seen| !seen.ghost.has_ignored_veto)
        .always(observed(READS), |seen| !seen.ghost.has_wrong_read)
}

fn correct(name: &str, cluster: Cluster, clients: &[Script], crashes: u32) -> Model {
    model(name, cluster, clients, crashes, &Variant::correct)
        .drop_obsolete(obsolete_at_sender, obsolete_at_receiver)
        // A retry only repeats messages that are already in the network, so retries matter only
        // when liveness is checked. `never` exempts a kind of step from the check that each kind
        // changes some state.
        .never(kind!(fire Timer::Retry))
}

/// A correct model with one crash, which must be able to leave a participant in doubt.
fn crashing(name: &str, cluster: Cluster, clients: &[Script]) -> Model {
    with_crashed_coordinator(correct(name, cluster, clients, 1), |durable| {
        &durable.branches
    })
}

fn buggy(bug: Bug, cluster: Cluster, clients: &[Script], crashes: u32) -> Model {
    model(&name_of(bug), cluster, clients, crashes, &with(bug))
}

/// A model with one transaction, in which a node that crashes never restarts. *AC5* is checked in
/// its weakest form, so that a violation is as convincing as possible: all faults end, the messages
/// in flight are lost, and a participant that has not voted is free to abort.
fn crash_stop(name: &str) -> Model {
    model(name, THREE, &[&[Transact("A")]], 1, &Variant::correct)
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

/// Two-phase commit, its models and its seeded bugs.
pub fn protocol() -> Suite {
    Suite {
        models: models(),
        bugs: [
            vote_bugs(),
            decision_bugs(),
            lock_bugs(),
            broken_assumptions(),
        ]
        .into_iter()
        .flatten()
        .collect(),
        soundness_checks: soundness_checks(),
        ..Suite::named(
            "two_phase_commit",
            "two-phase commit: nodes never disagree, but a dead coordinator blocks them",
        )
    }
    .narrated(include_str!("narrations.md"))
}

fn models() -> Vec<Check> {
    let mut all = single_transactions();
    all.extend(conflicts_and_permanent_partitions());
    all
}

fn single_transactions() -> Vec<Check> {
    vec![
        Check::holds(|| {
            crashing("crash", THREE, &[&[Transact("A")]])
                .describe("three participants and a coordinator; one transaction, one crash")
                .eventually(TERMINATION, all_transactions_finished)
        }),
        // The search skips a state if another one differs only by having more messages in flight.
        Check::holds_by_subsumption(|| {
            let model = crashing("crash-and-partition", THREE, &[&[Transact("A")]])
                .describe("the same, with one crash and one partition");
            with_partition(model, |durable| &durable.branches)
        }),
        Check::holds(|| {
            let model = correct(
                "coordinator-takes-part",
                THREE_PEERS,
                &[&[Transact("A")]],
                1,
            )
            .describe("three participants, any of them the coordinator; one crash, one partition");
            with_partition(model, |durable| &durable.branches)
        }),
    ]
}

fn conflicts_and_permanent_partitions() -> Vec<Check> {
    vec![
        Check::holds(|| {
            crashing(
                "two-transactions-crash",
                TWO_PEERS,
                &[&[Transact("A")], &[Transact("B")]],
            )
            .describe("two participants, either the coordinator; two transactions; one crash")
        }),
        Check::holds_by_subsumption(|| {
            crashing(
                "two-of-three-crash",
                THREE_PEERS,
                &[&[Transact("A")], &[Transact("B")]],
            )
            .describe("three participants, any the coordinator; two transactions; one crash")
        })
        .deep(),
        Check::holds(|| {
            let model = correct("permanent-partitions", TWO, &[&[Transact("A")]], 1);
            with_permanent_partitions(model).describe(
                "two participants and a coordinator; one transaction, one crash; then a partition \
                 lasts",
            )
        }),
        Check::holds(|| {
            with_application(correct("veto", TWO, &[&[Transact("A")]], 1)).describe(
                "two participants and a coordinator; one transaction, a veto and a read; one crash",
            )
        }),
        Check::holds(|| {
            correct("two-in-a-row", TWO, &[&[Transact("A"), Transact("B")]], 1).describe(
                "two participants and a coordinator; two transactions in a row; one crash",
            )
        }),
    ]
}

fn vote_bugs() -> Vec<Check> {
    vec![
        Check::violates(AC2, || {
            buggy(Bug::CountsOnlyReachable, TWO, &[&[Transact("A")]], 0).describe(
                "the coordinator commits without the participants that do not vote in time",
            )
        }),
        Check::violates(AC4, || {
            buggy(Bug::VoteNotLogged, TWO, &[&[Transact("A")]], 0)
                .describe("a participant votes yes without a durable record")
        }),
        Check::violates(AC1, || {
            buggy(Bug::VoteForgotten, TWO, &[&[Transact("A")]], 1)
                .describe("a participant forgets its yes votes in a crash")
        }),
        Check::violates(AC1, || {
            buggy(Bug::AbortInDoubt, TWO, &[&[Transact("A")]], 0)
                .describe("a participant aborts after a time-out although it voted yes")
        }),
        Check::violates(AC4, || {
            buggy(Bug::PreparesAgain, TWO, &[&[Transact("A")]], 0)
                .describe("a participant that has aborted votes again when it is asked again")
        }),
        Check::violates(CALLS_RETURN, || {
            buggy(Bug::NoRetries, TWO, &[&[Transact("A")]], 0)
                .describe("the coordinator sends the request to prepare once, and has no time-out")
        }),
    ]
}

fn decision_bugs() -> Vec<Check> {
    vec![
        Check::violates(AC1, || {
            buggy(Bug::RefusalNotLogged, TWO, &[&[Transact("A")]], 0)
                .describe("a participant answers an inquiry with an abort, and votes yes later")
        }),
        Check::violates(AC1, || {
            buggy(Bug::RecordNotForced, TWO, &[&[Transact("A")]], 1)
                .describe("the coordinator sends the decision before the commit record is durable")
        }),
        Check::violates(AC2, || {
            buggy(
                Bug::IncarnationForgotten,
                TWO,
                &[&[Transact("A"), Transact("B")]],
                1,
            )
            .describe("a coordinator that restarts uses earlier transaction ids again")
        }),
        Check::violates(FINISHED, || {
            buggy(Bug::DecisionSentOnce, TWO, &[&[Transact("A")]], 0)
                .describe("the coordinator sends the decision once, and no participant asks for it")
        }),
        Check::violates(FINISHED, || {
            buggy(Bug::NoInquiry, TWO, &[&[Transact("A")]], 0)
                .describe("a participant in doubt does not ask for the outcome")
        }),
        Check::violates(FINISHED, || {
            buggy(Bug::RecordNeverEnded, TWO, &[&[Transact("A")]], 0)
                .describe("the coordinator keeps a commit record that all have acknowledged")
        }),
        Check::violates(UNDER_PARTITIONS, || {
            with_permanent_partitions(buggy(
                Bug::AsksOnlyTheCoordinator,
                TWO,
                &[&[Transact("A")]],
                0,
            ))
            .describe("a participant in doubt does not ask the other participants")
        }),
        Check::violates(TERMINATION, || {
            buggy(Bug::NoInquiry, TWO, &[&[Transact("A")]], 1)
                .named("in-doubt-for-ever")
                .describe(
                    "nobody in doubt asks, and the coordinator forgets the transaction in a crash",
                )
                .eventually(TERMINATION, all_transactions_finished)
        }),
    ]
}

fn lock_bugs() -> Vec<Check> {
    vec![
        Check::violates(VETO, || {
            with_application(buggy(Bug::VetoForgotten, TWO, &[&[Transact("A")]], 1))
                .describe("a participant forgets its application's veto in a crash")
        }),
        Check::violates(READS, || {
            with_application(buggy(Bug::ReadIgnoresLock, TWO, &[&[Transact("A")]], 0))
                .describe("a participant in doubt answers a read with the old value")
        }),
        Check::violates(AC3, || {
            buggy(
                Bug::AbortByKey,
                TWO_PEERS,
                &[&[Transact("A")], &[Transact("B")]],
                0,
            )
            .describe("an abort names a key, and ends whichever transaction holds it")
        }),
        Check::violates(ONE_LOCK, || {
            buggy(
                Bug::LocksNothing,
                TWO_PEERS,
                &[&[Transact("A")], &[Transact("B")]],
                0,
            )
            .describe("a participant votes yes although another transaction holds the keys")
        }),
        Check::violates(ONE_ORDER, || {
            buggy(
                Bug::LocksNothing,
                TWO_PEERS,
                &[&[Transact("A")], &[Transact("B")]],
                0,
            )
            .named("last-writer-wins")
            .describe("without locks, commits overwrite each other in the order of their arrival")
        }),
    ]
}

/// Models in which the correct machine fails, because one of its assumptions does not hold.
fn broken_assumptions() -> Vec<Check> {
    vec![
        Check::violates(AC5, || {
            crash_stop("coordinator-stays-down").describe(
                "every participant has voted yes, and the coordinator crashes permanently",
            )
        }),
        Check::violates(TERMINATION, || {
            crash_stop("blocked-for-ever")
                .describe("the coordinator stays down, and the survivors stay in doubt forever")
                .eventually(TERMINATION, survivors_have_decided)
        }),
        Check::violates(AC1, || {
            model("lying-disk", TWO, &[&[Transact("A")]], 1, &Variant::correct)
                .describe("a disk loses an acknowledged vote")
                .disk(DiskModel::Lying)
                .outside_specification("a disk loses a write that it has acknowledged")
        }),
    ]
}

/// Checks that dropping obsolete messages is sound, and that the protocol refines `TCommit`.
fn soundness_checks() -> Vec<SoundnessCheck> {
    vec![
        SoundnessCheck::obsolete("obsolete with a crash", || {
            correct("", TWO, &[&[Transact("A")]], 1)
        }),
        SoundnessCheck::obsolete("obsolete with a participating coordinator", || {
            correct("", THREE_PEERS, &[&[Transact("A")]], 0)
        }),
        SoundnessCheck::obsolete("obsolete with two transactions", || {
            correct("", TWO_PEERS, &[&[Transact("A")], &[Transact("B")]], 0)
        }),
        SoundnessCheck::obsolete("requests to prepare are obsolete after an abort", || {
            buggy(Bug::PreparesAgain, TWO, &[&[Transact("A")]], 0)
                .drop_obsolete(obsolete_at_sender, obsolete_at_receiver)
        })
        // This reduction is unsound on purpose, so its check must fail.
        .refuted(),
        SoundnessCheck::new("refines the problem of atomic commit", || {
            let model = model("", THREE_PEERS, &[&[Transact("A")]], 0, &Variant::correct);
            refines(&model, |state| {
                model.view(state, |snapshot| {
                    let disks = snapshot.durable_states();
                    disks
                        .map(|(_, durable)| Stage::of(&durable.branches))
                        .collect()
                })
            })
            .map_err(Into::into)
        }),
    ]
}
