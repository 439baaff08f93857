//! A holder's client requests and their replies, for [`Calls`].

use alloc::string::String;

use serde::{Deserialize, Serialize};

use super::{Call, Epoch, Event, Lease, Outcome, VALUE_BYTES_MAX};
use quorate_machine::State;
use quorate_machine::protocol::{Answer, CallIds, Calls};

/// A [`Call`] without its id.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the fields are those of the calls")]
pub enum Request {
    /// Acquires the lease. The reply is its fencing token. The other requests get `None`.
    Acquire,
    /// Renews the lease for another term.
    Renew,
    /// Writes to the resource, under the lease.
    Write { value: String },
}

/// The error for a value that is never written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a value has at most {VALUE_BYTES_MAX} bytes")]
pub struct TooLong;

/// A node that does not hold the lease refuses a write. If a node gives up on acquiring the lease,
/// the outcome is unknown, because the authority may have granted it.
impl Calls for Lease {
    type Request = Request;
    type Reply = Result<Option<Epoch>, TooLong>;

    fn call(&self, _: &State<Self>, ids: CallIds, request: Request) -> Call {
        let call_id = ids.call;
        match request {
            Request::Acquire => Call::Acquire { call_id },
            Request::Renew => Call::Renew { call_id },
            Request::Write { value } => Call::Write { call_id, value },
        }
    }

    fn answer(event: Event) -> Answer<Self::Reply> {
        let Event::Done { outcome, .. } = event else {
            return Answer::Unknown;
        };
        match outcome {
            Outcome::Acquired(token) => Answer::Reply(Ok(Some(token))),
            Outcome::Renewed | Outcome::Written => Answer::Reply(Ok(None)),
            Outcome::TooLong => Answer::Reply(Err(TooLong)),
            Outcome::NotHolding | Outcome::Busy | Outcome::NoHolder => Answer::Refused,
            Outcome::GaveUp | Outcome::Fenced | Outcome::Unknown => Answer::Unknown,
        }
    }
}
