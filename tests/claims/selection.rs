//! The rule that divides the checks between `cargo test` and `cargo test-long`.
//!
//! A world *shows* a property only if a seeded bug breaks that property in it. `cargo test` runs
//!
//! - the [catcher](super::catchers) of each seeded bug, unless it is very large;
//! - for each property that none of those shows, the smallest world that has it;
//! - the worlds that the chapter's page cites: see [`chapter`];
//! - every small world, since those are nearly free.
//!
//! It searches for a seeded bug if the book cites it. Of the other seeded bugs, it replays the
//! stored trace.
//!
//! Nobody keeps a list, so a new seeded bug brings into `cargo test` a world that would notice it.
//! The book states this rule in `internals/tests.md`.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use quorate_checker::check::{Check, Depth, Expected, Size, Suite};
use quorate_checker::property::Kind;

use super::catchers::Catchers;
use super::{BEGIN, chapter, root};

/// The files that cite the mistakes of the chapter, and the published bugs of real systems.
const CITING: [&str; 2] = [chapter::PAGE, "models/atlas/real_bugs.toml"];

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

/// A world that is not deep, with its counts.
pub(super) struct Counted<'a> {
    pub(super) check: &'a Check,
    size: Size,
}

/// The most states of a world that `cargo test` runs. The numbers are chosen so that its worlds
/// take about 190 CPU seconds.
struct Limits {
    /// For a world that is run only because it is small.
    small: usize,
    /// For the catcher of a seeded bug.
    catcher: usize,
}

impl Counted<'_> {
    /// A state costs more if each step is compared with a specification. It costs the most if the
    /// world is also searched by subsumption, where it stands for many states.
    fn limits(&self) -> Limits {
        let refines = self.check.world().refined_specification().is_some();
        match self.size {
            _ if !refines => Limits {
                small: 40_000,
                catcher: 150_000,
            },
            Size::States { .. } => Limits {
                small: 20_000,
                catcher: 70_000,
            },
            Size::Subsumed(_) => Limits {
                small: 50,
                catcher: 35_000,
            },
        }
    }

    fn is_small(&self) -> bool {
        self.size.states() <= self.limits().small
    }

    fn is_affordable(&self) -> bool {
        self.size.states() <= self.limits().catcher
    }
}

/// The worlds of a protocol that are not deep, from the smallest to the largest.
pub(super) fn by_size(protocol: &Suite) -> Vec<Counted<'_>> {
    let mut worlds = Vec::new();
    for check in &protocol.worlds {
        if let (Depth::Default, Expected::Holds(size)) = (check.depth, check.expected) {
            worlds.push(Counted { check, size });
        }
    }
    worlds.sort_by_key(|world| world.size.states());
    worlds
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
    // The page of a protocol cites the bugs from its literature. The generated table at its end
    // does not count, and the CAP matrix has no page.
    let page = read(&format!("models/book/protocols/{}.md", protocol.name));
    let prose = page.split(BEGIN).next().unwrap_or_default();
    let elsewhere = CITING.map(read).concat();
    let cited_on_page = words(prose);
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

/// The words of a text, where a name such as `raft/late-vote` is one word.
pub(super) fn words(text: &str) -> BTreeSet<&str> {
    let is_of_name = |letter: char| letter.is_alphanumeric() || "_-/".contains(letter);
    text.split(|letter| !is_of_name(letter)).collect()
}
