//! The history variable of split-brain prevention. It records no calls, but the status of each
//! node, and how nodes answered after they had stepped aside (stopped serving).

use quorate_checker::clocks::TimedCluster;
use quorate_protocols::membership::split_brain::{Answer, Call, Event, SplitBrain, Status};

use super::ASIDE;
use super::synchronous::{NodeEvent, Synchronous};
use crate::common::prelude::*;

/// The emitted events, as far as the properties need them.
#[derive(Clone, PartialEq, Eq, Hash, Default)]
pub(super) struct History {
    /// The last emitted status of each node. A node that has emitted none counts as having stepped
    /// aside, as at boot.
    status: BTreeMap<NodeId, Status>,
    /// A node that had stepped aside refused to serve.
    pub(super) aside_refuses: bool,
    /// A member has begun to join or to leave.
    pub(super) has_changed: bool,
    pub(super) violations: Violations,
}

impl fmt::Debug for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let events = self.status.iter().map(|(node, status)| NodeEvent {
            node: *node,
            event: Event::StatusChanged(*status),
        });
        f.debug_list().entries(events).finish()?;
        write!(f, "{}", self.violations)
    }
}

impl History {
    /// Whenever a node has taken over, all nodes outside its side have stepped aside.
    pub(super) fn require_one_side(&self) -> Result<(), Evidence> {
        for (node, status) in &self.status {
            let Status::TookOver(side) = status else {
                continue;
            };
            for (other, status) in &self.status {
                require!(
                    side.contains(*other) || *status == Status::Aside,
                    "{node} has taken over with the side {side}, but {other} still serves: its \
                     status is {status:?}."
                )?;
            }
        }
        Ok(())
    }

    pub(super) fn has_taken_over(&self) -> bool {
        let mut status = self.status.values();
        status.any(|status| matches!(status, Status::TookOver(_)))
    }

    pub(super) fn is_whole(&self) -> bool {
        let mut status = self.status.values();
        !self.status.is_empty() && status.all(|status| *status == Status::Whole)
    }
}

impl Ghost<TimedCluster<Synchronous>> for History {
    fn on_event(&mut self, _: NodeId, NodeEvent { node, event }: &NodeEvent) {
        Ghost::<Variant<SplitBrain>>::on_event(self, *node, event);
    }
}

/// The same history in the model that shows each member as a node.
impl Ghost<Variant<SplitBrain>> for History {
    fn assign_id(call: &mut Call, id: CallId) {
        let (Call::MayServe { call_id }
        | Call::Admit { call_id, .. }
        | Call::Retire { call_id, .. }) = call;
        *call_id = id;
    }

    fn on_event(&mut self, node: NodeId, event: &Event) {
        match event {
            Event::StatusChanged(status) => {
                self.status.insert(node, *status);
            }
            Event::Answered { answer, .. } => {
                let is_aside = self.status.get(&node) == Some(&Status::Aside);
                let is_right = require!(
                    !is_aside || *answer != Answer::Serve,
                    "{node} answers Serve, although it has stepped aside."
                );
                self.violations.check(ASIDE, is_right);
                self.aside_refuses |= is_aside && *answer == Answer::Refuse;
                self.has_changed |= *answer == Answer::Begun;
            }
        }
    }

    fn on_crash(&mut self, node: NodeId) {
        self.status.insert(node, Status::Aside);
    }
}
