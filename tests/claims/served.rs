//! Served Raft: every pair of its features shares a world, and random walks with five members.
//!
//! That the `served-*` worlds have the settings of `quorate serve` is tested in
//! `tests/simulator/served.rs`, which can see the runtime.

use std::fmt::Write as _;
use std::ops::ControlFlow;

use libtest_mimic::{Failed, Trial};
use quorate_checker::check::Depth;
use quorate_checker::random_walk::{Walks, walk};
use quorate_checker::trace::{self, Source};
use quorate_checker::world::AnyWorld;
use quorate_models::raft::{self, served::FEATURES};

use super::{between, is_set, root};

pub(super) fn trials() -> Vec<Trial> {
    vec![
        Trial::test("documents::models/book/concepts/served.md", || {
            between(&root().join("models/book/concepts/served.md"), &pairs()?)
        }),
        Trial::test("raft::served-five-members walked", random_walks),
    ]
}

/// The table of the default worlds in which each pair of features comes into play. A feature does
/// so in a world that has its `sometimes` property, which the check of that world requires to
/// happen.
fn pairs() -> Result<String, Failed> {
    let checks = raft::protocol().worlds.into_iter();
    let worlds: Vec<AnyWorld> = checks
        .filter(|check| check.depth == Depth::Default && check.name().starts_with("served-"))
        .map(|check| check.world())
        .collect();
    let mut table = String::from("| features | worlds `raft/served-*` |\n|---|---|\n");
    for (place, (feature, property)) in FEATURES.iter().enumerate() {
        for (other_feature, other_property) in &FEATURES[place + 1..] {
            let has_both = |world: &&AnyWorld| {
                let has = |name| world.properties().iter().any(|it| it.name == name);
                has(*property) && has(*other_property)
            };
            let names: Vec<String> = worlds
                .iter()
                .filter(has_both)
                .map(|world| format!("`{}`", world.name().trim_start_matches("served-")))
                .collect();
            if names.is_empty() {
                return Err(format!("no served world has {feature} and {other_feature}").into());
            }
            let names = names.join(", ");
            let _ = writeln!(table, "| {feature} and {other_feature} | {names} |");
        }
    }
    Ok(table)
}

/// Walks through a world that is too large to exhaust. This finds bugs, and proves nothing.
fn random_walks() -> Result<(), Failed> {
    let world = raft::served::large();
    world.validate()?;
    let walks = Walks {
        seed: 1,
        walks: if is_set("DEEP") { 2_000 } else { 60 },
        steps: 400,
    };
    let found = walk(&world, walks, &mut |_| ControlFlow::Continue(()));
    if let Some((property, path)) = &found.violated {
        return Err(trace::page("raft", &world, property, path, Source::Walk).into());
    }
    match found.reached.iter().find(|(_, is_reached)| !is_reached) {
        Some((property, _)) => Err(format!("no walk reaches {property:?}").into()),
        None => Ok(()),
    }
}
