//! The models of Figure 2 of the Raft paper, `src/papers/src/raft.rs`.
//!
//! Every model checks the properties of Figure 3, linearizability, that each step refines
//! `raft.spec`, and that client requests return once faults end, even if a minority stays down. Its
//! network may always lose, repeat and reorder messages.
//!
//! `properties::model` makes a model of the bounds of one row. The rows are in `models` below, in
//! `figure_8.rs` and in `bugs.rs`. In the first, every timer fires, and a new leader replaces one
//! that has crashed. Most of the others leave out heartbeats, to stay small or to go further.

mod abstraction;
mod bugs;
mod fault_effects;
pub mod figure_8;
mod obsolete;
pub mod properties;
mod state_view;

use quorate_checker::check::SoundnessCheck;
use quorate_checker::prelude::*;
use quorate_papers::raft::Command::{Get, Set};
use quorate_papers::raft::{Raft, Term};

use crate::faults::of_each;
pub use abstraction::SPECIFICATION;
use fault_effects::{
    committing_an_old_entry, replacing_a_crashed_leader, replacing_a_cut_off_leader,
    restarting_a_leader,
};
use properties::{Model, model};

/// Raft as in the paper, with its models and seeded bugs.
pub fn protocol() -> Suite {
    let summary = "Raft as in its paper: Figure 2 in one file, without extensions";
    let mut suite = Suite::named("raft_paper", summary)
        .source("src/papers/src/raft.rs")
        .keywords(&[
            "consensus",
            "leader election",
            "state machine replication",
            "SMR",
        ]);
    models(&mut suite);
    bugs::add(&mut suite);
    reductions(&mut suite);
    suite.narrated(include_str!("narrations.md"))
}

/// The limits of the search. Liveness is checked by a fair, fault-free run from each reachable
/// state, and those runs may go beyond them.
#[derive(Clone, Copy, Debug, Default)]
struct Limits {
    /// The highest term.
    terms: Term,
    /// Whether a leader's timer fires. Without it, a follower learns of a commit only with the next
    /// entry.
    heartbeats: bool,
}

fn terms(count: Term) -> impl FnOnce(&mut Limits) {
    move |limits| limits.terms = count
}

fn heartbeats(limits: &mut Limits) {
    limits.heartbeats = true;
}

/// A model that begins without a leader, so that the servers are interchangeable.
fn leaderless(bounds: &BoundsOf<Raft, Limits>) -> Model {
    model(bounds).symmetric(bounds.all())
}

/// Requires a new client request to be served while any one server stays in such a partition.
fn serving_despite(model: Model, shape: fn(NodeId) -> Partition) -> Model {
    let partitions = of_each(model.len(), shape);
    let to_elect = Duration::from_secs(2);
    model.serves_despite(partitions, to_elect, Get('x'))
}

fn models(suite: &mut Suite) {
    let write = |servers| nodes(servers).client([Set('x', 1)]);
    let write_and_read = |servers| nodes(servers).client([Set('x', 1), Get('x')]);

    let mut table = suite.table(leaderless);
    let two_leaders = write_and_read(3).limit(terms(2)).limit(heartbeats);
    table
        .holds("crash-and-new-leader", two_leaders.crashes(1))
        .with(replacing_a_crashed_leader)
        .with(committing_an_old_entry)
        // A reduction for large models: skip a state if another one can do all that it can.
        .by_subsumption();
    let no_client = nodes(3).limit(terms(2)).limit(heartbeats);
    table.holds("elections", no_client.crashes(1));
    table
        .holds("two-terms", write(3).limit(terms(2)))
        .for_playground();
    table
        .holds("crash", write_and_read(3).limit(terms(1)).crashes(1))
        .with(restarting_a_leader);
    let cut_off = write_and_read(3).partitions(of_each(3, Partition::Isolate), 1);
    table
        .holds("partition", cut_off.limit(terms(2)))
        .with(replacing_a_cut_off_leader)
        .by_subsumption();
    let two_clients = write(3).client([Get('x')]).limit(terms(1));
    table.holds("two-clients", two_clients.limit(heartbeats));
    let alone = write_and_read(1).limit(terms(3)).limit(heartbeats);
    table.holds("alone", alone.crashes(2));
    table
        .holds("three-terms", write_and_read(3).limit(terms(3)))
        .by_subsumption()
        .long();
    table
        .holds("four-servers", write(4).limit(terms(2)))
        .by_subsumption()
        .long();
    let five = write(5).limit(terms(1)).limit(heartbeats);
    table
        .holds("five-servers", five.crashes(1))
        .by_subsumption()
        .long();

    figure_8::models(suite);

    suite
        .table(leaderless)
        .holds("permanent-partitions", write(3).limit(terms(2)))
        .about("then any server stays isolated")
        .with(|model| serving_despite(model, Partition::Isolate));
}

/// Checks that the reductions of the search are sound.
fn reductions(suite: &mut Suite) {
    let (obsolete, symmetry) = (SoundnessCheck::obsolete, SoundnessCheck::symmetric);
    let write = |servers, last| nodes(servers).limit(terms(last)).client([Set('x', 1)]);

    let mut table = suite.table(leaderless);
    table.sound(obsolete, "obsolete after a crash", write(3, 1).crashes(1));
    table.sound(obsolete, "obsolete in a later term", write(2, 2));
    table.sound(symmetry, "servers are symmetric", write(3, 1));
}
