//! Client requests, messages, timers and events.
//!
//! A *cell* is a key's value or tombstone, with its version, and a *stamp* is a timestamp. A
//! *collection* removes tombstones. A replica's *fence* is the stamp of the latest collection in
//! which it has taken part: see `tombstone_collection.rs`.

use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::{Accepted, Cell, Fence, Key, Level, Stamp, Value, Version};
use crate::storage::expired_records::Excerpt;
use crate::values::clock::Vector;
use crate::values::kv::{self, FromOperation, Operation, RequestId};
use crate::values::merkle::keyed::Place;
pub use crate::values::operation_id::OperationId;
use quorate_machine::{CallId, Map, NodeId, NodeSet};

/// Requests from the local application.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the types of the fields explain them")]
pub enum Call {
    /// Writes or deletes one key, or several as a batch.
    Write {
        call_id: CallId,
        /// The physical time, in any unit that all nodes share. It must fit in 48 bits.
        now: u64,
        /// The new value of each key, or `None` to delete the key. No key may appear twice.
        writes: Vec<(Key, Value)>,
        /// The number of replicas that must acknowledge each key.
        level: Level,
        /// With siblings, the context that the client's last read of the key returned. The write
        /// replaces the values of that read, and no others. Without siblings it is ignored.
        context: Vector,
    },
    /// Reads a key.
    Read {
        call_id: CallId,
        key: Key,
        /// The number of replicas that must answer.
        level: Level,
    },
    /// Executes a command on one key, in a transaction.
    Transact {
        call_id: CallId,
        /// The physical time, in the same unit as for [`Call::Write`].
        now: u64,
        /// With a request id, the command is executed at most once, however often and to whichever
        /// nodes it is sent. The field `since` is the [`moment`](super::moment) of some node's
        /// clock when the id was chosen.
        request_id: Option<RequestId>,
        operation: Operation,
    },
    /// Replaces the set of nodes that the failure detector suspects.
    Suspect { nodes: NodeSet },
}

impl Call {
    /// The [write](Call::Write) of one key, where the last writer wins.
    ///
    /// `now` is the current time, such as the milliseconds since 1970, and must fit in 48 bits. The
    /// write with the later time wins. So if you pass a constant, **an acknowledged write may lose
    /// to an earlier one** that another node has coordinated.
    pub fn put(call_id: CallId, now: u64, key: &str, value: &str, level: Level) -> Self {
        Self::Write {
            call_id,
            now,
            writes: alloc::vec![(key.into(), Some(value.into()))],
            level,
            context: Vector::new(),
        }
    }

    /// The [read](Call::Read) of one key.
    pub fn get(call_id: CallId, key: &str, level: Level) -> Self {
        Self::Read {
            call_id,
            key: key.into(),
            level,
        }
    }
}

/// The parts of a [`Call`] besides its operation. They depend on the way in which the cluster
/// writes a key.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the fields are those of the calls")]
pub enum CallContext {
    /// The replicas agree on each operation, which becomes a [`Call::Transact`].
    Agreed {
        now: u64,
        request_id: Option<RequestId>,
    },
    /// The last write wins. An operation becomes a [`Call::Read`] or a [`Call::Write`], so it
    /// cannot depend on the previous value.
    LastWriteWins { now: u64, level: Level },
}

impl FromOperation for Call {
    type Context = CallContext;

    fn from_operation(call_id: CallId, operation: Operation, context: CallContext) -> Option<Self> {
        match context {
            CallContext::Agreed { now, request_id } => Some(Self::Transact {
                call_id,
                now,
                request_id,
                operation,
            }),
            CallContext::LastWriteWins { now, level } => {
                let write = match operation {
                    Operation::Get { key } => {
                        return Some(Self::Read {
                            call_id,
                            key,
                            level,
                        });
                    }
                    Operation::Put { key, value } => (key, Some(value)),
                    Operation::Delete { key } => (key, None),
                    Operation::CompareAndSwap { .. }
                    | Operation::Increment { .. }
                    | Operation::Exchange { .. }
                    | Operation::Batch(_)
                    | Operation::Group(_) => return None,
                };
                Some(Self::Write {
                    call_id,
                    now,
                    writes: alloc::vec![write],
                    level,
                    context: Vector::new(),
                })
            }
        }
    }
}

/// Messages between nodes. A coordinator's request carries the id of its operation, and the
/// replica's answer repeats that id. In anti-entropy, a [`Place`] names a subtree.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the types of the fields explain them")]
pub enum Message {
    /// To a replica: store these cells, unless newer ones are there.
    Write {
        operation: OperationId,
        /// Cells of which the receiver is a replica.
        writes: Vec<(Key, Cell)>,
        /// In a read repair, the stamp of the latest collection that is known to have removed no
        /// tombstone newer than the cell.
        as_of: Option<Stamp>,
    },
    /// From a replica: its disk has the write or a newer one.
    Written { operation: OperationId },
    /// From a replica: the write or commit was rejected, because a tombstone that the replica has
    /// collected may have deleted it.
    TooOld {
        operation: OperationId,
        /// The stamp up to which the replica has collected tombstones. The coordinator advances its
        /// clock to this stamp, so that its next write is later.
        fence: Stamp,
    },
    /// To a replica: read a key.
    Read { operation: OperationId, key: Key },
    /// From a replica: the cell of the key.
    Data {
        operation: OperationId,
        /// The sender's cell for the key.
        cell: Cell,
        /// The sender's fence for the key, if it has taken part in a collection.
        fence: Option<Fence>,
    },
    /// Paxos phase 1a: promise to take part in no older ballot.
    Prepare {
        operation: OperationId,
        key: Key,
        ballot: Stamp,
    },
    /// Paxos phase 1b: the sender has promised the ballot, and reports its state for the key.
    Promised {
        operation: OperationId,
        ballot: Stamp,
        /// The last proposal that the sender accepted.
        accepted: Option<Accepted>,
        /// The version of the key that the sender stores.
        version: Option<Version>,
        /// The stamp up to which the sender has collected tombstones, if it has.
        swept: Option<Stamp>,
    },
    /// Paxos phase 2a: accept a proposal.
    Propose {
        operation: OperationId,
        key: Key,
        ballot: Stamp,
        /// Proposed version. `None` proposes that the key stays empty.
        version: Option<Version>,
    },
    /// Paxos phase 2b: the sender has accepted the proposal.
    Accepted {
        operation: OperationId,
        ballot: Stamp,
    },
    /// From a replica: it has promised a later ballot.
    Preempted {
        operation: OperationId,
        /// Rejected ballot.
        ballot: Stamp,
        /// The latest ballot that the replica has promised or delayed.
        promised: Stamp,
    },
    /// To a replica: store the chosen version.
    Commit {
        operation: OperationId,
        key: Key,
        ballot: Stamp,
        /// Chosen version.
        version: Version,
    },
    /// From a replica: its disk has the chosen version or a newer one.
    Committed {
        operation: OperationId,
        ballot: Stamp,
    },
    /// To a replica: keep a place in the key's queue for the ballot that the sender will prepare
    /// after its current one.
    Reserve {
        /// The transaction that is queued at the sender.
        operation: OperationId,
        key: Key,
        ballot: Stamp,
    },
    /// To a replica: the sender has given up its transaction, so the next ballot need not wait.
    Release {
        key: Key,
        /// The last ballot of the transaction.
        ballot: Stamp,
    },
    /// Anti-entropy: digest of the sender's cells at a place of the shared tree.
    Compare {
        place: Place,
        /// The digest of the sender's cells in that subtree.
        digest: u64,
    },
    /// Anti-entropy: the digests of a subtree differ, and the sender's subtree has children, which
    /// the receiver should compare.
    Children {
        place: Place,
        /// Digests of the children, in order.
        digests: Vec<u64>,
    },
    /// Anti-entropy: the digests of a subtree differ, and these are some of the sender's cells in
    /// it.
    Entries {
        place: Place,
        cells: Vec<(Key, Cell)>,
        /// The sender's fences for the replica sets of those keys.
        as_of: Map<NodeSet, Stamp>,
        /// Whether the receiver should answer with its own cells.
        reply: Reply,
    },
    /// Tombstone collection, step 1: store these cells, and raise the fence.
    Fence {
        /// The replicas of the keys.
        group: NodeSet,
        /// The stamp of the collection.
        upto: Stamp,
        /// The tombstones to collect. A key that has only a promise has an empty cell.
        cells: Vec<(Key, Cell)>,
    },
    /// Tombstone collection, step 2: a replica's answer.
    Fenced {
        /// The replicas of the keys.
        group: NodeSet,
        /// The stamp of the collection.
        asked: Stamp,
        /// The sender's fence. If it is later than `asked`, the sender has refused the collection.
        upto: Stamp,
        /// The keys that this collection must leave alone.
        in_use: Vec<Key>,
    },
    /// Tombstone collection, step 3: all replicas have these tombstones, so remove them.
    Swept {
        /// The replicas of the keys.
        group: NodeSet,
        /// The stamp of the collection.
        upto: Stamp,
        /// The keys, each with the stamp of its tombstone if it has one.
        keys: Vec<(Key, Option<Stamp>)>,
    },
    /// To a replica: report what you remember of these clients' commands on the key.
    Recall {
        operation: OperationId,
        key: Key,
        ballot: Stamp,
        /// The clients that the request ids of the transaction name.
        clients: Vec<u64>,
    },
    /// From a replica: what it remembers of the clients' commands.
    Recalled {
        operation: OperationId,
        ballot: Stamp,
        excerpt: Excerpt,
    },
}

/// Answer that [`Message::Entries`] asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Reply {
    /// The receiver should send its cells in that subtree that differ from the sender's.
    Wanted,
    /// The receiver should not answer.
    Unwanted,
}

/// Timers of a node.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Timer {
    /// Retries the operation of this number.
    Retry(u64),
    /// Sends hints again.
    Deliver,
    /// Drops all hints except those of batches and of cells handed over after a ring change.
    Expire,
    /// Compares trees with this replica.
    Compare(NodeId),
    /// Collects tombstones.
    Collect,
    /// Continues the collections of this replica set, which has more garbage than one can take.
    Resume(NodeSet),
    /// Finishes the proposals that have been accepted but undecided since this timer last fired.
    Finish,
    /// Ends the turn of the ballot that other ballots of this key wait for.
    Turn(Key),
    /// Ends the period in which a replica skips the turns of coordinators that were too slow.
    Pardon,
}

/// Answers to client requests.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the types of the fields explain them")]
pub enum Event {
    /// The write is stored at as many replicas as its level requires.
    Wrote {
        call_id: CallId,
        /// The stamp of the write. Siblings have none.
        stamp: Option<Stamp>,
    },
    /// A read returned.
    Read {
        call_id: CallId,
        /// Values: none for an absent key, several for siblings.
        values: Vec<String>,
        /// The stamp of the value or tombstone that was read. Siblings have none.
        stamp: Option<Stamp>,
        /// With siblings, the context for a [`Call::Write`] that replaces these values.
        context: Vector,
    },
    /// The reply to the command of a [`Call::Transact`]. Either this request or an earlier one with
    /// the same request id executed the command, or the reply says why this request did not execute
    /// it and never will.
    Replied { call_id: CallId, reply: kv::Reply },
    /// The client request was not begun and has no effect.
    Refused { call_id: CallId, refusal: Refusal },
    /// The coordinator gave up on the client request. Unless `failure` is [`Failure::NoEffect`], a
    /// write may still take effect at any time, or never.
    Failed { call_id: CallId, failure: Failure },
}

impl Event {
    /// The stamp of the version that a plain read has returned, or that a plain write has made.
    pub fn stamp(&self) -> Option<Stamp> {
        match self {
            Self::Wrote { stamp, .. } | Self::Read { stamp, .. } => *stamp,
            Self::Replied { .. } | Self::Refused { .. } | Self::Failed { .. } => None,
        }
    }
}

/// Reason why a client request was not begun.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Refusal {
    /// Key, value or batch exceed the maximum size, or the batch is empty or repeats a key.
    Malformed,
    /// This node has too many operations in progress, or the key's siblings have grown too large.
    Busy,
    /// The key has fewer replicas than the level asks, or too many of them are suspected.
    Unavailable,
    /// This node's configuration does not support the client request. There are transactions with
    /// [agreement](super::Conflicts::Agreement), and plain reads and writes without it. With
    /// siblings, only a replica of the key can write, and batches are not possible. With a
    /// `clients_max` of 0, there are no request ids.
    NotHere,
    /// The clock has reached its last value.
    Exhausted,
    /// The batch needs a hint, and this node keeps too many for earlier batches whose keys have not
    /// reached a majority of their replicas.
    NoRoomForHint,
}

/// Reason why a client request was given up.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Failure {
    /// Too few replicas answered in time, or a transaction cannot tell whether its proposal was
    /// chosen, because the key may have been deleted and collected since.
    TimedOut,
    /// A transaction timed out before it proposed a change, so the command never takes effect.
    NoEffect,
    /// A replica has collected tombstones that are later than the stamp: this node's clock is far
    /// behind, or the write was delayed for long.
    TooOld,
}
