//! The history variable (ghost) of the service's model. It records the requests, their executions,
//! and the state of each caller as its events show it.

use quorate_protocols::clients::retries::{
    Add, Call, Event, Outcome, Refusal, Request, RequestId, Tenant,
};

use super::{
    CLOSED_BY, DECLINED, DONE_ONCE, FEW_PROBES, NOBODY_SHED, ONE_REQUEST, ONE_RESULT, OPEN, PAID,
    SHARES, Setup,
};
use crate::common::prelude::*;

/// The state of a caller, as its events show it.
#[derive(Clone, PartialEq, Eq, Hash, Default)]
pub(super) struct Caller {
    pub(super) breaker: Breaker,
    generation: u64,
    /// The calls in progress, each with the generation that the circuit breaker had at the call's
    /// last attempt.
    in_progress: Map<u64, u64>,
    first_attempts: u32,
    pub(super) retries: u32,
    grants: u32,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) enum Breaker {
    #[default]
    Closed,
    Open,
    HalfOpen,
}

#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct History {
    setup: Setup,
    pub(super) calls: Map<u64, (Tenant, Request)>,
    /// The calls that repeat an earlier one.
    again: BTreeSet<u64>,
    pub(super) executed: Map<RequestId, (Add, i64)>,
    pub(super) callers: Map<NodeId, Caller>,
    /// The requests that were declined, and that no client has sent again since. `None` in models
    /// that do not check declined requests.
    pub(super) declined: Option<BTreeSet<RequestId>>,
    pub(super) violated: Violations,
    pub(super) reached: BTreeSet<Reached>,
}

/// Situations that a model must reach, or its properties are vacuous.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Reached {
    Repeated,
    Conflict,
    Collected,
    Reopened,
    Closed,
    Shed,
    Declined,
    Unpaid,
}

impl fmt::Debug for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.executed.is_empty() {
            write!(f, "no request is executed")?;
        }
        for (number, (request_id, (add, sum))) in self.executed.iter().enumerate() {
            let separator = if number == 0 { "" } else { ", " };
            let RequestId { client, serial } = request_id;
            write!(
                f,
                "{separator}request {serial} of client {client} added {} to make {sum}",
                add.by
            )?;
        }
        for (node, caller) in &self.callers {
            let Caller {
                breaker,
                generation,
                in_progress,
                ..
            } = caller;
            let count = in_progress.len();
            write!(
                f,
                "; {node}: {count} in progress, {breaker:?} in generation {generation}"
            )?;
        }
        write!(f, "{}", self.violated)
    }
}

impl<M: Machine<Call = Call, Event = Event>> Ghost<M> for History {
    fn on_call(&mut self, _: usize, _: NodeId, call: &Call) {
        self.calls.insert(call.call_id, (call.tenant, call.request));
        if call.again {
            self.again.insert(call.call_id);
        }
        if let Some(declined) = &mut self.declined {
            declined.remove(&call.request.request_id);
        }
    }

    fn on_event(&mut self, node: NodeId, event: &Event) {
        match event {
            Event::Executed {
                request_id,
                operation,
                result,
            } => self.on_executed(*request_id, *operation, *result),
            Event::Attempted {
                call_id,
                attempt,
                generation,
                ..
            } => self.on_attempted(node, *call_id, *attempt, *generation),
            Event::Granted => self.caller(node).grants += 1,
            Event::Opened { generation } => {
                let is_reopened = self.caller(node).breaker == Breaker::HalfOpen;
                self.reach(is_reopened, Reached::Reopened);
                self.set_breaker(node, Breaker::Open, *generation);
            }
            Event::Cooled { generation } => self.set_breaker(node, Breaker::HalfOpen, *generation),
            Event::Closed { by, generation } => {
                let caller = self.caller(node);
                let is_allowed = caller.breaker == Breaker::HalfOpen && *by == caller.generation;
                self.violated.note(!is_allowed, CLOSED_BY);
                self.reach(true, Reached::Closed);
                self.set_breaker(node, Breaker::Closed, *generation);
            }
            Event::Returned { call_id, outcome } => {
                self.on_returned(*call_id, *outcome);
                self.caller(node).in_progress.remove(call_id);
            }
            Event::Unknown { call_id } => {
                self.caller(node).in_progress.remove(call_id);
            }
            Event::Refused { call_id, refusal } => match refusal {
                Refusal::Shed => self.on_shed(node, *call_id),
                Refusal::NoRetryBudget => self.reach(true, Reached::Unpaid),
                Refusal::Open | Refusal::NoCaller => {}
            },
        }
    }

    fn on_crash(&mut self, node: NodeId) {
        self.callers.remove(&node);
    }
}

impl History {
    pub(super) fn new(setup: Setup) -> Self {
        Self {
            setup,
            calls: Map::default(),
            again: BTreeSet::new(),
            executed: Map::default(),
            callers: Map::default(),
            declined: None,
            violated: Violations::default(),
            reached: BTreeSet::new(),
        }
    }

    fn caller(&mut self, node: NodeId) -> &mut Caller {
        self.callers.entry_or_insert_with(node, Caller::default)
    }

    fn reach(&mut self, is_reached: bool, what: Reached) {
        if is_reached {
            self.reached.insert(what);
        }
    }

    fn set_breaker(&mut self, node: NodeId, breaker: Breaker, generation: u64) {
        let caller = self.caller(node);
        caller.breaker = breaker;
        caller.generation = generation;
    }

    fn on_executed(&mut self, request_id: RequestId, operation: Add, sum: i64) {
        let is_called = self
            .calls
            .values()
            .any(|(_, request)| (request.request_id, request.operation) == (request_id, operation));
        let before = self.executed.get(&request_id).copied();
        let violated = &mut self.violated;
        violated.note(
            before.is_some_and(|(other, _)| other != operation),
            ONE_REQUEST,
        );
        violated.note(!is_called || before.is_some(), DONE_ONCE);
        let declined = self.declined.as_ref();
        let is_declined = declined.is_some_and(|declined| declined.contains(&request_id));
        violated.note(is_declined, DECLINED);
        if before.is_none() {
            self.executed.insert(request_id, (operation, sum));
        }
    }

    fn on_attempted(&mut self, node: NodeId, call_id: CallId, attempt: u32, generation: u64) {
        let setup = self.setup;
        let is_first = attempt == 1 && !self.again.contains(&call_id);
        let caller = self.caller(node);
        caller.in_progress.insert(call_id, generation);
        caller.first_attempts += u32::from(is_first);
        caller.retries += u32::from(!is_first);
        let caller = caller.clone();
        let probes = caller
            .in_progress
            .values()
            .filter(|admitted| **admitted == caller.generation);
        let has_too_many_probes =
            caller.breaker == Breaker::HalfOpen && probes.count() > setup.probes_max as usize;
        let paid = setup.saved_percent_max
            + caller.first_attempts * setup.earned_percent
            + caller.grants * setup.granted_percent;
        let is_beyond_share = self.in_progress(node, call_id) > setup.share as usize;
        self.violated.note(caller.breaker == Breaker::Open, OPEN);
        self.violated.note(has_too_many_probes, FEW_PROBES);
        self.violated.note(caller.retries * 100 > paid, PAID);
        self.violated.note(is_beyond_share, SHARES);
    }

    /// The number of calls in progress at a caller that have the same tenant as this call.
    fn in_progress(&self, node: NodeId, call_id: CallId) -> usize {
        let tenant = |call_id| self.calls.get(call_id).map(|(tenant, _)| *tenant);
        let caller = self.callers.get(&node);
        let calls = caller
            .into_iter()
            .flat_map(|caller| caller.in_progress.keys());
        calls
            .filter(|other| tenant(*other) == tenant(&call_id))
            .count()
    }

    fn on_returned(&mut self, call_id: CallId, outcome: Outcome) {
        let Some((_, request)) = self.calls.get(&call_id).copied() else {
            return;
        };
        let executed = self.executed.get(&request.request_id).copied();
        let own = executed.filter(|(operation, _)| *operation == request.operation);
        match outcome {
            Outcome::Done(sum) => {
                let violated = &mut self.violated;
                violated.note(executed.is_some() && own.is_none(), ONE_REQUEST);
                violated.note(own.is_none_or(|(_, result)| result != sum), ONE_RESULT);
                let is_repeated = self.calls.iter().any(|(other, (_, of))| {
                    *other != call_id && of.request_id == request.request_id
                });
                self.reach(is_repeated, Reached::Repeated);
            }
            Outcome::Conflict => self.reach(true, Reached::Conflict),
            Outcome::Collected => self.reach(true, Reached::Collected),
            Outcome::Full => {}
            Outcome::Declined => {
                self.reach(true, Reached::Declined);
                if let Some(declined) = &mut self.declined {
                    declined.insert(request.request_id);
                }
            }
        }
    }

    fn on_shed(&mut self, node: NodeId, call_id: CallId) {
        let has_room = self.in_progress(node, call_id) < self.setup.share as usize;
        self.violated.note(has_room, NOBODY_SHED);
        self.reach(true, Reached::Shed);
    }
}
