//! The models of logical clocks, [`quorate_protocols::values::clock`].
//!
//! A clock is a data type and not a protocol, so it is checked inside three small machines. In the
//! first, processes [timestamp](timestamping) their events. In the second, replicas keep concurrent
//! versions of a key as [siblings]. The third ports the [abstraction](tla_abstraction) of a
//! published TLA+ specification, so that state counts can be compared with TLC's.

mod abstraction;
mod bugs;
mod history;
mod properties;
mod siblings;
mod state_view;
mod timestamping;
mod tla_abstraction;

pub use abstraction::{LAMPORT, VECTOR_CLOCK};

use crate::common::prelude::*;
use properties::{DRIFT_MAX, crashing_between_events, crashing_with_siblings};
use siblings::Replica;
use timestamping::{HybridRules, Process, Rules};
use tla_abstraction::Abstraction;

pub const CLOCK_CONDITION: Property = Property {
    name: "clock condition",
    meaning: "If one event happened before another, it has the smaller timestamp.",
};
pub const STRONG_CLOCK_CONDITION: Property = Property {
    name: "strong clock condition",
    meaning: "Two timestamps are ordered, equal or concurrent exactly as their events are.",
    // They are equal if and only if they belong to the same event.
};
pub const UNIQUE: Property = Property {
    name: "no two events share a stamp",
    meaning: "No two events have the same timestamp, so timestamps order all events totally.",
};
pub const NOTHING_LOST: Property = Property {
    name: "nothing concurrent is lost",
    meaning: "A replica keeps every write that it knows and that no other known write \
        overwrites.",
};
pub const NOTHING_KEPT: Property = Property {
    name: "nothing overwritten is kept",
    meaning: "A replica keeps no write that another known write overwrites.",
};
pub const BOUNDED: Property = Property {
    name: "bounded by the physical clocks",
    meaning: "No hybrid clock is ahead of the fastest physical one.",
};
pub const COUNTED: Property = Property {
    name: "the counter is bounded by causes",
    meaning: "A hybrid timestamp's counter is at most the number of its causes with the same \
        physical part.",
};
pub const WITHIN_DRIFT: Property = Property {
    name: "within the drift",
    meaning: "No hybrid clock is ahead of its physical one by more than the allowed drift.",
};

/// Logical clocks, their models and their seeded bugs.
pub fn protocol() -> Suite {
    let summary =
        "logical clocks: Lamport clocks, vector clocks, hybrid clocks and dotted versions";
    let mut suite = Suite::named("clock", summary)
        .source("src/protocols/src/values/clock.rs")
        .keywords(&[
            "Lamport timestamps",
            "vector clocks",
            "HLC",
            "happens-before",
        ]);
    models(&mut suite);
    bugs::add(&mut suite);
    suite.narrated(include_str!("narrations.md"))
}

/// Each process has at most `count` events.
fn events<R: Rules>(count: u64) -> impl Fn(&mut Process<R>) {
    move |process| process.events_max = count
}

/// The physical clocks run from 0 to `last`.
fn until(last: u64) -> impl Fn(&mut Process<HybridRules>) {
    move |process| process.physical_time_max = last
}

fn limited_drift(process: &mut Process<HybridRules>) {
    process.rules.drift_max = DRIFT_MAX;
}

/// Each replica accepts at most `count` writes.
fn writes(count: u64) -> impl Fn(&mut Replica) {
    move |replica| replica.writes_max = count
}

fn models(suite: &mut Suite) {
    let mut table = suite.table(properties::lamport).about("Lamport clocks");
    table
        .holds("lamport-crash", nodes(3).set(events(2)).crashes(2))
        .with(crashing_between_events);
    table
        .holds("lamport", nodes(3).set(events(3)))
        .for_playground()
        .deep();

    let mut table = suite.table(properties::vector).about("vector clocks");
    table.holds("vector", nodes(3).set(events(3))).deep();
    table.holds("vector-four", nodes(4).set(events(2))).deep();
    table
        .holds("vector-crash", nodes(3).set(events(2)).crashes(2))
        .with(crashing_between_events);

    let mut table = suite.table(properties::hybrid).about("hybrid clocks");
    let short = |count| nodes(count).set(events(2)).set(until(2));
    table
        .holds("hybrid", nodes(3).set(events(2)).set(until(1)))
        .long();
    table
        .holds("hybrid-long", nodes(2).set(events(3)).set(until(3)))
        .deep();
    table
        .holds("hybrid-crash", short(2).crashes(2))
        .with(crashing_between_events);
    table.holds(
        "hybrid-set-back",
        short(2).set(|process| process.is_set_back = true),
    );

    let mut table = suite.table(properties::faulty_clock).about("hybrid clocks");
    table
        .holds("hybrid-bad-clock", short(3).set(limited_drift))
        .about("the last node has a faulty clock");

    let mut table = suite
        .table(properties::as_in_tla)
        .about("hybrid clocks as specified for TLC");
    let constants = |processes, stop, skew| {
        nodes(1).set(move |machine| {
            *machine = Abstraction {
                processes,
                stop,
                skew,
            }
        })
    };
    table.holds("hybrid-paper-2-4-2", constants(2, 4, 2));
    table.holds("hybrid-paper-2-5-3", constants(2, 5, 3));
    table.holds("hybrid-paper-3-4-2", constants(3, 4, 2)).deep();

    let mut table = suite.table(properties::siblings).about("siblings");
    table.holds("siblings-one", nodes(1).set(writes(5)));
    table.holds("siblings-three", nodes(3).set(writes(1)));
    table
        .holds("siblings-crash", nodes(2).set(writes(2)).crashes(1))
        .with(crashing_with_siblings);
}
