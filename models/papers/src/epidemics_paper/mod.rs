//! The models of the epidemic algorithms of Demers and others, `src/papers/src/epidemics.rs`.
//!
//! `properties::model` makes a model of the bounds of one row. The rows are in `models` below, and
//! in `bugs.rs`. Each client stays at one site, and no site has two. In the first row, rumors and
//! anti-entropy both run, and a partition may keep a rumor from a site.

mod abstraction;
mod bugs;
mod properties;
mod state_view;

use quorate_checker::prefix::{N0, N1, N2};
use quorate_checker::prelude::*;
use quorate_machine::protocol::Member;
use quorate_papers::epidemics::{Call, Epidemics, Timer};

pub use abstraction::SPECIFICATION;
use properties::{
    Model, converging_despite_partitions, leaving_a_residue, losing_a_rumor_in_a_crash,
    missing_a_cut_off_site, model,
};

/// The epidemic algorithms, with their models and seeded bugs.
pub fn protocol() -> Suite {
    let summary = "epidemics as in the paper: rumor mongering, backed up by anti-entropy, with \
        death certificates";
    let mut suite = Suite::named("epidemics_paper", summary)
        .source("src/papers/src/epidemics.rs")
        .keywords(&[
            "gossip",
            "anti-entropy",
            "rumor mongering",
            "eventual consistency",
        ]);
    models(&mut suite);
    bugs::add(&mut suite);
    suite.narrated(include_str!("narrations.md"))
}

fn update(key: &str, value: &str) -> Call {
    Call::Update(key.into(), Some(value.into()))
}

fn delete(key: &str) -> Call {
    Call::Update(key.into(), None)
}

fn read(key: &str) -> Call {
    Call::Read(key.into())
}

fn one_update(sites: usize) -> BoundsOf<Epidemics> {
    nodes(sites).client_at(N0, [update("x", "a")])
}

/// A key is written and deleted, while old copies of it are on their way.
fn deletion() -> BoundsOf<Epidemics> {
    nodes(2).client_at(N0, [update("x", "a"), delete("x")])
}

/// Two sites update one key, concurrently or in turn.
fn conflict() -> BoundsOf<Epidemics> {
    one_update(2).client_at(N1, [update("x", "b")])
}

/// A client reads the update of another site, and replaces it.
fn overwrite() -> BoundsOf<Epidemics> {
    nodes(2)
        .client_at(N0, [read("x"), update("x", "b"), read("x")])
        .client_at(N1, [update("x", "a")])
}

/// A message holds one entry, so anti-entropy pushes three keys in parts.
fn parts() -> BoundsOf<Epidemics> {
    nodes(2)
        .client_at(N0, [update("x", "a"), update("y", "b")])
        .client_at(N1, [update("z", "c")])
        .set(|site: &mut Member<_>| site.protocol = Epidemics.with_message_limit(100))
}

/// Anti-entropy begins only in the fair, fault-free run that checks liveness. It must then update
/// the sites that the rumors have missed.
fn by_rumors(model: Model) -> Model {
    let words = "anti-entropy begins only once faults end";
    model
        .timers_fire_if(words, |_, timer| *timer == Timer::Rumors)
        .never(kind!(fire Timer::AntiEntropy))
}

fn by_push(model: Model) -> Model {
    let words = "no rumors spread, and only sites with the update begin anti-entropy";
    model
        .timers_fire_if(words, |site, timer| {
            *timer == Timer::AntiEntropy && !site.durable.is_empty()
        })
        .never(kind!(fire Timer::Rumors))
}

fn by_pull(model: Model) -> Model {
    let words = "no rumors spread, and only sites without the update begin anti-entropy";
    model
        .timers_fire_if(words, |site, timer| {
            *timer == Timer::AntiEntropy && site.durable.is_empty()
        })
        .never(kind!(fire Timer::Rumors))
}

fn models(suite: &mut Suite) {
    let mut table = suite.table(model);
    let partitioned = || one_update(3).partitions(Partition::all(3), 1);
    table
        .holds("partitions", partitioned())
        .about("then a partition that lasts")
        .with(converging_despite_partitions)
        .with(missing_a_cut_off_site)
        // A reduction for large models: skip a state if another one can do all that it can.
        .by_subsumption();
    table
        .holds("rumors", one_update(3))
        .about("rumors alone, which may leave a residue")
        .with(by_rumors)
        .with(leaving_a_residue)
        .for_playground();
    table
        .holds("push", one_update(3))
        .about("no rumors, and only the sites that have the update begin anti-entropy")
        .with(by_push);
    table
        .holds("pull", one_update(3))
        .about("no rumors, and only the sites that lack the update begin anti-entropy")
        .with(by_pull);
    table
        .holds(
            "crash",
            one_update(2).crashes(1).partitions(Partition::all(2), 1),
        )
        .with(losing_a_rumor_in_a_crash);

    table
        .holds("death-certificate", deletion())
        .by_subsumption();
    table
        .holds("deletion", deletion().crashes(2))
        .by_subsumption();
    table
        .holds("conflict", conflict().crashes(1))
        .by_subsumption()
        .long();
    table
        .holds("overwrite", overwrite().crashes(1))
        .by_subsumption();
    table
        .holds("two-keys", one_update(2).client_at(N1, [update("y", "b")]))
        .by_subsumption()
        .long();
    table
        .holds("parts", parts().crashes(1))
        .about("a message holds one entry, so anti-entropy pushes the keys in parts")
        .by_subsumption()
        .long();
    let race = partitioned().client_at(N2, [read("x"), delete("x")]);
    table
        .holds("three-sites", race.crashes(1))
        .by_subsumption()
        .long();
}
