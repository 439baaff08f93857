//! Every check of the registry as a test of its own: `cargo test raft`,
//! `cargo test raft -- --ignored`.
//!
//! - stateright must exhaust each model with every property kept, in exactly the number of states
//!   that `models/counts.json` gives. With subsumption, the model itself prunes the states.
//! - A seeded bug must violate its property in exactly the number of steps given there, and its
//!   file in `traces/` must be such a trace.
//! - The reductions that the models use must pass their soundness checks, and an audit in each
//!   model.
//! - The correct code must pass the trace of each seeded bug: see [`twins`].
//! - No further crash may hide the violation in that trace: see [`crashes`].
//! - The first model of a protocol has no script and no silent timer: see [`from_boot`].
//! - A seeded bug names its function, and a property gives evidence: see [`declarations`].
//! - The plain and the compiled definition of a step must agree: see [`definitions`] and
//!   [`fault_pairs`].
//! - Each pair of features of full Raft must share a model: see [`deployed`].
//! - A model must recover, also after one more failure, or the book must say why not.
//! - A model that is named after a fault must reach its effect: see [`fault_names`].
//! - Each specification must be proved, and models must refine it: see [`proofs`].
//! - Each specification must be unsafe with its protocol's classic mistake: see [`mistakes`].
//! - Each claim in the book's table must rest on a proof or a property: see [`rows`].
//!
//! A run shows its [`progress`], and if it passes, it ends with a [`summary`] of what it has shown.
//!
//! With `BLESS=1` in the environment, the tests write their counts, traces and `refused_bugs.txt`
//! instead of comparing them. Read the difference before you commit it, and run `cargo documents`.
//!
//! A check whose row says `.long()` is an ignored test, as are the soundness checks and the audits,
//! and `cargo test -- --ignored` runs those. Of a long seeded bug, a plain `cargo test` replays the
//! stored trace. `BLESS=1` searches the checks of both commands. `DEEP=1` runs everything, also the
//! deep models.

mod chapter;
mod counts;
mod crashes;
mod declarations;
mod deep_runs;
mod definitions;
mod deployed;
mod fault_names;
mod fault_pairs;
mod from_boot;
mod graft;
mod long_checks;
mod mistakes;
mod partitions;
mod progress;
mod proofs;
mod rows;
mod summary;
mod twins;

use std::collections::BTreeSet;
use std::env;
use std::fmt::Write as _;
use std::fs;
use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;

use libtest_mimic::{Arguments, Failed, Trial};
use quorate_checker::check::{Check, Counts, Depth, Engine, Settings, Suite};
use quorate_checker::property::Kind;
use quorate_checker::saved_trace;
use quorate_checker::trace::{self, Source};
use quorate_papers_models::counts::Table;
use quorate_workspace_tests::registry::{self, trace_of};
use quorate_workspace_tests::repository::root;
use similar::TextDiff;

use progress::trial;

fn main() -> ExitCode {
    trace::set_program("cargo model");
    let arguments = Arguments::from_args();
    if let Err(error) = Table::read() {
        eprintln!("error: {error}");
        return ExitCode::FAILURE;
    }
    let registry = Arc::new(suites());
    let mut tests = vec![deployed::test()];
    tests.extend(proofs::tests(&registry));
    tests.extend(mistakes::tests());
    for at in 0..registry.len() {
        tests.extend(tests_of(&registry, at));
    }
    if is_set("BLESS") {
        return bless(&arguments, tests);
    }
    // The following tests read the stored traces, so they cannot run while `BLESS` writes those.
    tests.extend(twins::tests(&registry));
    tests.extend(crashes::tests(&registry));
    tests.extend(definitions::tests(&registry));
    tests.extend(fault_pairs::tests());
    tests.extend(declarations::tests(&registry));
    let mut first = rules(&registry);
    first.push(chapter::test(&registry));
    let tests: Vec<Trial> = first.into_iter().chain(tests).collect();
    let (tests, left_out) = without_ignored(&arguments, tests);
    let names = |tests: &[Trial]| {
        let wanted = tests.iter().filter(|test| !arguments.is_filtered_out(test));
        wanted.map(|test| test.name().to_owned()).collect()
    };
    let passed = names(&tests);
    let conclusion = progress::run(&arguments, &registry, tests);
    if !arguments.list && !conclusion.has_failed() {
        print!("{}", summary::of(&registry, &passed, &names(&left_out)));
    }
    conclusion.exit_code()
}

/// The protocols, the CAP matrix, and the adapter's own state machine.
fn suites() -> Vec<Suite> {
    let mut suites = registry::suites();
    suites.extend(quorate_adapter_models::suites());
    suites
}

/// The suites that the book's pages and tables describe.
fn in_book(registry: &[Suite]) -> impl Iterator<Item = &Suite> {
    let suites = registry.iter();
    suites.filter(|suite| !quorate_adapter_models::NAMES.contains(&suite.name))
}

/// Separates the tests that this run would ignore, so that it does not print a line for each.
fn without_ignored(arguments: &Arguments, tests: Vec<Trial>) -> (Vec<Trial>, Vec<Trial>) {
    tests
        .into_iter()
        .partition(|test| !arguments.is_ignored(test))
}

/// Leaves a test to `cargo test -- --ignored`, if `is_long` is true.
fn long_if(is_long: bool, test: Trial) -> Trial {
    test.with_ignored_flag(is_long && !is_set("DEEP"))
}

/// Runs the checks, and then the [`rules`], which read what the checks have written.
fn bless(arguments: &Arguments, checks: Vec<Trial>) -> ExitCode {
    let (checks, _) = without_ignored(arguments, checks);
    let checked = libtest_mimic::run(arguments, checks);
    let table = Table::read().expect("the checks have written a valid table");
    let repinned = Arc::new(suites().into_iter().map(|suite| table.pin(suite)).collect());
    // Any check may have changed a list, so all rules run, whatever the filter.
    let all = Arguments {
        filter: None,
        ..arguments.clone()
    };
    let written = libtest_mimic::run(&all, rules(&repinned));
    if checked.has_failed() {
        return ExitCode::FAILURE;
    }
    written.exit_code()
}

/// The name of the suite that has the refuted cells of the CAP matrix.
const MATRIX: &str = "matrix";

fn is_set(variable: &str) -> bool {
    env::var_os(variable).is_some()
}

/// Compares a file with what it should be, or writes it.
fn compare(path: &Path, expected: &str) -> Result<(), Failed> {
    let kept = fs::read_to_string(path).unwrap_or_default();
    if kept == expected {
        return Ok(());
    }
    if is_set("BLESS") {
        let folder = path.parent().ok_or("a file has a folder")?;
        fs::create_dir_all(folder)?;
        fs::write(path, expected)?;
        return Ok(());
    }
    let path = path.display();
    let lines = TextDiff::from_lines(kept.as_str(), expected);
    let difference = lines
        .unified_diff()
        .context_radius(1)
        .header("kept", "found")
        .to_string();
    Err(format!("{path} differs; if it should, BLESS=1 writes it.\n{difference}").into())
}

/// The ending of the name of a search whose result is stored, such as the trace of a seeded bug. By
/// this ending, `.ci/run` leaves these searches to its stage `seeded-bugs`.
const SEARCHED_AGAIN: &str = " searched again";

/// The ending of the names of the tests in [`definitions`]. The scripts `long` and `oracles` in
/// `.ci/stages` select tests by it, so change them together with it.
const PLAIN: &str = " plain and compiled";

/// The tests of one protocol.
fn tests_of(registry: &Arc<Vec<Suite>>, at: usize) -> Vec<Trial> {
    let protocol = &registry[at];
    let mut tests = Vec::new();
    for (place, check) in protocol.checks().enumerate() {
        let mut name = format!("{}::{}", protocol.name, check.name());
        let is_left_out = check.depth == Depth::Deep && !is_set("DEEP");
        let is_long = check.is_long && !is_set("BLESS");
        if (is_long || is_left_out) && place >= protocol.models.len() {
            let shared = Arc::clone(registry);
            let replayed = trial(format!("{name} replayed"), move || {
                replay(&shared[at], place)
            });
            tests.push(long_if(is_left_out, replayed));
            name += SEARCHED_AGAIN;
        }
        if is_left_out {
            continue;
        }
        if place < protocol.models.len() {
            let name = format!("{}::{} audited", protocol.name, check.name());
            let shared = Arc::clone(registry);
            let audit = trial(name, move || {
                let states = if is_set("DEEP") {
                    3_000_000
                } else {
                    quorate_models::AUDITED_STATES
                };
                shared[at].models[place].audit(states)?;
                Ok(())
            });
            tests.push(long_if(true, audit));
        }
        let shared = Arc::clone(registry);
        let search = trial(name, move || run(&shared[at], place));
        tests.push(long_if(is_long, search));
    }
    for (place, check) in protocol.soundness_checks.iter().enumerate() {
        let name = format!("{}::soundness check: {}", protocol.name, check.name);
        let shared = Arc::clone(registry);
        let test = trial(name, move || Ok(shared[at].soundness_checks[place].run()?));
        tests.push(long_if(true, test));
    }
    tests
}

fn run(protocol: &Suite, place: usize) -> Result<(), Failed> {
    let check = protocol.checks().nth(place).ok_or("a check")?;
    // As in `cargo model check`, where all checks share the samples. The audits test more of them.
    let settings = Settings::one_of(usize::MAX);
    let (report, found) = check.recount(protocol.name, &settings)?;
    let trace = report.trace.unwrap_or_default();
    if let Some(mismatch) = report.mismatch {
        return Err(format!("{mismatch}\n{trace}").into());
    }
    let is_model = place < protocol.models.len();
    if is_model && report.engine != Engine::Stateright && check.depth == Depth::Default {
        let reasons = report.own_search;
        return Err(format!("stateright has given up ({reasons:?}): mark it `.deep()`").into());
    }
    counts::compare_line(protocol.name, check, found)?;
    if let Counts::Trace { steps } = found {
        let file = trace_of(protocol, &report.model);
        let kept = kept_trace(protocol.name, check, &file, steps);
        compare(&file, &kept.unwrap_or(trace))?;
    }
    Ok(())
}

/// Takes the steps of a seeded bug's stored trace, which must lead to the violation.
fn replay(protocol: &Suite, place: usize) -> Result<(), Failed> {
    let check = protocol.checks().nth(place).ok_or("a check")?;
    let Some(Counts::Trace { steps }) = check.counts() else {
        return Err("a seeded bug needs the length of its trace: BLESS=1 writes it".into());
    };
    let file = trace_of(protocol, &check.name());
    let kept = kept_trace(protocol.name, check, &file, steps).ok_or(format!(
        "{} leads to no violation in {steps} steps; if it should not, BLESS=1 searches again",
        file.display()
    ))?;
    compare(&file, &kept)
}

/// Prints the trace that is stored in `file` anew, if its steps still lead to the violation and no
/// trace is shorter. It is preferred to the trace that the search has just found, so that a change
/// rewrites only the traces that it makes wrong.
fn kept_trace(protocol: &str, check: &Check, file: &Path, shortest: usize) -> Option<String> {
    let model = check.model();
    let property = model.properties().first()?.name;
    let path = saved_trace::follow(&model, property, &fs::read_to_string(file).ok()?)?;
    (path.len() == shortest).then(|| trace::page(protocol, &model, property, &path, Source::Search))
}

/// The tests of the registry as a whole.
fn rules(registry: &Arc<Vec<Suite>>) -> Vec<Trial> {
    let test = |name: &str, rule: fn(&[Suite]) -> Result<(), Failed>| {
        let shared = Arc::clone(registry);
        trial(format!("registry::{name}"), move || rule(&shared))
    };
    vec![
        test(
            "every check has counts, and all counts have a check",
            counts::match_the_checks,
        ),
        test(
            "no property is left to the long tests alone",
            long_checks::hide_no_property,
        ),
        test("every trace has a seeded bug", every_trace_has_a_bug),
        test(
            "every model recovers, or says why not",
            every_model_recovers,
        ),
        test(
            "every model that is named after a fault requires its effect",
            fault_names::require_effects,
        ),
        test(
            "every first model begins at boot, with all timers",
            from_boot::first_models_are_whole,
        ),
        test(
            "every protocol tolerates permanent partitions, or says why not",
            partitions::are_tolerated,
        ),
        test(
            "refinement alone refuses the listed bugs",
            proofs::refused_bugs_are_listed,
        ),
        test(
            "every claim rests on a proof or a property",
            rows::have_evidence,
        ),
        test(
            "every recorded run names a commit and a check",
            deep_runs::can_be_repeated,
        ),
    ]
}

fn every_trace_has_a_bug(registry: &[Suite]) -> Result<(), Failed> {
    let mut expected = BTreeSet::new();
    for protocol in registry {
        let bugs = protocol.bugs.iter();
        expected.extend(bugs.map(|bug| trace_of(protocol, &bug.name())));
    }
    for folder in fs::read_dir(root().join("tests/traces"))? {
        let folder = folder?.path();
        if !folder.is_dir() {
            continue;
        }
        for file in fs::read_dir(&folder)? {
            let file = file?.path();
            if !expected.contains(&file) {
                return Err(format!("{} is of no seeded bug: remove it", file.display()).into());
            }
        }
    }
    Ok(())
}

/// The page with the table of the models that lack a check of liveness.
const LIVENESS_PAGE: &str = "src/book/concepts/liveness.md";

/// Compares the checks of liveness that models lack with the table of exceptions, in both
/// directions.
fn every_model_recovers(registry: &[Suite]) -> Result<(), Failed> {
    let text = fs::read_to_string(root().join(LIVENESS_PAGE))?;
    let table = text
        .lines()
        .skip_while(|line| *line != "| models | ask for no | because |");
    let mut listed = Vec::new();
    for row in table.skip(2).take_while(|line| line.starts_with('|')) {
        let ["", models, lack, _, ""] = row.split('|').map(str::trim).collect::<Vec<_>>()[..]
        else {
            return Err(format!("expected three columns: {row}").into());
        };
        listed.extend(
            models
                .split(", ")
                .map(|pattern| (pattern.trim_matches('`'), lack)),
        );
    }
    let mut unused: BTreeSet<_> = listed.iter().collect();
    let mut wrong = String::new();
    for protocol in in_book(registry) {
        for check in &protocol.models {
            let model = check.model();
            let name = format!("{}/{}", protocol.name, model.name());
            let properties = || model.properties().iter();
            let lack = if properties().any(|property| !property.failures().is_empty()) {
                None
            } else if properties().any(|property| matches!(property.kind, Kind::Recovers { .. })) {
                (model.len() != 2).then_some("further failure")
            } else {
                Some("liveness")
            };
            let row = listed
                .iter()
                .filter(|_| lack.is_some())
                .find(|(pattern, _)| {
                    *pattern == name
                        || pattern
                            .strip_suffix('*')
                            .is_some_and(|start| name.starts_with(start))
                });
            unused.retain(|other| Some(*other) != row);
            let excused = row.map(|(_, lack)| *lack);
            if lack != excused {
                let _ = writeln!(
                    wrong,
                    "{name} lacks {lack:?}, and {LIVENESS_PAGE} says {excused:?}"
                );
            }
        }
    }
    for (pattern, _) in unused {
        let _ = writeln!(wrong, "{pattern} in {LIVENESS_PAGE} is no model");
    }
    if wrong.is_empty() {
        Ok(())
    } else {
        Err(wrong.into())
    }
}
