//! Clients' commands on a store that executes the [`Operation`]s of the key-value state machine.

use std::future::pending;
use std::sync::Arc;

use quorate_protocols::values::kv::{Operation, Presence, Reply};
use serde::Deserialize;

use crate::failure::Failure;
use crate::pipeline::{Command, Replies, failed, parse, parse_batch};
use crate::sequenced::{Batched, Done, Sequenced};
use crate::service::{Json, KeyCommand, KeyReply};

/// An operation that `CALL` takes: any but a batch, which a client would take for a transaction.
#[derive(Deserialize)]
#[serde(transparent)]
pub(super) struct Call(#[serde(with = "OnOneKey")] pub(super) Operation);

#[derive(Deserialize)]
#[serde(remote = "Operation")]
enum OnOneKey {
    Get {
        key: String,
    },
    Put {
        key: String,
        value: String,
    },
    Delete {
        key: String,
    },
    CompareAndSwap {
        key: String,
        expected: Option<String>,
        new: String,
    },
    Increment {
        key: String,
        by: i64,
    },
    Exchange {
        key: String,
        new: String,
        presence: Presence,
    },
}

pub(super) fn adds_data(Call(operation): &Call) -> bool {
    !matches!(operation, Operation::Get { .. } | Operation::Delete { .. })
}

pub(super) fn operation(command: &Command) -> Result<Operation, Failure> {
    Ok(match command {
        Command::Call(words) => parse::<Call>(words)?.0,
        Command::Key(command) => match command.clone() {
            KeyCommand::Get(key) => Operation::Get { key },
            KeyCommand::Set(key, value) => Operation::Put { key, value },
            KeyCommand::Del(key) => Operation::Delete { key },
            KeyCommand::Incr(key) => Operation::Increment { key, by: 1 },
        },
    })
}

/// Executes the first commands through the log.
pub(super) async fn execute<M>(node: &Sequenced<M>, commands: &[Command]) -> Replies
where
    M: Batched<Command = Operation, Result = Reply, Error = Failure>,
{
    let end = |done: Done<'_, M>| match done {
        Done::Executed { replies, .. } => ((!replies.is_empty()).then_some(replies), Vec::new()),
        Done::Ready(..) => (None, Vec::new()),
    };
    let execute = async {
        let all = parse_batch(commands, operation)?;
        let first = |_| operation(&commands[0]);
        node.execute(pending(), all, first, end).await
    };
    match execute.await {
        Ok(replies) => {
            let answered = commands.iter().zip(replies.unwrap_or_default());
            answered
                .map(|(command, reply)| answer(command, reply))
                .collect()
        }
        Err(failure) => failed(commands, failure),
    }
}

/// The operation for a request. A single one is logged as it is, and so is always executed.
pub(super) fn joined(
    jobs: Vec<&mut Vec<Operation>>,
    join: fn(Arc<[Operation]>) -> Operation,
) -> Operation {
    let operations: Vec<_> = jobs.into_iter().flat_map(std::mem::take).collect();
    match <[_; 1]>::try_from(operations) {
        Ok([single]) => single,
        Err(operations) => join(operations.into()),
    }
}

/// See [`Batched::results`].
pub(super) fn results(reply: Reply) -> Option<(u64, Vec<Reply>)> {
    match reply {
        Reply::Conflict | Reply::Forgotten => None,
        Reply::Batch(replies) => Some((0, replies.to_vec())),
        Reply::Done | Reply::Value(_) | Reply::Mismatched | Reply::NotANumber => {
            Some((0, [reply].into()))
        }
    }
}

/// The outcome of a command whose operation has got this reply.
pub(super) fn answer(command: &Command, reply: Reply) -> Result<KeyReply, Failure> {
    match command {
        Command::Key(command) => key_reply(command, reply),
        Command::Call(_) => json(&reply).map(KeyReply::from),
    }
}

pub(super) fn key_reply(command: &KeyCommand, reply: Reply) -> Result<KeyReply, Failure> {
    match (command, reply) {
        (KeyCommand::Del(_), Reply::Done) => Ok(KeyReply::Integer(1)),
        (KeyCommand::Del(_), Reply::Mismatched) => Ok(KeyReply::Integer(0)),
        (_, Reply::Done) => Ok(KeyReply::Ok),
        (KeyCommand::Incr(_), Reply::Value(Some(sum))) => sum
            .parse()
            .map(KeyReply::Integer)
            .map_err(|_| Failure::Unknown(format!("the store replied with the sum {sum}"))),
        (_, Reply::Value(value)) => Ok(KeyReply::Value(value)),
        (_, Reply::NotANumber) => Err(Failure::invalid("value is not an integer or out of range")),
        (_, other) => Err(failure(&other)),
    }
}

/// The reply to `CALL`. An operation that changed nothing although it should, such as a
/// compare-and-swap that met another value, has failed.
pub(super) fn json(reply: &Reply) -> Result<Json, Failure> {
    if matches!(reply, Reply::Done | Reply::Value(_)) {
        Ok(Json::of(reply))
    } else {
        Err(failure(reply))
    }
}

fn failure(reply: &Reply) -> Failure {
    let Json(text) = Json::of(reply);
    if *reply == Reply::Forgotten {
        Failure::Unknown(text)
    } else {
        Failure::Failed(text)
    }
}
