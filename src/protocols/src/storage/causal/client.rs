//! The causal store's client requests and their replies, for [`Calls`].
//!
//! The client keeps its session: it passes the token of each reply with its next request, at any
//! node. A request without a token begins a new session, and may miss the client's earlier writes
//! at other nodes.

use alloc::string::String;

use serde::{Deserialize, Serialize};

use super::{Call, Causal, Event, KEY_BYTES_MAX, Refusal, VALUE_BYTES_MAX};
use crate::values::clock::Vector;
use quorate_machine::State;
use quorate_machine::protocol::{Answer, CallIds, Calls};

/// A [`Call`] without its id.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the fields are those of the calls")]
pub enum Request {
    /// Reads a key.
    Get {
        key: String,
        #[serde(default)]
        token: Vector,
    },
    /// Writes a key.
    Put {
        key: String,
        value: String,
        #[serde(default)]
        token: Vector,
    },
}

/// The reply to a [`Request`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reply {
    /// The value that a get has found. A put has none.
    pub value: Option<String>,
    /// The session token for the client's next request.
    pub token: Vector,
}

/// The reason why a request has no effect, and would have none if it were repeated at this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum Rejection {
    #[error("a key has at most {KEY_BYTES_MAX} bytes, and a value at most {VALUE_BYTES_MAX}")]
    TooLong,
    #[error("the token belongs to a cluster with other members")]
    UnknownMember,
    #[error("this node has used up its update numbers: use another node")]
    Exhausted,
}

impl Calls for Causal {
    type Request = Request;
    type Reply = Result<Reply, Rejection>;

    fn call(&self, _: &State<Self>, ids: CallIds, request: Request) -> Call {
        let call_id = ids.call;
        match request {
            Request::Get { key, token } => Call::Get {
                call_id,
                token,
                key,
            },
            Request::Put { key, value, token } => Call::Put {
                call_id,
                token,
                key,
                value,
            },
        }
    }

    fn answer(event: Event) -> Answer<Self::Reply> {
        Answer::Reply(match event {
            Event::Done { token, .. } => Ok(Reply { value: None, token }),
            Event::Got { value, token, .. } => Ok(Reply { value, token }),
            Event::Refused { refusal, .. } => Err(match refusal {
                Refusal::Busy | Refusal::Behind => return Answer::Refused,
                Refusal::TooLong => Rejection::TooLong,
                Refusal::UnknownMember => Rejection::UnknownMember,
                Refusal::Exhausted => Rejection::Exhausted,
            }),
            Event::Sent(_) | Event::Delivered(_) => return Answer::Unknown,
        })
    }
}
