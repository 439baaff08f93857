//! Models, properties and seeded bugs of [`quorate_protocols::storage::quorum_register`].
//!
//! A model is a small cluster, clients with fixed scripts, a budget of faults, and properties. The
//! checker searches all of its states. `properties::model` makes a model of the bounds of one row.
//! The rows are in `models` below, in `bugs.rs` and in `deployed.rs`. In the first, any two
//! crashes may happen, and a get finishes the put of a crashed coordinator.
//!
//! The register is ABD (Attiya, Bar-Noy and Dolev). A *coordinator* runs a put or a get in two
//! phases: it queries a quorum for the newest version, and then stores a version at a quorum.
//! Versions are ordered by their *tags* (timestamps). A *call* is a client request.

use quorate_checker::refinement::REFINES;
use quorate_checker::tooling::DynModel;
use quorate_machine::Quorums;
use quorate_protocols::storage::quorum_register::client::Request;
use quorate_protocols::storage::quorum_register::{Reads, Register, Timer};

pub(crate) mod abstraction;
mod bugs;
mod deployed;
mod obsolete;
mod properties;
mod simulation;
pub(crate) mod state_view;

pub use abstraction::{SPECIFICATION, refinement};
pub use simulation::SimulatedRegister;

use crate::common::prelude::*;
use crate::common::properties::{FAIR_RUNS, LINEARIZABLE};
use properties::{
    Model, PUT_IS_SEEN_EARLY, crashing_in_a_put, finishing_a_put, model, waiting_in_a_minority,
};

/// The quorum register, with its models and seeded bugs.
pub fn protocol() -> Suite {
    let summary = "a quorum register: linearizable reads and writes while a majority is up";
    let mut suite = Suite::named("quorum_register", summary)
        .source("src/protocols/src/storage/quorum_register.rs")
        .keywords(&["ABD", "Attiya, Bar-Noy and Dolev", "atomic register"]);
    models(&mut suite);
    bugs::add(&mut suite);
    deployed::add(&mut suite);
    reductions(&mut suite);
    // Commentary on the counterexamples of the seeded bugs.
    suite.narrated(include_str!("narrations.md"))
}

fn put(value: &str) -> Request {
    let (key, value) = ("x".into(), value.into());
    Request::Put { key, value }
}

fn get() -> Request {
    Request::Get { key: "x".into() }
}

/// The first `count` nodes are replicas, and the others only coordinate, like `quorate client`.
fn replicas(count: usize) -> impl Fn(&mut Register) {
    let quorums = Quorums::majority(NodeSet::first(count)).expect("there are replicas");
    move |register| register.quorums = quorums
}

/// A read needs `read` replicas, and a write needs `write`.
fn quorums(read: usize, write: usize) -> impl Fn(&mut Register) {
    move |register| register.quorums = Quorums::unchecked(register.quorums.members(), read, write)
}

fn without_write_back(register: &mut Register) {
    register.reads = Reads::Regular;
}

/// Adds the reductions that assume the correct machine.
fn reduced(model: Model) -> Model {
    // The network can deliver a sent message at any time, so a retry changes no state. A check
    // fails if some kind of step never does, unless `never` declares that this is expected.
    obsolete::dropped(model).never(kind!(fire Timer::Retry))
}

/// Requires liveness on every weakly fair run. `of_clients`: the goal reads only the clients.
fn on_fair_runs(model: Model) -> Model {
    model.eventually(of_clients(FAIR_RUNS), nobody_waits)
}

/// The replicas are interchangeable. That needs other coordinators, because a tag names its writer.
fn symmetric(model: Model) -> Model {
    let first = model.machines().next().map(Variant::machine);
    let replicas = first.map_or_default(|first| first.quorums.members());
    model.symmetric(replicas)
}

fn models(suite: &mut Suite) {
    let mut table = suite.table(|bounds| reduced(model(bounds)));
    let one_get = |count| nodes(count).client([put("A")]).client([get()]);
    let two_gets = |count| nodes(count).client([put("A")]).client([get(), get()]);
    let both = |count| {
        let first = nodes(count).client([put("A"), get()]);
        first.client([put("B"), get()])
    };

    table
        .holds("two-crashes", one_get(3).crashes(2))
        .with(on_fair_runs)
        .with(crashing_in_a_put)
        .with(finishing_a_put)
        .with(|model| {
            model.sometimes("a call waits while a majority has crashed", |state| {
                crashed(state).count() == 2 && !nobody_waits(state.clients)
            })
        })
        .long();
    table.holds("two-gets", two_gets(3)).for_playground();
    let writers = nodes(3).client([put("A")]).client([put("B")]);
    // A reduction for large models: skip a state if another one subsumes it.
    table
        .holds("two-writers", writers.client([get()]))
        .by_subsumption()
        .long();
    table.holds("two-replicas", both(2));
    table
        .holds("partition", one_get(3).partitions(Partition::all(3), 1))
        .with(on_fair_runs)
        .with(waiting_in_a_minority);
    table
        .holds("clients-apart", two_gets(5).set(replicas(3)))
        .with(symmetric)
        .long();
    table
        .holds("five", two_gets(7).set(replicas(5)))
        .with(symmetric)
        .by_subsumption()
        .long();
    table.holds("read-one", two_gets(3).set(quorums(1, 3)));
    table
        .holds("write-one", two_gets(3).set(quorums(3, 1)))
        // A put returns in the step in which it starts to store.
        .with(|model| model.except(PUT_IS_SEEN_EARLY));
    table
        .holds("regular", two_gets(3).set(without_write_back))
        .with(only_regular);
    table
        .holds("two-writers-two-readers", both(3))
        .by_subsumption()
        .long();
    let writers = nodes(3).client([put("A")]).client([put("B"), get()]);
    table
        .holds("two-writers-crash", writers.crashes(1))
        .with(crashing_in_a_put)
        .by_subsumption()
        .long();
}

fn only_regular(model: Model) -> Model {
    let model = model.except(LINEARIZABLE);
    model.outside_specification("gets do not write back")
}

/// A model with a put and a get on three replicas, and up to `count` partitions.
pub fn with_partitions(count: u32) -> DynModel {
    let bounds = nodes(3).client([put("A")]).client([get()]);
    let model = model(&bounds.partitions(Partition::all(3), count));
    reduced(model).named("partitions").into()
}

/// Checks that the reductions are sound, and that the wrong ones are refuted.
fn reductions(suite: &mut Suite) {
    let (obsolete, symmetry) = (SoundnessCheck::obsolete, SoundnessCheck::symmetric);
    let reader = |count| nodes(count).client([put("A")]).client([get()]);
    let writers = || nodes(2).client([put("A")]).client([put("B")]);

    let mut table = suite.table(|bounds| reduced(model(bounds)));
    table.sound(obsolete, "obsolete put", nodes(3).client([put("A")]));
    table.sound(obsolete, "obsolete with a crash", reader(2).crashes(1));
    let regular = nodes(3).set(without_write_back).client([get()]);
    table
        .sound(obsolete, "obsolete regular get", regular)
        .with(only_regular);
    table
        .sound(symmetry, "symmetric replicas", reader(4).set(replicas(3)))
        .with(symmetric);
    table
        .sound(symmetry, "symmetric writers", writers())
        .with(symmetric)
        .refuted();

    // A run with a seeded bug must go on after a step that the specification forbids.
    let mut table = suite.table(|bounds| obsolete::dropped(model(bounds).except(REFINES)));
    let no_query = reader(2).with_bug(table.seeded("no-query-phase"));
    table.sound(obsolete, "obsolete without a query", no_query);
    let no_store = writers().with_bug(table.seeded("coordinator-skips-store"));
    table.sound(obsolete, "obsolete forgotten version", no_store);
    let any_store = writers().with_bug(table.seeded("unconditional-store"));
    table
        .sound(obsolete, "obsolete unconditional store", any_store.clone())
        .with(obsolete::dropped_except_stores);
    table
        .sound(obsolete, "unconditional stores are obsolete", any_store)
        .refuted();
}
