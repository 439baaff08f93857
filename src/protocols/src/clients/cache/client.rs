//! The client requests of a cache and their replies, for [`Calls`]. The store refuses them all.
//!
//! The protocol does not limit keys and values, but each must fit into one message. If the
//! transport cannot carry that message, the outcome of a put stays unknown.

use alloc::string::String;

use serde::{Deserialize, Serialize};

use super::{Age, Cache, Call, Event, Fallback, Need, Reach};
use quorate_machine::State;
use quorate_machine::protocol::{Answer, CallIds, Calls};

/// A [`Call`] without its id.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the fields are those of the calls")]
pub enum Request {
    /// Reads a key, and accepts a cached value within its lifetime.
    Get { key: String },
    /// Reads a key from the store.
    GetCurrent { key: String },
    /// Reads a key from the store. If that does not answer, accepts any value that the cache keeps.
    GetCurrentOrStale { key: String },
    /// Writes a key at the store.
    Put { key: String, value: String },
}

/// The reply to a [`Request`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the fields are those of the events")]
pub enum Reply {
    /// The result of a get.
    Got { value: Option<String>, age: Age },
    /// The store has the value of a put.
    Put { reach: Reach },
}

impl Calls for Cache {
    type Request = Request;
    type Reply = Reply;

    fn call(&self, _: &State<Self>, ids: CallIds, request: Request) -> Call {
        let call_id = ids.call;
        let get = |key, need, fallback| Call::Get {
            call_id,
            key,
            need,
            fallback,
        };
        match request {
            Request::Get { key } => get(key, Need::Cached, Fallback::Never),
            Request::GetCurrent { key } => get(key, Need::Current, Fallback::Never),
            Request::GetCurrentOrStale { key } => {
                get(key, Need::Current, Fallback::Within(self.kept_ticks))
            }
            Request::Put { key, value } => Call::Put {
                call_id,
                key,
                value,
            },
        }
    }

    fn answer(event: Event) -> Answer<Reply> {
        match event {
            Event::Got { value, age, .. } => Answer::Reply(Reply::Got { value, age }),
            Event::Put { reach, .. } => Answer::Reply(Reply::Put { reach }),
            Event::Unanswered { .. } | Event::Refused { .. } => Answer::Refused,
            Event::Unknown { .. } | Event::Ticked | Event::Stored { .. } => Answer::Unknown,
        }
    }
}
