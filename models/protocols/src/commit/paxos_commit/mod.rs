//! Models, properties and seeded bugs of [`quorate_protocols::commit::paxos_commit`].
//!
//! Leaders may preempt each other forever, so a model bounds the round number of a ballot. The
//! search reaches every state within this bound. Liveness is checked without the bound: from each
//! of these states, the machine continues in a fair, fault-free run with as many rounds as it
//! needs.

use quorate_checker::prefix::{N0, N1, PrefixStep, client_calls, deliver, pattern};
use quorate_checker::refinement::REFINES;
use quorate_machine::Quorums;
use quorate_protocols::commit::paxos_commit::{Message, PaxosCommit, Timer};
use quorate_protocols::commit::two_phase_commit::Call;

mod abstraction;
mod bugs;
mod cluster;
mod obsolete;
mod properties;

pub use abstraction::{OneTransaction, SPECIFICATION, refinement};

use crate::commit::two_phase_commit::atomic_commit::{
    FINISHED, UNDER_PARTITIONS, with_cut_off_participant, write,
};
use crate::commit::two_phase_commit::history::{AC1, AC2};
use crate::commit::two_phase_commit::specification::refinement_check;
use crate::common::prelude::*;
use cluster::{CommitBounds, Limits, Model};
use properties::{restarting, stopping, with_crash_effects, with_permanent_partitions};

/// The kind of step in which the retry timer fires. The step normally changes no state, because a
/// retry repeats messages that are already in the network. It matters only when liveness is
/// checked.
const RETRY: TransitionKind = kind!(fire Timer::Retry);

/// A prefix: scripted steps after which some models begin. At its end both participants have voted
/// yes, and they are the only acceptors that have accepted the votes.
const VOTED: [PrefixStep<Message, Timer>; 4] = [
    client_calls(0, N0),
    deliver(N0, N1, pattern!(Message::Prepare { .. })),
    deliver(N0, N1, pattern!(Message::Phase2a { .. })),
    deliver(N1, N0, pattern!(Message::Phase2a { .. })),
];

/// Paxos Commit, its models and its seeded bugs.
pub fn protocol() -> Suite {
    let summary = "Paxos Commit: nodes never disagree, and no single crash blocks them";
    let mut suite = Suite::named("paxos_commit", summary)
        .source("src/protocols/src/commit/paxos_commit.rs")
        .keywords(&["non-blocking atomic commit", "distributed transactions"]);
    models(&mut suite);
    bugs::add(&mut suite);
    soundness_checks(&mut suite);
    suite.narrated(include_str!("narrations.md"))
}

/// Two participants and a third node, all acceptors, and one transaction.
fn pair() -> CommitBounds {
    nodes(3).client([write("A", 2)])
}

/// Two nodes that may lead, and `acceptors` further nodes, which have no other role.
fn apart(acceptors: usize) -> CommitBounds {
    nodes(2 + acceptors).set(acceptors_from(2))
}

/// Two participants, separate acceptors, and one transaction.
fn pair_with(acceptors: usize) -> CommitBounds {
    apart(acceptors).client([write("A", 2)])
}

/// A participant, a coordinator, separate acceptors, and one transaction.
fn lone_with(acceptors: usize) -> CommitBounds {
    let one = apart(acceptors).client([write("A", 1)]);
    one.limit(coordinated_by(1..2))
}

/// Adds a client with a conflicting transaction, and lets either participant coordinate.
fn with_rival(bounds: CommitBounds) -> CommitBounds {
    bounds.client([write("B", 2)]).limit(coordinated_by(0..2))
}

fn coordinated_by(nodes: Range<u64>) -> impl FnOnce(&mut Limits) {
    |limits| limits.coordinators = nodes.into()
}

fn rounds(count: u64) -> impl FnOnce(&mut Limits) {
    move |limits| limits.last_round = count
}

/// The first `count` nodes are no acceptors.
fn acceptors_from(count: usize) -> impl Fn(&mut PaxosCommit) {
    move |node| {
        let others = node.members.difference(NodeSet::first(count));
        node.acceptors = Quorums::majority(others).expect("there are acceptors");
    }
}

/// Acceptors without another role are interchangeable.
fn symmetric(model: Model) -> Model {
    let first = model.machines().next().map(Variant::machine);
    let acceptors = first.map_or_default(|first| first.acceptors.members());
    if acceptors.len() == model.len() {
        return model;
    }
    model.symmetric(acceptors)
}

/// The model of a row in which nodes restart, with the reductions.
fn reduced(bounds: &CommitBounds) -> Model {
    let model = symmetric(obsolete::dropped(restarting(bounds)));
    // With two transactions a retry can change the state: a coordinator whose own key is locked
    // handles its request again, and learns of its own no vote.
    if bounds.requests().count() < 2 {
        model.never(RETRY)
    } else {
        model
    }
}

/// The model of a row in which nodes never restart, with the reductions.
fn stopped(bounds: &CommitBounds) -> Model {
    symmetric(obsolete::dropped_with_the_crashed(stopping(bounds, 1))).never(RETRY)
}

fn models(suite: &mut Suite) {
    let mut table = suite.table(reduced);
    table
        .holds("crash", pair().crashes(1))
        .about("every node is an acceptor")
        .with(with_crash_effects)
        .by_subsumption();
    table
        .holds(
            "crash-and-partition",
            pair().crashes(1).partitions(Partition::all(3), 1),
        )
        .with(with_crash_effects)
        .with(|model| with_cut_off_participant(model, |disk| &disk.branches))
        .by_subsumption()
        .deep();
    table
        .holds("two-rounds-crash", pair().limit(rounds(2)).crashes(1))
        .with(with_crash_effects)
        .by_subsumption()
        .deep();
    table
        .holds("two-transactions", with_rival(pair_with(1)))
        .by_subsumption()
        .deep();
    let in_a_row = apart(1).client([write("A", 2), write("B", 2)]);
    table
        .holds("two-in-a-row", in_a_row.crashes(1))
        .by_subsumption();

    let after = |words, steps| {
        move |model| {
            with_permanent_partitions(model)
                .begins_after(words, steps)
                .never(kind!(call Call::Begin))
                .never(kind!(deliver Message::Prepare))
        }
    };
    table
        .holds("permanent-partitions", pair())
        .about("both participants have voted; then any partition lasts")
        .with(after(
            "both participants vote yes, and n1 accepts the vote of n0",
            &VOTED[..3],
        ));
    let five = nodes(5).client([write("A", 2)]).limit(rounds(0));
    table
        .holds("permanent-partitions-of-five", five)
        .about("both participants have voted; then any partition lasts")
        .with(after(
            "both participants vote yes, and accept the vote of each other",
            &VOTED,
        ))
        .with(|model| {
            let kept = [AC1, AC2, FINISHED, UNDER_PARTITIONS, REFINES].map(|one| one.name);
            model.only(&kept).never(kind!(fire Timer::Lead))
        });

    table
        .holds("acceptors-apart", pair_with(3))
        .by_subsumption()
        .long();
    table
        .holds("all-apart", lone_with(3).crashes(1))
        .by_subsumption()
        .deep();
    table
        .holds("three-participants", nodes(3).client([write("A", 3)]))
        .by_subsumption()
        .deep();

    let mut table = suite.table(stopped);
    table.holds("crash-stop", pair().crashes(1));
    table
        .holds("crash-stop-two", lone_with(3).crashes(2))
        .by_subsumption()
        .deep();
}

/// Checks that the reductions are sound, and that the protocol refines `TCommit`.
fn soundness_checks(suite: &mut Suite) {
    let (obsolete, symmetry) = (SoundnessCheck::obsolete, SoundnessCheck::symmetric);
    let mut table = suite.table(reduced);
    table.sound(obsolete, "obsolete with a crash", lone_with(1).crashes(1));
    table.sound(
        obsolete,
        "obsolete with two rounds",
        lone_with(1).limit(rounds(2)),
    );
    table.sound(obsolete, "obsolete with two participants", pair_with(1));
    table.sound(obsolete, "obsolete with two acceptors", lone_with(2));
    let in_a_row = nodes(3).client([write("A", 2), write("B", 2)]);
    table.sound(
        obsolete,
        "obsolete with two transactions",
        in_a_row.limit(rounds(0)),
    );
    table.sound(symmetry, "symmetric acceptors", lone_with(2));

    let mut table = suite.table(stopped);
    table.sound(
        obsolete,
        "obsolete with a permanent crash",
        lone_with(1).crashes(1),
    );

    let mut table = suite.table(|bounds| symmetric(obsolete::dropped(restarting(bounds))));
    let counting = lone_with(1).with_bug(table.seeded("counts-earlier-ballots"));
    let name = "late acceptances are obsolete to a leader that counts them";
    table.sound(obsolete, name, counting).refuted();

    let all_apart = || {
        let roles = nodes(4).set(acceptors_from(3)).limit(coordinated_by(2..3));
        let model = cluster::model(&roles.client([write("A", 2)]));
        symmetric(obsolete::dropped(model))
    };
    let refines = refinement_check(all_apart, 2, |disk| &disk.branches);
    suite.soundness_checks.push(refines);
}
