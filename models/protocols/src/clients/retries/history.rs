//! The history variable of the service, and the properties that it judges. Replies do not show
//! executions, attempts or the state of a breaker, so it records these from the nodes' events.

use quorate_protocols::clients::retries::{
    Add, Call, Event, Outcome, Refusal, Request, RequestId, Service, Tenant,
};

use crate::common::prelude::*;
use crate::common::properties::EXECUTED_ONCE;

pub(super) const ONE_RESULT: Property = Property {
    name: "one result",
    meaning: "Every answer to a request has the result of its one execution.",
};
pub(super) const ONE_REQUEST: Property = Property {
    name: "one request per id",
    meaning: "A different request with the same id is refused and not executed.",
};
pub(super) const DECLINED: Property = Property {
    name: "declined requests are not executed",
    meaning: "A request that the server has declined as impossible is not executed, then or \
        later.",
};
pub(super) const OPEN: Property = Property {
    name: "open means no attempt",
    meaning: "While the breaker is open, no attempt is sent.",
};
pub(super) const FEW_PROBES: Property = Property {
    name: "probes are bounded",
    meaning: "A half-open breaker has only a bounded number of trial attempts in progress.",
    // Only the attempts of the present generation count.
};
pub(super) const CLOSED_BY: Property = Property {
    name: "closed by its own generation",
    meaning: "Only an attempt admitted since the breaker last became half open may close it.",
    // Such an attempt has the present generation.
};
pub(super) const SHARES: Property = Property {
    name: "shares are kept",
    meaning: "No tenant has more calls in progress than its share.",
};
pub(super) const NOBODY_SHED: Property = Property {
    name: "tenants are isolated",
    meaning: "The bulkhead refuses (sheds) a tenant's call only if that tenant's own share is \
        used up.",
};
pub(super) const PAID: Property = Property {
    name: "retries are paid for",
    meaning: "Between two restarts, a caller makes no more retries than its budget pays for.",
    // The budget consists of its initial savings, an amount for each new call, and periodic grants.
};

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
    settings: Service,
    pub(super) calls: Map<u64, (Tenant, Request)>,
    /// The calls that repeat an earlier one.
    again: BTreeSet<u64>,
    pub(super) executed: Map<RequestId, (Add, i64)>,
    pub(super) callers: Map<NodeId, Caller>,
    /// The requests that were declined. `None` in models that do not check declined requests.
    pub(super) declined: Option<BTreeSet<RequestId>>,
    pub(super) violations: Violations,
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
        write!(f, "{}", self.violations)
    }
}

impl<M: Machine<Call = Call, Event = Event>> Ghost<M> for History {
    fn on_call(&mut self, _: usize, _: NodeId, call: &Call) {
        self.calls.insert(call.call_id, (call.tenant, call.request));
        if call.again {
            self.again.insert(call.call_id);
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
                let is_allowed = require!(
                    caller.breaker == Breaker::HalfOpen && *by == caller.generation,
                    "An attempt of generation {by} closes the breaker of {node}, which is {:?} in \
                     generation {}.",
                    caller.breaker,
                    caller.generation
                );
                self.violations.check(CLOSED_BY, is_allowed);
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
        // The limits of a caller hold for each of its boots. Its calls end with the crash, and it
        // restarts with a closed breaker and a full budget. Violations so far stay recorded.
        self.callers.remove(&node);
    }
}

impl History {
    pub(super) fn new(settings: Service) -> Self {
        Self {
            settings,
            calls: Map::default(),
            again: BTreeSet::new(),
            executed: Map::default(),
            callers: Map::default(),
            declined: None,
            violations: Violations::default(),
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
        let violations = &mut self.violations;
        let is_called = require!(
            is_called,
            "The server executes {operation:?} as {request_id:?}, which no client has sent."
        );
        violations.check(EXECUTED_ONCE, is_called);
        let declined = self.declined.as_ref();
        let is_possible = require!(
            declined.is_none_or(|declined| !declined.contains(&request_id)),
            "The server executes {request_id:?}, whose client was told that it is declined."
        );
        violations.check(DECLINED, is_possible);
        let Some((first, first_sum)) = self.executed.get(&request_id) else {
            self.executed.insert(request_id, (operation, sum));
            return;
        };
        let is_same = require!(
            *first == operation,
            "The server executes both {first:?} and {operation:?} as {request_id:?}."
        );
        violations.check(ONE_REQUEST, is_same);
        let twice = format!(
            "The server executes {request_id:?} twice, with the results {first_sum} and {sum}."
        );
        violations.check(EXECUTED_ONCE, Err(twice.into()));
    }

    fn on_attempted(&mut self, node: NodeId, call_id: CallId, attempt: u32, generation: u64) {
        let Service {
            retry,
            breaker,
            share,
            ..
        } = self.settings;
        let is_first = attempt == 1 && !self.again.contains(&call_id);
        let caller = self.caller(node);
        caller.in_progress.insert(call_id, generation);
        caller.first_attempts += u32::from(is_first);
        caller.retries += u32::from(!is_first);

        let is_admitted = require!(
            caller.breaker != Breaker::Open,
            "{node} sends attempt {attempt} of call {call_id} while its breaker is open."
        );
        let admitted = caller.in_progress.values();
        let probes = admitted.filter(|at| **at == caller.generation).count();
        let has_few_probes = require!(
            caller.breaker != Breaker::HalfOpen || probes <= breaker.probes_max as usize,
            "The half-open breaker of {node} has {probes} attempts in progress, and may have {}.",
            breaker.probes_max
        );
        let paid = retry.saved_percent_max
            + caller.first_attempts * retry.earned_percent
            + caller.grants * retry.granted_percent;
        let is_paid = require!(
            caller.retries * 100 <= paid,
            "{node} has made {} retries, and its budget has paid for {}.",
            caller.retries,
            f64::from(paid) / 100.0
        );
        let count = self.in_progress(node, call_id);
        let is_within_share = require!(
            count <= share as usize,
            "With call {call_id}, {node} has {count} calls of one tenant in progress, whose share \
             is {share}."
        );
        self.violations.check(OPEN, is_admitted);
        self.violations.check(FEW_PROBES, has_few_probes);
        self.violations.check(PAID, is_paid);
        self.violations.check(SHARES, is_within_share);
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
        match outcome {
            Outcome::Done(sum) => {
                self.check_result(call_id, request, sum);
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
                    let request_id = request.request_id;
                    declined.insert(request_id);
                    let is_true = require!(
                        !self.executed.contains_key(&request_id),
                        "Call {call_id} is told that {request_id:?} is declined, but the server \
                         has executed it."
                    );
                    self.violations.check(DECLINED, is_true);
                }
            }
        }
    }

    /// Compares the result that a call returns with the execution of its request.
    fn check_result(&mut self, call_id: CallId, request: Request, sum: i64) {
        let Request {
            request_id,
            operation,
            ..
        } = request;
        let Some(&(executed, result)) = self.executed.get(&request_id) else {
            let early =
                format!("Call {call_id} returns {sum}, but {request_id:?} is not executed.");
            return self.violations.check(ONE_RESULT, Err(early.into()));
        };
        let is_own = require!(
            executed == operation,
            "Call {call_id} asks to {operation:?} as {request_id:?}, and gets a result, although \
             the server has executed {executed:?} under that id."
        );
        let is_its_result = is_own.clone().and(require!(
            result == sum,
            "Call {call_id} returns {sum}, but the execution of {request_id:?} gave {result}."
        ));
        self.violations.check(ONE_REQUEST, is_own);
        self.violations.check(ONE_RESULT, is_its_result);
    }

    fn on_shed(&mut self, node: NodeId, call_id: CallId) {
        let (count, share) = (self.in_progress(node, call_id), self.settings.share);
        let is_used_up = require!(
            count >= share as usize,
            "{node} sheds call {call_id}, whose tenant has {count} calls in progress and a share \
             of {share}."
        );
        self.violations.check(NOBODY_SHED, is_used_up);
        self.reach(true, Reached::Shed);
    }
}
