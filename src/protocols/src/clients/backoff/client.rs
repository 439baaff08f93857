//! The only request that a back-off client takes from its application, for [`Calls`].

use serde::{Deserialize, Serialize};

use super::{Backoff, Call, Event};
use quorate_machine::protocol::{Answer, CallIds, Calls};
use quorate_machine::{Machine as _, State};

/// A [`Call`] without its id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Request {
    /// Sends a request to the server until it is executed.
    Send,
}

impl Calls for Backoff {
    type Request = Request;
    type Reply = ();

    fn call(&self, _: &State<Self>, ids: CallIds, Request::Send: Request) -> Call {
        Call { call_id: ids.call }
    }

    fn answer(event: Event) -> Answer<()> {
        Self::answered(&event).map_or(Answer::Unknown, |(_, answer)| answer)
    }
}
