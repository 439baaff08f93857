//! The client requests of two-phase commit and of Paxos Commit, and their replies, for [`Calls`].

use alloc::string::String;

use serde::{Deserialize, Serialize};

use super::{BRANCH_BYTES_MAX, BRANCH_KEYS_MAX, Call, Commit, Event, Outcome, Refusal, Writes};
use quorate_machine::protocol::{Answer, CallIds, Calls};
use quorate_machine::{CallId, Map, NodeId, State};

/// A [`Call`] without its id.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the fields are those of the calls")]
pub enum Request {
    /// Runs a transaction with these writes for each participant.
    Begin { branches: Map<NodeId, Writes> },
    /// Reads the committed value of a key at this participant.
    Get { key: String },
    /// Makes this participant vote no on each transaction that writes the key.
    Veto { key: String },
    /// Lifts the veto on a key.
    Allow { key: String },
}

/// The reply to a [`Request`] that took effect.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reply {
    /// The transaction has committed.
    Committed,
    /// The committed value of the key, if it has one.
    Value(Option<String>),
}

/// The reason why none of a transaction's writes takes effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum Rejection {
    #[error("the transaction was aborted, because a participant voted no or did not vote in time")]
    Aborted,
    #[error("the transaction has no branches")]
    Empty,
    #[error("a branch is addressed to a node that is not a member")]
    NotAMember,
    #[error("a branch has at most {BRANCH_KEYS_MAX} keys and {BRANCH_BYTES_MAX} bytes")]
    TooLong,
}

impl Request {
    pub(crate) fn into_call(self, call_id: CallId) -> Call {
        match self {
            Self::Begin { branches } => Call::Begin { call_id, branches },
            Self::Get { key } => Call::Get { call_id, key },
            Self::Veto { key } => Call::Veto { call_id, key },
            Self::Allow { key } => Call::Allow { call_id, key },
        }
    }
}

impl Calls for Commit {
    type Request = Request;
    type Reply = Result<Reply, Rejection>;

    fn call(&self, _: &State<Self>, ids: CallIds, request: Request) -> Call {
        request.into_call(ids.call)
    }

    fn answer(event: Event) -> Answer<Self::Reply> {
        Answer::Reply(match event {
            Event::Done { outcome, .. } => match outcome {
                Outcome::Commit => Ok(Reply::Committed),
                Outcome::Abort => Err(Rejection::Aborted),
            },
            Event::Value { value, .. } => Ok(Reply::Value(value)),
            Event::Refused { refusal, .. } => Err(match refusal {
                Refusal::Busy | Refusal::Locked => return Answer::Refused,
                Refusal::Empty => Rejection::Empty,
                Refusal::NotAMember => Rejection::NotAMember,
                Refusal::TooLong => Rejection::TooLong,
            }),
            Event::Begun { .. }
            | Event::Voted { .. }
            | Event::Decided { .. }
            | Event::TimedOut { .. } => return Answer::Unknown,
        })
    }
}
