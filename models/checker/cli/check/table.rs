//! The text that `check` prints: headings, a row for each check, and the totals.

use crate::check::{Engine, Expected, Report, Suite};
use crate::cli::printing::{print_wrapped, thousands};
use crate::report::origin::{Source, command};

/// Totals of the checks that ran.
#[derive(Default)]
pub(super) struct Totals {
    worlds: usize,
    states: usize,
    /// The number of worlds that were searched by subsumption. Their states are counted in
    /// `maximal_states`, and not in `states`.
    subsumed_worlds: usize,
    maximal_states: usize,
    /// The number of worlds, of either kind, that have only the built-in promises.
    built_in_only: usize,
    bugs: usize,
    pub(super) mismatches: usize,
    by_stateright: usize,
    collision: f64,
}

impl Totals {
    pub(super) fn add(&mut self, report: &Report) {
        match report.expected {
            Expected::Unpinned | Expected::Holds { .. } if report.cores.is_some() => {
                self.subsumed_worlds += 1;
                self.maximal_states += report.unique;
            }
            Expected::Unpinned | Expected::Holds { .. } => {
                self.worlds += 1;
                self.states += report.unique;
            }
            Expected::Violates { .. } => self.bugs += 1,
        }
        self.built_in_only += usize::from(report.is_built_in_only);
        self.by_stateright += usize::from(report.engine == Engine::Stateright);
        self.mismatches += usize::from(report.mismatch.is_some());
        self.collision = self.collision.max(report.collision);
    }

    pub(super) fn print(&self, is_stopped: bool) {
        println!();
        if is_stopped {
            println!(
                "Interrupted: the totals are of the checks that ran. A run with --checkpoint DIR \
                 can be resumed."
            );
        }
        let all = self.worlds + self.subsumed_worlds + self.bugs;
        if self.mismatches > 0 {
            println!(
                "Checks that FAILED: {} of {all}. See MISMATCH above.",
                self.mismatches
            );
            return;
        }
        let holds = if self.built_in_only == self.worlds + self.subsumed_worlds {
            "The built-in promises hold"
        } else {
            "Every property holds"
        };
        if self.worlds > 0 {
            println!(
                "Worlds: {}. {holds} in every one of {} states, within the bounds.",
                self.worlds,
                thousands(self.states)
            );
        }
        if self.subsumed_worlds > 0 {
            println!(
                "Worlds searched by subsumption: {}. {holds} in their {} maximal states, within \
                 the bounds.",
                self.subsumed_worlds,
                thousands(self.maximal_states)
            );
        }
        if self.built_in_only > 0 {
            println!(
                "Worlds in which only built-in promises were checked: {}.",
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
        if self.collision > 0.0 {
            println!(
                "States are compared by hashes: the chance of a missed one is at most {:.1e} per \
                 world.",
                self.collision
            );
        }
    }
}

/// Prints the headings for a check's protocol and kind, unless they equal the `last` headings.
pub(super) fn print_heading(protocol: &Suite, expected: Expected, last: &mut (&str, &str)) {
    let title = match expected {
        Expected::Violates { .. } => "Seeded bugs: each must be caught",
        Expected::Unpinned | Expected::Holds { .. } => {
            "Worlds: every property must hold in every state"
        }
    };
    if last.0 != protocol.name {
        println!("\n{}: {}", protocol.name, protocol.summary);
    }
    if *last != (protocol.name, title) {
        println!("\n  {title}");
    }
    *last = (protocol.name, title);
}

pub(super) fn print_row(report: &Report, coverage: bool) {
    let seconds = report.seconds;
    let row = match (report.expected, &report.counterexample) {
        (Expected::Violates { property, .. }, Some(counterexample)) => {
            let steps = counterexample.steps.len();
            let plural = if steps == 1 { "" } else { "s" };
            format!("{steps:2} step{plural:1}  violates \"{property}\"")
        }
        (Expected::Unpinned | Expected::Holds { .. } | Expected::Violates { .. }, _) => format!(
            "{:>11} states {seconds:>7.2} s  {:2} properties  {}",
            thousands(report.unique),
            report.properties,
            report.verdict
        ),
    };
    print_wrapped(&format!("    {:32} ", report.world), &row);
    if let Some(cores) = report.cores.filter(|_| report.counterexample.is_none()) {
        let so_far = if report.verdict == "EXHAUSTED" {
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
    if report.refuted.is_none() {
        let label = if report.is_scenario {
            "      scenario: "
        } else {
            "      bounds: "
        };
        print_wrapped(label, &report.bounds.join("; "));
    }
    for specification in &report.refines {
        print_wrapped("      refines: ", specification);
    }
    if !report.premises.is_empty() {
        print_wrapped("      rests on: ", &report.premises.join("; "));
    }
    if let Some(mismatch) = &report.mismatch {
        print_wrapped("      MISMATCH: ", mismatch);
        print_further_failures(report);
        if let Some(trace) = &report.trace {
            println!("\n{}", trace.trim_end());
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
            println!("      note: messages to n{receiver} are lost, as the world has no such node");
        }
    }
    if coverage {
        let fired = report.coverage.iter().map(ToString::to_string);
        print_wrapped("      ", &fired.collect::<Vec<_>>().join(", "));
    }
}

/// Names the properties that fail besides the one in the mismatch.
fn print_further_failures(report: &Report) {
    let is_further = |property: &&&str| Some(**property) != report.refuted;
    for property in report.violated.iter().filter(is_further) {
        println!("      also violated: {property:?}");
        let command = command(&report.protocol, &report.world, property, Source::Property);
        command.inspect(|command| println!("        {command}"));
    }
    for property in report.unreached.iter().filter(is_further) {
        println!("      also never happens: {property:?}");
    }
}
