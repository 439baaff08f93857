//! The models of "Paxos Made Simple", `src/papers/src/paxos.rs`.
//!
//! Every model checks that one value is chosen, that clients are told just that value, that each
//! step refines `paxos.spec`, and that requests return once faults end, even if a minority stays
//! down. Its network may always lose, repeat and reorder messages.
//!
//! `properties::model` makes a model of the bounds of one row. The rows are in `models` below, and
//! in `bugs.rs`. In the first, two proposers compete, time out and try again.

mod abstraction;
mod bugs;
mod obsolete;
mod properties;
mod state_view;

use quorate_checker::check::SoundnessCheck;
use quorate_checker::prelude::*;
use quorate_papers::paxos::Call::Propose;
use quorate_papers::paxos::{Paxos, Value};

pub use abstraction::SPECIFICATION;
use properties::{
    finishing_for_a_crashed_proposer, keeping_a_chosen_value, model, serving_despite_partitions,
};

/// Paxos as in the paper, with its models and seeded bugs.
pub fn protocol() -> Suite {
    let summary = "Paxos as in \"Paxos Made Simple\": the choice of one value, in one file";
    let mut suite = Suite::named("paxos_paper", summary)
        .source("src/papers/src/paxos.rs")
        .keywords(&["consensus", "Synod", "single-decree Paxos"]);
    models(&mut suite);
    bugs::add(&mut suite);
    suite.narrated(include_str!("narrations.md"))
}

/// The limits of the search.
#[derive(Clone, Copy, Debug, Default)]
struct Limits {
    /// A process that has promised this round does not time out. It may begin a later round for a
    /// new client request, and in the fair, fault-free runs that check liveness.
    rounds: u64,
}

fn rounds(count: u64) -> impl FnOnce(&mut Limits) {
    move |limits| limits.rounds = count
}

/// One round among `count` processes. Each value has a client, which proposes it at any process.
fn proposing(count: usize, values: &[Value]) -> BoundsOf<Paxos, Limits> {
    let processes = nodes(count).limit(rounds(1));
    values
        .iter()
        .fold(processes, |bounds, value| bounds.client([Propose(*value)]))
}

fn models(suite: &mut Suite) {
    let mut table = suite.table(model);
    let one_value = |count| proposing(count, &['A']).limit(rounds(2));
    let two_values = |count| proposing(count, &['A', 'B']);

    table
        .holds("retry", two_values(3).limit(rounds(2)))
        .with(keeping_a_chosen_value)
        // A reduction for large models: skip a state if another one can do all that it can.
        .by_subsumption()
        .long();
    table
        .holds("one-proposer", one_value(3).crashes(1))
        .for_playground();
    table.holds("two-proposers", two_values(3));
    table.holds("alone", two_values(1).crashes(2));
    table
        .holds("permanent-partitions", one_value(3))
        .about("then a partition that lasts")
        .with(serving_despite_partitions);
    table
        .holds("crash", two_values(3).crashes(1))
        .with(finishing_for_a_crashed_proposer)
        .by_subsumption();
    table
        .holds("three-proposers", proposing(3, &['A', 'B', 'C']))
        .by_subsumption()
        .long();
    table
        .holds("five-processes", one_value(5))
        .by_subsumption()
        .long();

    // This checks that it is sound to drop the obsolete messages.
    let obsolete = SoundnessCheck::obsolete;
    table.sound(obsolete, "obsolete after a crash", one_value(3).crashes(1));
}
