//! A caller's client requests and their replies, for [`Calls`].

use super::{Call, Event, Outcome, Request, RequestId, Service, Tenant, Work};
use quorate_machine::State;
use quorate_machine::protocol::{Answer, CallIds, Calls};

/// The reason why an operation was not executed, and never will be.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum Rejection {
    #[error("the service cannot execute the operation")]
    Declined,
    #[error("another operation was executed under the same request id")]
    Conflict,
}

/// The server recognises retries, but the program that runs the caller makes none: they would
/// bypass the caller's own retry budget.
impl<W: Work> Calls for Service<W> {
    type Request = (Tenant, W::Operation);
    type Reply = Result<W::Result, Rejection>;

    fn call(
        &self,
        _: &State<Self>,
        ids: CallIds,
        (tenant, operation): Self::Request,
    ) -> Self::Call {
        let CallIds {
            call,
            client,
            serial,
        } = ids;
        let request = Request {
            request_id: RequestId { client, serial },
            // The client waits for none of its earlier requests.
            acknowledged: serial,
            operation,
        };
        Call {
            call_id: call,
            tenant,
            request,
            again: false,
        }
    }

    fn answer(event: Self::Event) -> Answer<Self::Reply> {
        if let Event::Refused { .. } = event {
            return Answer::Refused;
        }
        let Event::Returned { outcome, .. } = event else {
            return Answer::Unknown;
        };
        match outcome {
            Outcome::Done(result) => Answer::Reply(Ok(result)),
            Outcome::Declined => Answer::Reply(Err(Rejection::Declined)),
            Outcome::Conflict => Answer::Reply(Err(Rejection::Conflict)),
            Outcome::Collected | Outcome::Full => Answer::Unknown,
        }
    }
}
