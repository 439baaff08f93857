//! Paxos Commit has the [client requests](crate::commit::two_phase_commit::client) of two-phase
//! commit.

use super::PaxosCommit;
use crate::commit::two_phase_commit::Commit;
use crate::commit::two_phase_commit::client::{Rejection, Reply, Request};
use quorate_machine::State;
use quorate_machine::protocol::{Answer, CallIds, Calls};

impl Calls for PaxosCommit {
    type Request = Request;
    type Reply = Result<Reply, Rejection>;

    fn call(&self, _: &State<Self>, ids: CallIds, request: Request) -> Self::Call {
        request.into_call(ids.call)
    }

    fn answer(event: Self::Event) -> Answer<Self::Reply> {
        Commit::answer(event)
    }
}
