//! The failure detector's one client request, for [`Calls`].

use serde::{Deserialize, Serialize};

use super::{Call, Detector, Event};
use quorate_machine::protocol::{Answer, CallIds, Calls};
use quorate_machine::{NodeSet, State};

/// A [`Call`] without its id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Request {
    /// Reads the suspected nodes.
    Suspects,
}

impl Calls for Detector {
    type Request = Request;
    type Reply = NodeSet;

    fn call(&self, _: &State<Self>, ids: CallIds, Request::Suspects: Request) -> Call {
        Call::Suspects { call_id: ids.call }
    }

    fn answer(event: Event) -> Answer<NodeSet> {
        match event {
            Event::Suspects { suspects, .. } => Answer::Reply(suspects),
            Event::Suspected { .. } | Event::Trusted { .. } => Answer::Unknown,
        }
    }
}
