//! The history variable of back-off. The replies carry nothing, so it records what the server has
//! executed, and not the clients' requests.

use quorate_protocols::clients::backoff::{Call, Event};

use crate::common::prelude::*;
use crate::common::properties::EXECUTED_ONCE;

pub(super) const ALONE: Property = Property {
    name: "one request per slot",
    meaning: "An executed request was the only one in its slot.",
};
pub(super) const BOUNDED: Property = Property {
    name: "waits are bounded",
    meaning: "No client waits longer than the largest back-off.",
};

pub(super) const DOUBLINGS_MAX: u32 = 3;

/// The executed requests, and whether any overlapped.
#[derive(Clone, PartialEq, Eq, Hash, Default)]
pub(super) struct History {
    pub(super) done: BTreeSet<(NodeId, u64)>,
    pub(super) overlapped: bool,
    pub(super) served_after: bool,
    pub(super) violations: Violations,
}

impl fmt::Debug for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.done.is_empty() {
            write!(f, "no call is executed")?;
        }
        for (number, (node, call_id)) in self.done.iter().enumerate() {
            let separator = if number == 0 { "" } else { ", " };
            write!(f, "{separator}call {call_id} of {node} is executed")?;
        }
        if self.overlapped {
            write!(f, "; requests overlapped")?;
        }
        write!(f, "{}", self.violations)
    }
}

impl<M: Machine<Call = Call, Event = Event>> Ghost<M> for History {
    fn on_event(&mut self, node: NodeId, event: &Event) {
        match *event {
            Event::Tried {
                from,
                call_id,
                together,
                done,
            } => {
                self.overlapped |= together > 1;
                let is_alone = require!(
                    !done || together <= 1,
                    "{node} executes call {call_id} of {from} in a slot with {together} requests."
                );
                self.violations.check(ALONE, is_alone);
                let is_new = require!(
                    !done || self.done.insert((from, call_id)),
                    "{node} executes call {call_id} of {from} a second time."
                );
                self.violations.check(EXECUTED_ONCE, is_new);
            }
            Event::Waits { doublings, .. } => {
                let is_bounded = require!(
                    doublings <= DOUBLINGS_MAX,
                    "{node} has doubled its delay {doublings} times, and the limit is \
                     {DOUBLINGS_MAX}."
                );
                self.violations.check(BOUNDED, is_bounded);
            }
            Event::Returned { .. } => self.served_after |= self.overlapped,
            Event::Refused { .. } => {}
        }
    }
}
