//! The calls of a run's clients, and their outcomes.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use quorate_server::member::Value;
use quorate_server::ports::redis::simulated::{FORGOTTEN, NOT_THIS_ATTEMPT};

use super::commands::{Class, Key, Operation, Verb};
use super::schedule::Time;

/// The position of a call in the history, and the number of one of its attempts.
pub(super) type AttemptId = (usize, u32);

/// A call, with all its attempts.
#[derive(Clone, Debug)]
pub(super) struct Record {
    pub(super) client: usize,
    /// The member of the last attempt.
    pub(super) node: usize,
    /// A number for the client's session.
    pub(super) session: u64,
    pub(super) operation: Operation,
    /// The call as text, in a protocol of your own.
    pub(super) text: String,
    /// True for a read after the members have had time to converge.
    pub(super) is_final: bool,
    pub(super) called: Duration,
    /// The time of the answer, if there was one.
    pub(super) ended: Duration,
    pub(super) outcome: Outcome,
}

/// The end of a call, as far as its client knows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Applied(Reply),
    /// The command has no effect, and never will. The text is the reason.
    NotExecuted(String),
    /// The command may have taken effect, or may do so later.
    Unknown,
}

/// The reply to a command that took effect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Reply {
    Done,
    /// The write is stored, but caches may still have the previous value.
    Stored,
    /// The values of a key: none, one, or several siblings. Also the items of a page.
    Values(Vec<i64>),
    /// The value of a key, which is promised to be current.
    Current(Vec<i64>),
    /// The condition of the write was false.
    Mismatched,
    /// A sum, or the length of a log.
    Number(i64),
    /// The reply in a protocol of your own. In a store, it is a reply that no command can rightly
    /// get.
    Text(String),
}

impl Outcome {
    /// The meaning of the reply to the last request of `operation`.
    pub(super) fn of(operation: &Operation, reply: &Value) -> Self {
        if let Value::Error(error) = reply
            && let Some(why) = error.strip_prefix(NOT_THIS_ATTEMPT)
        {
            return Self::NotExecuted(why.into());
        }
        match reply {
            Value::Error(why) if is_refusal(why) => Self::NotExecuted(why.clone()),
            Value::Error(why) if why.starts_with("UNKNOWN") => Self::Unknown,
            _ if operation.key.class != Class::Paired => Self::Applied(Reply::of(operation, reply)),
            Value::Nil if operation.watches() => Self::NotExecuted(WATCH_ENDED.into()),
            Value::Array(both) if both.len() == 2 && both[0] == both[1] => {
                Self::Applied(Reply::of(operation, &both[0]))
            }
            Value::Simple(_)
            | Value::Error(_)
            | Value::Number(_)
            | Value::Bulk(_)
            | Value::Bytes(_)
            | Value::NilArray
            | Value::Nil
            | Value::Array(_)
            | Value::Map(_) => Self::Applied(Reply::Text(format!("{reply:?}"))),
        }
    }
}

/// True for the errors by which a member may decline a valid request without executing it. Others,
/// such as `ERR` and `EXECABORT`, blame the request, and the workload sends only valid ones.
pub(super) fn is_refusal(error: &str) -> bool {
    let codes = ["BUSY", "NOTLEADER", "REFUSED", "UNANSWERED", FORGOTTEN];
    codes.iter().any(|code| error.starts_with(code))
}

/// The reason why a transaction was not executed, if another call wrote its watched key.
pub(super) const WATCH_ENDED: &str = "the watch has ended";

impl Reply {
    /// The meaning of a reply on one key, unless it is a refusal or leaves the outcome unknown.
    fn of(operation: &Operation, reply: &Value) -> Self {
        let values = || values_in(operation.key, reply);
        match (operation.form.verb, reply) {
            (Verb::Own, Value::Bulk(text)) => Self::Text(text.clone()),
            (Verb::Get, Value::Array(parts)) if parts.last() == Some(&Value::Number(0)) => {
                Self::Current(values())
            }
            (
                Verb::Get | Verb::Exchange | Verb::Page(_),
                Value::Nil | Value::Bulk(_) | Value::Array(_),
            ) => Self::Values(values()),
            (_, Value::Simple(text)) if text == "STORED" => Self::Stored,
            (_, Value::Simple(text)) if text == "OK" => Self::Done,
            (Verb::Delete | Verb::Swap, Value::Number(1)) => Self::Done,
            (Verb::Delete | Verb::Swap, Value::Number(0))
            | (Verb::Create | Verb::Replace, Value::Nil) => Self::Mismatched,
            (Verb::Add | Verb::Increment | Verb::Append, Value::Number(number)) => {
                Self::Number(*number)
            }
            _ => Self::Text(format!("{reply:?}")),
        }
    }
}

/// The values in the reply to a read of `key`: none, one, several siblings, or the items of a page.
/// The age of a cached value is left out.
pub(super) fn values_in(key: Key, reply: &Value) -> Vec<i64> {
    if let Value::Array(parts) = reply {
        parts.iter().flat_map(|it| values_in(key, it)).collect()
    } else if let Value::Bulk(text) = reply {
        vec![key.value(text)]
    } else {
        Vec::new()
    }
}

impl Record {
    pub(super) fn verb(&self) -> Verb {
        self.operation.form.verb
    }

    pub(super) fn reply(&self) -> Option<&Reply> {
        match &self.outcome {
            Outcome::Applied(reply) => Some(reply),
            Outcome::NotExecuted(_) | Outcome::Unknown => None,
        }
    }

    /// True if the store refused the command because it has forgotten the request id.
    pub(super) fn is_forgotten(&self) -> bool {
        matches!(&self.outcome, Outcome::NotExecuted(why) if why.starts_with(FORGOTTEN))
    }

    /// The values that a read returned.
    pub(super) fn values(&self) -> Option<&[i64]> {
        let (Reply::Values(values) | Reply::Current(values)) = self.reply()? else {
            return None;
        };
        Some(values)
    }

    /// False if the call has neither shown nor changed anything.
    pub(super) fn matters(&self) -> bool {
        match self.outcome {
            Outcome::Applied(_) => true,
            Outcome::NotExecuted(_) => false,
            Outcome::Unknown => !self.verb().is_read(),
        }
    }
}

/// The calls that matter, for each key, in the order in which they began.
pub(super) fn by_key(records: &[Record]) -> BTreeMap<Key, Vec<&Record>> {
    let mut keys: BTreeMap<Key, Vec<&Record>> = BTreeMap::new();
    for record in records.iter().filter(|record| record.matters()) {
        keys.entry(record.operation.key).or_default().push(record);
    }
    keys
}

/// True if all these reads have returned the same values.
pub(super) fn agree<'a>(reads: impl Iterator<Item = &'a Record>) -> bool {
    let results = reads.filter_map(|read| Some(BTreeSet::from_iter(read.values()?)));
    results.collect::<BTreeSet<_>>().len() <= 1
}

impl fmt::Display for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { client, node, .. } = self;
        let called = Time(self.called);
        let ended = Time(self.ended);
        write!(f, "{called} to {ended}  c{client} at n{node}: ")?;
        match self.verb() {
            Verb::Own => write!(f, "{} -> ", self.text)?,
            Verb::Get
            | Verb::Set
            | Verb::Delete
            | Verb::Swap
            | Verb::Create
            | Verb::Replace
            | Verb::Exchange
            | Verb::Add
            | Verb::Increment
            | Verb::Append
            | Verb::Page(_) => write!(f, "{} -> ", self.operation)?,
        }
        match &self.outcome {
            Outcome::Unknown => write!(f, "UNKNOWN"),
            Outcome::NotExecuted(why) => write!(f, "not executed: {why}"),
            Outcome::Applied(Reply::Done) => write!(f, "OK"),
            Outcome::Applied(Reply::Stored) => write!(f, "stored"),
            Outcome::Applied(Reply::Mismatched) => write!(f, "mismatch"),
            Outcome::Applied(Reply::Number(number)) => write!(f, "{number}"),
            Outcome::Applied(Reply::Text(text)) => write!(f, "{text}"),
            Outcome::Applied(Reply::Values(values) | Reply::Current(values)) => match values[..] {
                [] => write!(f, "nil"),
                [value] => write!(f, "{value}"),
                _ => write!(f, "{values:?}"),
            },
        }
    }
}
