//! The tables of the documents, as the registry and the record of deep runs give them.

use std::fmt::Write as _;

use quorate_checker::check::{Check, Depth, Expected, Size, Suite};
use quorate_checker::engine::Subsumed;
use quorate_checker::tooling::record::Run;
use quorate_checker::tooling::size_in_words;
use quorate_workspace_tests::registry::chapter;
use quorate_workspace_tests::registry::partitions::{Asked, asked_models, exception};
use quorate_workspace_tests::registry::raft_features::{Situation, situations};

/// The smallest meaningful model of each algorithm of the chapter.
pub(crate) fn chapter() -> String {
    let mut table = "| algorithm | what the model exercises | model | seeded bugs |\n\
                     |---|---|---|---|\n"
        .to_owned();
    for row in chapter::ROWS {
        let cite = |name: &&str| format!("`{}/{name}`", row.protocol);
        let bugs: Vec<String> = row.bugs.iter().map(cite).collect();
        let cells = [
            row.algorithm,
            row.exercises,
            &cite(&row.model),
            &bugs.join(", "),
        ];
        let _ = writeln!(table, "| {} |", cells.join(" | "));
    }
    table
}

/// The figures of the checks that `cargo test` and `cargo test -- --ignored` run. No deep check is
/// among them.
#[derive(Default)]
struct Figures {
    models: usize,
    scenarios: usize,
    subsumed_models: usize,
    bugs: usize,
}

impl Figures {
    fn of<'a>(protocols: impl IntoIterator<Item = &'a Suite>) -> Self {
        let mut figures = Self::default();
        let checks = protocols
            .into_iter()
            .flat_map(Suite::checks)
            .filter(|check| check.depth == Depth::Default);
        for check in checks {
            match check.expected {
                Expected::Holds(size) => {
                    if check.is_scenario() {
                        figures.scenarios += 1;
                    } else {
                        figures.models += 1;
                    }
                    figures.subsumed_models += usize::from(matches!(size, Size::Subsumed(_)));
                }
                Expected::Violates { .. } => figures.bugs += 1,
                Expected::Unpinned => {}
            }
        }
        figures
    }

    fn cells(&self) -> String {
        format!(
            "{} | {} | {} | {}",
            self.models, self.scenarios, self.subsumed_models, self.bugs,
        )
    }
}

/// The numbers of models and seeded bugs of each protocol.
pub(super) fn summary(registry: &[Suite]) -> String {
    let mut text = String::from(
        "| protocol | | models | scenarios | searched by subsumption | seeded bugs |\n\
         |---|---|---:|---:|---:|---:|\n",
    );
    let protocols = || registry.iter().filter(|suite| !suite.models.is_empty());
    for protocol in protocols() {
        let Suite { name, summary, .. } = protocol;
        let cells = Figures::of([protocol]).cells();
        let link = format!("[`{name}`]({name}.md)");
        let _ = writeln!(text, "| {link} | {summary} | {cells} |");
    }
    let all = Figures::of(protocols());
    text + &format!("| all | | {} |\n", all.cells())
}

/// The models of each protocol that are checked for liveness while a partition lasts.
pub(super) fn partitions(registry: &[Suite]) -> String {
    let mut text = String::from(
        "| protocol | models, with the number of partitions under which each is checked | \
         exception |\n|---|---|---|\n",
    );
    for protocol in registry {
        let name = protocol.name;
        let cell = |model: &Asked| format!("`{}` ({} of {})", model.name, model.listed, model.all);
        let models: Vec<String> = asked_models(protocol).iter().map(cell).collect();
        let reason = exception(name).unwrap_or_default();
        let _ = writeln!(text, "| `{name}` | {} | {reason} |", models.join(", "));
    }
    text
}

/// The models in which each pair of features of full Raft is triggered.
pub(super) fn raft_features() -> String {
    let mut text = String::from("| reached | in the models `raft/deployed-*` |\n|---|---|\n");
    for Situation { property, models } in situations() {
        let names: Vec<String> = models.iter().map(|name| format!("`{name}`")).collect();
        let _ = writeln!(text, "| {property} | {} |", names.join(", "));
    }
    text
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

/// True if a run is one of this check as it is pinned today.
fn is_run_of(run: &Run, protocol: &Suite, check: &Check) -> bool {
    let has_result = match check.expected {
        Expected::Holds(size) => run.verdict == "PASS" && size_of_run(run) == size,
        Expected::Violates { .. } => run.verdict == "VIOLATION",
        Expected::Unpinned => false,
    };
    has_result
        && (run.protocol.as_str(), &run.model) == (protocol.name, &check.name())
        && run.properties == check.model().properties().len()
}

/// The deep checks: those with a recorded run, with its figures, and the others, without any.
pub(super) fn deep(registry: &[Suite], runs: &[Run]) -> String {
    let mut recorded = String::from(
        "| check | | verdict | searched | seconds | workers | commit |\n\
         |---|---|---|---:|---:|---:|---|\n",
    );
    let mut unrecorded = String::new();
    for protocol in registry {
        for check in protocol.checks().filter(|check| check.depth == Depth::Deep) {
            let summary = check.summary().replace('|', "\\|");
            let head = format!("`{}/{}` | {summary}", protocol.name, check.name());
            let _ = match runs.iter().find(|run| is_run_of(run, protocol, check)) {
                Some(run) => writeln!(
                    recorded,
                    "| {head} | {} | {} | {:.0} | {} | {} |",
                    run.verdict,
                    size_in_words(size_of_run(run)),
                    run.seconds,
                    run.workers,
                    run.commit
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
