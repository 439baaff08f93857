//! The rule that divides the checks between `cargo test` and `cargo test -- --ignored`.
//!
//! `cargo test` runs
//!
//! - every small model, since those are nearly free;
//! - the models that the chapter's page cites: see [`chapter`];
//! - the larger models in `larger_models.txt`;
//! - for each property that none of those has, the smallest model that has it.
//!
//! It searches for a seeded bug if the book cites it. Of the other seeded bugs, it replays the
//! stored trace.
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

fn larger_models() -> impl Iterator<Item = &'static str> {
    let lines = include_str!("larger_models.txt").lines();
    lines.filter(|line| !line.starts_with('#'))
}

/// The names of a protocol's models and seeded bugs that a plain `cargo test` searches.
pub(super) fn searched(protocol: &Suite) -> BTreeSet<String> {
    let mut searched = chapter::models(protocol);
    searched.extend(bugs(protocol));
    // A check without counts is new, and its author wants to see it run.
    let new = protocol.checks().filter(|check| check.counts().is_none());
    searched.extend(new.map(Check::name));

    let models = by_size(protocol);
    let mut covered = BTreeSet::new();
    for &(check, size) in &models {
        let full_name = name(protocol.name, check);
        let is_listed = larger_models().any(|listed| listed == full_name);
        if is_listed || is_small(check, size) || searched.contains(&check.name()) {
            searched.insert(check.name());
            covered.extend(properties(check));
        }
    }
    for (check, _) in models {
        let properties = properties(check);
        if !properties.is_subset(&covered) {
            searched.insert(check.name());
            covered.extend(properties);
        }
    }
    searched
}

/// Requires that each name in `larger_models.txt` is that of a model.
pub(super) fn larger_models_exist(registry: &[Suite]) -> Result<(), Failed> {
    let mut names = BTreeSet::new();
    for protocol in registry {
        names.extend(
            protocol
                .models
                .iter()
                .map(|check| name(protocol.name, check)),
        );
    }
    match larger_models().find(|listed| !names.contains(*listed)) {
        Some(unknown) => {
            Err(format!("larger_models.txt lists {unknown}, which is no model").into())
        }
        None => Ok(()),
    }
}

/// The models of a protocol that are not deep, from the smallest to the largest.
fn by_size(protocol: &Suite) -> Vec<(&Check, Size)> {
    let mut models = Vec::new();
    for check in &protocol.models {
        if let (Depth::Default, Expected::Holds(size)) = (check.depth, check.expected) {
            models.push((check, size));
        }
    }
    models.sort_by_key(|(_, size)| size.states());
    models
}

/// True if the model is nearly free. A state costs more if each step is compared with a
/// specification. It costs the most if the model is also searched by subsumption, where it stands
/// for many states.
fn is_small(check: &Check, size: Size) -> bool {
    let states_max = match size {
        _ if check.model().refined_specification().is_none() => 40_000,
        Size::States { .. } => 20_000,
        Size::Subsumed(_) => 50,
    };
    size.states() <= states_max
}

/// A property that a model covers for one machine. The settings of `quorate serve` make another
/// machine, so the models that have them are counted apart.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Covered {
    property: &'static str,
    is_deployed: bool,
}

fn properties(check: &Check) -> BTreeSet<Covered> {
    let model = check.model();
    let is_deployed = model.name().starts_with("deployed");
    model
        .properties()
        .iter()
        // A `sometimes` property guarantees nothing. It shows that its model is not vacuous.
        .filter(|property| property.kind != Kind::Sometimes)
        .map(|property| Covered {
            property: property.name,
            is_deployed,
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
    for model in protocol.bugs.iter().map(Check::model) {
        let name = model.name();
        let is_cited = cited_on_page.contains(name)
            || cited_anywhere.contains(format!("{}/{name}", protocol.name).as_str());
        // Only a search can tell that an endless run is fair.
        let mut kinds = model.properties().iter().map(|property| property.kind);
        if is_cited || kinds.any(|kind| kind == Kind::Eventually) {
            names.push(name.to_owned());
        }
    }
    names
}
