//! The README's table of protocols, and the list of properties on a protocol's page in the book.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::PathBuf;

use quorate_checker::check::{Check, Depth, Expected, Suite};
use quorate_checker::property::Kind;
use quorate_checker::world::AnyWorld;
use quorate_models::specifications;

use super::root;

/// The protocols that tolerate Byzantine members. The worlds of others use such nodes only to send
/// arbitrary input.
const TOLERATE_LIES: [&str; 3] = ["pbft_paper", "pbft", "merkle"];

/// For each protocol with a specification: the page of the book that shows the specification, and
/// the promise that is proved.
const PROVED: [(&str, &str, &str); 11] = [
    ("raft_paper", "raft", "all apply the same entries"),
    (
        "raft",
        "raft",
        "the same, while members change; fresh reads",
    ),
    ("pbft_paper", "pbft", "correct replicas agree"),
    ("pbft", "pbft", "correct replicas agree"),
    ("register", "register", "linearizability"),
    ("commit", "two-phase-commit", "all or nothing"),
    ("paxos_commit", "paxos-commit", "all or nothing"),
    (
        "database",
        "database",
        "transactions on a key form one chain",
    ),
    (
        "rebalance",
        "ring-change",
        "later quorums find what one has stored",
    ),
    ("store", "store", "writes to a key form one chain"),
    ("cap", "register", "consistent mode: linearizability"),
];

/// The file that implements a protocol, relative to the root of the repository.
fn source(protocol: &str) -> Option<PathBuf> {
    let file = match (protocol, protocol.strip_suffix("_paper")) {
        (_, Some(name)) => return Some(format!("src/papers/{name}.rs").into()),
        ("cap", None) => return Some("src/papers/cap.rs".into()),
        ("membership", None) => "lib.rs".to_owned(),
        ("commit", None) => "two_phase_commit.rs".to_owned(),
        (name, None) => format!("{name}.rs"),
    };
    let families = root().join("src/protocols").read_dir().ok()?.flatten();
    families
        .map(|family| family.file_name())
        .filter(|family| protocol != "membership" || family == "membership")
        .map(|family| PathBuf::from("src/protocols").join(family).join(&file))
        .find(|path| root().join(path).exists())
}

fn default_worlds(protocol: &Suite) -> Vec<AnyWorld> {
    let checks = protocol.worlds.iter();
    let checks = checks.filter(|check| check.depth == Depth::Default);
    checks.map(Check::world).collect()
}

/// The bounds of the default worlds. The size is the median, because the largest
/// worlds fix most of their steps. No one world need have all the faults.
fn bounds(protocol: &Suite) -> String {
    let worlds = default_worlds(protocol);
    let mut sizes: Vec<usize> = worlds.iter().map(AnyWorld::len).collect();
    sizes.sort_unstable();
    let median = sizes[sizes.len() / 2];
    let checks = protocol
        .worlds
        .iter()
        .filter(|it| it.depth == Depth::Default);
    let count = match checks.filter(|it| it.is_scenario()).count() {
        0 => format!("{} worlds", worlds.len()),
        1 => format!("{} worlds and a scenario", worlds.len() - 1),
        scenarios => format!(
            "{} worlds and {scenarios} scenarios",
            worlds.len() - scenarios
        ),
    };
    let mut words = vec![match median {
        // One machine then stands for a whole cluster with its clock.
        1 => format!("{count} of timed clusters"),
        size => format!("{count}, typically of {size} nodes"),
    }];
    let budgets = || {
        worlds
            .iter()
            .filter(|it| it.len() >= median)
            .map(AnyWorld::fault_budget)
    };
    match budgets().map(|it| it.crashes).max() {
        None | Some(0) => {}
        Some(1) => words.push("a crash".to_owned()),
        Some(most) => words.push(format!("{most} crashes")),
    }
    words.extend(
        budgets()
            .any(|it| it.cuts > 0)
            .then(|| "partitions".to_owned()),
    );
    words.extend(
        budgets()
            .any(|it| it.byzantine > 0 && TOLERATE_LIES.contains(&protocol.name))
            .then(|| "Byzantine nodes".to_owned()),
    );
    words.join("; ")
}

/// The README's table: for each protocol its links, what is proved, and the bounds of its checks.
pub(super) fn protocols(registry: &[Suite]) -> Result<String, String> {
    let mut text = String::from("| protocol | | proved | checked in |\n|---|---|---|---|\n");
    let specifications = specifications();
    for protocol in registry.iter().filter(|it| !it.worlds.is_empty()) {
        let Suite { name, summary, .. } = protocol;
        let source = source(name).ok_or(format!("{name} has no source"))?;
        let is_specified = specifications.iter().any(|it| it.protocols.contains(name));
        let proved = match PROVED.iter().find(|(it, ..)| it == name) {
            Some((_, page, promise)) if is_specified => {
                format!("[{promise}](models/book/proofs/{page}.md)")
            }
            None if !is_specified => String::new(),
            Some(_) | None => return Err(format!("`PROVED` is wrong about {name}")),
        };
        let title = summary.split([':', ',']).next().unwrap_or_default();
        let _ = writeln!(
            text,
            "| [`{name}`]({}) | [{title}](models/book/protocols/{name}.md) | {proved} | \
             [{}](tests/traces/{name}/README.md) |",
            source.display(),
            bounds(protocol)
        );
    }
    Ok(text)
}

/// True if the protocol's page in the book has the table of [`properties`]. The pages of the short
/// implementations in `src/papers` have none.
pub(super) fn has_list(protocol: &Suite) -> bool {
    !protocol.name.ends_with("_paper") && !["cap", "matrix"].contains(&protocol.name)
}

/// Every promise that the default worlds of a protocol check, with a seeded bug that breaks it.
pub(super) fn properties(protocol: &Suite) -> String {
    let mut promises: BTreeMap<(bool, &str), usize> = BTreeMap::new();
    for world in default_worlds(protocol) {
        for property in world.properties() {
            let is_progress = match property.kind {
                Kind::Always => false,
                Kind::Recovers { .. } | Kind::Eventually => true,
                Kind::Sometimes => continue,
            };
            *promises.entry((is_progress, property.name)).or_default() += 1;
        }
    }
    let mut text = String::from(
        "| property | kind | worlds that check it | a seeded bug that violates it |\n\
         |---|---|--:|---|\n",
    );
    for ((is_progress, name), worlds) in promises {
        let bug = protocol.bugs.iter().find(
            |bug| matches!(bug.expected, Expected::Violates { property, .. } if property == name),
        );
        let bug = bug.map_or_else(String::new, |bug| {
            let folder = protocol.name;
            let bug = bug.name();
            format!("[`{bug}`](../../../tests/traces/{folder}/{bug}.txt)")
        });
        let kind = if is_progress { "progress" } else { "safety" };
        let _ = writeln!(text, "| *{name}* | {kind} | {worlds} | {bug} |");
    }
    text
}
