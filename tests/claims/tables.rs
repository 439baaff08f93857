//! The tables of the documents, as the registry and the record of deep runs give them.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use quorate_checker::check::{Check, Depth, Expected, Size, Suite};
use quorate_checker::engine::Subsumed;
use quorate_checker::property::Kind;
use quorate_checker::tooling::record::Run;
use quorate_checker::tooling::{AnyWorld, thousands};

use super::second_opinion::violates_safety;
use super::transitions::Transitions;
use super::{MATRIX, root};

/// The figures of the checks that `cargo test` and `cargo test-long` run. No deep check is among
/// them.
#[derive(Default)]
struct Figures {
    worlds: usize,
    scenarios: usize,
    subsumed_worlds: usize,
    verified_worlds: usize,
    bugs: usize,
    confirmed_bugs: usize,
}

impl Figures {
    fn of<'a>(protocols: impl IntoIterator<Item = &'a Suite>, transitions: &Transitions) -> Self {
        let mut figures = Self::default();
        let checks = protocols
            .into_iter()
            .flat_map(|protocol| protocol.checks().map(move |check| (protocol, check)))
            .filter(|(_, check)| check.depth == Depth::Default);
        for (protocol, check) in checks {
            match check.expected {
                Expected::Holds(size) => {
                    if check.is_scenario() {
                        figures.scenarios += 1;
                    } else {
                        figures.worlds += 1;
                    }
                    figures.subsumed_worlds += usize::from(matches!(size, Size::Subsumed(_)));
                    figures.verified_worlds +=
                        usize::from(transitions.is_verified(protocol, check));
                }
                Expected::Violates { .. } => {
                    figures.bugs += 1;
                    figures.confirmed_bugs += usize::from(violates_safety(check));
                }
                Expected::Unpinned => {}
            }
        }
        figures
    }

    fn cells(&self) -> String {
        format!(
            "{} | {} | {} | {} | {} | {}",
            self.worlds,
            self.scenarios,
            self.subsumed_worlds,
            self.verified_worlds,
            self.bugs,
            self.confirmed_bugs
        )
    }
}

/// The numbers of worlds and seeded bugs of each protocol.
pub(super) fn summary(registry: &[Suite], transitions: &Transitions) -> String {
    let mut text = String::from(
        "| protocol | | worlds | scenarios | searched by subsumption | verified by stateright \
         | seeded bugs | bugs that stateright confirms |\n\
         |---|---|---:|---:|---:|---:|---:|---:|\n",
    );
    let protocols = || registry.iter().filter(|it| !it.worlds.is_empty());
    for protocol in protocols() {
        let Suite { name, summary, .. } = protocol;
        let cells = Figures::of([protocol], transitions).cells();
        let link = format!("[`{name}`](../../../tests/traces/{name}/README.md)");
        let _ = writeln!(text, "| {link} | {summary} | {cells} |");
    }
    let all = Figures::of(protocols(), transitions);
    text + &format!("| all | | {} |\n", all.cells())
}

fn size_of_run(run: &Run) -> Size {
    match run.cores {
        Some(cores) => Size::Subsumed(Subsumed {
            cores,
            maximal: run.states,
        }),
        None => Size::States {
            unique: run.states,
            generated: run.transitions,
        },
    }
}

/// The size of a search, in words that say what is counted.
fn searched(size: Size) -> String {
    match size {
        Size::States { unique: 1, .. } => "1 state".to_owned(),
        Size::States { unique, .. } => format!("{} states", thousands(unique)),
        Size::Subsumed(Subsumed { cores, maximal }) => format!(
            "{} maximal states of {} cores",
            thousands(maximal),
            thousands(cores)
        ),
    }
}

/// True if a run is one of this check as it is pinned today.
fn is_run_of(run: &Run, protocol: &Suite, check: &Check) -> bool {
    let has_result = match check.expected {
        Expected::Holds(size) => run.verdict == "EXHAUSTED" && size_of_run(run) == size,
        Expected::Violates { .. } => run.verdict == "REFUTED",
        Expected::Unpinned => false,
    };
    has_result
        && (run.protocol.as_str(), &run.world) == (protocol.name, &check.name())
        && run.properties == check.world().properties().len()
}

/// Requires each run to name a plain commit hash, as `--record` writes it. Whether the commit
/// exists is not tested, since a shallow clone or an archive lacks the history.
pub(super) fn require_commits(runs: &[Run]) -> Result<(), String> {
    let is_hash = |it: &str| it.len() >= 7 && it.chars().all(|digit| digit.is_ascii_hexdigit());
    match runs.iter().find(|run| !is_hash(&run.commit)) {
        Some(run) => Err(format!(
            "the run of {}/{} names {:?}, which nobody can check out: record it again",
            run.protocol, run.world, run.commit
        )),
        None => Ok(()),
    }
}

/// The deep checks: those with a recorded run, with its figures, and the others, without any.
pub(super) fn deep(registry: &[Suite], runs: &[Run]) -> String {
    let mut recorded = String::from(
        "| check | | verdict | searched | seconds | workers | commit | date |\n\
         |---|---|---|---:|---:|---:|---|---|\n",
    );
    let mut unrecorded = String::new();
    for protocol in registry {
        for check in protocol.checks().filter(|it| it.depth == Depth::Deep) {
            let bounds = bounds(&check.world());
            let head = format!("`{}/{}` | {bounds}", protocol.name, check.name());
            let _ = match runs.iter().find(|run| is_run_of(run, protocol, check)) {
                Some(run) => writeln!(
                    recorded,
                    "| {head} | {} | {} | {:.0} | {} | {} | {} |",
                    run.verdict,
                    searched(size_of_run(run)),
                    run.seconds,
                    run.workers,
                    run.commit,
                    run.date
                ),
                None => writeln!(unrecorded, "| {head} |"),
            };
        }
    }
    if !unrecorded.is_empty() {
        recorded += "\n## Without a recorded run\n\nNothing is claimed for these.\n\n";
        recorded += &format!("| check | |\n|---|---|\n{unrecorded}");
    }
    recorded
}

/// The summary of a world, and below it all its bounds, as one cell of a table.
fn bounds(world: &AnyWorld) -> String {
    let bounds = world.bounds().join("; ").replace('|', "\\|");
    format!("{}<br>*Bounds:* {bounds}", world.summary())
}

const DEEP: &str = "[deep](../../deep/README.md)";

/// The properties, the worlds and the seeded bugs of a protocol.
pub(super) fn page(protocol: &Suite, transitions: &Transitions) -> String {
    let mut text = format!("# {}\n\n{}.\n", protocol.name, protocol.summary);
    if !protocol.worlds.is_empty() {
        text += &properties(protocol);
        text += &worlds(protocol, transitions);
    }
    text += if protocol.name == MATRIX {
        "\n## Refuted cells\n\nIn each, the correct store lacks a guarantee; the trace is a \
        shortest one. stateright confirms those that violate a safety property.\n\n| cell "
    } else {
        "\n## Seeded bugs\n\nEach violates a property; the trace is a shortest one. \
        stateright confirms those that violate a safety property. If a bug is a change of the \
        code, the correct code must pass the same steps.\n\n| bug "
    };
    text += "| | violates | steps | stateright |\n|---|---|---|---:|---|\n";
    for bug in &protocol.bugs {
        if let Expected::Violates { property, steps } = bug.expected {
            let name = bug.name();
            let summary = bug.summary();
            let deep = match bug.depth {
                Depth::Default => String::new(),
                Depth::Deep => format!(" ({DEEP})"),
            };
            let steps = steps.map(|steps| steps.to_string()).unwrap_or_default();
            let mark = if violates_safety(bug) { "confirms" } else { "" };
            let _ = writeln!(
                text,
                "| [`{name}`]({name}.txt){deep} | {summary} | *{property}* | {steps} | {mark} |"
            );
        }
    }
    text
}

/// The path of a file in the folder of a protocol's model, from the root of the repository, if the
/// file exists.
pub(super) fn file_of_model(protocol: &str, file: &str) -> Option<String> {
    let folder = match protocol {
        "commit" => "two_phase_commit",
        name => name,
    };
    let families = root().join("models/protocols").read_dir().ok()?.flatten();
    families
        .map(|family| family.file_name().to_string_lossy().into_owned())
        .map(|family| format!("models/protocols/{family}/{folder}/{file}"))
        .find(|path| root().join(path).exists())
}

/// Every promise that the default worlds of a protocol check, with a seeded bug that breaks it.
fn properties(protocol: &Suite) -> String {
    let mut promises: BTreeMap<(bool, &str), usize> = BTreeMap::new();
    let checks = protocol.worlds.iter();
    for check in checks.filter(|check| check.depth == Depth::Default) {
        for property in check.world().properties() {
            let is_progress = match property.kind {
                Kind::Always => false,
                Kind::Recovers { .. } | Kind::Eventually => true,
                Kind::Sometimes => continue,
            };
            *promises.entry((is_progress, property.name)).or_default() += 1;
        }
    }
    let mut text = String::new();
    let mut files = ["properties.rs", "mod.rs"].into_iter();
    if let Some(file) = files.find_map(|file| file_of_model(protocol.name, file)) {
        text += &format!("\nThe properties are defined in [{file}](../../../{file}).\n");
    }
    text += "\n## Properties\n\n\
        | property | kind | worlds that check it | a seeded bug that violates it |\n\
        |---|---|--:|---|\n";
    for ((is_progress, name), worlds) in promises {
        let bug = protocol.bugs.iter().find(
            |bug| matches!(bug.expected, Expected::Violates { property, .. } if property == name),
        );
        let bug = bug.map_or_else(String::new, |bug| {
            let bug = bug.name();
            format!("[`{bug}`]({bug}.txt)")
        });
        let kind = if is_progress { "progress" } else { "safety" };
        let _ = writeln!(text, "| *{name}* | {kind} | {worlds} | {bug} |");
    }
    text
}

fn worlds(protocol: &Suite, transitions: &Transitions) -> String {
    let mut text = "\n## Worlds\n\n[`cargo test` or `cargo test-long`]\
        (../../../models/book/internals/tests.md#what-cargo-test-runs) exhausts each of these with \
        quorate's own engine, unless it is deep: it visits every state, or the maximal states of a \
        [search by subsumption](../../../models/book/concepts/reductions.md#subsumption). In the \
        same command, stateright verifies the safety properties of the marked ones again. A \
        *scenario* is a script with a little branching.\n\n\
        | world | | properties | searched | stateright |\n|---|---|---:|---:|---|\n"
        .to_owned();
    for check in &protocol.worlds {
        if let Expected::Holds(size) = check.expected {
            let size = match check.depth {
                Depth::Default => searched(size),
                Depth::Deep => DEEP.to_owned(),
            };
            let is_verified = transitions.is_verified(protocol, check);
            let mark = if is_verified { "verifies" } else { "" };
            let world = check.world();
            let name = world.name();
            let summary = bounds(&world);
            let kind = if check.is_scenario() {
                " (scenario)"
            } else {
                ""
            };
            let properties = world.properties().len();
            let _ = writeln!(
                text,
                "| `{name}`{kind} | {summary} | {properties} | {size} | {mark} |"
            );
        }
    }
    text
}
