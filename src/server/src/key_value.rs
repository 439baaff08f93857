//! Redis's commands on a store that executes the [`Operation`]s of the key-value state machine.

use quorate_protocols::values::kv::{Operation, Reply};

use crate::failure::Failure;
use crate::service::{Json, KeyCommand, KeyReply};

/// Executes a command by giving its operation to `call`.
///
/// # Errors
///
/// Those of `call`, and any reply that is no success.
pub fn execute(
    command: KeyCommand,
    call: impl FnOnce(Operation) -> Result<Reply, Failure>,
) -> Result<KeyReply, Failure> {
    let is_delete = matches!(command, KeyCommand::Del(_));
    let is_increment = matches!(command, KeyCommand::Incr(_));
    let operation = match command {
        KeyCommand::Get(key) => Operation::Get { key },
        KeyCommand::Set(key, value) => Operation::Put { key, value },
        KeyCommand::Del(key) => Operation::Delete { key },
        KeyCommand::Incr(key) => Operation::Increment { key, by: 1 },
    };
    match (call(operation)?, is_delete) {
        (Reply::Done, true) => Ok(KeyReply::Integer(1)),
        (Reply::Mismatched, true) => Ok(KeyReply::Integer(0)),
        (Reply::Done, false) => Ok(KeyReply::Ok),
        (Reply::Value(Some(sum)), _) if is_increment => sum
            .parse()
            .map(KeyReply::Integer)
            .map_err(|_| Failure::Unknown(format!("the store replied with the sum {sum}"))),
        (Reply::Value(value), _) => Ok(KeyReply::Value(value)),
        (Reply::NotANumber, _) => Err(Failure::invalid("value is not an integer or out of range")),
        (other, _) => Err(failure(&other)),
    }
}

/// The reply to `CALL`. An operation that changed nothing although it should, such as a
/// compare-and-swap that met another value, has failed.
///
/// # Errors
///
/// If the reply is no success.
pub fn json(reply: &Reply) -> Result<Json, Failure> {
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
