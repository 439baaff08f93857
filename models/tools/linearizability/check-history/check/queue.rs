//! The check of a queue that clients drain.
//!
//! A `drain` stands for one dequeue of each element that it returned, in order unless its result is
//! a set, followed by one dequeue that found the queue empty. A drain of unknown outcome stands for
//! any number of dequeues of unknown outcome.

use std::collections::{BTreeSet, HashMap};

use quorate_linearizability::{self as histories, Limits, Operation, OperationId};

use super::{conclude, index_of};
use crate::error::ModelError;
use crate::history::{Outcome, Record};
use crate::models;
use crate::report::{Report, listed};
use crate::specifications::{DrainStep, DrainedCall, DrainedQueue, QueueCall};
use crate::value::{Numbers, Value};

/// An enqueue or a dequeue, and the record that it is part of.
struct Part {
    record: usize,
    call: DrainedCall<usize>,
    reply: Option<usize>,
}

fn parts_of<'a>(
    index: usize,
    record: &'a Record,
    numbers: &mut Numbers<'a>,
) -> Result<Vec<Part>, ModelError> {
    let part = |call, step, reply| Part {
        record: index,
        call: DrainedCall { call, step },
        reply,
    };
    if record.function.name() != "drain" {
        let (call, reply) = models::queue(record, numbers)?;
        return Ok(vec![part(call, None, reply)]);
    }
    let Some(result) = record.result() else {
        return Ok(Vec::new());
    };
    let is_ordered = !matches!(result, Value::List(list) if list.is_set());
    let elements = result.items("a list as the result of a drain")?;
    let dequeue = |rank, reply| {
        let step = DrainStep {
            drain: index,
            index: rank,
        };
        part(QueueCall::Dequeue, Some(step), reply)
    };
    let ranks = (0..).map(|rank| if is_ordered { rank } else { 0 });
    let found = ranks
        .zip(elements)
        .map(|(rank, one)| dequeue(rank, Some(numbers.of(one))));
    Ok(found.chain([dequeue(elements.len(), None)]).collect())
}

/// The dequeues that stand for the drains of unknown outcome.
///
/// Such a drain never returns, so the earliest one on a key can take any element that a later one
/// can, and only the earliest is needed. It gets one dequeue for each element that was enqueued and
/// that no operation returned.
fn unknown_drains(records: &[Record], parts: &[Part]) -> Vec<Part> {
    let mut balances: HashMap<(&Value, usize), isize> = HashMap::new();
    for part in parts {
        let key = &records[part.record].key;
        match (part.call.call, part.reply) {
            (QueueCall::Enqueue(element), _) => *balances.entry((key, element)).or_default() += 1,
            (_, Some(element)) => *balances.entry((key, element)).or_default() -= 1,
            (QueueCall::Dequeue, None) => {}
        }
    }
    let mut surplus: HashMap<&Value, isize> = HashMap::new();
    for ((key, _), balance) in balances {
        *surplus.entry(key).or_default() += balance.max(0);
    }
    let is_open = |one: &Record| one.function.name() == "drain" && one.outcome == Outcome::Unknown;
    let mut drains: Vec<usize> = (0..records.len())
        .filter(|&at| is_open(&records[at]))
        .collect();
    drains.sort_by_key(|&at| records[at].called);
    let dequeues = drains.into_iter().flat_map(|record| {
        (0..surplus.remove(&records[record].key).unwrap_or(0)).map(move |_| Part {
            record,
            call: DrainedCall {
                call: QueueCall::Dequeue,
                step: None,
            },
            reply: None,
        })
    });
    dequeues.collect()
}

/// A remark that lists the elements which the operations in `conflict` enqueue but never return.
/// None if there are no such elements, or if `drain` is not the last operation of the conflict.
fn lacking(records: &[Record], drain: usize, conflict: &[usize]) -> Option<String> {
    let mut enqueued = BTreeSet::new();
    let mut returned = BTreeSet::new();
    for record in conflict.iter().map(|&at| &records[at]) {
        match record.function.name() {
            "enqueue" => enqueued.extend([&record.argument]),
            "dequeue" => returned.extend(record.result()),
            _ => returned.extend(record.result()?.items("").ok()?),
        }
    }
    let lacking: Vec<_> = enqueued.difference(&returned).collect();
    let is_last = conflict.last() == Some(&drain);
    (is_last && !lacking.is_empty()).then(|| format!("lacks {}", listed(&lacking)))
}

pub(super) fn check(report: &mut Report<'_>, limits: Limits) -> Result<(), ModelError> {
    let records = &report.history.records;
    let mut numbers = Numbers::default();
    let mut parts = Vec::new();
    for (index, record) in records.iter().enumerate() {
        let found = parts_of(index, record, &mut numbers);
        let found = found.map_err(|error| error.at(record.place()))?;
        if record.outcome != Outcome::Failed {
            parts.extend(found);
        }
    }
    parts.extend(unknown_drains(records, &parts));
    let mut keys = Numbers::default();
    let mut queues = Vec::new();
    for (part, id) in parts.iter().zip(0..) {
        let record = &records[part.record];
        let key = keys.of(&record.key);
        let reply = record.result().map(|_| (record.returned, &part.reply));
        queues.resize_with(keys.values.len(), Vec::new);
        queues[key].push(Operation::new(
            OperationId(id),
            (record.called, &part.call),
            reply,
        ));
    }
    let found = histories::check_parts(&DrainedQueue::default(), queues, limits);
    conclude(report, &found, &|id| parts[index_of(id)].record);
    // A drain may return thousands of elements, so a remark names the few that are in the conflict.
    for (finding, violation) in report.findings.iter_mut().zip(&found.violations) {
        let remark = |&record: &usize| {
            let steps = violation.conflict.iter().map(|&id| &parts[index_of(id)]);
            let steps = steps.filter(|part| part.record == record && part.call.step.is_some());
            let is_set = matches!(records[record].result(), Some(Value::List(all)) if all.is_set());
            let name = |part: &Part| match part.reply.zip(part.call.step) {
                Some((element, _)) if is_set => format!("returned {}", numbers.values[element]),
                Some((element, step)) => {
                    let element = numbers.values[element];
                    let position = step.index + 1;
                    format!("returned {element} at position {position}")
                }
                None => "ended on an empty queue".into(),
            };
            let mut facts: Vec<String> = steps.map(name).collect();
            if !facts.is_empty() {
                facts.extend(lacking(records, record, &finding.operations));
            }
            listed(&facts)
        };
        finding.remarks = finding.operations.iter().map(remark).collect();
    }
    Ok(())
}
