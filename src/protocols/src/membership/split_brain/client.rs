//! The client requests of the split-brain resolver and their replies, for [`Calls`].

use serde::{Deserialize, Serialize};

use super::{Answer, Call, Event, SplitBrain};
use quorate_machine::protocol::{self, CallIds, Calls};
use quorate_machine::{NodeId, State};

/// A [`Call`] without its id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the fields are those of the calls")]
pub enum Request {
    /// Succeeds if this node may serve now.
    MayServe,
    /// Begins to add a member.
    Admit { node: NodeId },
    /// Begins to remove a member.
    Retire { node: NodeId },
}

/// The reason why a node may not serve, or why a change has not begun.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum Rejection {
    #[error("this node has stepped aside, and must not serve")]
    Aside,
    #[error(
        "the members do not all reach each other and agree, or that node is not at the stage from \
         which it could join or leave"
    )]
    NotNow,
    #[error("no member would be left: admit another one first")]
    IsLastMember,
    #[error("every member would step aside until the new one answers")]
    WouldStopService,
    #[error("the settings do not list that node as admissible")]
    NotAdmissible,
}

impl Calls for SplitBrain {
    type Request = Request;
    type Reply = Result<Answer, Rejection>;

    fn call(&self, _: &State<Self>, ids: CallIds, request: Request) -> Call {
        let call_id = ids.call;
        match request {
            Request::MayServe => Call::MayServe { call_id },
            Request::Admit { node } => Call::Admit { call_id, node },
            Request::Retire { node } => Call::Retire { call_id, node },
        }
    }

    fn answer(event: Event) -> protocol::Answer<Self::Reply> {
        let Event::Answered { answer, .. } = event else {
            return protocol::Answer::Unknown;
        };
        protocol::Answer::Reply(match answer {
            Answer::Serve | Answer::Begun => Ok(answer),
            Answer::Refuse => Err(Rejection::Aside),
            Answer::NotNow => Err(Rejection::NotNow),
            Answer::IsLastMember => Err(Rejection::IsLastMember),
            Answer::WouldStopService => Err(Rejection::WouldStopService),
            Answer::NotAdmissible => Err(Rejection::NotAdmissible),
        })
    }
}
