//! The results of many runs.

use std::fmt::Write as _;
use std::ops::Range;
use std::sync::LazyLock;
use std::time::{Duration, Instant};

use clap::ValueEnum as _;

use super::{Bug, Plan, Subject, Tally, Violation, run};

/// The limits of a search for violations. It ends at the first one that is reached.
#[derive(Clone, Debug)]
pub struct Budget {
    /// The seeds to run, in order.
    pub seeds: Range<u64>,
    /// The CPU time after which no further seed begins.
    pub cpu_time: Duration,
    /// True if the search ends at the first violation.
    pub stops_at_first: bool,
}

impl From<Range<u64>> for Budget {
    fn from(seeds: Range<u64>) -> Self {
        Self {
            seeds,
            cpu_time: Duration::MAX,
            stops_at_first: false,
        }
    }
}

/// The results of a protocol's runs.
#[derive(Clone, Debug, Default)]
pub struct Report {
    /// The number of runs.
    pub runs: u64,
    /// The CPU time of all runs.
    pub cpu_time: Duration,
    /// The seeds whose runs violated something, with the violation.
    pub violations: Vec<(u64, Violation)>,
    /// The counters of all runs together.
    pub tally: Tally,
}

/// Runs a protocol's cluster once for each seed of the budget. After each violation, which is then
/// the last one in the report, calls `found`.
pub fn run_seeds(
    protocol: &Subject,
    budget: Budget,
    bug: Option<Bug>,
    mut found: impl FnMut(&Report),
) -> Report {
    let began = cpu_time();
    let mut report = Report::default();
    for seed in budget.seeds {
        let outcome = run(Plan {
            protocol: protocol.clone(),
            seed,
            bug,
            log: false,
        });
        report.runs += 1;
        report.cpu_time = cpu_time().saturating_sub(began);
        report.tally.add(&outcome.tally);
        if let Some(violation) = outcome.violation {
            report.violations.push((seed, violation));
            found(&report);
        }
        let has_found = budget.stops_at_first && !report.violations.is_empty();
        if has_found || report.cpu_time >= budget.cpu_time {
            break;
        }
    }
    report
}

/// The CPU time of this thread. Where the system does not tell it, this is the elapsed time.
fn cpu_time() -> Duration {
    static START: LazyLock<Instant> = LazyLock::new(Instant::now);
    let statistics = std::fs::read_to_string("/proc/thread-self/schedstat").unwrap_or_default();
    let nanoseconds = statistics.split(' ').next().and_then(|it| it.parse().ok());
    nanoseconds.map_or_else(|| START.elapsed(), Duration::from_nanos)
}

/// The number of seeds that catch each seeded bug of the runtime, by protocol, as a Markdown table.
pub fn bug_table(protocols: &[Subject], seeds: &Range<u64>) -> String {
    let mut text = "| bug | seeded bug |".to_owned();
    for protocol in protocols {
        let _ = write!(text, " {} |", protocol.name());
    }
    text.push_str("\n|---|---|");
    text.push_str(&"---:|".repeat(protocols.len()));
    text.push('\n');
    let bugs = Bug::value_variants().iter();
    for bug in bugs.filter(|bug| bug.protocol().is_none()) {
        let _ = write!(text, "| `{}` | {} |", bug.name(), bug.summary());
        for protocol in protocols {
            let report = run_seeds(protocol, seeds.clone().into(), Some(*bug), |_| ());
            let _ = write!(text, " {} |", report.violations.len());
        }
        text.push('\n');
    }
    text
}
