//! The replicated state: an application with client sessions.

use alloc::string::String;

use serde::{Deserialize, Serialize};

use super::{Command, Index, Piece};
use quorate_machine::{Map, Value};
use quorate_values::kv::{Digest, Operation, Record, Records, Reply, RequestId, Seen};
use quorate_values::{bytes::Bytes, keyspace::Keyspace};

/// A deterministic state machine, with everything that Raft needs to replicate it. Its initial
/// state is its `Default`. Each step of a node clones and compares the state, so clones should
/// share their memory.
///
/// Implement this trait to send snapshots in parts, without encoding the whole state first.
/// Otherwise the simpler [`StateMachine`](super::StateMachine) is enough.
pub trait Application: Value + Default {
    /// A command in the log.
    type Operation: Value;
    /// A read without a log entry.
    type Query: Value;
    /// The reply to an operation or a query.
    type Reply: Value;
    /// The key that identifies a part of a snapshot.
    type Key: Value;
    /// A part of a snapshot, which fits in a message.
    type Part: Value;

    /// The reply to a membership change.
    const DONE: Self::Reply;
    /// The reply to a command whose request id was used for another command: see
    /// [`Seen::Conflict`].
    const CONFLICT: Self::Reply;
    /// The reply to a command that may have been executed, but whose record has been dropped: see
    /// [`Seen::Forgotten`].
    const FORGOTTEN: Self::Reply;

    /// Executes a committed operation. Raft filters out retries, so they never reach this method.
    fn execute(&mut self, operation: &Self::Operation) -> Self::Reply;
    /// Answers a query.
    fn read(&self, query: &Self::Query) -> Self::Reply;
    /// Splits a store into parts for a snapshot transfer. Equal stores must give equal parts.
    fn split(store: &Store<Self>) -> Store<Self, Parts<Self>>;
    /// Reverses [`Application::split`]. Returns `None` if the parts do not form a valid store.
    fn join(parts: &Store<Self, Parts<Self>>) -> Option<Store<Self>>;
    /// Returns a hash that distinguishes a retry from a different operation with the same request
    /// id. The hash must be the same on all platforms.
    fn digest(operation: &Self::Operation) -> Digest;
    /// Returns an upper bound on the encoded size of an operation, in bytes.
    fn operation_bytes(operation: &Self::Operation) -> usize;
    /// Returns an upper bound on the encoded size of a snapshot piece, in bytes.
    fn piece_bytes(piece: &Piece<Self>) -> usize;

    /// Records an executed command in its client's session. Override it to bound the memory that
    /// remembered replies take.
    fn remember(
        store: &mut Store<Self>,
        client: u64,
        record: Record<Self::Reply>,
        clients_max: usize,
    ) {
        store.sessions.record(client, record, clients_max);
    }
}

/// The state of an application, split into parts for a snapshot transfer.
pub type Parts<A> = Map<<A as Application>::Key, <A as Application>::Part>;

/// The default application: a map of strings. Each entry is one part of a snapshot.
pub type KeyValues = Map<String, String>;

impl Application for KeyValues {
    type Operation = Operation;
    type Query = String;
    type Reply = Reply;
    type Key = String;
    type Part = String;

    const DONE: Reply = Reply::Done;
    const CONFLICT: Reply = Reply::Conflict;
    const FORGOTTEN: Reply = Reply::Forgotten;

    fn execute(&mut self, operation: &Operation) -> Reply {
        operation.execute(self)
    }

    fn read(&self, key: &String) -> Reply {
        Reply::Value(self.get(key).cloned())
    }

    fn split(store: &Store) -> Store {
        store.clone()
    }

    fn join(parts: &Store) -> Option<Store> {
        Some(parts.clone())
    }

    fn digest(operation: &Operation) -> Digest {
        operation.digest()
    }

    fn operation_bytes(operation: &Operation) -> usize {
        operation.bytes() + 17 // Variants, lengths and one number.
    }

    fn piece_bytes(piece: &Piece) -> usize {
        match piece {
            Piece::Value(key, value) => key.len() + value.len() + 6,
            Piece::Session(_, Record { reply, .. }) => 46 + reply.bytes(),
        }
    }
}

/// The deployed application. Its encoding extends that of [`KeyValues`].
impl Application for Keyspace {
    type Operation = Operation;
    type Query = Operation;
    type Reply = Reply;
    type Key = Bytes;
    type Part = Bytes;

    const DONE: Reply = Reply::Done;
    const CONFLICT: Reply = Reply::Conflict;
    const FORGOTTEN: Reply = Reply::Forgotten;

    fn execute(&mut self, operation: &Operation) -> Reply {
        self.execute(operation)
    }

    fn read(&self, operation: &Operation) -> Reply {
        self.read(operation)
    }

    fn split(store: &Store<Self>) -> Store<Self, Parts<Self>> {
        Store {
            values: store.values.rows().clone(),
            sessions: store.sessions.clone(),
        }
    }

    fn join(parts: &Store<Self, Parts<Self>>) -> Option<Store<Self>> {
        Some(Store {
            values: parts.values.clone().into(),
            sessions: parts.sessions.clone(),
        })
    }

    fn digest(operation: &Operation) -> Digest {
        operation.digest()
    }

    fn operation_bytes(operation: &Operation) -> usize {
        KeyValues::operation_bytes(operation)
    }

    fn piece_bytes(piece: &Piece<Self>) -> usize {
        match piece {
            Piece::Value(key, value) => key.len() + value.len() + 9,
            Piece::Session(_, Record { reply, .. }) => 48 + reply.bytes(),
        }
    }

    fn remember(store: &mut Store<Self>, client: u64, record: Record, clients_max: usize) {
        let Store { values, sessions } = store;
        values.remember(sessions, client, record, clients_max);
    }
}

/// The replicated state, which results from applying the committed entries.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(bound = "")]
pub struct Store<A: Application = KeyValues, V: Value = A> {
    /// The application, or its [`Parts`].
    pub values: V,
    /// The last command of each client (§8; thesis §6.3), with its index.
    pub sessions: Records<u64, A::Reply>,
}

impl<A: Application, V: Value + Default> Default for Store<A, V> {
    fn default() -> Self {
        Self {
            values: V::default(),
            sessions: Records::default(),
        }
    }
}

impl<A: Application> Store<A> {
    /// Applies a committed command. Returns the reply of an operation on the store. Keeps the
    /// sessions of at least `clients_max` clients.
    pub fn apply(
        &mut self,
        index: Index,
        command: &Command<A>,
        clients_max: u32,
    ) -> Option<A::Reply> {
        match command {
            Command::NoOp | Command::Members(_) => None,
            Command::Apply {
                request_id,
                operation,
            } => Some(self.apply_once(index, *request_id, operation, clients_max)),
        }
    }

    /// §8: executes an operation, or repeats its reply if it was executed before.
    fn apply_once(
        &mut self,
        index: Index,
        request_id: RequestId,
        operation: &A::Operation,
        clients_max: u32,
    ) -> A::Reply {
        let client = request_id.client;
        let digest = A::digest(operation);
        match self
            .sessions
            .look_up(&client, request_id, || digest, index.0)
        {
            Seen::Done(reply) => reply.clone(),
            Seen::Conflict => A::CONFLICT,
            Seen::Forgotten => A::FORGOTTEN,
            Seen::Fresh => {
                let reply = self.values.execute(operation);
                let record = Record {
                    serial: request_id.serial,
                    digest,
                    reply: reply.clone(),
                    moment: index.0,
                };
                A::remember(self, client, record, clients_max as usize);
                reply
            }
        }
    }
}
