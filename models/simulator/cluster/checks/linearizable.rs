//! Linearizability of one key, with expiry.
//!
//! The expiry of a value counts as one more call, which deletes the key if it still has that value.
//! The call begins at the earliest time at which the value may expire, and returns at the latest.
//! So a lock that is granted twice before its time has no valid order, nor has one that outlives
//! its time.

use std::time::Duration;

use quorate_checker::histories::{self, Effect, Limits, Operation, OperationId, Specification};

use super::{Terms, lines, position};
use crate::cluster::Tally;
use crate::cluster::calls::{Record, Reply};
use crate::cluster::commands::Verb;
use crate::cluster::schedule::Time;

/// The memory at which the search of one key gives up. The run then counts the key as undecided.
const MEMORY_BYTES_MAX: usize = 4 << 20;
/// The most calls of a key that a violation lists in full.
const LISTED_MAX: usize = 24;

/// A key that holds a number, or nothing.
struct Cell;

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Call {
    Get,
    Put(Option<i64>),
    Swap {
        expected: Option<i64>,
        new: i64,
    },
    /// Writes only if the key has a value.
    Replace(i64),
    /// Writes, and returns the previous value.
    Exchange(i64),
    Add(i64),
    Expire(i64),
}

impl Specification for Cell {
    type Call = Call;
    type Reply = Reply;
    type Key = ();
    type Part = Option<i64>;

    fn key_of(_: &Call) -> &() {
        &()
    }

    fn part(&self, (): &()) -> Option<i64> {
        None
    }

    fn apply(value: &Option<i64>, call: &Call) -> (Option<i64>, Reply) {
        match *call {
            Call::Get => (*value, Reply::Values(value.iter().copied().collect())),
            Call::Put(new) => (new, Reply::Done),
            Call::Swap { expected, new } if expected == *value => (Some(new), Reply::Done),
            Call::Replace(new) if value.is_some() => (Some(new), Reply::Done),
            Call::Swap { .. } | Call::Replace(_) => (*value, Reply::Mismatched),
            Call::Exchange(new) => (Some(new), Reply::Values(value.iter().copied().collect())),
            Call::Add(amount) => {
                let sum = value.unwrap_or(0).wrapping_add(amount);
                (Some(sum), Reply::Number(sum))
            }
            Call::Expire(old) => (value.filter(|it| *it != old), Reply::Done),
        }
    }

    fn only_reads(call: &Call) -> bool {
        *call == Call::Get
    }

    fn effect(call: &Call, reply: Option<&Reply>) -> Effect<Option<i64>> {
        match (*call, reply) {
            (Call::Get, _) | (Call::Swap { .. } | Call::Replace(_), Some(Reply::Mismatched)) => {
                Effect::Reads
            }
            (Call::Put(new), None | Some(Reply::Done)) => Effect::Overwrites(new),
            (Call::Swap { new, .. } | Call::Replace(new) | Call::Exchange(new), _) => {
                Effect::Replaces(Some(new))
            }
            (Call::Add(_), Some(Reply::Number(sum))) => Effect::Replaces(Some(*sum)),
            (Call::Expire(_), None) => Effect::Replaces(None),
            (Call::Put(_) | Call::Add(_) | Call::Expire(_), _) => Effect::ANY,
        }
    }
}

/// A call for the search, and the record from which it stems.
struct Entry<'a> {
    record: &'a Record,
    call: Call,
    called: Duration,
    reply: Option<(Duration, &'a Reply)>,
}

pub(super) fn check(calls: &[&Record], terms: Terms, tally: &mut Tally) -> Result<(), String> {
    let expiries = calls.iter().filter_map(|record| expiry(record, terms));
    let entries = calls.iter().map(|record| entry(record));
    let entries: Vec<Entry<'_>> = entries.chain(expiries).collect();
    let operations = (0..).zip(&entries).map(|(id, entry)| {
        let reply = entry.reply.map(|(at, reply)| (position(at), reply));
        let call = (position(entry.called), &entry.call);
        Operation::new(OperationId(id), call, reply)
    });
    let limits = Limits {
        time: None,
        memory_bytes: MEMORY_BYTES_MAX,
    };
    let report = histories::check(&Cell, &operations.collect::<Vec<_>>(), limits);
    let Some(violation) = report.violations.first() else {
        tally.count(if report.undecided.is_empty() {
            "keys found linearizable"
        } else {
            "keys left undecided"
        });
        if shows_expiry(calls) {
            tally.count("keys seen to expire");
        }
        return Ok(());
    };
    let mut why = "is not linearizable: no order explains these calls".to_owned();
    for id in &violation.conflict {
        let entry = &entries[id.0 as usize];
        why += &lines([entry.record]);
        if let Call::Expire(_) = entry.call {
            why += &format!(", which expires from {} on", Time(entry.called));
        }
    }
    if calls.len() <= LISTED_MAX {
        why += &format!("\n  among these{}", lines(calls.iter().copied()));
    }
    Err(why)
}

fn entry(record: &Record) -> Entry<'_> {
    let operation = &record.operation;
    let call = match (record.verb(), operation.written()) {
        (Verb::Swap | Verb::Create, Some(new)) => Call::Swap {
            expected: operation.expected,
            new,
        },
        (Verb::Replace, Some(new)) => Call::Replace(new),
        (Verb::Exchange, Some(new)) => Call::Exchange(new),
        (verb, _) if verb.adds() => Call::Add(operation.amount()),
        (verb, _) if verb.is_read() => Call::Get,
        (_, written) => Call::Put(written),
    };
    Entry {
        record,
        call,
        called: record.called,
        reply: record.reply().map(|reply| (record.ended, reply)),
    }
}

/// The expiry of the value that a call may have written.
fn expiry(record: &Record, terms: Terms) -> Option<Entry<'_>> {
    let lifetime = Duration::from_millis(record.operation.lifetime_ms?);
    let latest = record.ended + lifetime + terms.skew;
    (record.reply() != Some(&Reply::Mismatched)).then_some(Entry {
        record,
        call: Call::Expire(record.operation.written()?),
        called: record.called + lifetime.saturating_sub(terms.early),
        reply: record.reply().map(|_| (latest, &Reply::Done)),
    })
}

/// True if a key that nobody deleted was found empty after it was written.
fn shows_expiry(calls: &[&Record]) -> bool {
    let is_written = |call: &&&Record| call.reply() == Some(&Reply::Done);
    let Some(write) = calls.iter().find(is_written) else {
        return false;
    };
    let finds_nothing = |call: &&Record| call.called > write.ended && call.values() == Some(&[]);
    calls.iter().all(|call| call.verb() != Verb::Delete) && calls.iter().any(finds_nothing)
}
