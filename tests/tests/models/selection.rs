//! The rule that divides the checks between `cargo test` and `cargo test -- --ignored`.
//!
//! `cargo test` runs
//!
//! - every small world, since those are nearly free;
//! - the worlds that the chapter's page cites: see [`chapter`];
//! - the larger worlds in `larger_worlds.txt`;
//! - for each property that none of those has, the smallest world that has it.
//!
//! It searches for a seeded bug if the book cites it. Of the other seeded bugs, it replays the
//! stored trace. stateright repeats whatever `cargo test` searches, if it can: see
//! [`second_opinion`](super::second_opinion).
//!
//! The book states this rule in `internals/tests.md`.

use std::collections::BTreeSet;
use std::fs;

use libtest_mimic::Failed;
use quorate_checker::check::{Check, Depth, Expected, Size, Suite};
use quorate_checker::property::Kind;
use quorate_papers_models::counts::name;

use super::chapter::{self, words};
use super::root;

/// The files that cite the mistakes of the chapter, and the published bugs of real systems.
const CITING: [&str; 2] = [chapter::PAGE, "tests/traces/real_bugs.toml"];

fn larger_worlds() -> impl Iterator<Item = &'static str> {
    let lines = include_str!("larger_worlds.txt").lines();
    lines.filter(|line| !line.starts_with('#'))
}

/// The names of a protocol's worlds and seeded bugs that a plain `cargo test` searches.
pub(super) fn searched(protocol: &Suite) -> BTreeSet<String> {
    let mut searched = chapter::worlds(protocol);
    searched.extend(bugs(protocol));
    // A check without counts is new, and its author wants to see it run.
    let new = protocol.checks().filter(|check| check.counts().is_none());
    searched.extend(new.map(Check::name));

    let worlds = by_size(protocol);
    let mut covered = BTreeSet::new();
    for &(check, size) in &worlds {
        let full_name = name(protocol.name, check);
        let is_listed = larger_worlds().any(|listed| listed == full_name);
        if is_listed || is_small(check, size) || searched.contains(&check.name()) {
            searched.insert(check.name());
            covered.extend(promises(check));
        }
    }
    for (check, _) in worlds {
        let promises = promises(check);
        if !promises.is_subset(&covered) {
            searched.insert(check.name());
            covered.extend(promises);
        }
    }
    searched
}

/// Requires that each name in `larger_worlds.txt` is that of a world.
pub(super) fn larger_worlds_exist(registry: &[Suite]) -> Result<(), Failed> {
    let mut names = BTreeSet::new();
    for protocol in registry {
        names.extend(protocol.worlds.iter().map(|it| name(protocol.name, it)));
    }
    match larger_worlds().find(|listed| !names.contains(*listed)) {
        Some(unknown) => {
            Err(format!("larger_worlds.txt lists {unknown}, which is no world").into())
        }
        None => Ok(()),
    }
}

/// The worlds of a protocol that are not deep, from the smallest to the largest.
fn by_size(protocol: &Suite) -> Vec<(&Check, Size)> {
    let mut worlds = Vec::new();
    for check in &protocol.worlds {
        if let (Depth::Default, Expected::Holds(size)) = (check.depth, check.expected) {
            worlds.push((check, size));
        }
    }
    worlds.sort_by_key(|(_, size)| size.states());
    worlds
}

/// True if the world is nearly free. A state costs more if each step is compared with a
/// specification. It costs the most if the world is also searched by subsumption, where it stands
/// for many states.
fn is_small(check: &Check, size: Size) -> bool {
    let states_max = match size {
        _ if check.world().refined_specification().is_none() => 40_000,
        Size::States { .. } => 20_000,
        Size::Subsumed(_) => 50,
    };
    size.states() <= states_max
}

/// A property that a world covers for one machine. The settings of `quorate serve` make another
/// machine, so the worlds that have them are counted apart.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Covered {
    property: &'static str,
    is_served: bool,
}

fn promises(check: &Check) -> BTreeSet<Covered> {
    let world = check.world();
    let is_served = world.name().starts_with("served");
    world
        .properties()
        .iter()
        // A `sometimes` property promises nothing. It shows that its world is not vacuous.
        .filter(|it| it.kind != Kind::Sometimes)
        .map(|it| Covered {
            property: it.name,
            is_served,
        })
        .collect()
}

/// The seeded bugs that the book cites, and those that a replay cannot show.
fn bugs(protocol: &Suite) -> Vec<String> {
    let read = |file: &str| fs::read_to_string(root().join(file)).unwrap_or_default();
    // The page of a protocol cites the bugs from its literature. The CAP matrix has no page.
    let page = read(&format!("src/book/protocols/{}.md", protocol.name));
    let elsewhere = CITING.map(read).concat();
    let cited_on_page = words(&page);
    let cited_anywhere = &cited_on_page | &words(&elsewhere);
    let mut names = Vec::new();
    for world in protocol.bugs.iter().map(Check::world) {
        let name = world.name();
        let is_cited = cited_on_page.contains(name)
            || cited_anywhere.contains(format!("{}/{name}", protocol.name).as_str());
        // Only a search can tell that an endless run is fair.
        let mut kinds = world.properties().iter().map(|property| property.kind);
        if is_cited || kinds.any(|kind| kind == Kind::Eventually) {
            names.push(name.to_owned());
        }
    }
    names
}
