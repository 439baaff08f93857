//! Request ids that were imported from an earlier cluster, so that a command that is retried after
//! a migration does not take effect twice.
//!
//! An export holds each remembered reply under a key of its own, so any store can import and
//! replicate the replies. A session token has the form `SESSION[-CLIENT-SERIAL[-KEY]].ORIGIN`, all
//! in hexadecimal. If the token's origin is another cluster, the command with its request id is
//! never executed. The command gets the imported reply if there is one, and otherwise its request
//! id counts as forgotten.

use quorate_protocols::storage::gossip::VALUE_BYTES_MAX;
use quorate_protocols::values::kv::{Digest, Record, Reply};

use super::{Answer, Command, request_ids};

/// The prefix of the keys that hold imported replies.
pub(crate) const PREFIX: &str = "quorate:request:";

/// Returns the key and value that record a client's last command in an export. Returns `None` if
/// the value would be too long for the gossip store, because every store must be able to import it.
pub(crate) fn entry(client: u64, last: &Record) -> Option<(String, String)> {
    let key = format!("{PREFIX}{client:x}-{:x}", last.serial);
    let value = serde_json::to_string(&(last.digest, &last.reply)).ok()?;
    (value.len() <= VALUE_BYTES_MAX).then_some((key, value))
}

/// A request id that another cluster assigned, as found in a session token.
pub(crate) struct ForeignRequest {
    pub(crate) token: String,
    /// The key under which the imported reply is stored. It becomes `None` once that reply has been
    /// given, so that the client's later commands count as forgotten: the old cluster may have
    /// executed them too.
    pub(crate) entry: Option<String>,
    /// The key for which the request id is valid, in hexadecimal, or `None` if the id is valid for
    /// every key.
    key: Option<String>,
}

/// Returns a write without this suffix of its key. The suffix asks for a consistency level, and is
/// part of neither a request id nor a remembered command.
pub(crate) fn without_suffix(mut command: Command, suffix: &str) -> Command {
    if let Command::Set { key, .. }
    | Command::Delete { key }
    | Command::CompareAndSwap { key, .. }
    | Command::Add { key, .. } = &mut command
        && key.ends_with(suffix)
    {
        key.truncate(key.len() - suffix.len());
    }
    command
}

impl ForeignRequest {
    pub(crate) fn parse(token: &str) -> Option<Self> {
        let mut parts = token.split_once('.')?.0.split('-').skip(1);
        Some(Self {
            token: token.into(),
            entry: Some(format!("{PREFIX}{}-{}", parts.next()?, parts.next()?)),
            key: parts.next().map(String::from),
        })
    }

    /// True if the command would carry this request id.
    pub(crate) fn is_for(&self, command: &Command) -> bool {
        let operation =
            request_ids::operation_or_batch(command.clone()).map(|it| it.single().unwrap_or(it));
        !command.is_read()
            && operation.is_ok_and(|it| self.key.iter().all(|key| *key == hex::encode(it.key())))
    }
}

/// Returns the answer to a retried command, given the value of its imported entry. The answer is a
/// conflict if the entry records a different command.
pub(crate) fn answer(command: Command, entry: &[u8]) -> Answer {
    match (
        request_ids::operation_or_batch(command),
        serde_json::from_slice::<(Digest, Reply)>(entry),
    ) {
        (Ok(it), Ok((digest, reply))) if digest == it.digest() => request_ids::answer(&it, reply),
        (Ok(it), Ok(_)) => request_ids::answer(&it, Reply::Conflict),
        _ => Answer::Forgotten,
    }
}
