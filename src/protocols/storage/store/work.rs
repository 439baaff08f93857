//! State of a leader: the pending requests of each key.

use alloc::string::String;

use serde::{Deserialize, Serialize};

use super::record::too_long;
use super::{REQUESTS_MAX, Record, Reply, Status, Store, Term, Write};
use quorate_machine::{CallId, Map, NodeSet, Seq};
use quorate_values::kv::{self, Operation, Records, RequestId, Seen};

/// State of a leader.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Leader {
    /// Number of the next round.
    pub next: u64,
    /// Pending work by key.
    pub work: Map<String, Work>,
}

/// Pending requests of one key.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Work {
    /// Requests in order of arrival. The first is being processed.
    pub requests: Seq<Request>,
    /// Number of the current round, which answers repeat.
    pub number: u64,
    /// Phase of the first request.
    pub phase: Phase,
}

/// A call without its key.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Request {
    /// Identifies the call.
    pub call_id: CallId,
    /// The operation to perform on the key.
    pub action: Action,
}

/// Actions on a key.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Action {
    /// Reads the key's value.
    Get,
    /// Writes this value.
    Put(String),
    /// Writes `new` if the current value is `expected`.
    CompareAndSwap {
        /// The value that the key must have; `None` requires an absent key.
        expected: Option<String>,
        /// The new value.
        new: String,
    },
    /// Executes a command at most once.
    Once {
        /// Request id of the command.
        request_id: RequestId,
        /// The command to execute.
        operation: Operation,
    },
}

/// Phase of a request.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Phase {
    /// Waiting for a majority to report.
    Inquiring {
        /// Members that reported.
        answered: NodeSet,
        /// The newest reported record.
        newest: Option<Record>,
    },
    /// Waiting for a majority to persist the leader's record.
    Preparing {
        /// The members that have the record on disk.
        prepared: NodeSet,
        /// The reason why the record is being prepared.
        purpose: Purpose,
    },
}

/// The reason why a leader prepares a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Purpose {
    /// To finish a write that the leader of an older term left prepared. The pending request is
    /// executed afterwards.
    Finish,
    /// To execute the pending request itself.
    Request,
}

impl Action {
    /// Returns the write that this action makes on a key whose record is `current`, or `None` if it
    /// writes nothing. A new command always writes, even if it leaves the value unchanged, because
    /// the write records the reply for retries.
    pub fn writes(&self, current: Option<&Record>, clients_max: u32) -> Option<Write> {
        let value = current.and_then(|record| record.value.as_ref());
        let version = current.map_or(0, |record| record.version).saturating_add(1);
        let mut sessions = current.map_or_else(Records::default, |record| record.sessions.clone());
        let value = match self {
            Self::Get => return None,
            Self::Put(value) => Some(value.clone()),
            Self::CompareAndSwap { expected, new } => {
                Some((expected.as_ref() == value).then(|| new.clone())?)
            }
            Self::Once {
                request_id,
                operation,
            } => {
                let seen = sessions.look(&request_id.client, *request_id, operation, version);
                if seen != Seen::Fresh {
                    return None;
                }
                let (new, reply) = operation.apply(value);
                let last = kv::Record {
                    serial: request_id.serial,
                    digest: operation.digest(),
                    reply,
                    moment: version,
                };
                sessions.record(request_id.client, last, clients_max as usize);
                new
            }
        };
        Some(Write {
            version,
            value,
            sessions,
        })
    }

    /// Returns the reply to a command that must not be executed, because the key's completion
    /// records show it to be a duplicate, a conflict or expired. Returns `None` for any other
    /// action.
    pub(super) fn recorded_reply(&self, record: &Record) -> Option<Reply> {
        let Self::Once {
            request_id,
            operation,
        } = self
        else {
            return None;
        };
        let next = record.version.saturating_add(1);
        match (record.sessions).look(&request_id.client, *request_id, operation, next) {
            Seen::Done(reply) => Some(reply.clone()),
            Seen::Conflict => Some(Reply::Conflict),
            Seen::Forgotten => Some(Reply::Forgotten),
            Seen::Fresh => None,
        }
    }

    /// True if a value to write or to compare is too long for a datagram.
    pub(super) fn is_too_long(&self, key: &str) -> bool {
        match self {
            Self::Get => too_long(key, ""),
            Self::Put(value) => too_long(key, value),
            Self::CompareAndSwap { expected, new } => {
                too_long(key, new) || expected.as_deref().is_some_and(|old| too_long(key, old))
            }
            Self::Once { operation, .. } => match operation {
                Operation::Get { key }
                | Operation::Delete { key }
                | Operation::Increment { key, .. } => too_long(key, ""),
                Operation::Batch(_) => true,
                Operation::Put { key, value } => too_long(key, value),
                Operation::CompareAndSwap { key, expected, new } => {
                    too_long(key, new) || expected.as_deref().is_some_and(|old| too_long(key, old))
                }
            },
        }
    }
}

impl Store {
    /// Checks the invariant of pending work; `own` is the leader's record of the key.
    pub(super) fn work_holds(
        &self,
        next: u64,
        work: &Work,
        term: Term,
        own: Option<&Record>,
    ) -> bool {
        let requests = work.requests.len();
        (1..=REQUESTS_MAX).contains(&requests)
            && work.number < next
            // A phase ends as soon as it has its majority.
            && match &work.phase {
                Phase::Inquiring { answered, .. } => !self.is_majority(*answered),
                Phase::Preparing { prepared, .. } => {
                    // The leader persists the record before it sends it.
                    let kept = own.is_some_and(|record| {
                        (record.term, record.status) == (term, Status::Prepared)
                    });
                    kept && !self.is_majority(*prepared)
                }
            }
    }
}
