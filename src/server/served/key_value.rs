//! The commands of clients as key-value operations, and the replies to those as answers.
//!
//! ```text
//! Command --here--> Operation --the store--> Call
//! Answer  <--here-- Reply     <--the store-- Event
//! ```
//!
//! The left half is the same for all stores. The right half belongs to each protocol, so that its
//! simulation uses it too: see [`FromOperation`].

use quorate_machine::CallId;
use quorate_protocols::values::kv::{FromOperation, Operation, Reply};

use super::calls::{Calls, lacks, unsupported};
use super::commands::{Answer, Command};

/// Translates the reply of a key-value store. [`Answer::to`] then fits it to the command.
pub(crate) fn answer(reply: Reply) -> Answer {
    match reply {
        Reply::Done => Answer::Done,
        Reply::Mismatched => Answer::Swapped(false),
        Reply::Value(value) => Answer::Value(value),
        Reply::NotANumber => refused(
            "the value is not an integer, or the sum does not fit 64 bits; nothing was changed",
        ),
        Reply::Conflict => refused(ANOTHER_COMMAND),
        Reply::OverQuota => refused(
            "the quota is used up, and nothing was changed: delete keys, or raise `quota_bytes`",
        ),
        Reply::Batch(verdicts) => Answer::Batch(verdicts),
        // A member may have sent the command several times, so even this attempt may have run.
        Reply::Forgotten => Answer::UnknownForGood,
    }
}

/// Like [`answer`], for a store in which each call reaches the records only once. A command whose
/// request id is forgotten is then certain to have had no effect in this attempt.
pub(super) fn answer_of_one_attempt(reply: Reply) -> Answer {
    if reply == Reply::Forgotten {
        Answer::Forgotten
    } else {
        answer(reply)
    }
}

/// The reason for refusing a command whose request id has been used for a different one.
const ANOTHER_COMMAND: &str = "that request id names another command, and this one was not \
    executed: get a new id for each command";

fn refused(why: &str) -> Answer {
    Answer::Refused(String::from(why))
}

/// Converts a command into a call of a store, by the store's own translation.
///
/// # Errors
///
/// The refusal of a command that is no operation on a key, or of an operation that this store
/// cannot execute.
pub(super) fn call<M: Calls<Call: FromOperation>>(
    store: &M,
    call_id: CallId,
    command: Command,
    context: <M::Call as FromOperation>::Context,
) -> Result<M::Call, Answer> {
    let name = store.name();
    let what = command.name();
    let operation = operation(command).map_err(|other| unsupported(name, &other, "use raft"))?;
    let call = M::Call::from_operation(call_id, operation, context);
    call.ok_or_else(|| lacks(name, what, M::WHY_LACKING))
}

/// Like [`operation`], but also converts a batch, for the protocols with a keyspace.
pub(crate) fn operation_or_batch(command: Command) -> Result<Operation, Command> {
    if let Command::Batch(batch) = command {
        Ok(Operation::Batch(batch))
    } else {
        operation(command)
    }
}

/// Converts a command into an operation on a key-value store.
///
/// # Errors
///
/// The command itself, if it is not such an operation.
pub(crate) fn operation(command: Command) -> Result<Operation, Command> {
    Ok(match command {
        Command::Get { key } => Operation::Get { key },
        Command::Set { key, value } => Operation::Put { key, value },
        Command::Delete { key } => Operation::Delete { key },
        Command::CompareAndSwap { key, expected, new } => {
            Operation::CompareAndSwap { key, expected, new }
        }
        Command::Add { key, by } => Operation::Increment { key, by },
        Command::Exchange { key, new, presence } => Operation::Exchange { key, new, presence },
        Command::Members(_)
        | Command::TransferLeadership(_)
        | Command::Append { .. }
        | Command::Page { .. }
        | Command::Call(_)
        | Command::Encoded(_)
        | Command::Batch(_) => return Err(command),
    })
}
