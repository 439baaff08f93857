//! Models, properties and seeded bugs of [`quorate_protocols::clients::backoff`].
//!
//! A server executes a request only if no other request arrives in the same time *slot*. Requests
//! that share a slot *overlap*, and their clients retry after a random delay.

use quorate_protocols::clients::backoff::client::Request;
use quorate_protocols::clients::backoff::{Backoff, Timer};

mod bugs;
mod history;
mod properties;
mod state_view;

use crate::common::prelude::*;
use properties::{
    Model, OVERLAPS_END, crashing_before_an_answer, model, on_fair_runs, under_partitions,
};

/// Back-off, its models and its seeded bugs.
pub fn protocol() -> Suite {
    let summary = "exponential back-off with jitter: clients that collided retry at random times";
    let mut suite = Suite::named("backoff", summary)
        .source("src/protocols/src/clients/backoff.rs")
        .keywords(&["exponential backoff", "thundering herd"]);
    models(&mut suite);
    bugs::add(&mut suite);
    suite.narrated(include_str!("narrations.md"))
}

/// A server, and one further node for each of `count` clients. Each client makes one request.
fn clients(count: usize) -> Bounds<Backoff, Request> {
    (0..count).fold(nodes(1 + count), |bounds, _| bounds.client([Request::Send]))
}

fn models(suite: &mut Suite) {
    let mut table = suite.table(|bounds| {
        let count = bounds.scripts.len();
        model(bounds).sometimes(observed("everything is done"), move |seen| {
            seen.ghost.done.len() == count
        })
    });
    let overlapping = |model: Model| {
        model.sometimes(observed("one is served after two overlapped"), |seen| {
            seen.ghost.served_after
        })
    };

    table
        .holds("crash", clients(2).crashes(1))
        .with(overlapping)
        .with(crashing_before_an_answer);
    table
        .holds("one-client", clients(1))
        .with(|model| on_fair_runs(model.except(OVERLAPS_END)));
    table
        .holds("two-clients", clients(2))
        .about("then a partition lasts")
        .with(overlapping)
        .with(under_partitions)
        .for_playground();
    table
        .holds("three-clients", clients(3))
        .about("requests time out in fair suffixes only")
        .with(overlapping)
        .with(|model| {
            model.fires_only_in_fair_suffix("the timeouts of requests", |timer| {
                matches!(timer, Timer::Lost(_))
            })
        })
        .deep();
}
