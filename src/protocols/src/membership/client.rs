//! The client requests of [`Membership`] and their replies, for [`Calls`].
//!
//! A *worker* is a node that may run the singleton service, and the *resource* is the node to which
//! that service writes.

use alloc::string::String;

use serde::{Deserialize, Serialize};

use crate::membership::lease::Lease;
use crate::membership::lease::client::TooLong;
use crate::membership::swim::{MemberStates, Swim};
use crate::membership::{Call, Event, Membership, singleton};
use quorate_machine::State;
use quorate_machine::protocol::{Answer, CallIds, Calls};

/// A [`Call`] without its id.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the fields are those of the calls")]
pub enum Request {
    /// Reads this worker's view of the members.
    Members,
    /// Writes to the resource. Only the worker that runs the service does so, and every other node
    /// refuses. The reply is `None`.
    Write { value: String },
}

impl Calls for Membership {
    type Request = Request;
    type Reply = Result<Option<MemberStates>, TooLong>;

    fn call(&self, _: &State<Self>, ids: CallIds, request: Request) -> Call {
        let call_id = ids.call;
        match request {
            Request::Members => Call::Members { call_id },
            Request::Write { value } => Call::Write { call_id, value },
        }
    }

    fn answer(event: Event) -> Answer<Self::Reply> {
        match event {
            Event::Swim(event) => Swim::answer(event).map(Ok),
            Event::Singleton(singleton::Event::Lease(event)) => {
                Lease::answer(event).map(|written| written.map(|_| None))
            }
            Event::Singleton(singleton::Event::Decided(_)) => Answer::Unknown,
        }
    }
}
