//! The rule that divides the checks between `cargo test` and `cargo test-long`.
//!
//! - Of each protocol, the worlds are taken from the smallest to the largest. `cargo test` runs a
//!   world if it shows something that no smaller world does: see [`Evidence`].
//! - `cargo test` searches for a seeded bug if the book cites it. Of the other seeded bugs, it
//!   replays the stored trace.
//!
//! Nobody keeps a list, so a new property or fault is in `cargo test` as soon as a world has it.
//! The book states this rule in `internals/tests.md`.

use std::collections::{BTreeSet, HashSet};
use std::fs;
use std::iter::repeat;

use quorate_checker::Network;
use quorate_checker::check::{Check, Depth, Expected, Suite};
use quorate_checker::property::Kind;
use quorate_checker::world::{AnyWorld, DiskModel};

use super::second_opinion::is_verified;
use super::{BEGIN, root};

/// The files that cite the mistakes of the chapter, and the published bugs of real systems.
const CITING: [&str; 2] = [
    "models/book/protocols/chapter.md",
    "models/atlas/real_bugs.toml",
];

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Fault {
    /// The faults of the network, which every world has.
    Network(Network),
    Crash,
    LyingDisk,
    Partition,
    ByzantineNode,
    /// Progress is required while some nodes stay down.
    LastingCrash,
    /// Progress is required while some links stay cut.
    LastingCut,
}

/// One thing that a world shows.
#[derive(Clone, PartialEq, Eq, Hash)]
enum Evidence {
    /// A property of safety or of progress holds.
    Property(&'static str),
    /// The code refines these specifications.
    Refinement(String),
    /// The protocol tolerates a kind of fault.
    Tolerates(Fault),
    /// stateright's own search verifies a world with a kind of fault.
    Verified(Fault),
}

fn faults(world: &AnyWorld) -> Vec<Fault> {
    let budget = world.fault_budget();
    let properties = || world.properties().iter();
    let has_lasting_crash = properties().any(|it| !it.failures().is_empty());
    let has_lasting_cut = properties().any(|it| !it.lasting_cuts().is_empty());
    let possible = [
        (Fault::Network(world.chosen_network()), true),
        (Fault::Crash, budget.crashes > 0),
        (Fault::LyingDisk, world.faults.disk == DiskModel::Lying),
        (Fault::Partition, budget.cuts > 0),
        (Fault::ByzantineNode, budget.byzantine > 0),
        (Fault::LastingCrash, has_lasting_crash),
        (Fault::LastingCut, has_lasting_cut),
    ];
    let present = possible.into_iter().filter(|(_, is_present)| *is_present);
    present.map(|(fault, _)| fault).collect()
}

fn evidence(check: &Check, world: &AnyWorld) -> Vec<Evidence> {
    // A `sometimes` property promises nothing. It shows that its own world is not vacuous.
    let promises = world.properties().iter();
    let promises = promises.filter(|it| it.kind != Kind::Sometimes);
    let mut evidence: Vec<Evidence> = promises.map(|it| Evidence::Property(it.name)).collect();
    if let Some(names) = world.refined_specification() {
        evidence.push(Evidence::Refinement(names.to_owned()));
    }
    evidence.extend(faults(world).into_iter().map(Evidence::Tolerates));
    if is_verified(check) {
        evidence.extend(faults(world).into_iter().map(Evidence::Verified));
    }
    evidence
}

/// The names of the worlds and seeded bugs of a protocol that a plain `cargo test` searches.
pub(super) fn searched(protocol: &Suite) -> BTreeSet<String> {
    // A check without counts is new, and its author wants to see it run.
    let new = protocol.checks().filter(|check| check.counts().is_none());
    let names = new.map(Check::name).chain(worlds(protocol));
    names.chain(bugs(protocol)).collect()
}

/// The worlds that show something that no smaller world does.
fn worlds(protocol: &Suite) -> Vec<String> {
    let mut by_size = Vec::new();
    for check in &protocol.worlds {
        if let (Depth::Default, Expected::Holds(size)) = (check.depth, check.expected) {
            by_size.push((size.states(), check));
        }
    }
    by_size.sort_by_key(|(states, _)| *states);
    let mut shown = HashSet::new();
    let mut names = Vec::new();
    for (_, check) in by_size {
        let world = check.world();
        // The settings of `quorate serve` make another machine, so its worlds are counted apart.
        let is_served = world.name().starts_with("served");
        // A node that is alone survives a crash without any protocol, which shows little.
        let is_alone = world.len() == 1;
        let before = shown.len();
        let setting = repeat((is_served, is_alone));
        shown.extend(evidence(check, &world).into_iter().zip(setting));
        if shown.len() > before {
            names.push(world.name().to_owned());
        }
    }
    names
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
fn words(text: &str) -> BTreeSet<&str> {
    let is_of_name = |letter: char| letter.is_alphanumeric() || "_-/".contains(letter);
    text.split(|letter| !is_of_name(letter)).collect()
}
