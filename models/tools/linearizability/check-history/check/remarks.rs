//! Remarks that name the value to blame for a *conflict*, which is a set of operations that have no
//! valid order.

use std::collections::{BTreeSet, HashMap};

use super::Model;
use crate::history::{Outcome, Record};
use crate::report::{Finding, listed};
use crate::value::Value;

/// Adds a remark to the last operation of each conflict, if a particular value explains the
/// conflict better than the list of operations does.
pub(super) fn add(findings: &mut [Finding], records: &[Record], model: Model) {
    let is_computed = |one: &Record| matches!(one.function.name(), "append" | "add" | "increment");
    let stores_values = matches!(
        model,
        Model::Register | Model::Set | Model::Queue | Model::Log
    ) || (model == Model::KeyValue && !records.iter().any(is_computed));
    if findings.is_empty() || !stores_values {
        return;
    }
    let mut writes: HashMap<[&Value; 2], Vec<&Record>> = HashMap::new();
    let keys: BTreeSet<&Value> = findings
        .iter()
        .filter(|finding| finding.operations.len() == 1)
        .map(|finding| &records[finding.operations[0]].key)
        .collect();
    for record in records.iter().filter(|record| keys.contains(&record.key)) {
        if let Some(value) = written(record) {
            writes.entry([&record.key, value]).or_default().push(record);
        }
    }
    for finding in findings {
        let Some((&last, others)) = finding.operations.split_last() else {
            continue;
        };
        let read = &records[last];
        let remark = if others.is_empty() {
            without_source(read, model, &writes)
        } else if model == Model::Set {
            difference(read, others.iter().map(|&at| &records[at]))
        } else {
            None
        };
        if let Some(remark) = remark {
            finding.remarks.resize(others.len() + 1, String::new());
            finding.remarks[others.len()] = remark;
        }
    }
}

fn written(record: &Record) -> Option<&Value> {
    match record.function.name() {
        "write" | "put" | "add" | "append" | "enqueue" => Some(&record.argument),
        "cas" => Some(&record.argument.tuple::<2>("").ok()?[1]),
        _ => None,
    }
}

/// A remark that names the first value in `read` which no write can have supplied, and says why.
fn without_source(
    read: &Record,
    model: Model,
    writes: &HashMap<[&Value; 2], Vec<&Record>>,
) -> Option<String> {
    let result = read.result()?;
    let values = match read.function.name() {
        "read" | "get" if matches!(model, Model::Set | Model::Log) => result.items("").ok()?,
        "drain" => result.items("").ok()?,
        "read" | "get" | "dequeue" => std::slice::from_ref(result.present()?),
        "cas" if *result != Value::Bool(false) => &read.argument.items("").ok()?[..1],
        _ => return None,
    };
    let mut seen = BTreeSet::new();
    values.iter().find_map(|value| {
        if model == Model::Set && !seen.insert(value) {
            return Some(format!("has {value} twice"));
        }
        let Some(writes) = writes.get(&[&read.key, value.present()?]) else {
            return Some(format!("no operation wrote {value}"));
        };
        let has_failed = |write: &Record| write.outcome == Outcome::Failed;
        let is_too_late = |write: &Record| write.called > read.returned;
        if !writes.iter().all(|one| has_failed(one) || is_too_late(one)) {
            return None;
        }
        let place = writes[0].place();
        Some(if has_failed(writes[0]) {
            format!("the write of {value} failed ({place})")
        } else {
            format!("the write of {value} was called only later ({place})")
        })
    })
}

/// A remark that lists the elements on which a read of a set disagrees with the other operations of
/// its conflict.
fn difference<'a>(read: &Record, others: impl Iterator<Item = &'a Record>) -> Option<String> {
    let elements = read.result().filter(|_| read.function.names_read())?;
    let elements: BTreeSet<&Value> = elements.items("").ok()?.iter().collect();
    let mut lacking = BTreeSet::new();
    let mut removed = BTreeSet::new();
    for other in others {
        match other.function.name() {
            "add" => lacking.extend([&other.argument]),
            "remove" => removed.extend([&other.argument]),
            _ => lacking.extend(other.result()?.items("").ok()?),
        }
    }
    let lacking: Vec<_> = lacking.difference(&elements).collect();
    let removed: Vec<_> = removed.intersection(&elements).collect();
    match (lacking.is_empty(), removed.is_empty()) {
        (true, true) => None,
        (false, true) => Some(format!("lacks {}", listed(&lacking))),
        (true, false) => Some(format!("has {}", listed(&removed))),
        (false, false) => Some(format!(
            "lacks {}; has {}",
            listed(&lacking),
            listed(&removed)
        )),
    }
}
