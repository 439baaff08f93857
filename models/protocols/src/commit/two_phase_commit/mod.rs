//! Models, properties and seeded bugs of [`quorate_protocols::commit::two_phase_commit`], and the
//! parts that [`crate::commit::paxos_commit`] shares.
//!
//! AC1 to AC5 are the properties of atomic commit. A participant is *in doubt* from its yes vote
//! until it learns the outcome. A *veto* is a local application's way to make its participant vote
//! no on a key.

use quorate_protocols::commit::two_phase_commit::client::Request;
use quorate_protocols::commit::two_phase_commit::{Commit, Timer};

mod abstraction;
pub(crate) mod atomic_commit;
mod bugs;
pub(crate) mod history;
mod obsolete;
mod properties;
pub mod specification;
pub(crate) mod transactions;

pub use abstraction::{OneTransaction, SPECIFICATION, refinement};

use crate::common::prelude::*;
use atomic_commit::{with_crashed_coordinator, with_cut_off_participant, write};
use properties::{Model, model, on_fair_runs, with_application, with_permanent_partitions};
use specification::refinement_check;

/// Two-phase commit, its models and its seeded bugs.
pub fn protocol() -> Suite {
    let summary = "two-phase commit: nodes never disagree, but a dead coordinator blocks them";
    let mut suite = Suite::named("two_phase_commit", summary)
        .source("src/protocols/src/commit/two_phase_commit.rs")
        .keywords(&["2PC", "atomic commit", "distributed transactions"]);
    models(&mut suite);
    bugs::add(&mut suite);
    soundness_checks(&mut suite);
    suite.narrated(include_str!("narrations.md"))
}

/// One transaction of `count` participants, and a separate coordinator.
fn coordinated(count: usize) -> Bounds<Commit, Request> {
    nodes(count + 1).client([write("A", count)])
}

/// One transaction of `count` participants, any of which may coordinate.
fn peers(count: usize) -> Bounds<Commit, Request> {
    nodes(count).client([write("A", count)])
}

/// As [`peers`], with a second client whose transaction conflicts.
fn rivals(count: usize) -> Bounds<Commit, Request> {
    peers(count).client([write("B", count)])
}

/// Two transactions in a row, with two participants and a separate coordinator.
fn two_in_a_row() -> Bounds<Commit, Request> {
    nodes(3).client([write("A", 2), write("B", 2)])
}

/// Adds the reductions that assume the correct machine.
fn reduced(model: Model) -> Model {
    // A retry only repeats messages that are already in the network, so retries matter only when
    // liveness is checked.
    obsolete::dropped(model).never(kind!(fire Timer::Retry))
}

fn models(suite: &mut Suite) {
    let mut table = suite.table(|bounds| reduced(model(bounds)));
    let crashing = |model: Model| with_crashed_coordinator(model, |disk| &disk.branches);
    let cut_off = |model: Model| with_cut_off_participant(model, |disk| &disk.branches);

    table
        .holds("crash", coordinated(3).crashes(1))
        .with(crashing)
        .with(on_fair_runs);
    let partitioned = coordinated(3).partitions(Partition::all(4), 1);
    table
        .holds("crash-and-partition", partitioned.crashes(1))
        .with(crashing)
        .with(cut_off)
        .by_subsumption()
        .long();
    let partitioned = peers(3).partitions(Partition::all(3), 1);
    table
        .holds("coordinator-takes-part", partitioned.crashes(1))
        .about("any participant may coordinate")
        .with(cut_off)
        .long();
    table
        .holds("two-transactions-crash", rivals(2).crashes(1))
        .with(crashing);
    table
        .holds("two-of-three-crash", rivals(3).crashes(1))
        .with(crashing)
        .by_subsumption()
        .deep();
    table
        .holds("permanent-partitions", coordinated(2).crashes(1))
        .about("then a partition lasts")
        .with(with_permanent_partitions);
    table
        .holds("veto", coordinated(2).crashes(1))
        .about("an application at n0 puts a veto, lifts it, and reads")
        .with(with_application);
    table.holds("two-in-a-row", two_in_a_row().crashes(1));
}

/// Checks that dropping obsolete messages is sound, and that the protocol refines `TCommit`.
fn soundness_checks(suite: &mut Suite) {
    let obsolete = SoundnessCheck::obsolete;
    let mut table = suite.table(|bounds| reduced(model(bounds)));
    table.sound(obsolete, "obsolete with a crash", coordinated(2).crashes(1));
    table.sound(
        obsolete,
        "obsolete with a participating coordinator",
        peers(3),
    );
    table.sound(obsolete, "obsolete with two transactions", rivals(2));

    let mut table = suite.table(model);
    let again = coordinated(2).with_bug(table.seeded("prepares-again"));
    table
        .sound(
            obsolete,
            "requests to prepare are obsolete after an abort",
            again,
        )
        .with(obsolete::dropped)
        .refuted();

    let refines = refinement_check(|| model(&peers(3)), 3, |disk| &disk.branches);
    suite.soundness_checks.push(refines);
}
