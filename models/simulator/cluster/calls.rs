//! The calls of a run's clients, and their outcomes.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use quorate_protocols::values::transaction::Outcome as StepOutcome;
use quorate_server::served::Answer;

use super::commands::{Key, Operation, Verb};
use super::schedule::Time;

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
    /// The reply in a protocol of your own.
    Text(String),
}

impl Outcome {
    /// The meaning of an answer to `operation`.
    pub(super) fn of(operation: &Operation, answer: Answer) -> Self {
        let key = operation.key;
        let values = |texts: &[String]| texts.iter().map(|text| key.value(text)).collect();
        Self::Applied(match answer {
            Answer::Value(Some(text)) if operation.form.verb == Verb::Own => Reply::Text(text),
            Answer::Done | Answer::Swapped(true) => Reply::Done,
            Answer::Stored => Reply::Stored,
            Answer::Swapped(false) => Reply::Mismatched,
            Answer::Number(number) => Reply::Number(number),
            Answer::Aged { value, age_ms: 0 } => Reply::Current(values(value.as_slice())),
            Answer::Value(value) | Answer::Aged { value, .. } => {
                Reply::Values(values(value.as_slice()))
            }
            Answer::Siblings(texts) | Answer::Items(texts) => Reply::Values(values(&texts)),
            Answer::Batch(verdicts) => match verdicts.first().map(Result::as_deref) {
                Some(Ok([outcome])) => return Self::of_step(operation, outcome),
                other => return Self::NotExecuted(format!("{other:?}")),
            },
            Answer::Unknown => return Self::Unknown,
            Answer::NotLeader(_)
            | Answer::Busy
            | Answer::Refused(_)
            | Answer::Unanswered
            | Answer::Forgotten => return Self::NotExecuted(format!("{answer:?}")),
        })
    }

    fn of_step(operation: &Operation, outcome: &StepOutcome) -> Self {
        Self::Applied(match outcome {
            StepOutcome::Nil => Reply::Values(Vec::new()),
            StepOutcome::Value(bytes) => {
                Reply::Values(vec![operation.key.value(&String::from_utf8_lossy(bytes))])
            }
            StepOutcome::Flag(false) if operation.form.verb != Verb::Delete => Reply::Mismatched,
            StepOutcome::Flag(_) => Reply::Done,
            StepOutcome::Number(sum) => Reply::Number(*sum),
            // No command of the workload can rightly get these, and no check accepts a text.
            StepOutcome::Keys(..) | StepOutcome::NotANumber | StepOutcome::TooLong => {
                Reply::Text(format!("{outcome:?}"))
            }
        })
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
        self.outcome == Outcome::of(&self.operation, Answer::Forgotten)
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
        let (called, ended) = (Time(self.called), Time(self.ended));
        write!(f, "{called} to {ended}  c{client} at n{node}: ")?;
        match self.verb() {
            Verb::Own => write!(f, "{} -> ", self.text)?,
            Verb::Get
            | Verb::Set
            | Verb::Delete
            | Verb::Swap
            | Verb::Create
            | Verb::Add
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
