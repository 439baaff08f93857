//! The client requests of a replica and their replies, for [`Calls`].

use alloc::string::String;

use serde::{Deserialize, Serialize};

use super::{Call, Event, KEY_BYTES_MAX, KeyHasher, Sync, VALUE_BYTES_MAX};
use quorate_machine::State;
use quorate_machine::protocol::{Answer, CallIds, Calls};

/// A [`Call`] without its id. The reply to a write is `None`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the fields are those of the calls")]
pub enum Request {
    /// Reads this replica's copy of a key.
    Get { key: String },
    /// Writes a key.
    Put { key: String, value: String },
    /// Deletes a key.
    Delete { key: String },
}

/// The error for a write that has no effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the key has more than {KEY_BYTES_MAX} bytes, the value has more than {VALUE_BYTES_MAX}, or \
     the logical clock has reached its last value"
)]
pub struct Rejection;

impl<H: KeyHasher> Calls for Sync<H> {
    type Request = Request;
    type Reply = Result<Option<String>, Rejection>;

    fn call(&self, _: &State<Self>, ids: CallIds, request: Request) -> Call {
        let call_id = ids.call;
        let put = |key, value| Call::Put {
            call_id,
            key,
            value,
        };
        match request {
            Request::Get { key } => Call::Get { call_id, key },
            Request::Put { key, value } => put(key, Some(value)),
            Request::Delete { key } => put(key, None),
        }
    }

    fn answer(event: Event) -> Answer<Self::Reply> {
        match event {
            Event::Done { .. } => Answer::Reply(Ok(None)),
            Event::Got { value, .. } => Answer::Reply(Ok(value)),
            Event::Refused { .. } => Answer::Reply(Err(Rejection)),
            Event::Stored { .. } => Answer::Unknown,
        }
    }
}
