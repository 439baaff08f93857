//! The database's client requests and their replies, for [`Calls`].
//!
//! A machine has no clock, so the program that runs it adds the time to each request: see
//! [`Timed`].

use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::{Call, Event, Proposal, Rebalance, Refusal};
use crate::storage::database::{
    self, CallContext, Conflicts, Failure, KEY_BYTES_MAX, Key, Level, VALUE_BYTES_MAX, Value,
    WRITE_BYTES_MAX, WRITE_KEYS_MAX,
};
use crate::values::clock::Vector;
use crate::values::kv::{FromOperation as _, Operation, Reply};
use quorate_machine::protocol::{Answer, CallIds, Calls};
use quorate_machine::{CallId, NodeId, NodeSet, State};

/// A request to the database. `Get`, `Put` and `Delete` work in every cluster, with a quorum.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the types of the fields explain them")]
pub enum Request {
    /// Reads a key.
    Get { key: Key },
    /// Writes a key.
    Put { key: Key, value: String },
    /// Deletes a key. With agreement, the reply is [`Reply::Mismatched`] if it had no value.
    Delete { key: Key },
    /// Writes `new` if the key has the `expected` value. This needs agreement.
    CompareAndSwap {
        key: Key,
        expected: Value,
        new: String,
    },
    /// Adds to the value as a number. This needs agreement.
    Increment { key: Key, by: i64 },
    /// Reads a key at a consistency level, where the last write wins.
    Read { key: Key, level: Level },
    /// Writes or deletes a batch of keys at a consistency level, where the last write wins.
    Write {
        writes: Vec<(Key, Value)>,
        level: Level,
    },
    /// Adds a spare node to the ring. The reply means that the change is announced. It then
    /// completes by itself, and until its switch a `Leave` of the same node aborts it.
    Join { node: NodeId },
    /// Takes a node out of the ring, in the same way.
    Leave { node: NodeId },
}

/// A request with the time at which it is made.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Timed {
    /// The milliseconds since 1970. Where the last write wins, the later time wins: **with a
    /// constant, or after another node's fast clock, an acknowledged write may lose to an earlier
    /// one.** A node's own stamps never go backwards, even if this time does.
    pub now: u64,
    /// The request itself.
    pub request: Request,
}

/// The reason why a request has no effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum Rejection {
    #[error(
        "a key has at most {KEY_BYTES_MAX} bytes, and a value at most {VALUE_BYTES_MAX}; a batch \
         has 1 to {WRITE_KEYS_MAX} different keys, and at most {WRITE_BYTES_MAX} bytes"
    )]
    Malformed,
    #[error("the key has too few replicas for this consistency level: use a lower one")]
    Unavailable,
    #[error(
        "CompareAndSwap and Increment need a cluster with agreed writes, and Read and Write need \
         one in which the last write wins"
    )]
    OtherMode,
    #[error("the node's clock has reached its last value: set it right")]
    Exhausted,
    #[error("the ring is changing already: wait until it has settled")]
    Changing,
    #[error(
        "the change does not fit the ring: only a spare node can join, as many members must stay \
         as a key has replicas, and the ring of a cluster without spares never changes"
    )]
    NoSuchRing,
    #[error("the change needs {0}, from which this node hears nothing: start them first")]
    Unreachable(NodeSet),
    #[error(
        "this node keeps too many batches that have not reached a majority of their replicas: \
         start the nodes that are down, or send the batch to a replica of all its keys"
    )]
    NoRoomForHint,
}

/// No request carries a request id, so none is repeated, and each takes effect at most once. The
/// coordinator itself retries for two to four seconds. A read returns at most one value, because a
/// ring that can change has no siblings.
impl Calls for Rebalance {
    type Request = Timed;
    type Reply = Result<Reply, Rejection>;

    fn call(&self, _: &State<Self>, ids: CallIds, Timed { now, request }: Timed) -> Call {
        let call_id = ids.call;
        let execute = |operation| Call::Database(self.quorum_call(call_id, now, operation));
        let change = |proposal| Call::Change { call_id, proposal };
        match request {
            Request::Get { key } => execute(Operation::Get { key }),
            Request::Put { key, value } => execute(Operation::Put { key, value }),
            Request::Delete { key } => execute(Operation::Delete { key }),
            Request::CompareAndSwap { key, expected, new } => {
                execute(Operation::CompareAndSwap { key, expected, new })
            }
            Request::Increment { key, by } => execute(Operation::Increment { key, by }),
            Request::Read { key, level } => Call::Database(database::Call::Read {
                call_id,
                key,
                level,
            }),
            Request::Write { writes, level } => Call::Database(database::Call::Write {
                call_id,
                now,
                writes,
                level,
                context: Vector::new(),
            }),
            Request::Join { node } => change(self.join(node)),
            Request::Leave { node } => change(Proposal::Leave { node }),
        }
    }

    fn answer(event: Event) -> Answer<Self::Reply> {
        Answer::Reply(match event {
            Event::Database(event) => return database_answer(event),
            Event::Decided {
                is_chosen: true, ..
            } => Ok(Reply::Done),
            Event::Decided { .. } => return Answer::Refused,
            Event::Refused { refusal, .. } => Err(match refusal {
                Refusal::Busy => Rejection::Changing,
                Refusal::NoSuchRing => Rejection::NoSuchRing,
                Refusal::Unreachable(nodes) => Rejection::Unreachable(nodes),
            }),
            Event::Proposed { .. } | Event::Learned { .. } | Event::Streamed { .. } => {
                return Answer::Unknown;
            }
        })
    }
}

impl Rebalance {
    /// An operation that needs agreement becomes a transaction even in a cluster that has none,
    /// where the database then refuses it.
    fn quorum_call(&self, call_id: CallId, now: u64, operation: Operation) -> database::Call {
        let context = CallContext::LastWriteWins {
            now,
            level: Level::Quorum,
        };
        if self.database.conflicts != Conflicts::Agreement
            && let Some(call) = database::Call::from_operation(call_id, operation.clone(), context)
        {
            return call;
        }
        database::Call::Transact {
            call_id,
            now,
            request_id: None,
            operation,
        }
    }
}

fn database_answer(event: database::Event) -> Answer<Result<Reply, Rejection>> {
    use database::{Event, Refusal};

    Answer::Reply(match event {
        Event::Wrote { .. } => Ok(Reply::Done),
        Event::Read { values, .. } => Ok(Reply::Value(values.into_iter().next())),
        Event::Replied { reply, .. } => Ok(reply),
        Event::Refused { refusal, .. } => Err(match refusal {
            Refusal::Busy => return Answer::Refused,
            Refusal::Malformed => Rejection::Malformed,
            Refusal::Unavailable => Rejection::Unavailable,
            Refusal::NotHere => Rejection::OtherMode,
            Refusal::Exhausted => Rejection::Exhausted,
            Refusal::NoRoomForHint => Rejection::NoRoomForHint,
        }),
        Event::Failed { failure, .. } => match failure {
            Failure::NoEffect => return Answer::Refused,
            Failure::TimedOut | Failure::TooOld => return Answer::Unknown,
        },
    })
}
