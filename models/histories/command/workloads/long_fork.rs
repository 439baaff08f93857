//! The model `long-fork`.

use std::collections::HashMap;

use quorate_histories::Verdict;

use super::refute;
use crate::error::ModelError;
use crate::history::{History, Outcome, Record};
use crate::invariants::long_fork::{self, Read};
use crate::report::{Finding, Report};
use crate::transactions::steps;
use crate::value::{Numbers, Value};

/// The write of a key. Each key has at most one write that did not fail; a failed write is kept
/// only if there is no other.
struct Write<'a> {
    record: usize,
    value: &'a Value,
}

/// A step of a transaction. A read that did not complete has nil as its value.
struct Step<'a> {
    is_write: bool,
    key: &'a Value,
    value: &'a Value,
}

fn parse(record: &Record) -> Result<Vec<Step<'_>>, ModelError> {
    if record.key != Value::Nil {
        return Err(record
            .key
            .is_not("keys only in the steps of a transaction")
            .into());
    }
    let mut parsed = Vec::new();
    for step in steps(record)? {
        let (function, key, value) = match step.items("") {
            Ok([function, key, value]) => (function, key, value),
            Ok([function, key]) if record.result().is_none() => (function, key, &Value::Nil),
            Ok(_) | Err(_) => return Err(step.is_not("a step [function key value]").into()),
        };
        let is_write = match function.name() {
            _ if function.names_read_step() => false,
            "w" | "write" if *value != Value::Nil => true,
            _ => {
                let expected = "a step [r key value], or [w key value] with a value";
                return Err(step.is_not(expected).into());
            }
        };
        parsed.push(Step {
            is_write,
            key,
            value,
        });
    }
    if parsed.len() > 1 && parsed.iter().any(|step| step.is_write) {
        return Err(ModelError::WriteAmongSteps);
    }
    Ok(parsed)
}

fn writes(records: &[Record]) -> Result<HashMap<&Value, Write<'_>>, ModelError> {
    let mut writes: HashMap<&Value, Write<'_>> = HashMap::new();
    for (index, record) in records.iter().enumerate() {
        let steps = parse(record).map_err(|error| error.at(record.place()))?;
        let Some(&Step { key, value, .. }) = steps.first().filter(|step| step.is_write) else {
            continue;
        };
        let earlier = writes.get(key).map(|write| &records[write.record]);
        match earlier.filter(|earlier| earlier.outcome != Outcome::Failed) {
            Some(_) if record.outcome == Outcome::Failed => {}
            Some(earlier) => {
                let error = ModelError::SecondWrite {
                    key: key.clone(),
                    earlier: earlier.place(),
                };
                return Err(error.at(record.place()));
            }
            None => {
                let record = index;
                writes.insert(key, Write { record, value });
            }
        }
    }
    Ok(writes)
}

/// The finding for a step that read a value which nobody wrote to the key, or whose write failed.
fn wrong_read(
    records: &[Record],
    index: usize,
    step: &Step<'_>,
    write: Option<&Write<'_>>,
) -> Finding {
    let Step { key, value, .. } = *step;
    let (name, summary, source) = match write.filter(|write| write.value == value) {
        Some(write) if records[write.record].outcome == Outcome::Failed => (
            "G1a",
            format!("a read found {value} in key {key}, but that write failed"),
            Some(write.record),
        ),
        _ => (
            "garbage-read",
            format!("a read found {value} in key {key}, which nobody wrote there"),
            None,
        ),
    };
    Finding {
        name: name.into(),
        summary,
        operations: source.into_iter().chain([index]).collect(),
        ..Finding::default()
    }
}

/// The finding for a long fork: the read `first` saw the write of `x` but not the write of `y`, and
/// the read `second` saw the opposite.
fn fork_finding(
    [x, y]: [&Value; 2],
    [first, second]: [usize; 2],
    writes: &HashMap<&Value, Write<'_>>,
) -> Finding {
    let mut finding = Finding {
        name: "long-fork".into(),
        summary: format!("two reads saw the writes of keys {x} and {y} in opposite orders"),
        operations: vec![first, second],
        ..Finding::default()
    };
    if let (Some(of_x), Some(of_y)) = (writes.get(x), writes.get(y)) {
        finding.operations = vec![of_x.record, first, of_y.record, second];
        finding.edges = vec![
            format!("wr: the next saw this write of key {x}"),
            format!("rw: this one missed the next write, of key {y}"),
            format!("wr: the next saw this write of key {y}"),
            format!("rw: this one missed the first write, of key {x}"),
        ];
    }
    finding
}

/// Keeps the first finding of each name, and counts them all.
fn tally(report: &mut Report<'_>, finding: Finding) {
    let findings = &mut report.findings;
    match findings.iter_mut().find(|first| first.name == finding.name) {
        Some(first) => first.count += 1,
        None => refute(
            report,
            Finding {
                count: 1,
                ..finding
            },
        ),
    }
}

pub(crate) fn check<'a>(history: &'a History, initial: &Value) -> Result<Report<'a>, ModelError> {
    let records = &history.records;
    let mut report = Report::new(history, "long-fork", "free of long forks");
    let writes = writes(records)?;
    let mut keys = Numbers::default();
    let mut reads = Vec::new();
    let mut read_records = Vec::new();
    for (index, record) in records.iter().enumerate() {
        if record.result().is_none() {
            continue;
        }
        let mut read = Read::new();
        for step in parse(record)?.iter().filter(|step| !step.is_write) {
            let write = writes.get(step.key);
            let saw_write = write.is_some_and(|write| {
                write.value == step.value && records[write.record].outcome != Outcome::Failed
            });
            if !saw_write && step.value != initial {
                tally(&mut report, wrong_read(records, index, step, write));
                // A history that lacks the writes can still show a fork, as it does in Jepsen.
                if write.is_none() {
                    read.insert(keys.of(step.key), true);
                }
            } else if saw_write && step.value == initial {
                // The write stored the initial value, so the read may have come before or after it.
            } else if read.insert(keys.of(step.key), saw_write) == Some(!saw_write) {
                let finding = Finding {
                    name: "non-repeatable-read".into(),
                    summary: format!("one transaction read two values of key {}", step.key),
                    operations: vec![index],
                    ..Finding::default()
                };
                tally(&mut report, finding);
            }
        }
        reads.push(read);
        read_records.push(index);
    }
    let found = long_fork::check(&reads);
    if let Some(fork) = found.forks.first() {
        let keys = fork.map(|branch| keys.values[branch.key]);
        let reads = fork.map(|branch| read_records[branch.read]);
        let finding = Finding {
            count: found.forks.len(),
            ..fork_finding(keys, reads, &writes)
        };
        refute(&mut report, finding);
    }
    let has_read = reads.iter().any(|read| !read.is_empty());
    if report.verdict == Verdict::Valid && has_read && !found.is_conclusive {
        report
            .declare_vacuous("no two reads have two keys in common, so no fork could show".into());
    }
    Ok(report)
}
