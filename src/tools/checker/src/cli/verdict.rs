//! The text that `check` and `simulate` print: headings, the verdict of each check, and the totals.

use quorate_drawing::text::wrap;

use crate::check::{Check, Engine, Expected, FailingRun, Report, Suite};
use crate::cli::printing::{print_wrapped, thousands};
use crate::traces::origin::{Source, command};

/// The parts of a report that are printed only on request.
#[derive(Clone, Copy)]
pub(super) struct Shown {
    /// The assumptions of the verdict, and the figures of its search.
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
}

impl Totals {
    pub(super) fn add(&mut self, report: &Report) {
        match report.expected {
            Expected::Unpinned | Expected::Holds { .. } => self.models += 1,
            Expected::Violates { .. } => self.bugs += 1,
        }
        self.built_in_only += usize::from(report.is_built_in_only);
        self.by_stateright += usize::from(report.engine == Engine::Stateright);
        if report.mismatch.is_some() {
            self.failed
                .push(format!("{}/{}", report.protocol, report.model));
        }
    }

    pub(super) fn print(&self, is_stopped: bool, has_details: bool) {
        println!();
        if is_stopped {
            println!(
                "Interrupted: the totals are of the checks that ran. A run with --checkpoint DIR \
                 can be resumed."
            );
        }
        let all = self.models + self.bugs;
        if !self.failed.is_empty() {
            let count = self.failed.len();
            let names = self.failed.join(", ");
            print_wrapped(
                "",
                &format!("Checks that ERROR: {count} of {all} ({names})."),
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
        if self.by_stateright > 0 {
            println!(
                "stateright searched {} of these {all}, and agrees with quorate's engine, which \
                 alone checks `eventually`.",
                self.by_stateright
            );
        }
        if self.models > 0 && !has_details {
            println!("--details adds what a verdict assumes, and the figures of its search.");
        }
    }
}

/// Prints the headings for a check's protocol and kind, unless they equal the `last` headings.
pub(super) fn print_heading(protocol: &Suite, expected: Expected, last: &mut (&str, &str)) {
    let title = match expected {
        Expected::Violates { .. } => "Seeded bugs: each must be caught",
        Expected::Unpinned | Expected::Holds { .. } => {
            "Models: every property must hold in every state"
        }
    };
    if last.0 != protocol.name {
        println!("\n{}", protocol.title());
    }
    if *last != (protocol.name, title) {
        println!("\n  {title}");
    }
    *last = (protocol.name, title);
}

pub(super) fn print_row(check: &Check, report: &Report, shown: Shown) {
    let is_bug = matches!(report.expected, Expected::Violates { .. });
    let is_refuted = report.verdict == "VIOLATION";
    // The first line of a model that fails says why, so that nobody takes it for a success.
    let failure = report.mismatch.as_deref().filter(|_| !is_bug);
    let verdict = match failure {
        Some(why) if is_refuted => format!("VIOLATION: {why}"),
        Some(why) if report.verdict == "INCONCLUSIVE" => format!("INCONCLUSIVE: {why}"),
        Some(why) => failed(why),
        None => verdict(report),
    };
    if report.runs.is_some() || report.beyond_bounds.is_some() {
        // The name of a copy says how it was made, and is too long to share a line.
        println!("    {}", report.model);
        print_wrapped("      ", &verdict);
    } else {
        print_wrapped(&format!("    {:24} ", report.model), &verdict);
    }
    for FailingRun { seed, property } in report.runs.iter().flat_map(|it| &it.failing) {
        println!("      seed {seed} violates {property:?}");
    }
    if failure.is_some() && !is_refuted {
        println!("      no violation in {}", size(report));
    }
    if report.refuted.is_none() {
        print_bounds(check, report);
    }
    for specification in &report.refines {
        print_wrapped("      refines: ", specification);
    }
    if shown.details {
        print_details(report);
    }
    if let Some(mismatch) = &report.mismatch {
        if is_bug {
            print_wrapped("      the check fails: ", mismatch);
        }
        print_further_failures(report);
        if let Some(run) = &report.counterexample {
            print!("\n{}", quorate_drawing::text::counterexample(run));
        }
    }
    if report.mismatch.is_none() {
        report
            .notes()
            .for_each(|note| print_wrapped("      note: ", note));
    }
    // A wrong receiver may also be the cause of a mismatch, so this note is printed in either case.
    if report.expected == Expected::Unpinned {
        for receiver in &report.unknown_receivers {
            println!("      note: messages to n{receiver} are lost, as the model has no such node");
        }
    }
    if shown.coverage {
        let fired = report.coverage.iter().map(ToString::to_string);
        print_wrapped("      ", &fired.collect::<Vec<_>>().join(", "));
    }
}

/// The verdict of a seeded bug, or of a model whose check passes.
fn verdict(report: &Report) -> String {
    let size = size(report);
    match (report.expected, &report.counterexample) {
        (Expected::Violates { property, .. }, Some(counterexample)) => {
            let steps = counterexample.steps.len();
            let plural = if steps == 1 { "" } else { "s" };
            format!("violates \"{property}\" in {steps} step{plural}")
        }
        (Expected::Violates { property, .. }, None) if report.refuted.is_some() => {
            format!("violates \"{property}\"")
        }
        (Expected::Violates { .. }, None) => not_caught(&size),
        (Expected::Unpinned | Expected::Holds { .. }, _) if report.runs.is_some() => sampled(&size),
        (Expected::Unpinned | Expected::Holds { .. }, _) if report.cores.is_some() => {
            format!("PASS: every property holds in {size}, which cover all others")
        }
        (Expected::Unpinned | Expected::Holds { .. }, _) => {
            format!("PASS: every property holds in all {size}")
        }
    }
}

/// The verdict of a check that has found no violation, and fails for another reason.
pub(super) fn failed(why: &str) -> String {
    format!("ERROR: {why}")
}

/// The verdict of random runs of this `size` that have found no violation.
pub(super) fn sampled(size: &str) -> String {
    format!("PASS (random runs): no violation in {size}")
}

/// The verdict of a seeded bug that states or runs of this `size` have not shown.
pub(super) fn not_caught(size: &str) -> String {
    format!("NOT CAUGHT in {size}")
}

/// The work behind a verdict, as in "1,233 states" or "120 runs with 9,300 steps in all, in 3.0 s".
fn size(report: &Report) -> String {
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
pub(super) fn count_runs(runs: u64) -> String {
    let plural = if runs == 1 { "" } else { "s" };
    let runs = thousands(usize::try_from(runs).unwrap_or(usize::MAX));
    format!("{runs} run{plural}")
}

fn print_bounds(check: &Check, report: &Report) {
    let label = if report.is_scenario {
        "      in one scenario: "
    } else {
        "      within the bounds: "
    };
    // A report has a kinder network among its premises, but the capacity of its links is a bound.
    let mut bounds = report.bounds.clone();
    bounds.extend(check.model().describe_network());
    print!("{}", wrap(label, "        ", &bounds.join("; "), 100));
}

/// Prints the assumptions of a verdict, and the figures of its search.
fn print_details(report: &Report) {
    if !report.premises.is_empty() {
        print_wrapped("      rests on: ", &report.premises.join("; "));
    }
    if report.runs.is_some() {
        return;
    }
    println!(
        "      search: {} states, {} transitions, {} properties, {:.2} s",
        thousands(report.unique),
        thousands(report.generated),
        report.properties,
        report.seconds
    );
    if let Some(cores) = report.cores.filter(|_| report.counterexample.is_none()) {
        let so_far = if report.verdict == "PASS" {
            ""
        } else {
            " so far"
        };
        let text = format!(
            "the nodes and clients have {} combinations of states, and each is counted only with \
             its largest sets of messages{so_far}, which cover the smaller ones",
            thousands(cores)
        );
        print_wrapped("      by subsumption: ", &text);
    }
    if let Some(reason) = &report.no_subsumption {
        print_wrapped("      no subsumption: ", reason);
    }
    if report.collision > 0.0 && report.refuted.is_none() {
        println!(
            "      hashes: the chance that a collision hid a state is at most {:.1e}",
            report.collision
        );
    }
}

/// Names the properties that fail besides the one in the mismatch.
fn print_further_failures(report: &Report) {
    let is_further = |property: &&&str| Some(**property) != report.refuted;
    for property in report.violated.iter().filter(is_further) {
        println!("      also violated: {property:?}");
        let command = command(&report.protocol, &report.model, property, Source::Property);
        // `trace` does not know the copies of a model.
        let command = command.filter(|_| report.beyond_bounds.is_none());
        command.inspect(|command| println!("        {command}"));
    }
    for property in report.unreached.iter().filter(is_further) {
        println!("      also never happens: {property:?}");
    }
}
