//! Client requests, messages, timers and events.
//!
//! The *origin* of a write is the node that made it, and a *digest* says up to which time a node
//! has seen each origin's writes. Before a tombstone is removed, acknowledgements are gathered by a
//! *sweep* over a spanning tree (`tombstone_sweep.rs`), or else by *polls* for a peer's *tally* of
//! them (`tombstone_poll.rs`).

use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::{Batch, Cell, Cursor, Digest, Key, Side, Tally};
use crate::values::clock::{Dot, Vector};
use crate::values::kv::{FromOperation, Operation};
use quorate_machine::{CallId, NodeId};

/// An operation of the local application. The event that answers repeats its `call_id`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the types of the fields explain them")]
pub enum Call {
    /// Writes a value.
    Put {
        call_id: CallId,
        key: Key,
        /// The value, at most [`VALUE_BYTES_MAX`](super::VALUE_BYTES_MAX) bytes long.
        value: String,
        overwrites: Overwrites,
    },
    /// Deletes the key.
    Delete {
        call_id: CallId,
        key: Key,
        overwrites: Overwrites,
    },
    /// Reads the values.
    Get { call_id: CallId, key: Key },
}

impl FromOperation for Call {
    /// The versions that the operation overwrites, if it writes.
    type Context = Overwrites;

    fn from_operation(
        call_id: CallId,
        operation: Operation,
        overwrites: Overwrites,
    ) -> Option<Self> {
        match operation {
            Operation::Get { key } => Some(Self::Get { call_id, key }),
            Operation::Put { key, value } => Some(Self::Put {
                call_id,
                key,
                value,
                overwrites,
            }),
            Operation::Delete { key } => Some(Self::Delete {
                call_id,
                key,
                overwrites,
            }),
            Operation::CompareAndSwap { .. }
            | Operation::Increment { .. }
            | Operation::Exchange { .. }
            | Operation::Batch(_)
            | Operation::Group(_) => None,
        }
    }
}

/// The versions that a write overwrites. With last-writer-wins, a write overwrites all earlier
/// versions, and this value only ensures that its time is later than these versions.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Overwrites {
    /// All versions at the node.
    Local,
    /// The versions that the client has read, as given by the context that its get returned. A
    /// client that has read nothing passes an empty context.
    Read(Vector),
}

/// The writes of one origin in an interval of time.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Update {
    /// The node that made the writes.
    pub origin: NodeId,
    /// Start of the interval, exclusive.
    pub after: u64,
    /// End of the interval, inclusive.
    pub upto: u64,
    /// The written keys, each with all its versions: the writes themselves, or those that
    /// superseded them.
    pub cells: Vec<(Key, Cell)>,
}

/// Messages between members.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Message {
    /// Writes on their way down the tree of their origin.
    Push(Update),
    /// Acknowledges a push of writes from this origin.
    Ack(NodeId),
    /// The hash of each block of the sender's digest.
    Summary(Vec<u64>),
    /// One block of the sender's digest.
    Digest(Digest),
    /// Asks for writes of one origin.
    Fetch {
        /// The origin, and the time of its last write that the sender has seen.
        after: Dot,
        /// The position from which to continue an answer of several batches, or `None` to start a
        /// new answer.
        cursor: Option<Cursor>,
        /// True if the batch may fill 16 datagrams. The sender asks for that during a long answer,
        /// as long as no batch has been lost.
        is_bulk: bool,
    },
    /// Answers a fetch with one batch of writes.
    Delta(Update, Batch),
    /// Asks a neighbour in the sweep tree to report on the members on its side of the link.
    Sweep {
        /// The time of the latest tombstone that the sender wants to remove.
        wanted: u64,
        /// The sender's current knowledge of the receiver's side.
        known: Side,
    },
    /// Answers a sweep.
    Report {
        /// The `known` field of the sweep, by which the receiver recognizes an outdated answer.
        known: Side,
        /// The sender's report on the members on its side of the link.
        side: Side,
        /// The writes that the receiver must have seen before it may use this report.
        seen: Vector,
    },
    /// Asks for the receiver's tally.
    Poll {
        /// The time of the latest tombstone that the sender wants to remove.
        wanted: u64,
        /// The [hash](Tally::hash_at) of the sender's tally.
        hash: u64,
    },
    /// Answers a poll.
    Tally {
        /// The sender's stable time.
        stable: u64,
        /// The sender's tally.
        tally: Tally,
        /// For each member, the writes that the receiver must have seen before it may adopt that
        /// member's entry of [`Tally::closed`].
        written: Vector,
    },
}

/// Timers of a node.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Timer {
    /// Begins an exchange with this member of the view. Only one such timer is set at a time.
    Gossip(NodeId),
    /// Bypasses a child whose acknowledgement is late. The fields are the child and the origin of
    /// the pushed writes.
    Bypass(NodeId, NodeId),
    /// Fetches missing writes of this origin.
    Repair(NodeId),
    /// Asks neighbours for reports, while a tombstone waits.
    Sweep,
    /// With a partial view, begins an exchange with this member of the whole group. Only one such
    /// timer is set at a time.
    Visit(NodeId),
    /// Begins to poll, because a tombstone waits and the stable time has not advanced.
    Overdue,
}

/// Replies to client requests.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the types of the fields explain them")]
pub enum Event {
    /// The put or the delete is on this node's disk.
    Done {
        call_id: CallId,
        /// Identifier and time of the write.
        dot: Dot,
        /// The versions that the write overwrites; empty with last-writer-wins.
        past: Vector,
    },
    /// The get returned.
    Got {
        call_id: CallId,
        /// Values sorted by dot; empty if the key is absent.
        values: Vec<String>,
        /// Causal context of the read, for the client's next write of this key.
        context: Vector,
    },
    /// The client request did not start and has no effect.
    Refused { call_id: CallId, refusal: Refusal },
}

/// Reason to refuse a client request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Refusal {
    /// The key or the value is too long for a datagram.
    TooLong,
    /// The context names a node that is not a member.
    UnknownMember,
    /// The key has [`siblings_max`](super::Gossip::siblings_max) values that the client has not
    /// read.
    /// Read them and write again.
    TooManySiblings,
    /// The node's logical clock would overflow.
    Exhausted,
}
