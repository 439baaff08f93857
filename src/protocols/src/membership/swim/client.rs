//! SWIM's client requests and their replies, for [`Calls`].

use serde::{Deserialize, Serialize};

use super::{Call, Event, MemberStates, Swim};
use quorate_machine::State;
use quorate_machine::protocol::{Answer, CallIds, Calls};

/// A [`Call`] without its id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Request {
    /// Reads this member's view.
    Members,
    /// Leaves the group until this member restarts. The reply is `None`.
    Leave,
}

impl Calls for Swim {
    type Request = Request;
    type Reply = Option<MemberStates>;

    fn call(&self, _: &State<Self>, ids: CallIds, request: Request) -> Call {
        match request {
            Request::Members => Call::Members { call_id: ids.call },
            Request::Leave => Call::Leave { call_id: ids.call },
        }
    }

    fn answer(event: Event) -> Answer<Self::Reply> {
        match event {
            Event::Members { states, .. } => Answer::Reply(Some(states)),
            Event::Left { .. } => Answer::Reply(None),
            Event::Began { .. }
            | Event::Refuted { .. }
            | Event::Suspected { .. }
            | Event::Changed { .. } => Answer::Unknown,
        }
    }
}
