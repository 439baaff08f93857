//! The history of transactions on one key.
//!
//! Besides linearizability it checks *strict linearizability* (Aguilera and Frølund, 2003): each
//! transaction that timed out took effect before its timeout, or never. That needs the moment of
//! each timeout, which the shared history of requests and replies does not use.

use quorate_checker::histories::{self, OperationId, Specification};
use quorate_protocols::storage::database::{Call, Database, Event, Failure, Value};
use quorate_protocols::values::kv::{self, Operation};

use crate::common::kv::{OneStore, single_attempt};
use crate::common::prelude::*;
use crate::common::properties::{LINEARIZABLE, RETURN_ONCE};
use crate::storage::database::properties::SETTLED;

#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub(crate) struct History {
    calls: histories::History<Request, Reply>,
    pub(crate) violations: Violations,
}

impl fmt::Debug for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verdict = match [LINEARIZABLE, SETTLED].map(|property| self.violations.of(property)) {
            [false, false] => "linearizable",
            [false, true] => "linearizable, but a transaction took effect after it timed out",
            [true, _] => "not linearizable",
        };
        write!(f, "{} ({verdict})", self.calls)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Request(Operation);

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Reply {
    Given(kv::Reply),
    /// The reply to a change that timed out. The change may or may not have taken effect.
    TimedOut,
}

impl fmt::Display for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0.values().next() {
            Some(new) => write!(f, "{new} if nothing"),
            None => f.write_str("serial read"),
        }
    }
}

/// Prints a reply as the client gets it.
impl fmt::Debug for Reply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Given(reply) => write!(f, "{reply:?}"),
            Self::TimedOut => f.write_str("TimedOut"),
        }
    }
}

impl fmt::Display for Reply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Given(kv::Reply::Done) => "applied",
            Self::Given(kv::Reply::Value(found)) => found.as_deref().unwrap_or("nothing"),
            Self::Given(_) => "not applied",
            Self::TimedOut => "timed out",
        })
    }
}

/// The specification: one key of [`OneStore`], whose changes may time out.
struct Register;

impl Specification for Register {
    type Call = Request;
    type Reply = Reply;
    type Key = ();
    type Part = Value;

    fn key_of(_: &Request) -> &() {
        &()
    }

    fn part(&self, (): &()) -> Value {
        None
    }

    fn apply(value: &Value, call: &Request) -> (Value, Reply) {
        let (next, reply) = OneStore::apply(value, &call.0);
        (next, Reply::Given(reply))
    }

    fn only_reads(call: &Request) -> bool {
        OneStore::only_reads(&call.0)
    }

    fn allows(value: &Value, call: &Request, reply: Option<&Reply>) -> Option<Value> {
        let (next, expected) = Self::apply(value, call);
        let is_allowed = |reply: &Reply| *reply == Reply::TimedOut || *reply == expected;
        reply.is_none_or(is_allowed).then_some(next)
    }
}

impl Ghost<Variant<Database>> for History {
    fn on_call(&mut self, _: usize, _: NodeId, call: &Call) {
        if let Call::Transact {
            call_id, operation, ..
        } = call
        {
            let request = Request(operation.clone());
            let is_new = self.calls.called(single_attempt(*call_id), request).is_ok();
            let is_new = require!(is_new, "Two calls have the id {call_id}.");
            self.violations.check(RETURN_ONCE, is_new);
        }
    }

    fn on_event(&mut self, node: NodeId, event: &Event) {
        let (call_id, reply) = match event {
            Event::Replied { call_id, reply } => (call_id, Reply::Given(reply.clone())),
            Event::Failed {
                call_id,
                failure: Failure::TimedOut,
            } => return self.on_timeout(node, *call_id),
            // The client request has no effect.
            Event::Refused { .. } | Event::Failed { .. } => return,
            Event::Wrote { .. } | Event::Read { .. } => unreachable!("all calls are transactions"),
        };
        self.record(node, *call_id, reply);
        self.evaluate(node, *call_id);
    }
}

impl History {
    fn request(&self, id: OperationId) -> Option<&Request> {
        self.calls.events().iter().find_map(|event| match event {
            histories::Event::Called(called, request) if *called == id => Some(request),
            histories::Event::Called(..) | histories::Event::Returned(..) => None,
        })
    }

    fn record(&mut self, node: NodeId, id: CallId, reply: Reply) {
        let is_first = self.calls.returned(single_attempt(id), reply).is_ok();
        let is_first = require!(
            is_first,
            "{node} answers call {id}, which has its answer already."
        );
        self.violations.check(RETURN_ONCE, is_first);
    }

    fn on_timeout(&mut self, node: NodeId, id: CallId) {
        let request = self.request(single_attempt(id));
        if request.is_some_and(|request| !Register::only_reads(request)) {
            self.record(node, id, Reply::TimedOut);
        }
    }

    /// Checks the history, after `node` has replied to the call `latest`.
    fn evaluate(&mut self, node: NodeId, latest: CallId) {
        let is_timeout = |event: &histories::Event<Request, Reply>| {
            matches!(event, histories::Event::Returned(_, Reply::TimedOut))
        };
        let timeouts = self.calls.events().iter().filter(|event| is_timeout(event));
        let timed_out: Vec<OperationId> = timeouts.map(histories::Event::id).collect();
        // A change that timed out may take effect at any later time, or never.
        let order = histories::linearizable(&Register, &self.part(|event| !is_timeout(event)));
        let result = order
            .map(drop)
            .map_err(|why| Evidence::from(why).with_calls([latest]));
        self.violations.check(LINEARIZABLE, result);
        // Each change that timed out either took effect before its timeout or never will. Try every
        // combination, one bit per change, until one explains the history.
        let is_settled = (0..1_u32 << timed_out.len()).any(|effects| {
            let part = self.part(|event| {
                let place = timed_out.iter().position(|id| *id == event.id());
                place.is_none_or(|at| effects & (1 << at) != 0)
            });
            histories::linearizable(&Register, &part).is_ok()
        });
        let result = require!(
            is_settled,
            "No order explains the reply of {node} to the operation {}, if each change that timed \
             out ({}) took effect before its timeout or never.",
            single_attempt(latest),
            Vec::from_iter(timed_out.iter().map(OperationId::to_string)).join(", ")
        );
        self.violations
            .check(SETTLED, result.map_err(|why| why.with_calls([latest])));
    }

    /// The history without the events that fail `is_kept`.
    fn part(
        &self,
        is_kept: impl Fn(&histories::Event<Request, Reply>) -> bool,
    ) -> histories::History<Request, Reply> {
        let mut kept = histories::History::default();
        for event in self.calls.events().iter().filter(|event| is_kept(event)) {
            let recorded = kept.record(event.clone());
            assert!(recorded.is_ok(), "a part of a history is a history");
        }
        kept
    }

    pub(super) fn has_applied(&self) -> bool {
        let operations = self.calls.operations();
        let is_applied = |reply| reply == Some(&Reply::Given(kv::Reply::Done));
        operations.iter().any(|one| is_applied(one.reply))
    }

    /// True if a transaction saw a value, although no compare-and-set has been told of its success.
    pub(super) fn is_finished_by_another(&self) -> bool {
        let sees_a_value = |one: &histories::Operation<'_, Request, Reply>| {
            matches!(
                one.reply,
                Some(Reply::Given(
                    kv::Reply::Mismatched | kv::Reply::Value(Some(_))
                ))
            )
        };
        !self.has_applied() && self.calls.operations().iter().any(sees_a_value)
    }
}

#[cfg(test)]
mod tests {
    use super::{Reply, kv};

    #[test]
    fn a_reply_is_printed_as_the_client_gets_it() {
        assert_eq!(format!("{:?}", Reply::Given(kv::Reply::Done)), "Done");
    }
}
