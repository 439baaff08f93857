//! The steps of directed tests, which script their faults and wait for single answers.

use std::time::Duration;

use quorate_machine::protocol::Answer;
use quorate_machine::{CallId, Machine, NodeId, State};

use crate::cluster::{Cluster, reply_in};
use crate::ms;
use crate::system_under_test::{ReplyOf, SystemUnderTest};
use crate::wait::Wait;

/// # Directed tests
impl<S: SystemUnderTest> Cluster<'_, S> {
    /// The state of a live node.
    pub fn state(&self, node: NodeId) -> &State<S::Machine> {
        &self.simulation.members[&node].state
    }

    /// Runs until the goal is reached, which must take at most `limit`. Unlike
    /// [`Cluster::reaches`], this stops soon after the goal, however long that took.
    #[track_caller]
    pub fn within(&mut self, limit: Duration, goal: impl Fn(&Self) -> bool) {
        let wait = Wait::at_most(limit).in_steps_of(ms(2).max(limit / 200));
        let time = wait.until(self, Self::run, goal);
        assert!(time.is_some(), "not within {limit:?}");
    }

    /// Waits for at most `limit` until a call is answered. Returns the event that answers it.
    #[track_caller]
    pub fn await_answer(
        &mut self,
        limit: Duration,
        call_id: CallId,
    ) -> <S::Machine as Machine>::Event {
        self.within(limit, |cluster| cluster.answers.contains_key(&call_id));
        self.answers[&call_id]
            .typed::<<S::Machine as Machine>::Event>()
            .clone()
    }

    /// Like [`Cluster::await_answer`], for an answer that must be a reply.
    #[track_caller]
    pub fn await_reply(&mut self, limit: Duration, call_id: CallId) -> ReplyOf<S> {
        let event = self.await_answer(limit, call_id);
        let is_reply = S::Machine::answered(&event) == Some((call_id, Answer::Reply(())));
        let reply = is_reply.then(|| reply_in::<S>(&event));
        reply
            .flatten()
            .unwrap_or_else(|| panic!("{event:?} is no reply"))
    }
}
