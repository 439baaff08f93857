//! The history of a cluster's clients, and the consistency checks on that history.
//!
//! A *registered* protocol is a user's own rather than a built-in one. Its calls are opaque text,
//! which its `Workload` checks.

use std::collections::{BTreeMap, BTreeSet};

use quorate_check_history::{History, Model, Options, Outcome, Record, Value, check};
use quorate_checker::histories::{self, Limit, OperationId, Verdict};
use quorate_protocols::values::kv::{Operation, Reply};
use quorate_server::served::{Answer, Command};

use crate::workload::Workload;

/// The effect of a command, as far as its client knows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Effect {
    /// The command took effect, with this reply.
    Applied(Reply),
    /// The command has no effect, and never will.
    Nothing,
    /// The command may have taken effect, or may do so later.
    Unknown,
}

/// The effect of a command that got this answer.
pub(crate) fn effect(command: &Command, answer: Answer) -> Effect {
    match answer {
        Answer::Done | Answer::Stored | Answer::Swapped(true) => Effect::Applied(Reply::Done),
        Answer::Value(value) | Answer::Aged { value, .. } => Effect::Applied(Reply::Value(value)),
        Answer::Number(number) => Effect::Applied(Reply::Value(Some(number.to_string()))),
        Answer::Swapped(false) => Effect::Applied(Reply::Mismatched),
        Answer::NotLeader(_) | Answer::Busy | Answer::Refused(_) | Answer::Unanswered => {
            Effect::Nothing
        }
        Answer::Siblings(_)
        | Answer::Items(_)
        | Answer::Batch(_)
        | Answer::Unknown
        | Answer::Forgotten => {
            if command.is_read() {
                Effect::Nothing
            } else {
                Effect::Unknown
            }
        }
    }
}

/// Translates a command into a key-value operation. A call of a registered protocol becomes a write
/// of its text. Returns `None` for log commands and operator commands.
pub(crate) fn operation(command: &Command) -> Option<Operation> {
    match command.clone() {
        Command::Get { key } => Some(Operation::Get { key }),
        Command::Set { key, value } => Some(Operation::Put { key, value }),
        Command::CompareAndSwap { key, expected, new } => {
            Some(Operation::CompareAndSwap { key, expected, new })
        }
        Command::Call(value) => Some(Operation::Put {
            key: String::new(),
            value,
        }),
        Command::Delete { key } => Some(Operation::Delete { key }),
        Command::Add { key, by } => Some(Operation::Increment { key, by }),
        Command::Members(_)
        | Command::TransferLeadership(_)
        | Command::Append { .. }
        | Command::Batch(_)
        | Command::Page { .. } => None,
    }
}

/// Checks that one sequential key-value store could have given the replies of a history. On success
/// the verdict is valid, or it is unknown if no reply could have shown a violation.
///
/// # Errors
///
/// Describes the calls that no sequential order explains, or the limit that stopped the check.
pub(crate) fn check_store(history: &History) -> Result<Verdict, String> {
    let report = check(
        history,
        &Options {
            model: Some(Model::KeyValue),
            ..Options::default()
        },
    )
    .map_err(|error| error.to_string())?;
    // This is a check of safety. Faults may keep every read from completing, and that is no
    // violation; the callers that need progress check for it themselves.
    if matches!(
        report.verdict,
        Verdict::Valid | Verdict::Unknown(Limit::Vacuous)
    ) {
        Ok(report.verdict)
    } else {
        Err(report.to_string())
    }
}

/// A call of a client.
#[derive(Clone, Debug)]
struct Call {
    node: usize,
    operation: Operation,
    /// The position of the call among all calls and replies.
    called_at: usize,
    /// The reply and its position, if one came.
    reply: Option<(usize, Reply)>,
    has_no_effect: bool,
}

impl Call {
    fn record(&self) -> Record {
        let (function, argument) = match &self.operation {
            Operation::Get { .. } => ("get", Value::Nil),
            Operation::Put { value, .. } => ("put", value.as_str().into()),
            Operation::Delete { .. } => ("delete", Value::Nil),
            Operation::CompareAndSwap { expected, new, .. } => (
                "cas",
                Value::List([expected.as_deref().into(), new.as_str().into()].into()),
            ),
            Operation::Increment { by, .. } => ("increment", Value::Integer(*by)),
            Operation::Batch(_) => ("batch", Value::Nil),
        };
        let (returned, outcome) = match &self.reply {
            _ if self.has_no_effect => (self.called_at, Outcome::Failed),
            None => (self.called_at, Outcome::Unknown),
            Some((at, Reply::Done)) => (*at, Outcome::Ok(Value::Bool(true))),
            Some((at, Reply::Value(value))) => (*at, Outcome::Ok(value.as_deref().into())),
            Some((at, _)) => (*at, Outcome::Ok(Value::Bool(false))),
        };
        Record {
            client: Value::Other(format!("n{}", self.node).into()),
            function: function.into(),
            key: self.operation.key().as_str().into(),
            argument,
            outcome,
            called: self.called_at,
            returned,
            lines: [0; 2],
        }
    }

    /// The value that the node held when it replied, if the reply shows it.
    fn observed(&self) -> Option<&String> {
        match (&self.operation, &self.reply) {
            (Operation::Put { value, .. }, Some((_, Reply::Done))) => Some(value),
            (Operation::Get { .. }, Some((_, Reply::Value(value)))) => value.as_ref(),
            (_, _) => None,
        }
    }
}

/// All calls of the clients, in order.
#[derive(Clone, Debug, Default)]
pub(crate) struct ClientHistory {
    calls: Vec<Call>,
    /// The number of calls and replies so far.
    positions: usize,
}

impl ClientHistory {
    /// Records a call at a node, and returns its number.
    pub(crate) fn call(&mut self, node: usize, operation: Operation) -> usize {
        let called_at = self.next_position();
        self.calls.push(Call {
            node,
            operation,
            called_at,
            reply: None,
            has_no_effect: false,
        });
        self.calls.len() - 1
    }

    /// Records the end of a call.
    pub(crate) fn end(&mut self, number: usize, effect: Effect) {
        let position = self.next_position();
        let call = &mut self.calls[number];
        match effect {
            Effect::Applied(reply) => call.reply = Some((position, reply)),
            Effect::Nothing => call.has_no_effect = true,
            Effect::Unknown => {}
        }
    }

    fn next_position(&mut self) -> usize {
        self.positions += 1;
        self.positions
    }

    /// Checks the calls of a registered protocol with the check of its workload.
    pub(crate) fn fits(&self, workload: &Workload) -> Result<String, String> {
        let calls = (0..).zip(&self.calls).filter_map(|(id, call)| {
            // A call of a registered protocol is recorded as a write of its text.
            let Operation::Put { value, .. } = &call.operation else {
                return None;
            };
            if call.has_no_effect {
                return None;
            }
            let reply = match &call.reply {
                Some((at, Reply::Value(Some(reply)))) => Some((*at, reply)),
                _ => None,
            };
            Some(histories::Operation::new(
                OperationId(id),
                (call.called_at, value),
                reply,
            ))
        });
        (workload.check)(&calls.collect::<Vec<_>>()).map_err(|error| error.to_string())
    }

    /// See [`check_store`].
    pub(crate) fn is_linearizable(&self) -> Result<(), String> {
        check_store(&History {
            records: self.calls.iter().map(Call::record).collect(),
            ..History::default()
        })
        .map(drop)
    }

    /// Checks that all nodes have the same values in the end, and none that was superseded. `last`
    /// has the values of each key at each node.
    ///
    /// # Errors
    ///
    /// Names the offending key and the violation.
    pub(crate) fn converges_to(
        &self,
        last: &BTreeMap<(usize, String), BTreeSet<String>>,
    ) -> Result<(), String> {
        let mut by_key: BTreeMap<&String, BTreeSet<&BTreeSet<String>>> = BTreeMap::new();
        for ((_, key), values) in last {
            by_key.entry(key).or_default().insert(values);
        }
        for (key, versions) in by_key {
            if versions.len() > 1 {
                return Err(format!(
                    "the nodes have different values of {key}: {versions:?}"
                ));
            }
            let mut values: Vec<_> = versions.into_iter().flatten().map(Some).collect();
            if values.is_empty() {
                values.push(None);
            }
            for value in values {
                self.is_not_superseded(key, value)?;
            }
        }
        Ok(())
    }

    /// Checks that `last`, the final value of `key`, should not have been overwritten. It should
    /// have been if a node returned or acknowledged `last`, and later acknowledged a write of
    /// another value.
    ///
    /// A node orders its writes after everything that it knows, so such a write supersedes `last`.
    /// There is one exception: a client that does not know the effect of its write may repeat it,
    /// and a repetition that was still open when the other write was called may come later in the
    /// order.
    fn is_not_superseded(&self, key: &str, last: Option<&String>) -> Result<(), String> {
        let writes_last = |call: &&Call| {
            let is_write =
                matches!(&call.operation, Operation::Put { value, .. } if Some(value) == last);
            is_write && !call.has_no_effect && call.operation.key() == key
        };
        let attempts: Vec<&Call> = self.calls.iter().filter(writes_last).collect();
        for later in &self.calls {
            let (Some((_, Reply::Done)), Operation::Put { key: of, value }) =
                (&later.reply, &later.operation)
            else {
                continue;
            };
            if of != key || Some(value) == last {
                continue;
            }
            if last.is_none() {
                return Err(format!(
                    "{key} has no value, and {value:?} was acknowledged"
                ));
            }
            let ended_before = |call: &Call| {
                let reply = call.reply.as_ref();
                reply.is_some_and(|(at, _)| *at < later.called_at)
            };
            let is_repeated = attempts.len() > 1 && !attempts.iter().all(|it| ended_before(it));
            let knew_last = |earlier: &Call| {
                let is_here = earlier.node == later.node && earlier.operation.key() == key;
                is_here && ended_before(earlier) && earlier.observed() == last
            };
            if !is_repeated && self.calls.iter().any(knew_last) {
                let node = later.node;
                return Err(format!(
                    "{key} has {last:?} in the end, which n{node} knew before it acknowledged \
                     {value:?}"
                ));
            }
        }
        Ok(())
    }

    /// Checks that each acknowledged item is in the log once, at the position in its reply, and
    /// each item of unknown effect at most once. `pages` maps the position of each page's first
    /// item to the items of that page.
    ///
    /// # Errors
    ///
    /// Names the offending item and the violation.
    pub(crate) fn is_logged(&self, pages: &BTreeMap<u64, Vec<String>>) -> Result<(), String> {
        let items = pages.iter();
        let items = items.flat_map(|(first, items)| (*first..).zip(items));
        let mut found: BTreeMap<&String, Vec<u64>> = BTreeMap::new();
        for (position, item) in items {
            found.entry(item).or_default().push(position);
        }
        // For each item, the replies and the number of attempts of unknown effect.
        let mut appended: BTreeMap<&String, (Vec<&Reply>, usize)> = BTreeMap::new();
        for call in &self.calls {
            if let Operation::Put { value, .. } = &call.operation {
                let (replies, unknown) = appended.entry(value).or_default();
                replies.extend(call.reply.iter().map(|(_, reply)| reply));
                *unknown += usize::from(call.reply.is_none() && !call.has_no_effect);
            }
        }
        for (item, (replies, unknown)) in appended {
            let positions = found.remove(item).unwrap_or_default();
            // An append returns the new length of the log.
            let length = |position: &u64| Reply::Value(Some((position + 1).to_string()));
            let lengths: Vec<Reply> = positions.iter().map(length).collect();
            let are_there = replies.iter().all(|length| lengths.contains(length));
            if !are_there || lengths.len() > replies.len() + unknown {
                return Err(format!(
                    "{item} is at {positions:?} in the log; its client got the replies \
                     {replies:?}, and none for {unknown} other attempts"
                ));
            }
        }
        match found.pop_first() {
            Some((item, positions)) => Err(format!(
                "{item} is at {positions:?} in the log, and no client appended it"
            )),
            None => Ok(()),
        }
    }
}
