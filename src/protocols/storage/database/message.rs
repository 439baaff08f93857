//! Calls, messages, timers and events.

use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::{Accepted, Cell, Key, Level, Outcome, Stamp, Token, Value, Version};
use crate::values::kv::{self, RequestId};
use crate::values::merkle::keyed::Place;
pub use crate::values::operation_id::OperationId;
use quorate_machine::{CallId, NodeId, NodeSet};

/// Calls of the local application.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Call {
    /// Writes or deletes one key, or several as a batch.
    Write {
        /// Answered by the event with this id.
        call_id: CallId,
        /// Clock reading, in any unit that all nodes share, of at most 48 bits.
        now: u64,
        /// Values by key, each key once.
        writes: Vec<(Key, Value)>,
        /// Consistency level, for each key.
        level: Level,
        /// Session.
        token: Token,
    },
    /// Reads a key.
    Read {
        /// Answered by the event with this id.
        call_id: CallId,
        /// Key.
        key: Key,
        /// Consistency level.
        level: Level,
        /// Session.
        token: Token,
    },
    /// Runs a transaction: compare-and-set, or a linearizable read.
    Transact {
        /// Answered by the event with this id.
        call_id: CallId,
        /// Clock reading.
        now: u64,
        /// Key.
        key: Key,
        /// Change to apply. `None` reads.
        change: Option<CompareAndSet>,
    },
    /// Executes a command once by a transaction, however often and at whichever nodes it is sent. A get needs
    /// no record and is answered as a transaction.
    Command {
        /// Answered by the event with this id.
        call_id: CallId,
        /// Clock reading.
        now: u64,
        /// Request id. Its `since` is the [`moment`](super::moment) of some node's time.
        request_id: RequestId,
        /// First use of the request id, or a possible retry.
        attempt: Attempt,
        /// Operation to execute.
        operation: kv::Operation,
    },
    /// Replaces the set of nodes that the failure detector suspects.
    Suspect {
        /// Suspected nodes.
        nodes: NodeSet,
    },
}

/// Freshness of a request id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Attempt {
    /// The request id was made for this call, and no other call carries it.
    First,
    /// An earlier call, here or at another node, may have carried the same request id.
    Retry,
}

/// Compare-and-set.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct CompareAndSet {
    /// Expected value. `None`: the key is absent.
    pub expected: Value,
    /// New value. `None` deletes.
    pub new: Value,
}

/// Messages between nodes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Message {
    /// To a replica: store these cells, unless newer ones are there.
    Write {
        /// Echoed by the answer.
        operation: OperationId,
        /// Cells of which the receiver is a replica.
        writes: Vec<(Key, Cell)>,
    },
    /// From a replica: its disk has the write or a newer one.
    Written {
        /// Operation of the request.
        operation: OperationId,
    },
    /// From a replica: the write or commit is older than its fence and was rejected.
    TooOld {
        /// Operation of the request.
        operation: OperationId,
        /// Stamp of the fence.
        fence: Stamp,
    },
    /// To a replica: read a key.
    Read {
        /// Echoed by the answer.
        operation: OperationId,
        /// Key.
        key: Key,
    },
    /// From a replica: the cell of the key.
    Data {
        /// Operation of the request.
        operation: OperationId,
        /// Cell.
        cell: Cell,
        /// Stamp up to which its tombstones were collected.
        swept: Option<Stamp>,
    },
    /// Paxos phase 1a: promise to take part in no older ballot.
    Prepare {
        /// Echoed by the answer.
        operation: OperationId,
        /// Key.
        key: Key,
        /// Ballot.
        ballot: Stamp,
    },
    /// Paxos phase 1b: promised.
    Promised {
        /// Operation of the request.
        operation: OperationId,
        /// Ballot.
        ballot: Stamp,
        /// Last proposal that it accepted.
        accepted: Option<Accepted>,
        /// Version that it has.
        version: Option<Version>,
        /// Stamp up to which its tombstones were collected.
        swept: Option<Stamp>,
    },
    /// Paxos phase 2a: accept a proposal.
    Propose {
        /// Echoed by the answer.
        operation: OperationId,
        /// Key.
        key: Key,
        /// Ballot.
        ballot: Stamp,
        /// Proposed version. `None` proposes that the key stays empty.
        version: Option<Version>,
    },
    /// Paxos phase 2b: accepted.
    Accepted {
        /// Operation of the request.
        operation: OperationId,
        /// Ballot.
        ballot: Stamp,
    },
    /// From a replica: it has promised a later ballot.
    Preempted {
        /// Operation of the request.
        operation: OperationId,
        /// Rejected ballot.
        ballot: Stamp,
        /// Promised ballot.
        promised: Stamp,
    },
    /// To a replica: store the chosen version.
    Commit {
        /// Echoed by the answer.
        operation: OperationId,
        /// Key.
        key: Key,
        /// Ballot.
        ballot: Stamp,
        /// Chosen version.
        version: Version,
    },
    /// From a replica: its disk has the chosen version or a newer one.
    Committed {
        /// Operation of the request.
        operation: OperationId,
        /// Ballot.
        ballot: Stamp,
    },
    /// Anti-entropy: digest of the sender's cells at a place of the shared tree.
    Compare {
        /// Place in the tree.
        place: Place,
        /// Digest.
        digest: u64,
    },
    /// Anti-entropy: the digest differs, and the place branches at the sender.
    Children {
        /// Place in the tree.
        place: Place,
        /// Digests of the children, in order.
        digests: Vec<u64>,
    },
    /// Anti-entropy: the digest differs, and these are some of the sender's cells there.
    Entries {
        /// Place in the tree.
        place: Place,
        /// Cells by key.
        cells: Vec<(Key, Cell)>,
        /// Answer that the sender wants.
        reply: Reply,
    },
    /// Tombstone collection: raise the fence, and from now on accept older writes only from the other
    /// replicas.
    Fence {
        /// Replica set.
        group: NodeSet,
        /// Stamp of the fence.
        upto: Stamp,
    },
    /// Tombstone collection: the fence is raised.
    Fenced {
        /// Replica set.
        group: NodeSet,
        /// Stamp of the fence.
        upto: Stamp,
        /// Digest of the sender's cells up to the fence.
        digest: u64,
    },
    /// Tombstone collection: all replicas were fenced and equal, so tombstones up to the fence go.
    Swept {
        /// Replica set.
        group: NodeSet,
        /// Stamp of the fence.
        upto: Stamp,
    },
}

/// Answer that [`Message::Entries`] asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Reply {
    /// The receiver's cells at the place.
    Wanted,
    /// None.
    Unwanted,
}

/// Timers.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Timer {
    /// Retries the operation of this number.
    Retry(u64),
    /// Sends hints again.
    Deliver,
    /// Expires all hints but those of batches.
    Expire,
    /// Compares trees with this replica.
    Compare(NodeId),
    /// Collects tombstones.
    Collect,
    /// Finishes the proposals that have been open since this timer last fired.
    Finish,
}

/// Answers to calls.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Event {
    /// The write is at as many replicas as its level asks.
    Wrote {
        /// Id of the call.
        call_id: CallId,
        /// Versions written, for the session.
        token: Token,
    },
    /// A read returned.
    Read {
        /// Id of the call.
        call_id: CallId,
        /// Values: none for an absent key, several for siblings.
        values: Vec<String>,
        /// Versions read, for the session.
        token: Token,
    },
    /// The transaction is decided.
    Transacted {
        /// Id of the call.
        call_id: CallId,
        /// Outcome.
        outcome: Outcome,
    },
    /// The command was executed, by this call or an earlier one; or this call did not execute it and never
    /// will.
    Replied {
        /// Id of the call.
        call_id: CallId,
        /// Reply.
        reply: kv::Reply,
    },
    /// The call was not begun and has no effect.
    Refused {
        /// Id of the call.
        call_id: CallId,
        /// Reason.
        refusal: Refusal,
    },
    /// The call was given up. Unless the reason says otherwise, a write may take effect at any time, or
    /// never.
    Failed {
        /// Id of the call.
        call_id: CallId,
        /// Reason.
        failure: Failure,
    },
}

/// Reason why a call was not begun.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Refusal {
    /// Key, value or batch exceed the maximum size, or the batch is empty or repeats a key.
    Malformed,
    /// This node has too many operations under way.
    Busy,
    /// The key has fewer replicas than the level asks, or too many of them are suspected.
    Unavailable,
    /// Not supported by this node: with siblings, only a replica writes, one key at a time, and there are no
    /// transactions; with `clients_max` 0 there are no request ids.
    NotHere,
    /// The clock has reached its last value.
    Exhausted,
}

/// Reason why a call was given up.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Failure {
    /// Too few replicas answered in time.
    TimedOut,
    /// A transaction timed out before it proposed its change, which therefore never takes effect.
    NoEffect,
    /// A replica's fence was later than the stamp: this node's clock is far behind, or the write was delayed
    /// for long.
    TooOld,
}
