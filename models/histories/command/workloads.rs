//! Jepsen's workloads that have an invariant of their own. Each submodule translates records for
//! the check in [`crate::invariants`], and puts the results into words.

pub(crate) mod bank;
pub(crate) mod long_fork;
pub(crate) mod set_full;

use quorate_histories::Verdict;

use crate::history::Record;
use crate::report::{Finding, Report};
use crate::value::Numbers;

/// The indices of the records of each key, since each key is an object of its own.
fn by_key(records: &[Record]) -> Vec<Vec<usize>> {
    let mut keys = Numbers::default();
    let mut parts = Vec::new();
    for (index, record) in records.iter().enumerate() {
        let key = keys.of(&record.key);
        parts.resize_with(keys.values.len(), Vec::new);
        parts[key].push(index);
    }
    parts
}

/// Adds a violation to a report.
fn refute(report: &mut Report<'_>, finding: Finding) {
    report.verdict = Verdict::Invalid;
    report.findings.push(finding);
}
