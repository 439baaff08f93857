//! The register's client requests and their replies, for [`Calls`].

use alloc::string::String;

use serde::{Deserialize, Serialize};

use super::{Call, Event, KEY_BYTES_MAX, Refusal, Register, VALUE_BYTES_MAX};
use quorate_machine::State;
use quorate_machine::protocol::{Answer, CallIds, Calls};

/// A [`Call`] without its id.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the fields are those of the calls")]
pub enum Request {
    /// Reads a key. The reply is its value, or `None` if nobody has written it.
    Get { key: String },
    /// Writes a key. The reply is `None`.
    Put { key: String, value: String },
}

/// The error for a key or a value that the register does not take. The request has no effect.
#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Serialize,
    Deserialize,
    thiserror::Error,
)]
#[error("a key has at most {KEY_BYTES_MAX} bytes, and a value at most {VALUE_BYTES_MAX}")]
pub struct TooLong;

/// No request is retried: a second attempt of a put would write again, with a later version.
impl Calls for Register {
    type Request = Request;
    type Reply = Result<Option<String>, TooLong>;

    fn call(&self, _: &State<Self>, ids: CallIds, request: Request) -> Call {
        let call_id = ids.call;
        match request {
            Request::Get { key } => Call::Get { call_id, key },
            Request::Put { key, value } => Call::Put {
                call_id,
                key,
                value,
            },
        }
    }

    fn answer(event: Event) -> Answer<Self::Reply> {
        match event {
            Event::Done { .. } => Answer::Reply(Ok(None)),
            Event::Got { value, .. } => Answer::Reply(Ok(value)),
            Event::Refused { refusal, .. } => match refusal {
                Refusal::Busy => Answer::Refused,
                Refusal::TooLong => Answer::Reply(Err(TooLong)),
            },
        }
    }
}
