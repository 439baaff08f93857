//! Linearizability of one key, with expiry.
//!
//! The expiry of a value counts as one more call, which deletes the key if it still has that value.
//! The call begins at the earliest time at which the value may expire, and returns at the latest.
//! So a lock that is granted twice before its time has no valid order, nor has one that outlives
//! its time.

use std::time::Duration;

use quorate_checker::histories::{Effect, Specification};
use quorate_common_models::kv::OneStore;
use quorate_common_models::workload::linearizable;
use quorate_protocols::values::kv::{self, Operation, Presence};

use super::{Terms, lines, translated};
use crate::cluster::Tally;
use crate::cluster::calls::{Record, Reply};
use crate::cluster::commands::Verb;
use crate::cluster::schedule::Time;

/// The memory at which the search of one key gives up. The run then counts the key as undecided.
const MEMORY_BYTES_MAX: usize = 4 << 20;
/// The most calls of a key that a violation lists in full.
const LISTED_MAX: usize = 24;

/// One key of [`OneStore`], whose values can expire, and whose replies have the form of Redis's.
struct Cell;

#[derive(Clone, PartialEq, Eq, Hash)]
enum Call {
    Command(Operation),
    Expire(String),
}

/// The reply that a client gets for a reply of the store.
fn at_the_port(operation: &Operation, reply: kv::Reply) -> Reply {
    let kv::Reply::Value(value) = reply else {
        return if reply == kv::Reply::Done {
            Reply::Done
        } else {
            Reply::Mismatched
        };
    };
    let number = value.and_then(|it| it.parse().ok());
    if let Operation::Increment { .. } = operation {
        return Reply::Number(number.unwrap_or(0));
    }
    // A conditional `SET` says only whether it has written.
    if let Operation::Exchange { presence, .. } = operation
        && *presence != Presence::Any
    {
        let has_written = number.is_some() == (*presence == Presence::Present);
        return if has_written {
            Reply::Done
        } else {
            Reply::Mismatched
        };
    }
    Reply::Values(Vec::from_iter(number))
}

impl Specification for Cell {
    type Call = Call;
    type Reply = Reply;
    type Key = ();
    type Part = Option<String>;

    fn key_of(_: &Call) -> &() {
        &()
    }

    fn part(&self, (): &()) -> Option<String> {
        None
    }

    fn apply(value: &Option<String>, call: &Call) -> (Option<String>, Reply) {
        match call {
            Call::Command(operation) => {
                let (next, reply) = OneStore::apply(value, operation);
                (next, at_the_port(operation, reply))
            }
            Call::Expire(old) => (value.clone().filter(|it| it != old), Reply::Done),
        }
    }

    fn only_reads(call: &Call) -> bool {
        matches!(call, Call::Command(operation) if OneStore::only_reads(operation))
    }

    fn effect(call: &Call, reply: Option<&Reply>) -> Effect<Option<String>> {
        match (call, reply) {
            (Call::Expire(_), None) => Effect::Replaces(None),
            (Call::Command(_), Some(Reply::Mismatched)) => Effect::Reads,
            (Call::Command(_), Some(Reply::Number(sum))) => Effect::Replaces(Some(sum.to_string())),
            (Call::Command(operation), None) => OneStore::effect(operation, None),
            // Each other reply to a conditional write says that it has written.
            (
                Call::Command(
                    Operation::CompareAndSwap { new, .. } | Operation::Exchange { new, .. },
                ),
                Some(_),
            ) => Effect::Replaces(Some(new.clone())),
            (Call::Command(operation), Some(reply))
                if operation.is_read() || *reply == Reply::Done =>
            {
                OneStore::effect(operation, Some(&kv::Reply::Done))
            }
            (Call::Command(_) | Call::Expire(_), Some(_)) => Effect::ANY,
        }
    }
}

type Entry = quorate_simulation::Record<Call, Reply>;

pub(super) fn check(calls: &[&Record], terms: Terms, tally: &mut Tally) -> Result<(), String> {
    let commands = calls.iter().filter_map(|&record| {
        let call = Call::Command(record.operation.on_store()?);
        Some((record, translated(record, call, Reply::clone)))
    });
    let expiries = calls
        .iter()
        .filter_map(|&record| Some((record, expiry(record, terms)?)));
    let (records, entries): (Vec<&Record>, Vec<Entry>) = commands.chain(expiries).unzip();
    let anomaly = match linearizable::check(&Cell, &entries, MEMORY_BYTES_MAX) {
        Ok(is_decided) => {
            tally.count(if is_decided {
                "keys found linearizable"
            } else {
                "keys left undecided"
            });
            if shows_expiry(calls) {
                tally.count("keys seen to expire");
            }
            return Ok(());
        }
        Err(anomaly) => anomaly,
    };
    let mut why = "is not linearizable: no order explains these calls".to_owned();
    for at in anomaly.evidence {
        why += &lines([records[at]]);
        if let Call::Expire(_) = entries[at].operation {
            why += &format!(", which expires from {} on", Time(entries[at].called));
        }
    }
    if calls.len() <= LISTED_MAX {
        why += &format!("\n  among these{}", lines(calls.iter().copied()));
    }
    Err(why)
}

/// The expiry of the value that a call may have written.
fn expiry(record: &Record, terms: Terms) -> Option<Entry> {
    let lifetime = Duration::from_millis(record.operation.lifetime_ms?);
    let call = Call::Expire(record.operation.written()?.to_string());
    let mut expiry = translated(record, call, |_| Reply::Done);
    expiry.called += lifetime.saturating_sub(terms.early);
    if let Some((latest, _)) = &mut expiry.reply {
        *latest += lifetime + terms.skew;
    }
    (record.reply() != Some(&Reply::Mismatched)).then_some(expiry)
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
