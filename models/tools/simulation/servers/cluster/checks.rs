//! The checks of a run's history against the promises of its protocol. Each key is checked alone.
//!
//! The oracles are those of the simulation of machines. This module translates the calls for them.

use std::time::Duration;

use quorate_checker::histories::{Operation, OperationId};
use quorate_common_models::workload::log;
use quorate_common_models::workload::ordered::{self, Access, Freshness, Level, Observed, Rule};
use quorate_simulation::Anomaly;

use super::Tally;
use super::calls::{Record, Reply, by_key};
use super::commands::{Class, PAGE, Verb};
use super::promises::{Guarantee, Order};
use super::schedule::id;
use crate::workload::Workload;

mod linearizable;

/// The circumstances of a run on which the promises depend.
#[derive(Clone, Copy, Debug)]
pub(super) struct Terms {
    pub(super) guarantee: Guarantee,
    /// The largest difference between two clocks.
    pub(super) skew: Duration,
    /// The most by which a key may expire early.
    pub(super) early: Duration,
    /// The number of replicas of a key, in a store with consistency levels.
    pub(super) replicas: usize,
}

/// Checks the calls of a built-in protocol.
///
/// # Errors
///
/// Describes the calls that contradict the promise.
pub(super) fn check(records: &[Record], terms: Terms, tally: &mut Tally) -> Result<(), String> {
    let is_senseless = |call: &&Record| matches!(call.reply(), Some(Reply::Text(_)));
    if let Some(call) = records.iter().find(is_senseless) {
        return Err(format!("a reply does not fit its command{}", lines([call])));
    }
    for (key, calls) in by_key(records) {
        let checked = match terms.guarantee {
            Guarantee::Linearizable if key.class == Class::Levelled => {
                let replicas = Some(terms.replicas);
                is_ordered(
                    &calls,
                    Rule {
                        replicas,
                        ..Rule::of(Order::STAMPS)
                    },
                    terms.skew,
                )
            }
            Guarantee::Linearizable | Guarantee::SingleService => {
                linearizable::check(&calls, terms, tally)
            }
            Guarantee::Convergent(order) => is_ordered(&calls, Rule::of(order), terms.skew),
            Guarantee::ExactlyOnce => is_logged(&calls),
        };
        checked.map_err(|why| format!("{key} {why}"))?;
    }
    Ok(())
}

/// Checks the calls of a protocol of your own.
pub(super) fn check_own(records: &[Record], workload: &Workload) -> Result<(), String> {
    let calls = records.iter().filter(|record| record.matters());
    let calls = (0..).zip(calls).map(|(id, record)| {
        let reply = match record.reply() {
            Some(Reply::Text(text)) => Some((position(record.ended), text)),
            Some(_) | None => None,
        };
        let call = (position(record.called), &record.text);
        Operation::new(OperationId(id), call, reply)
    });
    let checked = (workload.check)(&calls.collect::<Vec<_>>());
    checked.map(drop).map_err(|error| error.to_string())
}

/// A time in the unit of the checker of histories.
fn position(time: Duration) -> usize {
    usize::try_from(time.as_micros()).unwrap_or(usize::MAX)
}

/// These calls, one to a line.
fn lines<'a>(calls: impl IntoIterator<Item = &'a Record>) -> String {
    let calls = calls.into_iter();
    calls.map(|call| format!("\n    {call}")).collect()
}

/// A call as an oracle knows it, with its `operation` and the translation of its reply.
fn translated<O, R>(
    call: &Record,
    operation: O,
    translate: impl FnOnce(&Reply) -> R,
) -> quorate_simulation::Record<O, R> {
    quorate_simulation::Record {
        node: id(call.node),
        session: call.session,
        operation,
        called: call.called,
        reply: call.reply().map(|reply| (call.ended, translate(reply))),
        is_final: call.is_final,
    }
}

fn describe(anomaly: Anomaly, calls: &[&Record]) -> String {
    let evidence = lines(anomaly.evidence.iter().map(|at| calls[*at]));
    format!("breaks the promise that {}{evidence}", anomaly.promise)
}

/// The values that a read has returned, as text.
fn texts(call: &Record) -> Vec<String> {
    let values = call.values().unwrap_or_default();
    values.iter().map(i64::to_string).collect()
}

fn is_ordered(calls: &[&Record], rule: Rule, skew: Duration) -> Result<(), String> {
    let translate = |call: &&Record| {
        let access = Access {
            operation: call.operation.on_store().expect("a call of a store"),
            level: match call.operation.form.level {
                "@ALL" => Level::All,
                "" | "@QUORUM" => Level::Quorum,
                "@TWO" => Level::Two,
                _ => Level::One,
            },
        };
        translated(call, access, |reply| Observed {
            freshness: match reply {
                Reply::Current(_) => Freshness::Current,
                Reply::Stored => Freshness::OnlyStored,
                Reply::Done
                | Reply::Values(_)
                | Reply::Mismatched
                | Reply::Number(_)
                | Reply::Text(_) => Freshness::Usual,
            },
            ..Observed::of(texts(call))
        })
    };
    let history: Vec<_> = calls.iter().map(translate).collect();
    ordered::check(&history, rule, skew).map_err(|anomaly| describe(anomaly, calls))
}

fn is_logged(calls: &[&Record]) -> Result<(), String> {
    let translate = |call: &&Record| {
        if let Verb::Page(first) = call.verb() {
            let page = log::Operation::Page { first, count: PAGE };
            // The log is read only at the end of a run.
            let mut read = translated(call, page, |_| log::Reply::Items(texts(call)));
            read.is_final = true;
            return read;
        }
        let item = call.operation.written().unwrap_or(0).to_string();
        translated(call, log::Operation::Append(item), |reply| {
            // An append returns the new length of the log.
            let length = if let Reply::Number(length) = reply {
                *length
            } else {
                0
            };
            log::Reply::Appended(length.cast_unsigned().wrapping_sub(1))
        })
    };
    let history: Vec<_> = calls.iter().map(translate).collect();
    log::check(&history).map_err(|anomaly| describe(anomaly, calls))
}
