//! The history variable: the client requests, and whether they are linearizable and regular.

use quorate_checker::histories::{self, RegisterCall, RegisterReply};
use quorate_protocols::storage::quorum_register::{Call, Event};

use crate::common::kv::single_attempt;
use crate::common::prelude::*;

/// The client requests and their replies.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct History {
    calls: histories::History<RegisterCall<Option<String>>, RegisterReply<Option<String>>>,
    // `linearizable` and `regular` follow from `calls`, and are recomputed whenever a client
    // request returns.
    pub(crate) linearizable: bool,
    pub(super) regular: bool,
    /// True while no client request has returned twice.
    pub(super) once: bool,
}

impl Default for History {
    fn default() -> Self {
        Self {
            calls: histories::History::default(),
            linearizable: true,
            regular: true,
            once: true,
        }
    }
}

impl fmt::Debug for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let word = match (self.linearizable, self.regular) {
            (true, _) => "linearizable",
            (false, true) => "regular, not linearizable",
            (false, false) => "neither linearizable nor regular",
        };
        write!(f, "{} ({word}", self.calls)?;
        if !self.once {
            write!(f, "; a call returned twice")?;
        }
        write!(f, ")")
    }
}

impl<M: Machine<Call = Call, Event = Event>> Ghost<M> for History {
    fn on_call(&mut self, _: usize, _: NodeId, call: &Call) {
        let (call_id, call) = match call {
            Call::Put { call_id, value, .. } => (call_id, RegisterCall::Put(Some(value.clone()))),
            Call::Get { call_id, .. } => (call_id, RegisterCall::Get),
        };
        self.once &= self.calls.called(single_attempt(*call_id), call).is_ok();
    }

    fn on_event(&mut self, _: NodeId, event: &Event) {
        let (call_id, reply) = match event {
            Event::Done { call_id } => (call_id, RegisterReply::Done),
            Event::Got { call_id, value } => (call_id, RegisterReply::Value(value.clone())),
            Event::Refused { .. } => return,
        };
        self.once &= self.calls.returned(single_attempt(*call_id), reply).is_ok();
        let empty = histories::Register(None);
        self.linearizable = histories::linearizable(&empty, &self.calls).is_ok();
        self.regular = self.linearizable || histories::regular(&empty, &self.calls).is_ok();
    }
}

impl History {
    /// True if two finished operations overlapped.
    pub(super) fn has_overlap(&self) -> bool {
        let operations = self.calls.operations();
        operations.iter().enumerate().any(|(place, one)| {
            operations[..place].iter().any(|other| {
                one.reply.is_some()
                    && other.reply.is_some()
                    && !one.precedes(other)
                    && !other.precedes(one)
            })
        })
    }

    /// True if a get returned a value.
    pub(super) fn has_seen_put(&self) -> bool {
        let operations = self.calls.operations();
        operations
            .iter()
            .any(|one| matches!(one.reply, Some(RegisterReply::Value(Some(_)))))
    }

    /// True if a get returned the value of a put that has not returned.
    pub(super) fn has_seen_unfinished_put(&self) -> bool {
        let operations = self.calls.operations();
        operations.iter().any(|get| {
            let Some(RegisterReply::Value(Some(value))) = get.reply else {
                return false;
            };
            operations.iter().any(|put| {
                matches!(put.call, RegisterCall::Put(Some(written)) if written == value)
                    && put.returned_at.is_none()
            })
        })
    }
}
