//! The results of many runs.

use std::fmt::Write as _;
use std::ops::Range;

use clap::ValueEnum as _;

use super::{Bug, Plan, Subject, Tally, Violation, run};

/// The results of a protocol's runs.
#[derive(Clone, Debug)]
pub struct Report {
    /// The number of runs.
    pub runs: u64,
    /// The seeds whose runs violated something, with the violation.
    pub violations: Vec<(u64, Violation)>,
    /// The counters of all runs together.
    pub tally: Tally,
}

/// Runs a protocol's cluster once for each seed.
pub fn run_seeds(protocol: &Subject, seeds: Range<u64>, bug: Option<Bug>) -> Report {
    let mut report = Report {
        runs: 0,
        violations: Vec::new(),
        tally: Tally::default(),
    };
    for seed in seeds {
        let outcome = run(Plan {
            protocol: protocol.clone(),
            seed,
            bug,
            log: false,
        });
        report.runs += 1;
        report.tally.add(&outcome.tally);
        let violation = outcome.violation.map(|violation| (seed, violation));
        report.violations.extend(violation);
    }
    report
}

/// The number of seeds that catch each seeded bug, by protocol, as a Markdown table.
pub fn bug_table(protocols: &[Subject], seeds: &Range<u64>) -> String {
    let mut text = "| bug | seeded bug |".to_owned();
    for protocol in protocols {
        let _ = write!(text, " {} |", protocol.name());
    }
    text.push_str("\n|---|---|");
    text.push_str(&"---:|".repeat(protocols.len()));
    text.push('\n');
    for bug in Bug::value_variants() {
        let _ = write!(text, "| `{}` | {} |", bug.name(), bug.summary());
        for protocol in protocols {
            let report = run_seeds(protocol, seeds.clone(), Some(*bug));
            let _ = write!(text, " {} |", report.violations.len());
        }
        text.push('\n');
    }
    text
}
