//! The worlds (finite models) that check the map of `y-octo`, an implementation of Yjs.

mod glue;

use quorate_hosting::checker::check::Suite;
use quorate_hosting::prelude::*;
use quorate_hosting::replicas::Delivery::{self, Causal, StatesOnly};
use quorate_hosting::replicas::{ALL_ARRIVE, CONVERGENCE, Replicas};

use crate::common::{N0, protocol};
use glue::{Map, Write};

fn maps(delivery: Delivery, edits: u8) -> Replicas<Map> {
    Replicas::new(2, delivery).edits(edits, [Write])
}

pub fn checks() -> Suite {
    let worlds = vec![Check::holds(|| {
        let world = maps(Causal, 3).authors(N0).repeats(1).world("one-writer");
        world
            .except(ALL_ARRIVE)
            .describe("Two replicas; n0 writes a key three times, with a repetition.")
    })];
    let violations = vec![
        Check::violates(CONVERGENCE, || {
            let world = maps(Causal, 2).world("map");
            world.describe("Found: two replicas, and two writes of a key in causal order.")
        }),
        Check::violates(CONVERGENCE, || {
            let world = maps(StatesOnly, 2).merges(2).world("map-merges");
            world.describe("Found: as `map`, with two merges instead of operations.")
        }),
    ];
    protocol("y-octo", "The crate y-octo 0.1.1.", worlds, violations)
}
