//! The gossip store's client requests and their replies, for [`Calls`].

use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::{Call, Event, Gossip, KEY_BYTES_MAX, Key, Overwrites, Refusal, VALUE_BYTES_MAX};
use crate::values::clock::Vector;
use quorate_machine::State;
use quorate_machine::protocol::{Answer, CallIds, Calls};

/// A [`Call`] without its id.
///
/// A write with the `context` of a get replaces the values that this get has returned. A write
/// without one replaces all values that the node has.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the fields are those of the calls")]
pub enum Request {
    /// Reads the values that this node has.
    Get { key: Key },
    /// Writes a value.
    Put {
        key: Key,
        value: String,
        #[serde(default)]
        context: Option<Vector>,
    },
    /// Deletes the key.
    Delete {
        key: Key,
        #[serde(default)]
        context: Option<Vector>,
    },
}

/// The reply to a get. The reply to a write is `None`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Siblings {
    /// No value if the key is absent, and several after concurrent writes.
    pub values: Vec<String>,
    /// The context for a write that replaces these values.
    pub context: Vector,
}

/// The reason why a write has no effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum Rejection {
    #[error("a key has at most {KEY_BYTES_MAX} bytes, and a value at most {VALUE_BYTES_MAX}")]
    TooLong,
    #[error("the context belongs to a cluster with other members")]
    UnknownMember,
    #[error("the key has too many concurrent values: read them, and write with their context")]
    TooManySiblings,
    #[error("the logical clock has reached its last value")]
    Exhausted,
}

impl Calls for Gossip {
    type Request = Request;
    type Reply = Result<Option<Siblings>, Rejection>;

    fn call(&self, _: &State<Self>, ids: CallIds, request: Request) -> Call {
        let call_id = ids.call;
        let overwrites = |context: Option<_>| context.map_or(Overwrites::Local, Overwrites::Read);
        match request {
            Request::Get { key } => Call::Get { call_id, key },
            Request::Put {
                key,
                value,
                context,
            } => Call::Put {
                call_id,
                key,
                value,
                overwrites: overwrites(context),
            },
            Request::Delete { key, context } => Call::Delete {
                call_id,
                key,
                overwrites: overwrites(context),
            },
        }
    }

    fn answer(event: Event) -> Answer<Self::Reply> {
        Answer::Reply(match event {
            Event::Done { .. } => Ok(None),
            Event::Got {
                values, context, ..
            } => Ok(Some(Siblings { values, context })),
            Event::Refused { refusal, .. } => Err(match refusal {
                Refusal::TooLong => Rejection::TooLong,
                Refusal::UnknownMember => Rejection::UnknownMember,
                Refusal::TooManySiblings => Rejection::TooManySiblings,
                Refusal::Exhausted => Rejection::Exhausted,
            }),
        })
    }
}
