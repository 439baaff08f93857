//! The history of a cluster's clients in its recordings, and the consistency checks on that
//! history.
//!
//! A *registered* protocol is a user's own rather than a built-in one. Its calls are opaque text,
//! which its `Workload` checks.

use quorate_check_history::{History, Model, Options, check};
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
        Answer::NotLeader(_)
        | Answer::Busy
        | Answer::Declined(_)
        | Answer::Refused(_)
        | Answer::RefusedHere
        | Answer::Unanswered => Effect::Nothing,
        Answer::Siblings(_)
        | Answer::Items(_)
        | Answer::Batch(_)
        | Answer::Encoded(_)
        | Answer::Unknown
        | Answer::UnknownForGood
        | Answer::GivenUp(_)
        | Answer::ReplyLost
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
        // A recording has a read and a write in place of an exchange.
        Command::Exchange { .. }
        | Command::Members(_)
        | Command::TransferLeadership(_)
        | Command::Append { .. }
        | Command::Batch(_)
        | Command::Encoded(_)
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
    operation: Operation,
    /// The position of the call among all calls and replies.
    called_at: usize,
    /// The reply and its position, if one came.
    reply: Option<(usize, Reply)>,
    has_no_effect: bool,
}

/// All calls of the clients, in order.
#[derive(Clone, Debug, Default)]
pub(crate) struct ClientHistory {
    calls: Vec<Call>,
    /// The number of calls and replies so far.
    positions: usize,
}

impl ClientHistory {
    /// Records a call, and returns its number.
    pub(crate) fn call(&mut self, operation: Operation) -> usize {
        let called_at = self.next_position();
        self.calls.push(Call {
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
}
