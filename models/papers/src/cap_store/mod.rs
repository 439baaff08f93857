//! The models of the chapter's CAP store, `src/papers/src/cap_store.rs`.
//!
//! `from-boot` and the models whose names begin with `cp` run the consistent mode, and their
//! clients call any node. Those with `ap` run the available mode, and each of their clients stays
//! at one node. `write-all` has different levels for gets and for writes.
//!
//! `properties::consistent` and `properties::available` make a model of the bounds of one row. The
//! rows are below, in `bugs.rs` and in `trade_offs.rs`.

mod abstraction;
pub(crate) mod availability;
mod bugs;
mod obsolete;
pub(crate) mod properties;
mod situations;
pub(crate) mod state_view;
mod trade_offs;

use quorate_checker::check::SoundnessCheck;
use quorate_checker::prefix::{N0, N1, N2};
use quorate_checker::prelude::*;
use quorate_papers::cap_store::{Call, Cap, Level, Timer};

use crate::faults::of_each;
pub use abstraction::SPECIFICATION;
use properties::{
    READ_YOUR_WRITES, available, consistent, model, read_your_writes, serving_despite_partitions,
    spreading_despite_partitions, without_timeouts,
};

/// The CAP store, with its models and seeded bugs.
pub fn protocol() -> Suite {
    let summary = "the CAP store: consistent or available, and never both during a partition";
    let mut suite = Suite::named("cap_store", summary)
        .source("src/papers/src/cap_store.rs")
        .keywords(&["CAP theorem", "Brewer", "CP", "AP", "availability"]);
    consistent_models(&mut suite);
    available_models(&mut suite);
    write_all(&mut suite);
    bugs::add(&mut suite);
    trade_offs::add(&mut suite);
    reductions(&mut suite);
    suite.narrated(include_str!("narrations.md"))
}

/// The limits of the search in the consistent mode.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Limits {
    /// Whether an operation may time out at any moment.
    timeouts: bool,
}

fn timeouts(limits: &mut Limits) {
    limits.timeouts = true;
}

/// Gets are local, and a write needs all nodes.
const WRITE_ALL: Cap = Cap::new(Level::Local, Level::All);

/// The key of all client requests, except in the models of two keys.
const KEY: &str = "x";

pub(crate) fn put(value: &str) -> Call {
    Call::Put(KEY.into(), value.into())
}

pub(crate) fn get() -> Call {
    Call::Get(KEY.into())
}

fn delete() -> Call {
    Call::Delete(KEY.into())
}

fn put_of_another_key() -> Call {
    Call::Put("y".into(), "B".into())
}

/// One client puts and another gets, at any of three nodes.
fn put_and_get() -> BoundsOf<Cap, Limits> {
    nodes(3).client([put("A")]).client([get()])
}

/// Each of two nodes gets a put, and a partition may separate them.
fn rival_puts() -> BoundsOf<Cap, Limits> {
    let clients = nodes(2).client_at(N0, [put("A")]).client_at(N1, [put("B")]);
    clients.partitions(Partition::all(2), 1)
}

/// Each of two nodes has a client that writes and reads, and one of the nodes may crash.
fn two_sessions() -> BoundsOf<Cap, Limits> {
    nodes(2)
        .client_at(N0, [put("A"), delete(), get()])
        .client_at(N1, [get(), put("B"), get()])
        .crashes(1)
}

/// One of three nodes gets a put, and another a delete.
fn put_and_delete() -> BoundsOf<Cap, Limits> {
    nodes(3).client_at(N0, [put("A")]).client_at(N2, [delete()])
}

fn consistent_models(suite: &mut Suite) {
    let mut table = suite.table(consistent).about("consistent");
    let writer = || nodes(3).client([put("A")]);
    let impatient = || nodes(3).client([put("A"), get()]).limit(timeouts);
    let isolations = || of_each(3, Partition::Isolate);

    table
        .holds(
            "from-boot",
            impatient().crashes(1).partitions(isolations(), 1),
        )
        .with(situations::serving_without_a_node)
        .with(situations::writing_back)
        // A reduction for large models: skip a state if another one can do all that it can.
        .by_subsumption()
        .long();
    table
        .holds("cp", put_and_get().partitions(isolations(), 1))
        .with(situations::reading_a_put_early)
        .for_playground();
    table
        .holds("cp-two-gets", writer().client([get(), get()]))
        .with(situations::writing_back);
    table
        .holds("cp-two-writers", writer().client([put("B"), get()]))
        .with(situations::overlapping_puts)
        .by_subsumption();
    let at_home = nodes(3)
        .client_at(N0, [put("A"), get()])
        .client_at(N2, [put("B"), get()]);
    table
        .holds("cp-puts-and-gets", at_home)
        .about("each client stays at its own node");
    let in_a_row = nodes(3).client([put("A"), delete(), get()]);
    table.holds("cp-in-a-row", in_a_row.crashes(1));
    let faulty = put_and_get().crashes(1).partitions(Partition::all(3), 1);
    table
        .holds("cp-crash-and-partition", faulty)
        .with(situations::crashing_in_a_put)
        .with(situations::serving_without_a_node)
        .long();
    table
        .holds("cp-timeouts", impatient())
        .with(situations::giving_up_a_put);
    table
        .holds(
            "cp-two-keys",
            writer().client([put_of_another_key(), get()]),
        )
        .about("n0 gets all requests")
        .with(|model| model.contacts(N0.into()));
    table
        .holds("cp-five-nodes", nodes(5).client_at(0..2, [put("A"), get()]))
        .about("each request goes to n0 or n1")
        .by_subsumption();
    let alone = nodes(1).client([put("A"), get(), delete(), get()]);
    table.holds("cp-alone", alone.crashes(2).limit(timeouts));
    table
        .holds("cp-permanent-partitions", put_and_get())
        .about("then any partition lasts")
        .with(serving_despite_partitions);
}

fn available_models(suite: &mut Suite) {
    let mut table = suite.table(available).about("available");
    let writer = |count| nodes(count).client_at(N0, [put("A")]);

    table.holds("ap", rival_puts()).with(situations::diverging);
    table.holds("ap-two-nodes", two_sessions());
    let clients = writer(3).client_at(N2, [get(), put("B"), get()]);
    let faulty = clients.crashes(1).partitions(Partition::all(3), 1);
    table
        .holds("ap-crash-and-partition", faulty)
        .with(situations::diverging)
        .with(situations::crashing_with_the_only_copy);
    table.holds(
        "ap-two-keys",
        writer(2).client_at(N1, [put_of_another_key(), get()]),
    );
    table
        .holds("ap-permanent-partitions", put_and_delete())
        .about("then any partition lasts")
        .with(spreading_despite_partitions);
}

/// A get may be local if every write reaches all nodes, even for a client that moves.
fn write_all(suite: &mut Suite) {
    let table = suite.table(|bounds| {
        without_timeouts(model(WRITE_ALL, bounds))
            .always(observed(READ_YOUR_WRITES), |seen| {
                read_your_writes(seen.ghost)
            })
            .outside_specification("a local get does not write its record back")
            .never(kind!(fire Timer::Retry))
            .never(kind!(fire Timer::GiveUp))
    });
    table
        .about("local gets, and writes to all nodes")
        .holds("write-all", nodes(3).client([put("A"), delete(), get()]));
}

/// Checks that it is sound to drop the obsolete messages.
fn reductions(suite: &mut Suite) {
    let obsolete = SoundnessCheck::obsolete;
    let mut table = suite.table(consistent);
    let impatient = nodes(2).client([put("A"), get()]).limit(timeouts);
    table.sound(
        obsolete,
        "obsolete in the consistent mode",
        impatient.crashes(1),
    );
    table.sound(
        obsolete,
        "obsolete among three nodes",
        nodes(3).client([put("A")]),
    );

    let mut table = suite.table(available);
    table.sound(obsolete, "obsolete in the available mode", two_sessions());
}
