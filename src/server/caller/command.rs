//! The commands of a call: which of them a caller refuses, and which it may send again.

use quorate_protocols::values::bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The commands that change nothing.
const READS: &str = "GET MGET EXISTS TYPE STRLEN TTL PTTL EXPIRETIME PEXPIRETIME SCAN KEYS DBSIZE \
    LRANGE INFO PING ECHO";
/// The operator commands that change state. They are never retried, because request ids cover only
/// changes of values.
const OF_OPERATORS: &str = "MEMBERS TRANSFER FENCE CHAOS";
/// The commands that begin or end a transaction.
const OF_TRANSACTIONS: &str = "MULTI EXEC DISCARD";
/// The other commands that set state of a connection, or continue an earlier command's work.
const OF_CONNECTIONS: &str = "WATCH UNWATCH SELECT AUTH HELLO CLIENT QUIT RESET SESSION \
    CONSISTENCY EXPORT FETCH SUBSCRIBE PSUBSCRIBE SSUBSCRIBE MONITOR";

/// The commands on request ids, which a caller sends by itself.
const OF_REQUEST_IDS: &str = "REQUESTID ONCE";

/// The content of a call. Each command is a name followed by arguments.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Commands {
    /// One command.
    Single(Vec<Bytes>),
    /// The commands between `MULTI` and `EXEC`.
    Transaction(Vec<Vec<Bytes>>),
}

/// The reason why a caller refuses a call without sending anything.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unsupported {
    /// A command has no words.
    #[error("a command needs a name")]
    Empty,
    /// The command is `MULTI`, `EXEC` or `DISCARD`.
    #[error("{name} cannot be sent on its own: pass all commands to `Client::transaction`")]
    PartOfTransaction {
        /// The command's name, in capitals.
        name: String,
    },
    /// The command depends on the state of one connection, as `WATCH` and `SELECT` do.
    #[error(
        "{name} depends on the state of one connection, and a caller changes connections between \
         calls: use a connection of your own"
    )]
    ConnectionState {
        /// The command's name, in capitals.
        name: String,
    },
    /// The command is `REQUESTID` or `ONCE`.
    #[error("a caller gives each command its request id: send the command without ONCE")]
    OwnRequestId,
    /// The cluster's protocol has no transactions.
    #[error("only raft and pbft have transactions")]
    NoTransactions,
}

/// Returns a copy of the words of a command, or the reason why a caller cannot send the command.
pub(super) fn checked(words: &[impl AsRef<[u8]>]) -> Result<Vec<Bytes>, Unsupported> {
    let words: Vec<Bytes> = words.iter().map(Bytes::from).collect();
    if words.is_empty() {
        return Err(Unsupported::Empty);
    }
    if let Some(name) = name_among(&words, OF_TRANSACTIONS) {
        return Err(Unsupported::PartOfTransaction { name: name.into() });
    }
    if let Some(name) = name_among(&words, OF_CONNECTIONS) {
        return Err(Unsupported::ConnectionState { name: name.into() });
    }
    if name_among(&words, OF_REQUEST_IDS).is_some() {
        return Err(Unsupported::OwnRequestId);
    }
    Ok(words)
}

/// Returns the command's name as it is spelled in `names`, a list that is separated by spaces.
/// Returns `None` if the name is not in the list. Case is ignored.
fn name_among(words: &[Bytes], names: &'static str) -> Option<&'static str> {
    let first = words.first()?;
    let mut names = names.split(' ');
    names.find(|name| first.eq_ignore_ascii_case(name.as_bytes()))
}

impl Commands {
    /// The words of a single command. A transaction has none.
    fn words(&self) -> &[Bytes] {
        match self {
            Self::Single(words) => words,
            Self::Transaction(_) => &[],
        }
    }

    fn is_among(&self, names: &'static str) -> bool {
        name_among(self.words(), names).is_some()
    }

    /// The first argument of a single command.
    pub(super) fn key(&self) -> Option<&Bytes> {
        self.words().get(1)
    }

    pub(super) fn is_call(&self) -> bool {
        self.is_among("CALL")
    }

    pub(super) fn is_read(&self) -> bool {
        self.is_among(READS)
    }

    pub(super) fn is_of_operators(&self) -> bool {
        self.is_among(OF_OPERATORS)
    }
}
