//! The models of [`quorate_protocols::commit::paxos_commit`].
//!
//! Leaders may preempt each other forever, so a model bounds the round number of a ballot. The
//! search reaches every state within this bound. Liveness is checked without the bound: from each
//! of these states, the machine continues in a fair, fault-free run with as many rounds as it
//! needs.

use quorate_checker::prefix::{N0, N1, PrefixStep, client_calls, deliver, pattern};
use quorate_checker::refinement::REFINES;
use quorate_protocols::commit::paxos_commit::{Message, PaxosCommit, Timer};
use quorate_protocols::commit::two_phase_commit::Call;

use crate::commit::two_phase_commit::specification::{Stage, refines};
use crate::commit::two_phase_commit::{
    AC1, AC2, AC3, AC4, AC5, CALLS_RETURN, FINISHED, History, ONE_LOCK, ONE_ORDER,
    UNDER_PARTITIONS, with_partition,
};
use crate::common::prelude::*;

mod abstraction;
mod bugs;
mod cluster;
mod obsolete;
mod properties;

use crate::commit::two_phase_commit::script::Op::Transact;
use crate::commit::two_phase_commit::script::Script;
pub use abstraction::{OneTransaction, SPECIFICATION, refinement};
use bugs::Bug;
use cluster::{
    ALL, Acceptors, Cluster, DUO, FIVE, FLEXIBLE, LONE, PAIR, QUARTET, THREE, TRIO, TWO_ACCEPTORS,
};
use obsolete::{obsolete_at_receiver, obsolete_at_sender};
use properties::{VOTES_KEPT, restarting, stopping, with_crash_effects, with_permanent_partitions};

type Participant = Variant<PaxosCommit>;
type Member = NodeState<Participant>;
type Model = ClusterModel<Participant, History>;

/// The kind of step in which the retry timer fires. The step normally changes no state, because a
/// retry repeats messages that are already in the network. It matters only when liveness is
/// checked.
const RETRY: TransitionKind = kind!(fire Timer::Retry);

/// Applies the reductions: drops obsolete messages, and treats acceptors without another role as
/// symmetric.
fn reduced(model: Model, cluster: Cluster) -> Model {
    let model = model.drop_obsolete(obsolete_at_sender, obsolete_at_receiver);
    match cluster.acceptors {
        Acceptors::Apart(_) => model.symmetric(cluster.acceptors()),
        Acceptors::First(_) => model,
    }
}

fn correct(name: &str, cluster: Cluster, clients: &[Script]) -> Model {
    let model = reduced(
        restarting(name, cluster, clients, &Variant::correct),
        cluster,
    );
    if clients.concat().len() < 2 {
        model.never(RETRY)
    } else {
        // With two transactions a retry can change the state: a coordinator whose own key is locked
        // handles its request again, and learns of its own no vote.
        model
    }
}

/// A model in which nodes that crash never restart. Messages to crashed nodes are obsolete.
fn stopped(name: &str, cluster: Cluster, tolerated: usize) -> Model {
    let model = stopping(name, cluster, tolerated, &Variant::correct);
    reduced(model, cluster)
        .never(RETRY)
        .drop_obsolete(obsolete_at_sender, |sent, to| {
            to.up().is_none() || obsolete_at_receiver(sent, to)
        })
}

fn buggy(bug: Bug, cluster: Cluster, clients: &[Script]) -> Model {
    restarting(&name_of(bug), cluster, clients, &with(bug))
}

/// A model with a seeded bug and with reductions, for traces that are too long to find otherwise.
/// The reductions are justified only for the correct machine. But the network could have lost any
/// dropped message, so each trace is still a real run of the buggy machine.
fn buggy_reduced(bug: Bug, cluster: Cluster) -> Model {
    let model = reduced(buggy(bug, cluster, &[&[Transact("A")]]), cluster);
    model.drop_obsolete(obsolete_at_sender, |sent, to| {
        // A buggy leader may count late acceptances, so these are never obsolete.
        !matches!(sent.message, Message::Phase2b { .. }) && obsolete_at_receiver(sent, to)
    })
}

/// Paxos Commit, its models and its seeded bugs.
pub fn protocol() -> Suite {
    let bugs = [
        acceptor_bugs(),
        leader_bugs(),
        participant_bugs(),
        lock_bugs(),
        weakened(),
    ];
    Suite {
        models: [models(), permanent_partitions(), large_models()]
            .into_iter()
            .flatten()
            .collect(),
        bugs: bugs.into_iter().flatten().collect(),
        soundness_checks: soundness_checks(),
        ..Suite::named(
            "paxos_commit",
            "Paxos Commit: nodes never disagree, and no single crash blocks them",
        )
    }
    .narrated(include_str!("narrations.md"))
}

fn models() -> Vec<Check> {
    vec![
        Check::holds_by_subsumption(|| {
            let model = correct("crash", PAIR.with_crashes(1), &[&[Transact("A")]]).describe(
                "two participants and a third node, all acceptors; one transaction, one crash",
            );
            with_crash_effects(model)
        }),
        Check::holds_by_subsumption(|| {
            let model = correct(
                "crash-and-partition",
                PAIR.with_crashes(1),
                &[&[Transact("A")]],
            )
            .describe("the same, with one crash and one partition");
            with_partition(with_crash_effects(model), |durable| &durable.branches)
        })
        .deep(),
        Check::holds_by_subsumption(|| {
            let model = correct(
                "two-rounds-crash",
                PAIR.with_rounds(2).with_crashes(1),
                &[&[Transact("A")]],
            )
            .describe("the same with one crash and no partition, and ballots of two rounds");
            with_crash_effects(model)
        })
        .deep(),
        Check::holds_by_subsumption(|| {
            correct(
                "two-transactions",
                DUO.open(),
                &[&[Transact("A")], &[Transact("B")]],
            )
            .describe("two participants and one acceptor; two conflicting transactions")
        })
        .deep(),
        Check::holds_by_subsumption(|| {
            correct(
                "two-in-a-row",
                DUO.with_crashes(1),
                &[&[Transact("A"), Transact("B")]],
            )
            .describe("two participants and one acceptor; two transactions in a row; one crash")
        }),
    ]
}

/// A prefix: scripted steps after which some models begin. At its end both participants have voted
/// yes, and they are the only acceptors that have accepted the votes.
const VOTED: [PrefixStep<Message, Timer>; 4] = [
    client_calls(0, N0),
    deliver(N0, N1, pattern!(Message::Prepare { .. })),
    deliver(N0, N1, pattern!(Message::Phase2a { .. })),
    deliver(N1, N0, pattern!(Message::Phase2a { .. })),
];

fn permanent_partitions() -> Vec<Check> {
    vec![
        Check::holds(|| {
            with_permanent_partitions(correct("permanent-partitions", PAIR, &[&[Transact("A")]]))
                .begins_after(
                    "both participants vote yes, and n1 accepts the vote of n0",
                    &VOTED[..3],
                )
                .never(kind!(call Call::Begin))
                .never(kind!(deliver Message::Prepare))
                .describe(
                    "two participants, which have voted, and a third node, all acceptors; then \
                     any partition lasts",
                )
        }),
        Check::holds(|| {
            let cluster = Cluster {
                acceptors: Acceptors::First(5),
                ..PAIR.with_rounds(0)
            };
            with_permanent_partitions(correct(
                "permanent-partitions-of-five",
                cluster,
                &[&[Transact("A")]],
            ))
            .begins_after(
                "both participants vote yes, and accept the vote of each other",
                &VOTED,
            )
            .never(kind!(call Call::Begin))
            .never(kind!(deliver Message::Prepare))
            .only(&[
                AC1.name,
                AC2.name,
                FINISHED.name,
                UNDER_PARTITIONS.name,
                REFINES.name,
            ])
            .never(kind!(fire Timer::Lead))
            .describe("the same with five acceptors, and no ballot before the partition")
        }),
    ]
}

fn large_models() -> Vec<Check> {
    vec![
        Check::holds_by_subsumption(|| {
            correct("acceptors-apart", FIVE, &[&[Transact("A")]])
                .describe("two participants and three acceptors; one transaction")
        }),
        Check::holds_by_subsumption(|| {
            correct("all-apart", LONE.with_crashes(1), &[&[Transact("A")]])
                .describe("a participant, a coordinator and three acceptors; one crash of any node")
        })
        .deep(),
        Check::holds_by_subsumption(|| {
            correct("three-participants", ALL, &[&[Transact("A")]])
                .describe("three participants, all acceptors; one transaction")
        })
        .deep(),
        Check::holds(|| {
            stopped("crash-stop", PAIR.with_crashes(1), 1)
                .describe("two participants and a third node, all acceptors; one permanent crash")
        }),
        Check::holds_by_subsumption(|| {
            stopped("crash-stop-two", LONE.with_crashes(2), 1)
                .describe("a participant, a coordinator and three acceptors; two permanent crashes")
        })
        .deep(),
    ]
}

fn acceptor_bugs() -> Vec<Check> {
    vec![
        Check::violates(AC1, || {
            let cluster = PAIR.with_crashes(1);
            buggy(Bug::AcceptorForgets, cluster, &[&[Transact("A")]])
                .describe("an acceptor forgets its promises and values in a crash")
        }),
        Check::violates(AC1, || {
            buggy(Bug::AcceptsLowerBallot, PAIR, &[&[Transact("A")]])
                .describe("an acceptor accepts values in lower ballots than it has promised")
        }),
        Check::violates(AC1, || {
            buggy(Bug::BallotsShared, PAIR, &[&[Transact("A")]])
                .describe("two leaders of one round have the same ballot")
        }),
        Check::violates(FINISHED, || {
            buggy(Bug::RefusesSilently, PAIR, &[&[Transact("A")]])
                .describe("an acceptor does not answer a preempted leader, which waits forever")
        }),
    ]
}

fn leader_bugs() -> Vec<Check> {
    vec![
        Check::violates(AC1, || {
            buggy(Bug::NoPhaseOne, TRIO, &[&[Transact("A")]])
                .describe("a leader proposes without asking for accepted values")
        }),
        Check::violates(AC1, || {
            buggy(Bug::AbortsWhatWasChosen, TRIO, &[&[Transact("A")]])
                .describe("a leader proposes to abort whatever values were accepted before")
        }),
        Check::violates(AC2, || {
            buggy(Bug::PreparedWithoutVote, TRIO, &[&[Transact("A")]])
                .describe("a leader proposes \"prepared\" for participants that have not voted")
        }),
        Check::violates(AC1, || {
            buggy(Bug::LowestBallot, PAIR, &[&[Transact("A")]])
                .describe("a leader proposes the value accepted in the lowest ballot")
        }),
        Check::violates(AC1, || {
            buggy(Bug::CountedTwice, LONE, &[&[Transact("A")]])
                .describe("a leader counts each acceptance for two acceptors")
        }),
        Check::violates(AC1, || {
            buggy_reduced(Bug::CountsEarlierBallots, LONE.with_rounds(2))
                .describe("a leader counts acceptances of its earlier ballots")
        }),
        Check::violates(AC2, || {
            buggy(Bug::OneInstance, DUO, &[&[Transact("A")]])
                .describe("a leader commits when one participant is prepared")
        }),
        Check::violates(AC1, || {
            buggy_reduced(Bug::BallotsReused, FLEXIBLE.with_crashes(1))
                .describe("a leader that restarts uses the ballots of its last incarnation again")
        }),
        Check::violates(FINISHED, || {
            buggy(Bug::NeverRaisesBallot, PAIR, &[&[Transact("A")]])
                .describe("a leader that was preempted tries the same ballot again")
        }),
        Check::violates(FINISHED, || {
            let cluster = THREE.with_crashes(1);
            buggy(Bug::OneLeader, cluster, &[&[Transact("A")]])
                .named("one-leader-restarts")
                .describe("only the coordinator leads, and it forgets the transaction in a crash")
        }),
        Check::violates(UNDER_PARTITIONS, || {
            with_permanent_partitions(buggy(Bug::OneLeader, PAIR, &[&[Transact("A")]]))
                .only(&[UNDER_PARTITIONS.name, REFINES.name])
                .named("one-leader-cut-off")
                .describe("only the coordinator leads, and a participant cannot hear it")
        }),
        Check::violates(CALLS_RETURN, || {
            buggy(Bug::NoRetries, PAIR, &[&[Transact("A")]]).describe("no message is sent again")
        }),
    ]
}

fn participant_bugs() -> Vec<Check> {
    vec![
        Check::violates(AC1, || {
            buggy(Bug::AbortInDoubt, PAIR, &[&[Transact("A")]])
                .describe("a participant aborts after a time-out although it voted yes")
        }),
        Check::violates(AC1, || {
            buggy(Bug::ProposesTwice, LONE, &[&[Transact("A")]]).describe(
                "a participant proposes both values in ballot 0: to abort, after a time-out",
            )
        }),
        Check::violates(AC1, || {
            let cluster = DUO.with_crashes(1);
            buggy(
                Bug::VoteForgotten,
                cluster,
                &[&[Transact("A")], &[Transact("B")]],
            )
            .describe("a participant forgets its yes votes in a crash")
        }),
        Check::violates(FINISHED, || {
            let cluster = PAIR.with_crashes(1);
            buggy(Bug::NoTimerAfterRestart, cluster, &[&[Transact("A")]])
                .describe("a participant that restarts in doubt sets no timer")
        }),
        Check::violates(VOTES_KEPT, || {
            buggy(
                Bug::VoteForgotten,
                PAIR.with_crashes(1),
                &[&[Transact("A")]],
            )
            .named("yes-vote-not-durable")
            .describe("a participant does not write its yes vote to disk")
        }),
        Check::violates(FINISHED, || {
            buggy(Bug::DuplicateResetsTimer, PAIR, &[&[Transact("A")]]).describe(
                "each repeated request to prepare restarts the timer of a participant in doubt",
            )
        }),
        Check::violates(AC2, || {
            let cluster = DUO.with_crashes(1);
            buggy(
                Bug::IncarnationForgotten,
                cluster,
                &[&[Transact("A"), Transact("B")]],
            )
            .describe("a coordinator that restarts uses earlier transaction ids again")
        }),
        Check::violates(AC4, || {
            buggy(Bug::PreparesAgain, DUO, &[&[Transact("A")]])
                .describe("a participant that has aborted votes again when it is asked again")
        }),
    ]
}

fn lock_bugs() -> Vec<Check> {
    vec![
        Check::violates(AC3, || {
            buggy(
                Bug::AbortByKey,
                DUO.open(),
                &[&[Transact("A")], &[Transact("B")]],
            )
            .describe("an abort names a key, and ends whichever transaction holds it")
        }),
        Check::violates(ONE_LOCK, || {
            buggy(
                Bug::LocksNothing,
                PAIR.open(),
                &[&[Transact("A")], &[Transact("B")]],
            )
            .describe("a participant votes yes although another transaction holds the keys")
        }),
        Check::violates(ONE_ORDER, || {
            let cluster = PAIR.open().with_rounds(0);
            buggy(
                Bug::LocksNothing,
                cluster,
                &[&[Transact("A")], &[Transact("B")]],
            )
            .named("last-writer-wins")
            .describe("without locks, commits overwrite each other in the order of their arrival")
        }),
    ]
}

/// Models in which an assumption of the correct machine does not hold, and a seeded bug that
/// violates *AC5*.
fn weakened() -> Vec<Check> {
    let correct: Make<'_, PaxosCommit> = &Variant::correct;
    vec![
        Check::violates(AC1, move || {
            restarting(
                "small-phase-one-quorum",
                PAIR.with_quorums(1, 2),
                &[&[Transact("A")]],
                correct,
            )
            .compared_with(restarting("", PAIR, &[], correct))
            .describe("F promises are enough to propose, and F + 1 acceptances to choose")
            .outside_specification("the quorums of the two phases need not meet")
        }),
        Check::violates(AC1, move || {
            restarting(
                "small-phase-two-quorum",
                PAIR.with_quorums(2, 1),
                &[&[Transact("A")]],
                correct,
            )
            .compared_with(restarting("", PAIR, &[], correct))
            .describe("F + 1 promises are enough to propose, and F acceptances to choose")
            .outside_specification("the quorums of the two phases need not meet")
        }),
        Check::violates(AC1, move || {
            restarting(
                "lying-disk",
                PAIR.with_crashes(1),
                &[&[Transact("A")]],
                correct,
            )
            .describe("a disk loses an acknowledged write")
            .disk(DiskModel::Lying)
            .outside_specification("a disk loses a write that it has acknowledged")
        }),
        Check::violates(AC5, move || {
            stopping("majority-stays-down", PAIR.with_crashes(2), 2, correct)
                .describe("F + 1 acceptors crash permanently")
        }),
        Check::violates(AC5, move || {
            stopping("only-acceptor-stays-down", DUO.with_crashes(1), 1, correct).describe(
                "with F = 0, as in two-phase commit, the only acceptor crashes permanently",
            )
        }),
        Check::violates(AC5, || {
            stopping(
                "only-leader-stays-down",
                PAIR.with_crashes(1),
                1,
                &one_leader,
            )
            .describe("only the coordinator leads, and it crashes permanently")
        }),
    ]
}

fn one_leader(correct: PaxosCommit) -> Participant {
    Variant::buggy(correct, Bug::OneLeader)
}

fn soundness_checks() -> Vec<SoundnessCheck> {
    let obsolete = |name, cluster, clients: &'static [Script]| {
        SoundnessCheck::obsolete(name, move || correct("", cluster, clients))
    };
    vec![
        obsolete(
            "obsolete with a crash",
            TRIO.with_crashes(1),
            &[&[Transact("A")]],
        ),
        obsolete(
            "obsolete with two rounds",
            TRIO.with_rounds(2),
            &[&[Transact("A")]],
        ),
        obsolete("obsolete with two participants", DUO, &[&[Transact("A")]]),
        obsolete(
            "obsolete with two acceptors",
            TWO_ACCEPTORS,
            &[&[Transact("A")]],
        ),
        obsolete(
            "obsolete with two transactions",
            PAIR.with_rounds(0),
            &[&[Transact("A"), Transact("B")]],
        ),
        SoundnessCheck::obsolete("obsolete with a permanent crash", || {
            stopped("", TRIO.with_crashes(1), 1)
        }),
        SoundnessCheck::obsolete(
            "late acceptances are obsolete to a leader that counts them",
            || {
                reduced(
                    buggy(Bug::CountsEarlierBallots, TRIO, &[&[Transact("A")]]),
                    TRIO,
                )
            },
        )
        .refuted(),
        SoundnessCheck::symmetric("symmetric acceptors", || {
            correct("", TWO_ACCEPTORS, &[&[Transact("A")]])
        }),
        SoundnessCheck::new("refines the problem of atomic commit", || {
            let model = reduced(
                QUARTET.model("", &[&[Transact("A")]], &Variant::correct),
                QUARTET,
            );
            refines(&model, |state| {
                model.view(state, |snapshot| {
                    let participants = snapshot.durable_states().take(QUARTET.participants);
                    participants
                        .map(|(_, durable)| Stage::of(&durable.branches))
                        .collect()
                })
            })
            .map_err(Into::into)
        }),
    ]
}
