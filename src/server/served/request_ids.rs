//! Request ids, by which a retried command takes effect once, and the sessions that assign them.
//!
//! Raft and PBFT remember ids per client ([`ClientSession`]); the strong store and the database
//! remember them per key ([`KeyedSession`]).
//!
//! A request id consists of the client's id, a serial number, and the *position* that the store had
//! reached when the id was assigned, such as a log index or a key's version.

use serde::{Deserialize, Serialize};

use super::calls::Calls;
use super::commands::{Answer, Command};
use quorate_machine::State;
use quorate_protocols::values::kv::{Operation, Record, Records, Reply, RequestId};

/// The capability to recognise a retried command by its request id, so that it takes effect once.
pub trait RequestIds<M: Calls> {
    /// Assigns a request id to the client's next command, so that the client can retry it here or
    /// at another member. Where request ids are per key, `key` selects the key; without one, the
    /// previous key is used.
    fn assign_request_id(&self, session: &mut M::Session, state: &State<M>, key: Option<&str>);

    /// Formats the request id that is assigned to the next command, in a form that all protocols
    /// share: the client id, the serial number and, if the id is for one key, that key. The parts
    /// are in hexadecimal, and joined by `-`.
    fn next_request(&self, session: &M::Session) -> Option<String>;

    /// Returns the request ids that this member remembers. A command counts as executed if a quorum
    /// of members holds its record under the same ballot.
    fn remembered(&self, state: &State<M>) -> Vec<RememberedRequest>;
}

/// A client's last command, as one member remembers it. `quorate export` receives these values
/// from running members, so the order of the fields must not change.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RememberedRequest {
    /// The client that sent the command, as the command's request id names it.
    pub client: u64,
    /// The record of the command, with its serial number and its reply.
    pub record: Record,
    /// The ballot under which the member stores the record, such as a term. A protocol that needs
    /// no ballot here gives 0.
    pub ballot: u64,
}

/// The request ids in `records`, all stored under this ballot.
pub(super) fn remembered(records: &Records<u64>, ballot: u64) -> Vec<RememberedRequest> {
    records
        .range(..)
        .map(|(client, last)| RememberedRequest {
            client: *client,
            record: last.clone(),
            ballot,
        })
        .collect()
}

/// A client's id, its last serial number, and how to read the reply to its pending command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientSession {
    id: u64,
    serial: u64,
    /// The id already assigned to the next command. The client may have sent that command over
    /// another connection with the same session.
    next: Option<Assigned>,
    expects: ReplyKind,
}

/// A request id without its client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Assigned {
    serial: u64,
    since: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum ReplyKind {
    Value,
    Number,
    Swap,
}

impl ClientSession {
    /// A session with an id that no other client has.
    pub(super) fn new(id: u64) -> Self {
        Self {
            id,
            serial: 0,
            next: None,
            expects: ReplyKind::Value,
        }
    }

    /// Assigns an id to the next command, unless it has one. `since` is the position that the store
    /// has reached.
    pub(super) fn assign(&mut self, since: u64) {
        if self.next.is_none() {
            self.next = Some(self.next_serial(since));
        }
    }

    pub(super) fn next_request(&self) -> Option<String> {
        Some(format!("{:x}-{:x}", self.id, self.next?.serial))
    }

    /// Discards the id assigned to the next command.
    pub(super) fn clear(&mut self) {
        self.next = None;
    }

    fn next_serial(&mut self, since: u64) -> Assigned {
        // A client can resume a session with any serial. A serial that wraps around is refused as
        // forgotten.
        self.serial = self.serial.wrapping_add(1);
        let serial = self.serial;
        Assigned { serial, since }
    }

    /// Returns the request id for a command that is sent now: the id that was assigned in advance,
    /// or else a new one. `now` is the position that the store has reached.
    pub(super) fn issue(&mut self, operation: &Operation, now: u64) -> RequestId {
        let assigned = self.next.take();
        let assigned = assigned.unwrap_or_else(|| self.next_serial(now));
        self.request_id(assigned, operation)
    }

    /// Returns a new request id for a command that is sent now. An id that was assigned in advance
    /// is kept for a later command.
    pub(super) fn issue_new(&mut self, operation: &Operation, now: u64) -> RequestId {
        let assigned = self.next_serial(now);
        self.request_id(assigned, operation)
    }

    fn expect_reply_to(&mut self, operation: &Operation) {
        self.expects = match operation.single().as_ref().unwrap_or(operation) {
            Operation::Increment { .. } => ReplyKind::Number,
            Operation::CompareAndSwap { .. } => ReplyKind::Swap,
            Operation::Batch(_)
            | Operation::Get { .. }
            | Operation::Put { .. }
            | Operation::Delete { .. } => ReplyKind::Value,
        };
    }

    fn request_id(&mut self, assigned: Assigned, operation: &Operation) -> RequestId {
        self.expect_reply_to(operation);
        RequestId {
            client: self.id,
            serial: assigned.serial,
            since: assigned.since,
        }
    }

    /// Prepares for the reply to a call without a request id.
    pub(super) fn expect_value(&mut self) {
        self.expects = ReplyKind::Value;
    }

    /// Translates the store's reply to the pending command into the client's answer.
    pub(super) fn answer(&self, reply: Reply) -> Answer {
        match (reply, self.expects) {
            (Reply::Done, ReplyKind::Swap) => Answer::Swapped(true),
            (Reply::Mismatched, _) => Answer::Swapped(false),
            (Reply::Done, ReplyKind::Value | ReplyKind::Number) => Answer::Done,
            (Reply::Value(value), ReplyKind::Number) => {
                let number = value.and_then(|value| value.parse().ok());
                number.map_or(Answer::Unknown, Answer::Number)
            }
            (Reply::Value(value), ReplyKind::Value | ReplyKind::Swap) => Answer::Value(value),
            (Reply::NotANumber, _) => refused(
                "the value is not an integer, or the sum does not fit 64 bits; nothing was changed",
            ),
            (Reply::Conflict, _) => refused(
                "this session already used the request id for another command; this one was not \
                 executed",
            ),
            (Reply::OverQuota, _) => refused(
                "the quota is used up, and nothing was changed: delete keys, or raise \
                 `quota_bytes`",
            ),
            (Reply::Batch(verdicts), _) => Answer::Batch(verdicts),
            (Reply::Forgotten, _) => Answer::Unknown,
        }
    }
}

/// A client of a store that remembers request ids per key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct KeyedSession {
    client: ClientSession,
    /// The key whose next command has an assigned id.
    key: Option<String>,
}

impl KeyedSession {
    /// A session with an id that no other client has.
    pub(super) fn new(id: u64) -> Self {
        Self {
            client: ClientSession::new(id),
            key: None,
        }
    }

    /// Assigns a request id to the next command on `key`, or on the previous key if `key` is
    /// `None`. `known` returns the latest version of a key that this member knows.
    ///
    /// An explicit key always gets a new id. The previous id may be so old that the store has
    /// discarded the records by which it would recognise a retry.
    pub(super) fn assign(&mut self, key: Option<&str>, known: impl FnOnce(&str) -> u64) {
        if let Some(key) = key {
            self.client.clear();
            self.key = Some(key.into());
        }
        if let Some(key) = &self.key {
            self.client.assign(known(key));
        }
    }

    pub(super) fn next_request(&self) -> Option<String> {
        let key = hex::encode(self.key.as_ref()?);
        Some(format!("{}-{key}", self.client.next_request()?))
    }

    /// True if the client may have sent the next command on this key before, with the same id.
    pub(super) fn may_be_retry(&self, key: &str) -> bool {
        self.has_id_for(key) && self.client.next.is_some()
    }

    /// True if commands on this key carry request ids.
    pub(super) fn has_id_for(&self, key: &str) -> bool {
        self.key.as_deref() == Some(key)
    }

    /// Returns the request id for a command that is sent now. `known` is the latest version of the
    /// command's key that this member knows.
    pub(super) fn issue(&mut self, operation: &Operation, known: u64) -> RequestId {
        if self.has_id_for(operation.key()) {
            self.client.issue(operation, known)
        } else {
            self.client.issue_new(operation, known)
        }
    }

    /// Prepares for the reply to a command, which need not have a request id.
    pub(super) fn expect_reply_to(&mut self, operation: &Operation) {
        self.client.expect_reply_to(operation);
    }

    /// Translates the store's reply to the pending command into the client's answer.
    pub(super) fn answer(&self, reply: Reply) -> Answer {
        self.client.answer(reply)
    }
}

/// Translates the store's reply to `operation` into the client's answer.
pub(crate) fn answer(operation: &Operation, reply: Reply) -> Answer {
    let mut session = ClientSession::new(0);
    session.issue(operation, 0);
    session.answer(reply)
}

fn refused(why: &str) -> Answer {
    Answer::Refused(String::from(why))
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
        Command::Members(_)
        | Command::TransferLeadership(_)
        | Command::Append { .. }
        | Command::Page { .. }
        | Command::Call(_)
        | Command::Batch(_) => return Err(command),
    })
}
