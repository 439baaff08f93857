//! The checks of a run's history against the promises of its protocol. Each key is checked alone.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_checker::histories::{Operation, OperationId};

use super::Tally;
use super::calls::{Record, Reply, by_key};
use super::commands::{Class, Verb};
use super::promises::{Guarantee, Order};
use crate::workload::Workload;

mod linearizable;
mod ordered;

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
                ordered::check(&calls, Order::STAMPS, terms)
            }
            Guarantee::Linearizable | Guarantee::SingleService => {
                linearizable::check(&calls, terms, tally)
            }
            Guarantee::Convergent(order) => ordered::check(&calls, order, terms),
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

/// Checks that each acknowledged item is in the log once, at the position in its reply, each item
/// of unknown outcome at most once, and no other item at all.
fn is_logged(calls: &[&Record]) -> Result<(), String> {
    let mut log = BTreeMap::new();
    for call in calls {
        if let (Verb::Page(first), Some(items)) = (call.verb(), call.values()) {
            log.extend((first.cast_signed()..).zip(items));
        }
    }
    let mut positions: BTreeMap<i64, Vec<i64>> = BTreeMap::new();
    for (position, item) in log {
        positions.entry(*item).or_default().push(position);
    }
    for call in calls {
        let Some(item) = call.operation.written() else {
            continue;
        };
        let found = positions.remove(&item).unwrap_or_default();
        let is_right = match call.reply() {
            // An append returns the new length of the log.
            Some(reply) => matches!(found[..], [at] if *reply == Reply::Number(at + 1)),
            None => found.len() <= 1,
        };
        if !is_right {
            return Err(format!("has {item} at {found:?}{}", lines([*call])));
        }
    }
    match positions.pop_first() {
        Some((item, found)) => Err(format!("has {item} at {found:?}, and nobody appended it")),
        None => Ok(()),
    }
}
