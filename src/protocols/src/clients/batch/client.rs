//! The log's client requests and their replies, for [`Calls`].

use alloc::string::String;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::{Batch, Call, Event, Outcome, Refusal};
use quorate_machine::State;
use quorate_machine::protocol::{Answer, CallIds, Calls};

/// A [`Call`] without its id.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the fields are those of the calls")]
pub enum Request {
    /// Appends an item. The server refuses this.
    Append { value: String },
    /// Reads a page, which may end before `count` items although the log has more. The log ends at
    /// the first empty page. A batcher refuses this.
    Read { first: u64, count: u32 },
}

/// The reply to a [`Request`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reply {
    /// The item has this index in the log.
    Appended(u64),
    /// The items of a page.
    Items(Vec<String>),
}

/// The error for an item that is never appended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the item is too long: the default limit is {} bytes",
    super::ITEM_BYTES_MAX
)]
pub struct TooLong;

impl Calls for Batch {
    type Request = Request;
    type Reply = Result<Reply, TooLong>;

    fn call(&self, _: &State<Self>, ids: CallIds, request: Request) -> Call {
        let call_id = ids.call;
        match request {
            Request::Append { value } => Call::Append { call_id, value },
            Request::Read { first, count } => Call::Read {
                call_id,
                first,
                count,
            },
        }
    }

    fn answer(event: Event) -> Answer<Self::Reply> {
        match event {
            Event::Returned { outcome, .. } => Answer::Reply(match outcome {
                Outcome::Appended(index) => Ok(Reply::Appended(index)),
                Outcome::TooLong => Err(TooLong),
            }),
            Event::Read { values, .. } => Answer::Reply(Ok(Reply::Items(values))),
            Event::Refused { refusal, .. } => match refusal {
                Refusal::TooLong => Answer::Reply(Err(TooLong)),
                Refusal::Full | Refusal::NoBatcher | Refusal::NotHere => Answer::Refused,
            },
            Event::Queued { .. } | Event::Sent { .. } | Event::Appended { .. } => Answer::Unknown,
        }
    }
}
