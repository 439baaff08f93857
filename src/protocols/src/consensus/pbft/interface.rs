//! The inputs and outputs of a node besides its messages: client requests, timers and events.

use alloc::vec::Vec;
use core::fmt;

use serde::{Deserialize, Serialize};

use super::statements::{Assignment, Batch, Checkpoint, Client, Sequence, View};
use crate::values::kv::{Operation, Reply, RequestId};
use quorate_machine::CallId;

/// A request from the application. The event that answers it repeats the `call_id`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the types of the other fields explain them")]
pub struct Call {
    pub call_id: CallId,
    /// Identifies the request. A client that retries sends the same id.
    pub request_id: RequestId,
    pub operation: Operation,
}

/// The timers of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Timer {
    /// Suspects the primary and starts a view change, because this replica has waited too long for
    /// progress (§4.4). The timeout doubles with each successive view in which nothing is executed
    /// (§4.5.2).
    Suspect {
        /// The number of successive views that have failed.
        failed_views: u32,
    },
    /// Retransmits messages that may have been lost.
    Resend,
    /// Sends this node's unanswered requests to all replicas (§4.1).
    Retry,
    /// Sends the status of a replica that has executed nothing for a while: see
    /// [`WhenIdle`](super::WhenIdle).
    Idle,
}

/// The answers to client requests, each with the `call_id` of its request, and events for
/// observers.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the types of the other fields explain them")]
pub enum Event {
    /// A batch is prepared: this node has a certificate for the assignment.
    Prepared { assignment: Assignment },
    /// This node executed a batch.
    Executed {
        sequence: Sequence,
        /// All requests that were ordered at `sequence`, including those that had no effect.
        batch: Batch,
        /// The client and serial number of each request that took effect. The batch's other
        /// requests were duplicates or were refused.
        effective: Vec<(Client, u64)>,
    },
    /// A checkpoint became stable: a quorum has signed its sequence number and state digest.
    Stabilised { checkpoint: Checkpoint },
    /// This node installed the state at a checkpoint, in place of executing batches.
    Transferred { checkpoint: Checkpoint },
    /// This node entered a new view, and is now active in it.
    Entered { view: View },
    /// A client request returned.
    Replied { call_id: CallId, reply: Reply },
    /// A client request was refused, and will have no effect.
    Refused { call_id: CallId, refusal: Refusal },
}

/// Names each request that took effect as a batch does: `c0#1 by n4`.
impl fmt::Debug for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Prepared { assignment } => write!(f, "Prepared {{ assignment: {assignment:?} }}"),
            Self::Executed {
                sequence,
                batch,
                effective,
            } => {
                let named = effective.iter().map(|&((by, client), serial)| {
                    fmt::from_fn(move |f| write!(f, "c{client}#{serial} by {by}"))
                });
                let effective: Vec<_> = named.collect();
                write!(f, "Executed {{ sequence: {sequence:?}, batch: {batch:?}, ")?;
                write!(f, "effective: {effective:?} }}")
            }
            Self::Stabilised { checkpoint } => {
                write!(f, "Stabilised {{ checkpoint: {checkpoint:?} }}")
            }
            Self::Transferred { checkpoint } => {
                write!(f, "Transferred {{ checkpoint: {checkpoint:?} }}")
            }
            Self::Entered { view } => write!(f, "Entered {{ view: {view:?} }}"),
            Self::Replied { call_id, reply } => {
                write!(f, "Replied {{ call_id: {call_id}, reply: {reply:?} }}")
            }
            Self::Refused { call_id, refusal } => {
                write!(f, "Refused {{ call_id: {call_id}, refusal: {refusal:?} }}")
            }
        }
    }
}

/// The reason why a client request was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Refusal {
    /// [`Pbft::waiting_max`](super::Pbft::waiting_max) client requests are in progress, or the same
    /// client already has a request in progress.
    Busy,
    /// Key and value are larger than [`OPERATION_BYTES_MAX`](super::OPERATION_BYTES_MAX).
    TooLarge,
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;
    use alloc::{format, vec};

    use quorate_machine::NodeId;

    use super::{Batch, Event, Sequence};

    #[test]
    fn an_execution_names_the_requests_that_took_effect() {
        let event = Event::Executed {
            sequence: Sequence::default(),
            batch: Batch(Vec::new()),
            effective: vec![((NodeId(4), 0), 1)],
        };
        assert!(format!("{event:?}").ends_with(", effective: [c0#1 by n4] }"));
    }
}
