//! The trait for a state machine of your own, and its adapter to Raft. A snapshot of such a state
//! machine is its whole state, encoded at once.

use alloc::sync::Arc;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::{Application, Parts, Piece, Store};
use quorate_machine::Data;
use quorate_values::kv::Digest;
use quorate_values::ring::murmur3;

/// The size of one part of an encoded snapshot, in bytes. A part fits in a datagram.
const PART_BYTES: usize = 1024;

/// A deterministic state machine that Raft can replicate. Its initial state is its `Default`.
///
/// A command may run on a clone of the state. So keep large collections in a
/// [`Map`](quorate_machine::Map) or a [`Seq`](quorate_machine::Seq), which are cheap to clone.
pub trait StateMachine: Data + Default {
    /// A command of a client.
    type Command: Data;
    /// The reply to a command.
    type Reply: Data;

    /// The version of the state, command and reply types and of `apply`. Raise it when any of them
    /// changes, so that deployed members refuse older datagrams and journals instead of replaying
    /// them with a different result.
    const VERSION: u32 = 1;
    /// The number of log entries between two snapshots of a deployed member.
    const SNAPSHOT_ENTRIES: u32 = 10_000;

    /// Executes a command. The result must depend only on the state and the command. This method
    /// must not panic, because every member executes each committed command, and may execute it
    /// again after a restart.
    fn apply(&mut self, command: Self::Command) -> Self::Reply;

    /// True if the command changes no state, so that it needs neither a log entry nor a disk write.
    fn is_read(command: &Self::Command) -> bool {
        let _ = command;
        false
    }
}

/// Wraps a [`StateMachine`] so that it can be the type parameter of [`Raft`](super::Raft). To send
/// a snapshot, the leader encodes the whole state in one step, and sends the bytes in parts.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Whole<S>(pub Arc<S>);

/// The reply to a call: either that of the [`StateMachine`], or one that Raft gives without
/// executing a command.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Applied<R> {
    /// The reply of the state machine.
    Reply(R),
    /// A membership change is complete. See [`Application::DONE`].
    Done,
    /// The request id was already used for another command. See [`Application::CONFLICT`].
    Conflict,
    /// See [`Application::FORGOTTEN`].
    Forgotten,
}

fn encode(value: &impl Serialize) -> Vec<u8> {
    postcard::to_allocvec(value).expect("plain data has an encoding")
}

impl<S: StateMachine> Application for Whole<S> {
    type Operation = S::Command;
    type Query = S::Command;
    type Reply = Applied<S::Reply>;
    type Key = u64;
    type Part = Vec<u8>;

    const DONE: Self::Reply = Applied::Done;
    const CONFLICT: Self::Reply = Applied::Conflict;
    const FORGOTTEN: Self::Reply = Applied::Forgotten;

    fn execute(&mut self, command: &S::Command) -> Self::Reply {
        Applied::Reply(Arc::make_mut(&mut self.0).apply(command.clone()))
    }

    fn read(&self, command: &S::Command) -> Self::Reply {
        self.clone().execute(command)
    }

    /// Encodes the whole store and cuts the bytes into parts. The sessions are included, because a
    /// reply that is stored in a session may be larger than a message.
    fn split(store: &Store<Self>) -> Store<Self, Parts<Self>> {
        let bytes = encode(store);
        let values = (0..).zip(bytes.chunks(PART_BYTES).map(Vec::from)).collect();
        Store {
            values,
            ..Store::default()
        }
    }

    fn join(parts: &Store<Self, Parts<Self>>) -> Option<Store<Self>> {
        let bytes: Vec<u8> = parts.values.values().flatten().copied().collect();
        let (store, rest) = postcard::take_from_bytes(&bytes).ok()?;
        rest.is_empty().then_some(store)
    }

    fn digest(command: &S::Command) -> Digest {
        Digest(murmur3(&encode(command)).0)
    }

    fn operation_bytes(command: &S::Command) -> usize {
        encode(command).len()
    }

    fn piece_bytes(piece: &Piece<Self>) -> usize {
        encode(piece).len()
    }
}
