//! Served Raft: every pair of its features is triggered in one run of three members.

use std::fmt::Write as _;

use libtest_mimic::{Failed, Trial};
use quorate_checker::check::Depth;
use quorate_checker::property::Kind;
use quorate_checker::tooling::{AnyWorld, Property};
use quorate_models::consensus::raft;
use quorate_models::consensus::raft::served::{DURING_CHANGE, Feature, REELECTED};

use super::progress::trial;
use super::{between, root};

pub(super) fn tests() -> Vec<Trial> {
    vec![
        trial("documents::src/book/concepts/served.md", || {
            between(&root().join("src/book/concepts/served.md"), &pairs()?)
        }),
        trial("raft::the grid triggers every pair of features", || {
            pairs().map(drop)
        }),
    ]
}

/// The table of the default worlds of three members in which each pair of features is triggered.
///
/// A world counts only if it has the `sometimes` property that one run has both features. The check
/// of that world fails unless the property is reached.
fn pairs() -> Result<String, Failed> {
    let checks = raft::protocol().worlds.into_iter();
    let worlds: Vec<AnyWorld> = checks
        .filter(|check| check.depth == Depth::Default)
        .map(|check| check.world())
        .filter(|world| world.name().starts_with("served-") && world.len() == 3)
        .collect();
    let mut situations = Vec::new();
    for (place, feature) in Feature::ALL.into_iter().enumerate() {
        let others = Feature::ALL[place + 1..].iter();
        situations.extend(others.map(|other| feature.together_with(*other)));
    }
    situations.extend([REELECTED, DURING_CHANGE].map(str::to_owned));

    let mut table = String::from("| reached | in the worlds `raft/served-*` |\n|---|---|\n");
    for situation in situations {
        let is_it = |it: &Property| it.kind == Kind::Sometimes && it.name == situation;
        let names: Vec<String> = worlds
            .iter()
            .filter(|world| world.properties().iter().any(is_it))
            .map(|world| format!("`{}`", world.name().trim_start_matches("served-")))
            .collect();
        if names.is_empty() {
            return Err(format!("no served world of three members shows that {situation}").into());
        }
        let _ = writeln!(table, "| {situation} | {} |", names.join(", "));
    }
    Ok(table)
}
