//! Detects a *vacuous* pass: a history that is valid only because it gave the check nothing to
//! test.
//!
//! A reply *constrains* the object if some state of the object would not have given it. Reads
//! constrain it, even if they return nil. So do a `cas`, a `dequeue`, an `acquire`, a `release`,
//! and an update that returns a sum or an offset. The acknowledgement of a blind write does not,
//! and neither does a failure or an unknown outcome. A history without a constraining reply is
//! valid for every implementation.

use std::collections::{BTreeMap, HashMap};

use quorate_linearizability::Verdict;

use super::{Model, echoes};
use crate::history::{Outcome, Record};
use crate::report::{Report, counted, listed};
use crate::value::Value;

/// Turns a vacuous pass into an unknown verdict. If only some keys have no constraining reply, or
/// some function never succeeded, adds a remark to the report instead.
pub(super) fn weigh(report: &mut Report<'_>, model: Model) {
    if report.verdict != Verdict::Valid {
        return;
    }
    let records = &report.history.records[..];
    let has_offsets = model == Model::Log && echoes(records) == 0;
    // For each key, true if a reply constrains it.
    let mut keys: HashMap<&Value, bool, foldhash::fast::RandomState> = HashMap::default();
    for record in records {
        *keys.entry(&record.key).or_default() |= constrains(record, has_offsets);
    }
    let all = keys.len();
    keys.retain(|_, is_constrained| !*is_constrained);
    if keys.len() == all {
        report.declare_vacuous(reason(report));
        return;
    }
    if !keys.is_empty() {
        let mut unread: Vec<&Value> = keys.into_keys().collect();
        unread.sort_unstable();
        let noun = if unread.len() == 1 { "key" } else { "keys" };
        report.remarks.push(format!(
            "no reply shows the state of {} of the {all} keys, so nothing was checked \
             there: {noun} {}",
            unread.len(),
            listed(&unread)
        ));
    }
    report.remarks.extend(functions_without_success(records));
}

/// True if the reply depends on the state. With `has_offsets`, an append returns its offset.
fn constrains(record: &Record, has_offsets: bool) -> bool {
    let Some(result) = record.result() else {
        return false;
    };
    let is_refused = *result == Value::Bool(false);
    match record.function.name() {
        "write" | "put" | "delete" | "remove" | "enqueue" => false,
        // A result of `false` is no refusal if it only repeats the element that was added to a set.
        "add" => is_refused && record.outcome != Outcome::Echo,
        "increment" => !matches!(result, Value::Nil | Value::Bool(true)),
        "append" => has_offsets && *result != Value::Nil,
        _ => true,
    }
}

/// Explains to the user why the history has no constraining reply.
pub(super) fn reason(report: &Report<'_>) -> String {
    let history = report.history;
    let records = history.records.iter();
    let completed = records.filter(|record| record.result().is_some()).count();
    match (history.records.len(), history.faults.len(), completed) {
        (0, 0, _) => "the history has no operation".into(),
        (0, _, _) => "the history has only faults of the nemesis, and no operation".into(),
        (_, _, 0) => "every operation failed or has an unknown outcome".into(),
        (_, _, _) => format!(
            "{} completed, but no read did, so nothing shows what took effect",
            counted(completed, "write")
        ),
    }
}

/// A note on each function that was called but never completed, such as the writes of a cluster
/// that only ever served reads.
fn functions_without_success(records: &[Record]) -> Vec<String> {
    #[derive(Default)]
    struct Calls {
        count: usize,
        has_success: bool,
    }
    let mut functions: BTreeMap<&str, Calls> = BTreeMap::new();
    for record in records {
        let calls = functions.entry(record.function.name()).or_default();
        calls.count += 1;
        calls.has_success |= record.result().is_some();
    }
    functions.retain(|_, calls| !calls.has_success);
    let note = |(name, calls): (&str, Calls)| {
        let count = counted(calls.count, "call");
        format!("no {name} is known to have succeeded, in {count}")
    };
    functions.into_iter().map(note).collect()
}
