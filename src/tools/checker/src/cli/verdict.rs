//! The words of `check` and `simulate` for one verdict, the paragraph of `--details`, and the
//! totals. `results.rs` lays the verdicts out as tables.

use std::collections::BTreeMap;

use quorate_drawing::terminal::{INDENT, width};
use quorate_drawing::text::wrap;

use crate::check::{Check, Engine, Expected, FailingRun, Report};
use crate::cli::printing::{print_wrapped, thousands};
use crate::engine::{Reason, Verdict};
use crate::traces::origin::{Source, command};

pub(super) const VIOLATION: &str = "VIOLATION";
pub(super) const CAUGHT: &str = "CAUGHT";
pub(super) const NOT_CAUGHT: &str = "NOT CAUGHT";
/// The result of a check that fails for another reason than its verdict.
pub(super) const ERROR: &str = "ERROR";

/// The parts of a report that are printed only on request.
#[derive(Clone, Copy)]
pub(super) struct Shown {
    /// A paragraph in place of a row, with all bounds and assumptions, and the search's figures.
    pub(super) details: bool,
    /// The number of steps of each kind.
    pub(super) coverage: bool,
}

/// Totals of the checks that ran.
#[derive(Default)]
pub(super) struct Totals {
    models: usize,
    /// The number of models that have only the built-in properties.
    built_in_only: usize,
    bugs: usize,
    /// The names of the checks whose result is not the expected one.
    pub(super) failed: Vec<String>,
    by_stateright: usize,
    /// For each reason, the names of the checks that have used quorate's own search.
    own_search: BTreeMap<Reason, Vec<String>>,
}

impl Totals {
    pub(super) fn add(&mut self, report: &Report) {
        match report.expected {
            Expected::Unpinned | Expected::Holds { .. } => self.models += 1,
            Expected::Violates { .. } => self.bugs += 1,
        }
        self.built_in_only += usize::from(report.is_built_in_only);
        self.by_stateright += usize::from(report.engine == Engine::Stateright);
        for reason in &report.own_search {
            let names = self.own_search.entry(*reason).or_default();
            names.push(report.model.clone());
        }
        if report.mismatch.is_some() {
            self.failed
                .push(format!("{}/{}", report.protocol, report.model));
        }
    }

    /// Says which search has explored the models of `all` checks. Returns `None` if none has.
    fn searches(&self, all: usize) -> Option<String> {
        let mut sentences = Vec::new();
        match self.by_stateright {
            0 => {}
            count if count == all => sentences.push("Searched by stateright.".to_owned()),
            count => sentences.push(format!("Searched by stateright: {count} of {all}.")),
        }
        let uses: Vec<String> = self
            .own_search
            .iter()
            .map(|(reason, names)| match names.len() {
                count if count == all || *reason == Reason::Counterexample => reason.to_string(),
                ..=3 => format!("{reason} ({})", names.join(", ")),
                count => format!("{reason} ({count} checks)"),
            })
            .collect();
        if !uses.is_empty() {
            sentences.push(format!(
                "quorate's own search was used {}.",
                uses.join(", and ")
            ));
        }
        (!sentences.is_empty()).then(|| sentences.join(" "))
    }

    pub(super) fn print(&self, is_stopped: bool, has_details: bool) {
        println!();
        if is_stopped {
            print_wrapped(
                "",
                "Interrupted: the totals are of the checks that ran. A run with --checkpoint DIR \
                 can be resumed.",
            );
        }
        let all = self.models + self.bugs;
        if let Some(searches) = self.searches(all) {
            print_wrapped("", &searches);
        }
        if !self.failed.is_empty() {
            let count = self.failed.len();
            let names = self.failed.join(", ");
            print_wrapped(
                "",
                &format!("Checks that failed: {count} of {all} ({names})."),
            );
            return;
        }
        if self.models > 0 {
            let holds = if self.built_in_only == self.models {
                "The built-in properties hold"
            } else {
                "Every property holds"
            };
            println!("Models: {}. {holds}, within the bounds.", self.models);
        }
        if self.built_in_only > 0 {
            println!(
                "Models in which only built-in properties were checked: {}.",
                self.built_in_only
            );
        }
        if self.bugs > 0 {
            println!("Seeded bugs: {}. Every one is caught.", self.bugs);
        }
        if self.models > 0 && !has_details {
            print_wrapped(
                "",
                "--details adds what a verdict assumes, and the figures of its search.",
            );
        }
    }
}

pub(super) fn is_bug(expected: Expected) -> bool {
    matches!(expected, Expected::Violates { .. })
}

/// The result of a check in a word or two. A check that fails is never called PASS or CAUGHT.
pub(super) fn result(report: &Report) -> String {
    let is_expected = report.mismatch.is_none();
    match (is_bug(report.expected), &report.verdict) {
        (true, Verdict::Violation { .. }) if is_expected => CAUGHT.to_owned(),
        (true, Verdict::Violation { .. }) => ERROR.to_owned(),
        (true, _) => NOT_CAUGHT.to_owned(),
        (false, Verdict::Pass | Verdict::PassRandomRuns { .. }) if !is_expected => ERROR.to_owned(),
        (false, verdict) => verdict.to_string(),
    }
}

/// Prints the verdict of a check as `--details` shows it.
pub(super) fn print_paragraph(check: &Check, report: &Report) {
    print_wrapped("", &report.model);
    print_wrapped(INDENT, &format!("{}: {}", result(report), finding(report)));
    if report.refuted.is_none() {
        if report.mismatch.is_some() {
            print_wrapped(INDENT, &format!("no violation in {}", size(report)));
        }
        print_bounds(check, report);
    }
    for specification in &report.refines {
        print_wrapped("    refines: ", specification);
    }
    print_details(report);
}

/// The clause that follows the result in a paragraph.
fn finding(report: &Report) -> String {
    if let Some(reason) = &report.mismatch {
        return reason.clone();
    }
    let size = size(report);
    match (&report.verdict, &report.counterexample) {
        (Verdict::Violation { property }, Some(counterexample)) => {
            let steps = counterexample.steps.len();
            let plural = if steps == 1 { "" } else { "s" };
            format!("violates \"{property}\" in {steps} step{plural}")
        }
        (Verdict::Violation { property }, None) => format!("violates \"{property}\""),
        (Verdict::PassRandomRuns { .. } | Verdict::Inconclusive { .. }, _) => {
            format!("no violation in {size}")
        }
        (Verdict::Pass, _) if report.cores.is_some() => {
            format!("every property holds in {size}, which cover all others")
        }
        (Verdict::Pass, _) => format!("every property holds in all {size}"),
    }
}

/// Prints what a verdict does not show, and the coverage if that is asked for.
pub(super) fn print_notes(report: &Report, shown: Shown) {
    if report.mismatch.is_none() {
        report
            .notes()
            .for_each(|note| print_wrapped("    note: ", note));
    }
    // A wrong receiver may also be the cause of a mismatch, so this note is printed in either case.
    if report.expected == Expected::Unpinned {
        for receiver in &report.unknown_receivers {
            let note = format!("messages to n{receiver} are lost, as the model has no such node");
            print_wrapped("    note: ", &note);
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
            count_runs(runs.count),
            thousands(report.generated),
            report.seconds
        ),
        None => format!("{} states", thousands(report.unique)),
    }
}

/// A number of runs, as in "1 run" and "1,200 runs".
fn count_runs(runs: u64) -> String {
    let plural = if runs == 1 { "" } else { "s" };
    let runs = thousands(usize::try_from(runs).unwrap_or(usize::MAX));
    format!("{runs} run{plural}")
}

fn print_bounds(check: &Check, report: &Report) {
    let label = if report.is_scenario {
        "    in one scenario: "
    } else {
        "    within the bounds: "
    };
    // A report has a kinder network among its premises, but the capacity of its links is a bound.
    let mut bounds = report.bounds.clone();
    bounds.extend(check.model().describe_network());
    print!("{}", wrap(label, "      ", &bounds.join("; "), width()));
}

/// Prints the assumptions of a verdict, and the figures of its search.
fn print_details(report: &Report) {
    if !report.premises.is_empty() {
        print_wrapped("    rests on: ", &report.premises.join("; "));
    }
    if report.runs.is_some() {
        return;
    }
    let engine = match report.engine {
        Engine::Stateright => "stateright",
        Engine::Quorate => "quorate's own",
    };
    let noun = match report.properties {
        1 => "property",
        _ => "properties",
    };
    let figures = format!(
        "{engine}, {} states, {} transitions, {} {noun}, {:.2} s",
        thousands(report.unique),
        thousands(report.generated),
        report.properties,
        report.seconds
    );
    print_wrapped("    search: ", &figures);
    if let Some(cores) = report.cores.filter(|_| report.counterexample.is_none()) {
        let so_far = if report.verdict == Verdict::Pass {
            ""
        } else {
            " so far"
        };
        let text = format!(
            "the nodes and clients have {} combinations of states, and each is counted only with \
             its largest sets of messages{so_far}, which cover the smaller ones",
            thousands(cores)
        );
        print_wrapped("    by subsumption: ", &text);
    }
    if let Some(reason) = &report.no_subsumption {
        print_wrapped("    no subsumption: ", reason);
    }
    if report.collision > 0.0 && report.refuted.is_none() {
        let chance = format!(
            "the chance that a collision hid a state is at most {:.1e}",
            report.collision
        );
        print_wrapped("    hashes: ", &chance);
    }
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
            .inspect(|command| println!("      {command}"));
    }
    for property in report.unreached.iter().filter(is_further) {
        print_wrapped("    also never happens: ", &format!("{property:?}"));
    }
}
