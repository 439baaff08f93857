//! Models, properties and seeded bugs of [`quorate_protocols::storage::database`].
//!
//! The first model, in `from_boot`, has all kinds of repair at once. This file has the rows for
//! reads and writes at consistency levels. Further rows are in `bugs`, `levels`, `repair`,
//! `transactions` and `request_ids`. All models begin with `cluster::model`.
//!
//! A *cell* is a replica's value or tombstone for one key, and a *stamp* is a timestamp. A *hint*
//! is a write that its coordinator keeps for replicas that missed it. A *collection* is one round
//! of garbage collection of tombstones.

use quorate_checker::refinement::REFINES;
use quorate_protocols::storage::database::{Database, Event, Level, Timer};

pub(crate) mod abstraction;
mod bugs;
pub(crate) mod cluster;
mod from_boot;
mod history;
mod levels;
pub(crate) mod obsolete;
pub(crate) mod properties;
pub(crate) mod reads_and_writes;
mod repair;
mod request_ids;
pub(crate) mod state_view;
pub(crate) mod transactions;

pub use abstraction::quorums::QUORUMS;
pub use abstraction::{HasDatabase, KeyAbstraction, SPECIFICATION, refinement};
pub(crate) use history::History;

use crate::common::prelude::*;
use crate::common::properties::FAIR_RUNS;
use cluster::{levels, replicas, retries, three_replicas_and, without_read_repair};
use properties::MONOTONIC;
use reads_and_writes::Op::{Read, SuspectFirst, Write};
use reads_and_writes::{crashing_in_a_write, model, under_partitions};

/// The key of most models.
pub(crate) const KEY: &str = "x";

/// The maximum number of timers that may fire between the last fault and the goal of a liveness
/// property: a few for each pair of nodes.
const ROUNDS: u32 = 30;

type Model<G = History> = ClusterModel<Variant<Database>, G>;
type View<'a, G = History> = Snapshot<'a, Variant<Database>, G>;
type Nodes<'a> = [&'a NodeState<Variant<Database>>];

/// The database, with its models and seeded bugs.
pub fn protocol() -> Suite {
    let summary = "Dynamo and Cassandra: quorums, repair, hints, tombstones, transactions";
    let mut suite = Suite::named("database", summary)
        .source("src/protocols/src/storage/database.rs")
        .keywords(&[
            "Dynamo",
            "Cassandra",
            "leaderless replication",
            "tunable consistency",
        ]);
    from_boot::add(&mut suite);
    models(&mut suite);
    bugs::add(&mut suite);
    reductions(&mut suite);
    levels::add(&mut suite);
    repair::add(&mut suite);
    transactions::add(&mut suite);
    request_ids::add(&mut suite);
    suite.narrated(include_str!("narrations.md"))
}

fn answered_call(event: &Event) -> CallId {
    let (call_id, _) = Database::answered(event).expect("each event answers a call");
    call_id
}

/// Declares that a retry changes no state: it only repeats messages that are in the network.
fn with_idle_retries<G: Ghost<Variant<Database>>>(model: Model<G>) -> Model<G> {
    model.never(kind!(fire Timer::Retry))
}

/// Adds the reductions that assume the correct machine, with no limit on its retries.
fn reduced(model: Model) -> Model {
    with_idle_retries(obsolete::dropped(model))
}

/// Requires liveness on every weakly fair run.
fn on_fair_runs<G: Ghost<Variant<Database>>>(model: Model<G>) -> Model<G> {
    model.eventually(of_clients(FAIR_RUNS), nobody_waits)
}

/// The replicas are interchangeable. That needs other coordinators, because a stamp names its
/// writer and breaks ties by it.
fn symmetric(model: Model) -> Model {
    let first = model.machines().next().map(Variant::machine);
    let replicas = first.map_or_default(|first| first.placement.members());
    model.symmetric(replicas)
}

fn models(suite: &mut Suite) {
    let mut table = suite.table(|bounds| reduced(model(bounds)));
    let one_read = || three_replicas_and(1).client([Write("A")]).client([Read]);
    let two_reads = || {
        three_replicas_and(2)
            .client([Write("A")])
            .client([Read, Read])
    };
    let at_replicas = || nodes(3).client([Write("A")]).client([Read]);

    let writers = three_replicas_and(2)
        .client([Write("A")])
        .client([Write("B")]);
    table
        .holds("two-writers", writers.client([Read]))
        .with(symmetric)
        .by_subsumption();
    let writers = nodes(3)
        .client_at(0..1, [Write("A")])
        .client_at(1..2, [Write("B")]);
    table
        .holds("two-replicas-write", writers.client_at(2..3, [Read]))
        .about("each client calls a replica of its own");
    table
        .holds("replicas-coordinate", at_replicas())
        .with(on_fair_runs);
    table
        .holds("permanent-partitions", at_replicas())
        .about("calls at n0 or n1; then any partition lasts, and a write follows")
        .with(under_partitions);
    table
        .holds("crash", two_reads().crashes(1))
        .with(symmetric)
        .with(crashing_in_a_write)
        .by_subsumption();
    table
        .holds(
            "one-and-all",
            two_reads().limit(levels(Level::One, Level::All)),
        )
        // The second read may ask another replica.
        .with(|model| symmetric(model.except(MONOTONIC)));
    table
        .holds(
            "all-and-one",
            two_reads().limit(levels(Level::All, Level::One)),
        )
        .with(symmetric);
    table
        .holds(
            "suspicions",
            one_read().client([SuspectFirst(1), SuspectFirst(3)]),
        )
        .about("the failure detector is wrong")
        .with(|model| model.sometimes(observed("a call is refused"), |seen| seen.ghost.is_refused));

    suite
        .table(|bounds| obsolete::dropped(model(bounds)))
        .holds("timeout", one_read().set(retries(1)))
        .with(symmetric)
        .with(|model| model.sometimes(observed("a call is given up"), |seen| seen.ghost.is_failed));
}

/// Checks that the reductions are sound, and that the wrong ones are refuted.
fn reductions(suite: &mut Suite) {
    let (obsolete, symmetry) = (SoundnessCheck::obsolete, SoundnessCheck::symmetric);
    let reader = |count| {
        nodes(count + 1)
            .set(replicas(count))
            .client([Write("A")])
            .client([Read])
    };
    let writers = |count| {
        nodes(count)
            .set(replicas(2))
            .client([Write("A")])
            .client([Write("B")])
    };

    let mut table = suite.table(|bounds| reduced(model(bounds)));
    table.sound(obsolete, "obsolete reads and writes", reader(2));
    let unrepaired = reader(2).set(without_read_repair);
    table
        .sound(obsolete, "obsolete without read repair", unrepaired.clone())
        .with(|model| model.except(MONOTONIC));
    let level_one = unrepaired.limit(levels(Level::One, Level::One));
    table
        .sound(obsolete, "obsolete with a crash", level_one.crashes(1))
        .with(|model| model.except(MONOTONIC));
    table
        .sound(symmetry, "symmetric replicas", reader(3))
        .with(symmetric);
    table
        .sound(symmetry, "symmetric coordinators", writers(2))
        .with(symmetric)
        .refuted();

    // A run with a seeded bug must go on after a step that the specification forbids.
    let mut table = suite.table(|bounds| obsolete::dropped(model(bounds).except(REFINES)));
    let late_repair = reader(2).with_bug(table.seeded("repair-after-the-answer"));
    table.sound(obsolete, "obsolete repair", late_repair);
    let any_store = writers(3).with_bug(table.seeded("unconditional-store"));
    table
        .sound(obsolete, "unconditional stores are obsolete", any_store)
        .refuted();
}
