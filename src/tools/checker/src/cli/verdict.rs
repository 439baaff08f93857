//! The words of `check` and `simulate` for one verdict, in its short form and with `--details`.
//! `results.rs` lays several verdicts out as a table.

use quorate_checker_core::tooling::BoundsSummary;
use quorate_drawing::terminal::{INDENT, width};
use quorate_drawing::text::wrap;
use quorate_text::outln;
use quorate_text::output::print;

use crate::check::{Check, Engine, Expected, FailingRun, Refined, Report};
use crate::cli::printing::{print_clauses, print_items, print_wrapped, thousands};
use crate::engine::Verdict;
use crate::traces::origin::{Source, command};

pub(super) const VIOLATION: &str = "VIOLATION";
pub(super) const INCONCLUSIVE: &str = "INCONCLUSIVE";
pub(super) const CAUGHT: &str = "CAUGHT";
pub(super) const NOT_CAUGHT: &str = "NOT CAUGHT";
/// The result of a check that fails for another reason than its verdict.
pub(super) const ERROR: &str = "ERROR";

const SCENARIO: &str = "the bounds leave few choices, so this is closer to a test than to a search";

/// The parts of a report that are printed only on request.
#[derive(Clone, Copy)]
pub(super) struct Shown {
    /// All bounds and assumptions, and the figures of the search.
    pub(super) details: bool,
    /// The number of steps of each kind.
    pub(super) coverage: bool,
}

pub(super) fn is_bug(expected: Expected) -> bool {
    matches!(expected, Expected::Violates { .. })
}

/// The result of a check in a word or two. A check that fails is never called PASS or CAUGHT.
pub(super) fn result(report: &Report) -> String {
    let is_expected = report.mismatch.is_none();
    match (is_bug(report.expected), &report.verdict) {
        _ if report.is_inconclusive() => INCONCLUSIVE.to_owned(),
        (true, Verdict::Violation { .. }) if is_expected => CAUGHT.to_owned(),
        (true, Verdict::Violation { .. }) => ERROR.to_owned(),
        (true, _) => NOT_CAUGHT.to_owned(),
        (false, Verdict::Pass | Verdict::PassRandomRuns { .. }) if !is_expected => ERROR.to_owned(),
        (false, verdict) => verdict.to_string(),
    }
}

/// Prints the verdict of one check, with the limits that a reader needs in order not to overrate
/// it.
pub(super) fn print_verdict(check: &Check, report: &Report, shown: Shown) {
    let mut name = report.model.clone();
    if report.protocol != name {
        name = format!("{}/{name}", report.protocol);
    }
    let headline = format!("{name}: {}", finding(report));
    let result = format!("{}  ", result(report));
    print(wrap(&result, INDENT, &headline, width()));
    let about: Vec<String> = check.about.iter().map(ToString::to_string).collect();
    let label = if is_bug(report.expected) {
        "Bug"
    } else {
        "About"
    };
    print_clauses(label, &about);
    let has_no_violation = report.violated.is_empty() && report.refuted.is_none();
    if shown.details {
        // A report has a kinder network among its premises, but the capacity of its links is a
        // bound.
        let network = check.model().describe_network();
        let mut bounds = report.bounds.clone();
        bounds.extend(network.clone());
        let mut premises = report.premises.clone();
        premises.retain(|premise| Some(premise) != network.as_ref());
        print_items("Bounds", &bounds);
        for refined in &report.refined {
            print_items("Follows", &refined.details());
        }
        print_items("Assumes", &premises);
    } else if has_no_violation {
        print_summary(&report.summary);
        let refined = report.refined.iter().map(Refined::summary);
        refined.for_each(|clauses| print_clauses("Follows", &clauses));
    }
    if report.runs.is_none() {
        let mut items = search(report);
        items.extend(shown.details.then(|| figures(report)).into_iter().flatten());
        print_items("Search", &items);
    }
}

fn print_summary(bounds: &BoundsSummary) {
    let mut explored = Vec::new();
    if !bounds.simulates_cluster {
        let mut size = Vec::from_iter(bounds.nodes.map(|nodes| counted(nodes, "node")));
        size.push(match (bounds.clients, bounds.requests) {
            (0, _) => "no client".to_owned(),
            (clients, None) => counted(clients, "client"),
            (clients, Some(requests)) => {
                let requests = counted(requests, "request");
                format!("{requests} by {}", counted(clients, "client"))
            }
        });
        size.extend(bounds.faults.iter().cloned());
        size.extend((!bounds.has_crashes).then(|| "no crash".to_owned()));
        explored.push(size.join(", "));
    }
    let mut left_out = Vec::new();
    for bound in &bounds.other {
        match &bound.left_out {
            Some(words) => left_out.push(words.clone()),
            None => explored.push(bound.words.clone()),
        }
    }
    print_clauses("Explored", &explored);
    print_items("Left out", &left_out);
}

/// A number with a regular noun, as in "1 run" and "1,200 runs".
fn counted(count: usize, noun: &str) -> String {
    let plural = if count == 1 { "" } else { "s" };
    format!("{} {noun}{plural}", thousands(count))
}

/// The clause that follows the result of a check.
fn finding(report: &Report) -> String {
    let size = size(report);
    if let Some(reason) = &report.mismatch {
        if report.violated.is_empty() && report.refuted.is_none() {
            let joint = if is_bug(report.expected) {
                ":"
            } else {
                ", but"
            };
            return format!("no violation in {size}{joint} {reason}");
        }
        return reason.clone();
    }
    match (&report.verdict, &report.counterexample) {
        (Verdict::Violation { property }, Some(counterexample)) => {
            let steps = counted(counterexample.steps.len(), "step");
            format!("violates \"{property}\" in {steps}")
        }
        (Verdict::Violation { property }, None) => format!("violates \"{property}\""),
        (Verdict::PassRandomRuns { .. } | Verdict::Inconclusive { .. }, _) => {
            format!("no violation in {size}")
        }
        (Verdict::Pass, _) => format!("every property holds in {size}"),
    }
}

/// Prints what a verdict does not show, and the coverage if that is asked for.
pub(super) fn print_notes(report: &Report, shown: Shown) {
    if report.mismatch.is_none() {
        let notes = report.notes().chain(report.is_scenario.then_some(SCENARIO));
        let notes: Vec<String> = notes.map(str::to_owned).collect();
        print_items("Note", &notes);
    }
    // A wrong receiver may also be the cause of a mismatch, so this note is printed in either case.
    if report.expected == Expected::Unpinned {
        for receiver in &report.unknown_receivers {
            let note = format!("messages to n{receiver} are lost, as the model has no such node");
            print_items("Note", &[note]);
        }
    }
    if shown.coverage {
        let fired: Vec<String> = report.coverage.iter().map(ToString::to_string).collect();
        print_wrapped(INDENT, &fired.join(", "));
    }
}

/// The work behind a verdict, as in "1,233 states" or "120 runs with 9,300 steps in all, in 3.0 s".
pub(super) fn size(report: &Report) -> String {
    match &report.runs {
        Some(runs) => format!(
            "{} with {} steps in all, in {:.1} s",
            counted(usize::try_from(runs.count).unwrap_or(usize::MAX), "run"),
            thousands(report.generated),
            report.seconds
        ),
        None => counted(report.unique, "state"),
    }
}

/// Says which search has given the verdict, and whether quorate has chosen the states for it.
fn search(report: &Report) -> Vec<String> {
    let skipped = if report.cores.is_some() {
        ", after quorate has skipped the states that others cover"
    } else if report.is_reduced {
        ", after quorate has merged the states that the model declares equivalent"
    } else {
        ""
    };
    let engine = match report.engine {
        Engine::Stateright => "stateright",
        Engine::Quorate => "quorate's own search",
    };
    let reasons = report.own_search.iter();
    let uses = reasons.map(|reason| format!("quorate's own search was used {reason}"));
    std::iter::once(format!("{engine}{skipped}"))
        .chain(uses)
        .collect()
}

/// The figures of a search, each as a clause.
fn figures(report: &Report) -> Vec<String> {
    let noun = match report.properties {
        1 => "property",
        _ => "properties",
    };
    let mut figures = vec![format!(
        "{}, {}, {} {noun}, {:.2} s",
        counted(report.unique, "state"),
        counted(report.generated, "transition"),
        report.properties,
        report.seconds
    )];
    if let Some(cores) = report.cores.filter(|_| report.counterexample.is_none()) {
        figures.push(format!(
            "subsumption: the nodes and clients have {} combinations of states, and each is \
             explored only with its largest sets of messages in flight",
            thousands(cores)
        ));
    }
    if let Some(reason) = &report.no_subsumption {
        figures.push(format!("no subsumption: {reason}"));
    }
    if report.collision > 0.0 && report.refuted.is_none() {
        figures.push(format!(
            "the chance that a collision of hashes hid a state is at most {:.1e}",
            report.collision
        ));
    }
    figures
}

/// Names the seeds that fail, and the properties that fail besides the one in the mismatch.
pub(super) fn print_failure(report: &Report) {
    for FailingRun { seed, property } in report.runs.iter().flat_map(|runs| &runs.failing) {
        print_wrapped(INDENT, &format!("seed {seed} violates {property:?}"));
    }
    if report.mismatch.is_none() {
        return;
    }
    let is_further = |property: &&&str| Some(**property) != report.refuted;
    for property in report.violated.iter().filter(is_further) {
        print_wrapped("    also violated: ", &format!("{property:?}"));
        // `trace` does not know the copies of a model.
        command(&report.protocol, &report.model, property, Source::Property)
            .filter(|_| report.beyond_bounds.is_none())
            .inspect(|command| outln!("      {command}"));
    }
    for property in report.unreached.iter().filter(is_further) {
        print_wrapped("    also never happens: ", &format!("{property:?}"));
    }
}
