//! Request ids that were imported from an earlier cluster, so that a command that is retried after
//! a migration does not take effect twice.
//!
//! An export holds each remembered reply under a key of its own, so any store can import and
//! replicate the replies. A command whose request id another cluster has issued is never executed.
//! It gets the imported reply if there is one, and otherwise its request id counts as forgotten.

use quorate_protocols::storage::gossip::VALUE_BYTES_MAX;
use quorate_protocols::values::kv::{Digest, Record, Reply, RequestId};

use super::{Answer, Command, IssuedId, key_value};

/// The prefix of the keys that hold imported replies.
pub(crate) const PREFIX: &str = "quorate:request:";

/// Returns the key and value that record a client's last command in an export. Returns `None` if
/// the value would be too long for the gossip store, because every store must be able to import it.
pub(crate) fn entry(client: u64, last: &Record) -> Option<(String, String)> {
    let value = serde_json::to_string(&(last.digest, &last.reply)).ok()?;
    (value.len() <= VALUE_BYTES_MAX).then(|| (key(client, last.serial), value))
}

fn key(client: u64, serial: u64) -> String {
    format!("{PREFIX}{client:x}-{serial:x}")
}

/// The command that reads the imported reply for a request id.
pub(crate) fn look_up(id: IssuedId) -> Command {
    let RequestId { client, serial, .. } = id.request_id();
    let key = key(client, serial);
    Command::Get { key }
}

/// Returns the answer to a repeated command, given the value of its imported entry.
///
/// An entry with another digest does not prove a different command, because stores of different
/// protocols execute some commands as different operations.
pub(crate) fn answer(command: &Command, entry: &[u8]) -> Answer {
    match (
        key_value::operation_or_batch(command.clone()),
        serde_json::from_slice::<(Digest, Reply)>(entry),
    ) {
        (Ok(operation), Ok((digest, reply))) if digest == operation.digest() => {
            key_value::answer(reply).to(command)
        }
        _ => Answer::Forgotten,
    }
}
