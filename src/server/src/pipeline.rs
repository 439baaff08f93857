//! The commands of a connection as a protocol gets them.

use bytes::Bytes;
use serde::de::DeserializeOwned;

use crate::call_parser::Words;
use crate::failure::Failure;

/// The limit on the commands of a connection that may each have a reply in memory at once. Only
/// Raft takes more, for a log entry, whose replies are bounded together.
pub(crate) const BATCH_COMMANDS_MAX: usize = 128;
/// The [version](quorate_udp::Deployment::version) of the protocols whose messages carry batches. A
/// node of version 1 would drop those messages, and fall behind for ever.
pub(crate) const BATCHES_VERSION: u32 = 2;

/// One of Redis's commands. The client port has checked that keys and values are UTF-8.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeyCommand {
    /// `GET key`, which is answered with [`KeyReply::Value`].
    Get(String),
    /// `SET key value`, which is answered with [`KeyReply::Ok`].
    Set(String, String),
    /// `DEL key`, which is answered with the [number](KeyReply::Integer) of keys removed.
    Del(String),
    /// `INCR key`, which is answered with the new [number](KeyReply::Integer).
    Incr(String),
}

/// The reply to a [`KeyCommand`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeyReply {
    /// `OK`.
    Ok,
    /// A key's value, if it has one.
    Value(Option<String>),
    /// A number.
    Integer(i64),
    /// A key's value whose memory is the store's own, so that any number of clients can wait for
    /// it.
    Shared(Bytes),
}

/// A command that the protocol executes.
#[derive(Clone, Debug)]
pub(crate) enum Command {
    Key(KeyCommand),
    /// The words that follow `CALL`.
    Call(Vec<String>),
}

/// The outcomes of the first commands that were offered. The others have not begun.
pub(crate) type Replies = Vec<Result<KeyReply, Failure>>;

impl Command {
    /// The length of its keys, values and words.
    pub(crate) fn bytes(&self) -> usize {
        match self {
            Self::Key(KeyCommand::Get(key) | KeyCommand::Del(key) | KeyCommand::Incr(key)) => {
                key.len()
            }
            Self::Key(KeyCommand::Set(key, value)) => key.len() + value.len(),
            Self::Call(words) => words
                .iter()
                .map(|word| size_of::<String>() + word.len())
                .sum(),
        }
    }

    /// The answer to a [`Command::Key`] of a protocol that has none.
    pub(crate) fn no_keys() -> Failure {
        Failure::invalid("this protocol has no keys: use CALL")
    }
}

/// Parses the words of a [`Command::Call`].
pub(crate) fn parse<T: DeserializeOwned>(words: &[String]) -> Result<T, Failure> {
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    Words::new(&words).parse()
}

/// Parses the first command, and the later ones up to an invalid one. That gets its error when its
/// turn has come.
pub(crate) fn parse_batch<T>(
    commands: &[Command],
    parse: impl Fn(&Command) -> Result<T, Failure>,
) -> Result<Vec<T>, Failure> {
    let later = commands[1..]
        .iter()
        .map_while(|command| parse(command).ok());
    Ok([parse(&commands[0])?].into_iter().chain(later).collect())
}

/// The outcomes of a job of `commands` that has failed. An unknown outcome may be that of any.
pub(crate) fn failed(commands: &[Command], failure: Failure) -> Replies {
    let is_unknown = matches!(failure, Failure::Unknown(_));
    vec![Err(failure); if is_unknown { commands.len() } else { 1 }]
}
