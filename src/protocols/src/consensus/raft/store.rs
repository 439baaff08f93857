//! The replicated state: an application with client sessions.

use alloc::string::String;

use serde::{Deserialize, Serialize};

use super::{Command, Entry, Index, KeyPlace, Piece, Pieces, Position, pieces};
use crate::values::kv::{Digest, Operation, Record, Records, Reply, RequestId, Seen};
use quorate_machine::{Codec, Map, Value};

/// A deterministic state machine, with everything that Raft needs to replicate it. Its initial
/// state is its `Default`. Each step of a node clones and compares the state, so clones should
/// share their memory.
///
/// For a state machine of your own, the simpler [`StateMachine`](super::StateMachine) is enough.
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
    /// The place at which a piece of a snapshot begins. The default is that of the first.
    type Place: Value + Default;

    /// The reply to a membership change, and to a request for a read index.
    const DONE: Self::Reply;
    /// The reply to a command whose request id was used for another command: see
    /// [`Seen::Conflict`].
    const CONFLICT: Self::Reply;
    /// The reply to a command that may have been executed, but whose record has been dropped: see
    /// [`Seen::Forgotten`].
    const FORGOTTEN: Self::Reply;
    /// The checks with which messages and journal changes are encoded.
    const CODEC: Codec = Codec::Checked;

    /// Executes a committed operation. Raft filters out retries, so they never reach this method.
    fn execute(&mut self, operation: &Self::Operation) -> Self::Reply;
    /// Answers a query.
    fn read(&self, query: &Self::Query) -> Self::Reply;
    /// The pieces of a store from this place on. If equal stores can give different pieces, then
    /// [`Application::add`] must notice a mixture, since a new leader continues a transfer.
    fn pieces(store: &Store<Self>, from: Self::Place) -> impl Pieces<Self>;
    /// Adds the next piece to a store. Returns false if it does not follow the earlier ones.
    fn add(store: &mut Store<Self>, piece: Piece<Self>) -> bool;
    /// Returns a hash that distinguishes a retry from a different operation with the same request
    /// id. The hash must be the same on all platforms.
    fn digest(operation: &Self::Operation) -> Digest;
    /// Returns an upper bound on the [encoded](quorate_machine::encoding) size of an operation, in
    /// bytes. If it is too low, a batch of entries may be too long for the transport.
    fn operation_bytes(operation: &Self::Operation) -> usize;
    /// Returns an upper bound on the encoded size of a snapshot piece, in bytes.
    fn piece_bytes(piece: &Piece<Self>) -> usize;

    /// The form in which a session keeps the reply to `operation`, for [`Application::repeat`].
    fn kept(_operation: &Self::Operation, reply: &Self::Reply) -> Self::Reply {
        reply.clone()
    }

    /// The reply to an operation whose request id already has this record: the first reply if the
    /// operation is a retry, and otherwise [`Application::CONFLICT`].
    fn repeat(operation: &Self::Operation, record: &Record<Self::Reply>) -> Self::Reply {
        if record.digest == Self::digest(operation) {
            record.reply.clone()
        } else {
            Self::CONFLICT
        }
    }

    /// Like [`Application::execute`], for an application that needs the term or the index of the
    /// operation's entry.
    fn execute_at(&mut self, _: Position, operation: &Self::Operation) -> Self::Reply {
        self.execute(operation)
    }

    /// Learns that an entry was applied without any effect, as a retry or a no-op is.
    fn note_skipped(&mut self, _: Index) {}

    /// Returns false to put off a snapshot, as when it could not be read back. The member then
    /// keeps its log, and asks again after later commits.
    fn prepare_snapshot(&mut self) -> bool {
        true
    }

    /// True if the operation changes the format of the state. A [server](super::server) then drops
    /// its log, so that it never executes the older operations again.
    fn is_upgrade(_: &Self::Operation) -> bool {
        false
    }

    /// If this program has met an operation or a snapshot that it cannot interpret, says what to
    /// do. The member then stops before it persists or sends anything that depends on this state.
    fn failure(&self) -> Option<String> {
        None
    }
}

/// The default application: a map of strings. Each entry is one part of a snapshot.
pub type KeyValues = Map<String, String>;

impl Application for KeyValues {
    type Operation = Operation;
    type Query = String;
    type Reply = Reply;
    type Key = String;
    type Part = String;
    type Place = KeyPlace;

    const DONE: Reply = Reply::Done;
    const CONFLICT: Reply = Reply::Conflict;
    const FORGOTTEN: Reply = Reply::Forgotten;
    const CODEC: Codec = Codec::Vouched;

    fn execute(&mut self, operation: &Operation) -> Reply {
        operation.execute(self)
    }

    fn read(&self, key: &String) -> Reply {
        Reply::Value(self.get(key).cloned())
    }

    fn pieces(store: &Store, from: KeyPlace) -> impl Pieces<Self> {
        pieces::of_key_values(store, from)
    }

    fn add(store: &mut Store, piece: Piece) -> bool {
        match piece {
            Piece::Value(key, value) => store.values.set(key, value),
            Piece::Session(client, last) => store.sessions.insert(client, last),
        }
        true
    }

    fn digest(operation: &Operation) -> Digest {
        operation.digest()
    }

    // The numbers allow for the names of fields and variants, for lengths, and for integers.

    fn operation_bytes(operation: &Operation) -> usize {
        operation.bytes() + 50
    }

    fn piece_bytes(piece: &Piece) -> usize {
        match piece {
            Piece::Value(key, value) => key.len() + value.len() + 20,
            Piece::Session(_, Record { reply, .. }) => reply.bytes() + 100,
        }
    }
}

/// The replicated state, which results from applying the committed entries.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(bound = "")]
pub struct Store<A: Application = KeyValues> {
    /// The application.
    pub values: A,
    /// The last command of each client (§8; thesis §6.3), with its index.
    pub sessions: Records<u64, A::Reply>,
}

impl<A: Application> Default for Store<A> {
    fn default() -> Self {
        Self {
            values: A::default(),
            sessions: Records::default(),
        }
    }
}

impl<A: Application> Store<A> {
    /// Applies a committed entry. Returns the reply of an operation on the store. Keeps the
    /// sessions of at least `clients_max` clients.
    pub fn apply(&mut self, index: Index, entry: &Entry<A>, clients_max: u32) -> Option<A::Reply> {
        let term = entry.term;
        match &entry.command {
            Command::NoOp | Command::Members(_) => {
                self.values.note_skipped(index);
                None
            }
            Command::Apply {
                request_id,
                operation,
            } => Some(self.apply_once(
                Position { term, index },
                *request_id,
                operation,
                clients_max,
            )),
        }
    }

    /// §8: executes an operation, or repeats its reply if it was executed before.
    fn apply_once(
        &mut self,
        position: Position,
        request_id: RequestId,
        operation: &A::Operation,
        clients_max: u32,
    ) -> A::Reply {
        let index = position.index;
        let digest = A::digest(operation);
        if let Some(reply) = self.reply_if_known(request_id, operation, || digest, index.0) {
            self.values.note_skipped(index);
            return reply;
        }
        let reply = self.values.execute_at(position, operation);
        let record = Record {
            serial: request_id.serial,
            digest,
            reply: A::kept(operation, &reply),
            moment: index.0,
        };
        self.sessions
            .record(request_id.client, record, clients_max as usize);
        reply
    }

    /// The reply to an operation that must not be executed at the index `now`, because its request
    /// id was used before, or may have been.
    pub(super) fn reply_if_known(
        &self,
        request_id: RequestId,
        operation: &A::Operation,
        digest: impl FnOnce() -> Digest,
        now: u64,
    ) -> Option<A::Reply> {
        let client = &request_id.client;
        match self.sessions.look_up(client, request_id, digest, now) {
            Seen::Fresh => None,
            Seen::Forgotten => Some(A::FORGOTTEN),
            Seen::Done(_) | Seen::Conflict => {
                let record = self.sessions.get(client);
                Some(record.map_or(A::FORGOTTEN, |record| A::repeat(operation, record)))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use alloc::borrow::ToOwned;

    use super::*;

    #[test]
    fn a_command_takes_effect_once_and_is_answered_as_often_as_it_is_sent() {
        let mut store = <Store>::default();
        let apply = |request_id, operation| Command::Apply {
            request_id,
            operation,
        };
        let key = || "x".to_owned();
        let increment = |serial| {
            let operation = Operation::Increment { key: key(), by: 2 };
            apply(RequestId::new(7, serial), operation)
        };
        let delete = apply(RequestId::new(7, 2), Operation::Delete { key: key() });
        let value = |number: &str| Some(Reply::Value(Some(number.into())));
        let commands = [
            (increment(1), value("2")),
            (increment(1), value("2")),
            (increment(2), value("4")),
            (increment(1), Some(Reply::Forgotten)),
            (Command::NoOp, None),
            (delete, Some(Reply::Conflict)),
            (increment(2), value("4")),
        ];
        for (index, (command, reply)) in (1..).map(Index).zip(commands) {
            let term = super::super::Term(1);
            assert_eq!(
                store.apply(index, &Entry { term, command }, 10),
                reply,
                "{index:?}"
            );
        }
    }

    #[test]
    fn operations_that_fail_change_nothing() {
        let mut store = <Store>::default();
        let key = || "x".to_owned();
        let swap = |expected: Option<&str>| Operation::CompareAndSwap {
            key: key(),
            expected: expected.map(Into::into),
            new: "b".into(),
        };
        let get = || Operation::Get { key: key() };
        let operations = [
            (swap(Some("a")), Reply::Mismatched),
            (swap(None), Reply::Done),
            (
                Operation::Increment { key: key(), by: 1 },
                Reply::NotANumber,
            ),
            (get(), Reply::Value(Some("b".into()))),
            (Operation::Delete { key: key() }, Reply::Done),
            (get(), Reply::Value(None)),
        ];
        for (operation, reply) in operations {
            assert_eq!(operation.execute(&mut store.values), reply, "{operation:?}");
        }
        assert_eq!(store, Store::default());
    }
}
