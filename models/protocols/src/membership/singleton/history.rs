//! The history variable of the singleton service. The properties are not about replies, so it
//! records the roles of the nodes, and the writes that the resource accepted.

use quorate_protocols::membership::lease::{self, Epoch, Outcome};
use quorate_protocols::membership::singleton::{Call, Event, Role, Singleton};

use super::{ASIDE, NEVER_FALL, ONE_WRITER};
use crate::common::prelude::*;

/// The emitted events, as far as the properties need them.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub struct History {
    /// The last emitted role of each node.
    roles: BTreeMap<NodeId, Role>,
    /// The node that wrote with each token.
    writers: BTreeMap<Epoch, NodeId>,
    /// The pending client requests to write that were made at a node that did not run the service,
    /// each with that node.
    aside: BTreeMap<CallId, NodeId>,
    /// The resource has refused a write.
    pub(crate) fenced: bool,
    /// A node that did not run the service has refused a write.
    pub(super) refused_aside: bool,
    /// A node has delayed its request for the lease, so that the preferred side of a partition
    /// could ask first.
    pub(super) waited: bool,
    pub(crate) violations: Violations,
}

impl fmt::Debug for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "writers {:?}; roles {:?}", self.writers, self.roles)?;
        write!(f, "{}", self.violations)
    }
}

impl History {
    fn runs(&self, node: NodeId) -> bool {
        self.roles.get(&node) == Some(&Role::Runs)
    }

    /// True if both nodes have written.
    pub(crate) fn both_wrote(&self) -> bool {
        let writers: BTreeSet<&NodeId> = self.writers.values().collect();
        writers.len() > 1
    }

    /// The node that wrote with the largest token.
    pub(super) fn last_writer(&self) -> Option<NodeId> {
        self.writers.last_key_value().map(|(_, node)| *node)
    }

    /// True if both nodes run the service.
    pub(crate) fn both_run(&self) -> bool {
        let roles = self.roles.values();
        roles.filter(|role| **role == Role::Runs).count() > 1
    }

    /// A node that does not run the service refuses a write in the step of the call. If only the
    /// answer were judged, a node could send the write and crash.
    pub(super) fn require_prompt_refusals(&self) -> Result<(), Evidence> {
        let Some((call_id, node)) = self.aside.first_key_value() else {
            return Ok(());
        };
        let sentence = format!(
            "{node} got call {call_id} while it did not run the service, yet it has not refused \
             the write."
        );
        Err(Evidence::from(sentence).with_calls([*call_id]))
    }

    fn on_accepted(&mut self, from: NodeId, epoch: Epoch) {
        if let Some((largest, writer)) = self.writers.last_key_value() {
            let keeps_order = require!(
                *largest <= epoch,
                "The resource accepts a write of {from} with the token {epoch:?}, after one of \
                 {writer} with {largest:?}."
            );
            self.violations.check(NEVER_FALL, keeps_order);
        }
        if let Some(before) = self.writers.insert(epoch, from) {
            let is_alone = require!(
                before == from,
                "The resource has accepted writes of both {before} and {from} with the token \
                 {epoch:?}."
            );
            self.violations.check(ONE_WRITER, is_alone);
        }
    }
}

impl Ghost<Variant<Singleton>> for History {
    fn on_call(&mut self, _: usize, node: NodeId, call: &Call) {
        if let Call::Write { call_id, .. } = call
            && !self.runs(node)
        {
            self.aside.insert(*call_id, node);
        }
    }

    fn on_event(&mut self, node: NodeId, event: &Event) {
        match event {
            Event::Decided(role) => {
                self.roles.insert(node, *role);
                self.waited |= *role == Role::Second;
            }
            Event::Lease(lease::Event::Accepted { from, epoch }) => self.on_accepted(*from, *epoch),
            Event::Lease(lease::Event::Refused { .. }) => self.fenced = true,
            Event::Lease(lease::Event::Done { call_id, outcome })
                if self.aside.remove(call_id).is_some() =>
            {
                let is_sent = matches!(
                    outcome,
                    Outcome::Written | Outcome::Fenced | Outcome::Unknown
                );
                self.refused_aside |= *outcome == Outcome::NotHolding;
                let is_refused = require!(
                    !is_sent,
                    "{node} got call {call_id} while it did not run the service, yet it sent the \
                     write, whose outcome is {outcome:?}."
                );
                let is_refused = is_refused.map_err(|evidence| evidence.with_calls([*call_id]));
                self.violations.check(ASIDE, is_refused);
            }
            Event::Lease(_) => {}
        }
    }

    fn on_crash(&mut self, node: NodeId) {
        self.roles.remove(&node);
    }
}
