//! The commands of a connection as a protocol gets them, and the state that keeps them in order.

use std::sync::Arc;

use bytes::Bytes;
use quorate_machine::protocol::Calls;
use quorate_udp::{CallError, Handle};
use serde::de::DeserializeOwned;

use crate::call_parser::Words;
use crate::failure::Failure;

/// The limit on the commands of a batch. The replies to this many increments fit one record.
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

/// The client that a protocol with request ids sees in a connection.
#[derive(Debug)]
pub(crate) struct Session {
    client: quorate_udp::Session,
    is_in_doubt: bool,
    batch_max: usize,
    /// The session of several connections in which this one has sent its last writes, unless their
    /// outcome is known.
    pub(crate) group: Option<SharedSession>,
}

/// A session that is locked while its request is under way.
pub(crate) type SharedSession = Arc<tokio::sync::Mutex<Session>>;

impl Default for Session {
    fn default() -> Self {
        Self {
            client: quorate_udp::Session::default(),
            is_in_doubt: false,
            batch_max: BATCH_COMMANDS_MAX,
            group: None,
        }
    }
}

impl Session {
    /// Makes the session's next request.
    pub(crate) async fn call<M: Calls<Request: Send, Reply: Send>>(
        &mut self,
        node: &Handle<M>,
        request: M::Request,
    ) -> Result<M::Reply, CallError> {
        let was_in_doubt = self.is_in_doubt;
        // This stays true if the caller gives up waiting.
        self.is_in_doubt = true;
        let outcome = node.call_in(&mut self.client, request).await;
        self.is_in_doubt = match outcome {
            Ok(_) => false,
            Err(CallError::Unknown) => true,
            Err(CallError::Refused | CallError::Busy | CallError::Stopped) => was_in_doubt,
        };
        outcome
    }

    /// Makes sure that no earlier request of this session takes effect from now on. Any later one
    /// does that, so `call_nothing` makes one that changes no state.
    pub(crate) async fn settle<T, E>(
        &mut self,
        call_nothing: impl AsyncFnOnce(&mut Self) -> Result<T, E>,
    ) -> Result<(), Failure> {
        if self.is_in_doubt() {
            call_nothing(self).await.map_err(|_| CallError::Refused)?;
        }
        Ok(())
    }

    /// True if an earlier request may still take effect.
    pub(crate) fn is_in_doubt(&self) -> bool {
        self.is_in_doubt || self.group.is_some()
    }

    /// Parses the first command, and those later ones that can share a batch with it. A later one
    /// that is invalid gets its error when its turn has come.
    pub(crate) fn parse_batch<T>(
        &self,
        commands: &[Command],
        parse: impl Fn(&Command) -> Result<T, Failure>,
    ) -> Result<(T, Vec<T>), Failure> {
        let first = parse(&commands[0])?;
        let later = commands.iter().take(self.batch_max).skip(1);
        Ok((
            first,
            later.map_while(|command| parse(command).ok()).collect(),
        ))
    }

    /// Fits the next batch to the last. A batch with long replies is executed only in part, and the
    /// rest of it has been written to the log in vain.
    pub(crate) fn note_batch(&mut self, sent: usize, executed: usize) {
        self.batch_max = if executed < sent {
            executed.max(1)
        } else {
            self.batch_max.max(2 * executed).min(BATCH_COMMANDS_MAX)
        };
    }
}
