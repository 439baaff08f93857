//! Random walks find violations, shrink their traces, and repeat for one seed.

use std::ops::ControlFlow;

use quorate_checker::property::Kind;
use quorate_checker::random_walk::{Walked, Walks, walk};
use quorate_checker::trace::replay;
use quorate_models::register;
use quorate_published_models::{Stage, two_phase};

/// Walks through a world or a seeded bug of the register. Returns the trace of a violation, too.
fn walk_register(name: &str, seed: u64) -> (Walked, Option<String>) {
    let protocol = register::protocol();
    let check = protocol.check(name).expect("a check of the register");
    let walks = Walks {
        seed,
        walks: 100_000,
        steps: 80,
    };
    check.walk(protocol.name, walks, &mut |_| ControlFlow::Continue(()))
}

#[test]
fn every_bug_of_the_register_is_caught() {
    for check in &register::protocol().bugs {
        // A walk is finite, and refutes no property of infinite runs.
        if check.world().properties()[0].kind == Kind::Eventually {
            continue;
        }
        let name = check.name();
        let (found, trace) = walk_register(&name, 1);
        let violated = found.violated.map(|(property, _)| property);
        let violated = violated.unwrap_or_else(|| panic!("{name} in {} walks", found.walks));
        let world = check.world();
        let mut properties = world.properties().iter();
        assert!(properties.any(|property| property.name == violated));
        assert!(trace.is_some_and(|trace| !trace.is_empty()));
    }
}

#[test]
fn a_seed_determines_the_walks() {
    let trace = |seed| walk_register("no-write-back", seed).1;
    assert_eq!(trace(1), trace(1));
    let walks = |seed| walk_register("no-write-back", seed).0.walks;
    assert!((2..9).any(|seed| walks(seed) != walks(1)));
}

#[test]
fn a_correct_world_has_no_violation_and_every_example_is_reached() {
    let (found, trace) = walk_register("two-writers-crash", 3);
    assert_eq!(trace, None);
    assert_eq!(found.walks, 100_000);
    assert!(
        found.reached.iter().all(|(_, is_reached)| *is_reached),
        "{:?}",
        found.reached
    );
}

#[test]
fn a_trace_has_no_unneeded_steps() {
    let world = two_phase(4).always("not everybody commits", |state| {
        let stages = state.running().map(|(_, node)| &node.volatile);
        !stages.take(4).all(|stage| *stage == Stage::Committed)
    });
    let walks = Walks {
        seed: 7,
        walks: 20_000,
        steps: 100,
    };
    let found = walk(&world, walks, &mut |_| ControlFlow::Continue(()));
    let (_, path) = found.violated.expect("some walk commits everywhere");
    // Four prepare, the manager receives four messages and decides, four receive the decision.
    assert_eq!(path.len(), 13);
    assert_eq!(replay(&world, &path).len(), 14);
}
