//! State of a leader: the pending requests of each key.

use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::record::too_long;
use super::{COMMANDS_MAX, Event, REQUESTS_MAX, Record, Reply, Status, Store, Term, Write};
use crate::expired::Expired;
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
    /// Requests in order of arrival.
    pub requests: Seq<Request>,
    /// The number of leading requests that are being processed together. All of them arrived before
    /// their first round began, so that round confirms the term for each of them.
    pub group: usize,
    /// The answers to the group, while its write is being prepared.
    pub answers: Vec<Event>,
    /// Number of the current round, which answers repeat.
    pub number: u64,
    /// Phase of the group.
    pub phase: Phase,
}

/// A call without its key.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the types of the fields explain them")]
pub struct Request {
    pub call_id: CallId,
    /// The operation to perform on the key.
    pub action: Action,
}

/// Actions on a key.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the types of the fields explain them")]
pub enum Action {
    /// Reads the key's value.
    Get,
    /// Writes this value.
    Put(String),
    /// Writes `new` if the current value is `expected`.
    CompareAndSwap {
        /// The value that the key must have; `None` requires an absent key.
        expected: Option<String>,
        new: String,
    },
    /// Executes a command at most once.
    Once {
        request_id: RequestId,
        operation: Operation,
    },
    /// Executes a command that is not retried.
    Apply(Operation),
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
    /// To finish a write that the leader of an older term left prepared. The group is executed
    /// afterwards.
    Finish,
    /// To execute the group itself.
    Request,
}

impl Work {
    /// True if `request` may join the queue.
    pub(super) fn has_room_for(&self, request: &Request) -> bool {
        let commands = || self.requests.iter().filter(|it| it.has_id()).count();
        self.requests.len() < REQUESTS_MAX && (!request.has_id() || commands() < COMMANDS_MAX)
    }

    /// Executes the group on a key whose decided record is `current`. Returns the answers, and the
    /// write if any request makes one.
    pub(super) fn execute(
        &self,
        current: Option<&Record>,
        expired: &Expired,
        clients_max: u32,
    ) -> (Vec<Event>, Option<Write>) {
        let mut write = Write {
            version: current.map_or(0, |record| record.version).saturating_add(1),
            value: current.and_then(|record| record.value.clone()),
            sessions: current.map_or_else(Records::default, |record| record.sessions.clone()),
        };
        let mut has_written = false;
        let mut answers = Vec::new();
        for request in self.requests.iter().take(self.group) {
            let (answer, writes) = request.execute(&mut write, expired, clients_max);
            answers.push(answer);
            has_written |= writes;
        }
        (answers, has_written.then_some(write))
    }
}

impl Request {
    /// True if this is a command with a request id.
    pub(super) fn has_id(&self) -> bool {
        matches!(self.action, Action::Once { .. })
    }

    /// Executes the request on the key's next version. Returns the answer, and whether that version
    /// must be written. A new command with a request id always writes, even if it leaves the value
    /// unchanged, because the write records the reply for retries.
    fn execute(&self, next: &mut Write, expired: &Expired, clients_max: u32) -> (Event, bool) {
        let call_id = self.call_id;
        let replied = |reply| Event::Replied { call_id, reply };
        match &self.action {
            Action::Get => {
                let value = next.value.clone();
                (Event::Got { call_id, value }, false)
            }
            Action::CompareAndSwap { expected, .. } if *expected != next.value => {
                (Event::Mismatched { call_id }, false)
            }
            Action::Put(new) | Action::CompareAndSwap { new, .. } => {
                next.value = Some(new.clone());
                (Event::Done { call_id }, true)
            }
            Action::Apply(operation) => {
                let (new, reply) = operation.apply(next.value.as_ref());
                // A delete writes even if the key is absent, so that repeating it removes the value
                // from a member that missed the first one.
                let is_delete = matches!(operation, Operation::Delete { .. });
                let writes = is_delete || reply == Reply::Done || new != next.value;
                next.value = new;
                (replied(reply), writes)
            }
            Action::Once {
                request_id: id,
                operation,
            } => {
                match expired.look(&next.sessions, *id, operation, next.version) {
                    Seen::Done(reply) => return (replied(reply.clone()), false),
                    Seen::Conflict => return (replied(Reply::Conflict), false),
                    Seen::Forgotten => return (replied(Reply::Forgotten), false),
                    Seen::Fresh => {}
                }
                let (new, reply) = operation.apply(next.value.as_ref());
                let last = kv::Record {
                    serial: id.serial,
                    digest: operation.digest(),
                    reply: reply.clone(),
                    moment: next.version,
                };
                next.value = new;
                next.sessions.record(id.client, last, clients_max as usize);
                (replied(reply), true)
            }
        }
    }
}

impl Action {
    /// True if a value to write or to compare is too long for a datagram.
    pub(super) fn is_too_long(&self, key: &str) -> bool {
        match self {
            Self::Get => too_long(key, ""),
            Self::Put(value) => too_long(key, value),
            Self::CompareAndSwap { expected, new } => {
                too_long(key, new) || expected.as_deref().is_some_and(|old| too_long(key, old))
            }
            Self::Once { operation, .. } | Self::Apply(operation) => {
                matches!(operation, Operation::Batch(_))
                    || too_long(key, "")
                    || operation.values().any(|value| too_long(key, value))
            }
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
            && (1..=requests).contains(&work.group)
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
