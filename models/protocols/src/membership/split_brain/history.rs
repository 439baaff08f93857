//! The history variable (ghost) of split-brain prevention. It records the status of each node, and
//! how nodes answered after they had stepped aside (stopped serving).

use quorate_checker::clocks::TimedCluster;
use quorate_protocols::membership::split_brain::{Answer, Call, Event, SplitBrain, Status};

use super::synchronous::{NodeEvent, Synchronous};
use crate::common::prelude::*;

/// The emitted events, as far as the properties need them.
#[derive(Clone, PartialEq, Eq, Hash, Default)]
pub(super) struct History {
    /// The last emitted status of each node. A node that has emitted none counts as having stepped
    /// aside, as at boot.
    status: BTreeMap<NodeId, Status>,
    /// A node that had stepped aside served.
    pub(super) aside_serves: bool,
    /// A node that had stepped aside refused to serve.
    pub(super) aside_refuses: bool,
    /// A member has begun to join or to leave.
    pub(super) has_changed: bool,
}

impl fmt::Debug for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let events = self.status.iter().map(|(node, status)| NodeEvent {
            node: *node,
            event: Event::StatusChanged(*status),
        });
        f.debug_list().entries(events).finish()?;
        if self.aside_serves {
            write!(f, "; a node that had stepped aside served")?;
        }
        Ok(())
    }
}

impl History {
    /// True if, whenever a node has taken over, all nodes outside its side have stepped aside.
    pub(super) fn has_one_side(&self) -> bool {
        self.status.values().all(|status| match status {
            Status::TookOver(side) => self
                .status
                .iter()
                .all(|(node, other)| side.contains(*node) || *other == Status::Aside),
            Status::Whole | Status::Undecided | Status::Stays | Status::Aside => true,
        })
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
                self.aside_serves |= is_aside && *answer == Answer::Serve;
                self.aside_refuses |= is_aside && *answer == Answer::Refuse;
                self.has_changed |= *answer == Answer::Begun;
            }
        }
    }

    fn on_crash(&mut self, node: NodeId) {
        self.status.insert(node, Status::Aside);
    }
}
