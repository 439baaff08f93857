//! Models, properties and seeded bugs of [`quorate_protocols::clients::cache`].
//!
//! *Caches* answer gets from memory, and *fetch* missing values from one *store*. They count the
//! age of a value in *ticks* of a timer. If the store does not answer, a get may *fall back* to an
//! older cached value.

use quorate_protocols::clients::cache::Cache;

mod abstraction;
mod bugs;
mod deployed;
mod history;
mod obsolete;
mod properties;
mod simulation;
mod state_view;

pub use abstraction::{SPECIFICATION, refinement};
pub use simulation::SimulatedCache;

use crate::common::prelude::*;
use history::Reached;
use properties::Op::{self, Get, GetCurrent, GetCurrentOrAged, Put};
use properties::{Model, call, crashing_before_an_invalidation, reaching, with_overtaking};

/// The cache, its models and its seeded bugs.
pub fn protocol() -> Suite {
    let summary = "a read-through cache: values of known age, and stale ones only if allowed";
    let mut suite = Suite::named("cache", summary)
        .source("src/protocols/src/clients/cache.rs")
        .keywords(&["cache invalidation", "TTL"]);
    models(&mut suite);
    bugs::add(&mut suite);
    deployed::add(&mut suite);
    suite.narrated(include_str!("narrations.md"))
}

/// The model of a row. The first node is the store. A cached value serves gets until the next tick,
/// and is kept for one more tick as a fallback.
fn model(bounds: &Bounds<Cache, Op>) -> Model {
    let small = |me, members| Cache {
        lifetime_ticks: 0,
        kept_ticks: 1,
        tick_ms: 50,
        ..Cache::new(me, members)
    };
    properties::model(bounds, small).random_calls(|draw| {
        let ops = [
            Put,
            Get,
            GetCurrent,
            GetCurrentOrAged(1),
            GetCurrentOrAged(0),
        ];
        call(draw.rng.any_of(&ops), draw.id)
    })
}

fn models(suite: &mut Suite) {
    let mut table = suite.table(|bounds| obsolete::dropped(model(bounds)));
    let writer = |count| nodes(count).client([Put]);
    let everywhere = || reaching("a put is everywhere", Reached::Everywhere);

    let apart = nodes(3)
        .client_at(NodeId(1), [Put])
        .client_at(NodeId(2), [Get, Get]);
    table
        .holds("from-boot", apart.crashes(1))
        .with(everywhere())
        .with(reaching(
            "a get is behind, and within its bound",
            Reached::Behind,
        ))
        .with(crashing_before_an_invalidation)
        .long();
    table
        .holds("two-caches", nodes(3).client([Put, Get]).client([Get]))
        .with(everywhere())
        .by_subsumption()
        .for_playground()
        .deep();
    table
        .holds("current", writer(2).client([GetCurrent]).client([Get]))
        .with(everywhere())
        .with(reaching("a put is not everywhere", Reached::NotEverywhere))
        .with(reaching("a get is not answered", Reached::Unanswered));
    table
        .holds(
            "crash",
            writer(2).client([Get, GetCurrentOrAged(1)]).crashes(1),
        )
        .with(crashing_before_an_invalidation)
        .with(reaching("a get falls back", Reached::FellBack))
        .long();
    table
        .holds("two-puts", writer(3).client([Put]).crashes(1))
        .long();
    table
        .holds("overtaking", writer(2).client([Put]))
        .about("the store gets the puts in any order")
        .with(with_overtaking);

    let obsolete = SoundnessCheck::obsolete;
    table.sound(
        obsolete,
        "obsolete put and get",
        writer(2).client([GetCurrent]),
    );
    table.sound(obsolete, "obsolete with a crash", writer(2).crashes(1));
}
