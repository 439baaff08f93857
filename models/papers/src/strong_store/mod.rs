//! The models of the chapter's strong store, `src/papers/src/strong_store.rs`.
//!
//! Every model checks the properties in `properties.rs`, that each step refines
//! `strong-store.spec`, and that requests return once faults end, even if a minority stays down.
//!
//! `properties::model` makes a model of the bounds of one row. The rows are below, and in
//! `bugs.rs`. The first begins at boot, and lets every timer fire. The others may choose one of the
//! `beginnings`.

mod abstraction;
mod beginnings;
mod bugs;
mod obsolete;
mod properties;
mod situations;
mod state_view;

use quorate_checker::check::SoundnessCheck;
use quorate_checker::prelude::*;
use quorate_papers::strong_store::{Call, Store, Term, Value};

pub use abstraction::SPECIFICATION;
use beginnings::{after_lost_versions, after_rival_records, during_a_call, leaderless};
use properties::{model, returning_before_a_timeout, serving_despite};

/// The strong store, with its models and seeded bugs.
pub fn protocol() -> Suite {
    let summary = "the strong store: two phases, a majority, and terms that fence off old leaders";
    let mut suite = Suite::named("strong_store", summary)
        .source("src/papers/src/strong_store.rs")
        .keywords(&["strong consistency", "primary-backup", "leader election"]);
    models(&mut suite);
    deep_models(&mut suite);
    bugs::add(&mut suite);
    reductions(&mut suite);
    suite.narrated(include_str!("narrations.md"))
}

/// The limits of the search. The fair, fault-free runs that check liveness may go beyond them.
#[derive(Clone, Copy, Debug, Default)]
struct Limits {
    /// The last term.
    terms: Term,
    /// Whether a leader's operation may time out at any moment.
    timeouts: bool,
}

fn one_term(count: usize) -> BoundsOf<Store, Limits> {
    nodes(count).limit(|limits: &mut Limits| limits.terms = 1)
}

fn two_terms(count: usize) -> BoundsOf<Store, Limits> {
    nodes(count).limit(|limits: &mut Limits| limits.terms = 2)
}

fn three_terms(count: usize) -> BoundsOf<Store, Limits> {
    nodes(count).limit(|limits: &mut Limits| limits.terms = 3)
}

fn timeouts(limits: &mut Limits) {
    limits.timeouts = true;
}

/// The key of all client requests, except in the model of two keys.
const KEY: &str = "x";

fn get() -> Call {
    Call::Get(KEY.into())
}

fn put(value: &str) -> Call {
    Call::Put(KEY.into(), value.into())
}

fn swap(expected: Option<&str>, new: &str) -> Call {
    Call::CompareAndSwap {
        key: KEY.into(),
        expected: expected.map(String::from),
        new: new.into(),
    }
}

/// One key of the sequential store that the replies are compared with. Returns the reply.
fn execute(value: &mut Value, call: &Call) -> Value {
    match call {
        Call::Get(_) => value.clone(),
        Call::Delete(_) => value.take(),
        Call::CompareAndSwap { expected, .. } if expected != value => value.clone(),
        Call::CompareAndSwap { new, .. } | Call::Put(_, new) => value.replace(new.clone()),
    }
}

fn put_and_get() -> BoundsOf<Store, Limits> {
    two_terms(3).client([put("A")]).client([get()])
}

fn two_puts() -> BoundsOf<Store, Limits> {
    one_term(3).client([put("A"), put("B")])
}

/// Two clients compete to create a key.
fn two_swaps() -> BoundsOf<Store, Limits> {
    let first = two_terms(3).client([swap(None, "A")]);
    first.client([swap(None, "B")])
}

/// One client puts a value, and another swaps it.
fn put_and_swap() -> BoundsOf<Store, Limits> {
    let first = one_term(3).client([put("A")]);
    first.client([swap(Some("A"), "B")])
}

/// The bounds for [`after_lost_versions`].
fn lost_versions() -> BoundsOf<Store, Limits> {
    let first = two_terms(3).client([swap(None, "A")]);
    first.client([swap(Some("A"), "B"), put("C"), get()])
}

/// The bounds for [`after_rival_records`].
fn rival_records() -> BoundsOf<Store, Limits> {
    let first = three_terms(3).client([swap(None, "A")]);
    first.client([swap(None, "B"), get(), get()])
}

fn models(suite: &mut Suite) {
    let mut table = suite.table(model);
    let impatient = two_terms(3).client([put("A"), get()]).limit(timeouts);
    table
        .holds("from-boot", impatient)
        .with(leaderless)
        .with(situations::changing_leaders)
        .with(situations::keeping_a_commit)
        // A reduction for large models: skip a state if another one can do all that it can.
        .by_subsumption()
        .long();
    table
        .holds("new-leader", put_and_get())
        .about("the put has reached a leader, which may be replaced")
        .with(during_a_call)
        .with(situations::changing_leaders);
    table
        .holds("put-then-get", two_terms(3).client([put("A"), get()]))
        .with(leaderless)
        .for_playground();
    table
        .holds("two-swaps", two_swaps())
        .about("the first swap has reached a leader, which may be replaced")
        .with(during_a_call);
    table
        .holds("crash", two_puts().crashes(1))
        .with(leaderless)
        .with(situations::restarting_a_leader);
    let faulty = two_terms(2).crashes(1).partitions(Partition::all(2), 1);
    table
        .holds("crash-and-partition", faulty.client([put("A"), get()]))
        .with(leaderless)
        .with(situations::restarting_a_leader)
        .with(situations::blocking_a_cut_off_leader);
    table
        .holds("overlap", put_and_swap())
        .with(leaderless)
        .with(situations::overlapping_prepares)
        .with(returning_before_a_timeout);
    table
        .holds("timeouts", two_puts().limit(timeouts))
        .with(leaderless);
    let other_key = [Call::Put("y".into(), "B".into()), get()];
    table
        .holds(
            "two-keys",
            two_terms(2).client([put("A")]).client(other_key),
        )
        .with(leaderless);
    let (fails, succeeds) = (swap(None, "B"), swap(Some("A"), "C"));
    let every_kind = [put("A"), fails, succeeds, Call::Delete(KEY.into()), get()];
    table.holds("alone", two_terms(1).client(every_kind).crashes(1));
    table
        .holds("lost-versions", lost_versions())
        .about("a deposed leader alone holds both swaps")
        .with(after_lost_versions)
        .with(situations::losing_a_version);
    table
        .holds("rival-records", rival_records())
        .about("two deposed leaders have each prepared a swap")
        .with(after_rival_records);
    table
        .holds("permanent-partitions", two_terms(3).client([put("A")]))
        .about("then any node stays isolated")
        .with(leaderless)
        .with(|model| serving_despite(model, Partition::Isolate));
    table
        .holds("crash-and-new-leader", put_and_get().crashes(1))
        .with(leaderless)
        .with(situations::replacing_a_crashed_leader)
        .by_subsumption()
        .long();
}

fn deep_models(suite: &mut Suite) {
    let mut table = suite.table(|bounds| leaderless(model(bounds)));
    let writer = |count| two_terms(count).client([put("A")]);
    let long = || three_terms(3).client([put("A")]);
    let creator = two_terms(3).client([swap(None, "A")]);

    table
        .holds("three-terms", long().client([put("B")]))
        .by_subsumption()
        .deep();
    table
        .holds("three-terms-and-a-crash", long().client([get()]).crashes(1))
        .with(situations::replacing_a_crashed_leader)
        .by_subsumption()
        .deep();
    table
        .holds("two-crashes", put_and_get().crashes(2))
        .with(situations::crashing_a_majority)
        .by_subsumption()
        .deep();
    for (name, bounds) in [
        ("two-gets", writer(3).client([get(), get()])),
        ("swaps", creator.client([swap(Some("A"), "B"), get()])),
        ("four-nodes", writer(4).client([get()])),
        ("five-nodes", writer(5)),
    ] {
        table.holds(name, bounds).by_subsumption().deep();
    }
}

/// Checks that the reductions of the search are sound.
fn reductions(suite: &mut Suite) {
    let (obsolete, symmetry) = (SoundnessCheck::obsolete, SoundnessCheck::symmetric);
    let impatient = one_term(3).client([put("A")]).limit(timeouts);
    let restarting = two_terms(2).client([put("A"), get()]).crashes(1);

    let mut table = suite.table(model);
    table.sound(obsolete, "obsolete among three nodes", impatient);
    table.sound(
        obsolete,
        "obsolete after a crash and in a later term",
        restarting,
    );
    table
        .sound(
            symmetry,
            "nodes are symmetric",
            two_terms(3).client([put("A")]),
        )
        .with(leaderless);
}
