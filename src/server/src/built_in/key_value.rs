//! Clients' commands on a store that executes the [`Operation`]s of the key-value state machine.

use quorate_protocols::values::kv::{Operation, Presence, Reply};
use quorate_udp::CallError;
use serde::Deserialize;

use crate::failure::Failure;
use crate::pipeline::{Command, Replies, Session, parse};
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

/// Executes the first commands by giving `call` one operation, which is a batch of at most
/// `bytes_max` if there are several.
pub(super) async fn execute(
    session: &mut Session,
    commands: &[Command],
    bytes_max: usize,
    call: impl AsyncFn(&mut Session, Operation) -> Result<Reply, Failure>,
) -> Replies {
    // A batch is executed not at all if its first reply is long. That command then goes alone.
    loop {
        let (first, later) = match session.parse_batch(commands, operation) {
            Ok(operations) => operations,
            Err(failure) => return vec![Err(failure)],
        };
        let (operation, count) = first.batch_with(later, bytes_max);
        let replies = match call(session, operation).await {
            Ok(Reply::Batch(replies)) => replies.to_vec(),
            Ok(reply) if count == 1 => vec![reply],
            Ok(_) => return vec![Err(CallError::Unknown.into()); count],
            Err(failure) => return vec![Err(failure); count],
        };
        session.note_batch(count, replies.len());
        if !replies.is_empty() {
            let answered = commands.iter().zip(replies);
            return answered
                .map(|(command, reply)| answer(command, reply))
                .collect();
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
