//! The rule that divides the checks between `cargo test` and `cargo test-long`.
//!
//! A world *shows* a property only if a seeded bug breaks that property in it. `cargo test` runs
//!
//! - the [catcher](super::catchers) of each seeded bug, unless it is very large;
//! - for each property that none of those shows, the smallest world that has it;
//! - the worlds that the chapter's page cites: see [`chapter`];
//! - every [small](super::sizes) world, since those are nearly free.
//!
//! It searches for a seeded bug if the book cites it. Of the other seeded bugs, it replays the
//! stored trace.
//!
//! Nobody keeps a list, so a new seeded bug brings into `cargo test` a world that would notice it.
//! The book states this rule in `internals/tests.md`.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use quorate_checker::check::{Check, Expected, Suite};
use quorate_checker::property::Kind;

use super::catchers::Catchers;
use super::chapter::{self, words};
use super::root;
use super::sizes::by_size;

/// The files that cite the mistakes of the chapter, and the published bugs of real systems.
const CITING: [&str; 2] = [chapter::PAGE, "models/tools/drawing/atlas/real_bugs.toml"];

/// The part of a protocol's checks that a plain `cargo test` runs.
pub(super) struct Selection {
    /// The names of the worlds and seeded bugs that the engine searches.
    pub(super) searched: BTreeSet<String>,
    /// The names of those that stateright repeats, if it can. Of the worlds, these are one for each
    /// safety property, and those of the chapter.
    pub(super) repeated: BTreeSet<String>,
    /// The properties that a seeded bug breaks in one of the searched worlds.
    pub(super) shown: BTreeSet<&'static str>,
}

/// A property of one machine. The settings of `quorate serve` make another machine, so the worlds
/// that have them are counted apart.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Promise {
    property: &'static str,
    is_served: bool,
}

impl Promise {
    fn new(property: &'static str, world: &str) -> Self {
        let is_served = world.starts_with("served");
        Self {
            property,
            is_served,
        }
    }
}

impl Selection {
    pub(super) fn new(protocol: &Suite, catchers: &Catchers) -> Self {
        let worlds = by_size(protocol);
        let mut repeated = chapter::worlds(protocol);
        repeated.extend(bugs(protocol));
        // A check without counts is new, and its author wants to see it run.
        let new = protocol.checks().filter(|check| check.counts().is_none());
        repeated.extend(new.map(Check::name));

        let mut searched = BTreeSet::new();
        let mut covered = BTreeSet::new();
        let broken = broken_by_catcher(protocol, catchers);
        for world in worlds.iter().filter(|it| it.is_affordable()) {
            let name = world.check.name();
            for property in broken.get(name.as_str()).into_iter().flatten() {
                searched.insert(name.clone());
                if covered.insert(Promise::new(property, &name)) {
                    repeated.insert(name.clone());
                }
            }
        }
        let shown = covered.iter().map(|it| it.property).collect();

        for world in &worlds {
            let name = world.check.name();
            for property in world.check.world().properties() {
                // A `sometimes` property promises nothing. It shows that its world is not vacuous.
                let is_promise = property.kind != Kind::Sometimes;
                if is_promise && covered.insert(Promise::new(property.name, &name)) {
                    searched.insert(name.clone());
                    repeated.extend((property.kind == Kind::Always).then(|| name.clone()));
                }
            }
            if world.is_small() {
                searched.insert(name);
            }
        }
        searched.extend(repeated.iter().cloned());
        Self {
            searched,
            repeated,
            shown,
        }
    }
}

/// For each catcher, the properties that its seeded bugs break.
fn broken_by_catcher<'a>(
    protocol: &Suite,
    catchers: &'a Catchers,
) -> BTreeMap<&'a str, Vec<&'static str>> {
    let mut broken: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for bug in &protocol.bugs {
        if let Expected::Violates { property, .. } = bug.expected
            && let Some(catcher) = catchers.of(protocol, bug)
        {
            broken.entry(catcher).or_default().push(property);
        }
    }
    broken
}

/// The seeded bugs that the book cites, and those that a replay cannot show.
fn bugs(protocol: &Suite) -> Vec<String> {
    let read = |file: &str| fs::read_to_string(root().join(file)).unwrap_or_default();
    // The page of a protocol cites the bugs from its literature. The CAP matrix has no page.
    let page = read(&format!("models/book/protocols/{}.md", protocol.name));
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
