//! History of the client requests, and the steps that each node has learned.
//!
//! A node's *stage* is the ring's epoch together with the last step of a ring change (announced,
//! switched or settled) that the node has learned. A history of requests and replies has no
//! stages.

use quorate_protocols::storage::database::{self, Database};
use quorate_protocols::storage::rebalance::{Call, Event, Rebalance, Stage, Step};
use quorate_protocols::values::kv::Reply;

use super::{FIRST, IN_ORDER};
use crate::common::prelude::*;

/// A node's answer to a proposed change.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct Decision {
    pub(super) node: NodeId,
    /// The stage of the node when it answered.
    pub(super) stage: Stage,
    pub(super) is_chosen: bool,
}

/// The history of the ring, together with the history `G` of the database's client requests.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct History<G> {
    pub(super) calls: G,
    /// The stage of each node.
    stages: Vec<Stage>,
    may_abort: bool,
    /// The answer to each client request that proposed a ring change.
    pub(super) answers: BTreeMap<CallId, Decision>,
    /// True once a client request has returned a value at a node whose reads have switched away
    /// from the initial ring.
    pub(super) is_crossed: bool,
    pub(super) violations: Violations,
}

impl<G> History<G> {
    pub(super) fn new(nodes: usize, may_abort: bool, calls: G) -> Self {
        Self {
            calls,
            stages: vec![FIRST; nodes],
            may_abort,
            answers: BTreeMap::new(),
            is_crossed: false,
            violations: Violations::default(),
        }
    }

    fn stage(&mut self, node: NodeId) -> Option<&mut Stage> {
        self.stages.get_mut(usize::try_from(node.0).ok()?)
    }
}

/// True if the client request returned a value.
fn returns_value(event: &database::Event) -> bool {
    match event {
        database::Event::Read { values, .. } => !values.is_empty(),
        database::Event::Replied { reply, .. } => *reply != Reply::Value(None),
        database::Event::Wrote { .. }
        | database::Event::Refused { .. }
        | database::Event::Failed { .. } => false,
    }
}

impl<G: fmt::Debug> fmt::Debug for History<G> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}{}", self.calls, self.violations)
    }
}

impl<G: Ghost<Variant<Database>>> Ghost<Variant<Rebalance>> for History<G> {
    fn finished(event: &Event) -> Option<CallId> {
        match event {
            Event::Database(event) => G::finished(event),
            Event::Proposed { call_id } | Event::Refused { call_id, .. } => Some(*call_id),
            Event::Learned { .. } | Event::Decided { .. } | Event::Streamed { .. } => None,
        }
    }

    fn on_call(&mut self, client: usize, node: NodeId, call: &Call) {
        if let Call::Database(call) = call {
            self.calls.on_call(client, node, call);
        }
    }

    fn on_event(&mut self, node: NodeId, event: &Event) {
        match event {
            Event::Database(event) => {
                let reads_by_next = self
                    .stage(node)
                    .is_some_and(|stage| stage.epoch > FIRST.epoch || stage.step == Step::Switched);
                self.is_crossed |= reads_by_next && returns_value(event);
                self.calls.on_event(node, event);
            }
            Event::Decided { call_id, is_chosen } => {
                if let Some(&mut stage) = self.stage(node) {
                    self.answers.insert(
                        *call_id,
                        Decision {
                            node,
                            stage,
                            is_chosen: *is_chosen,
                        },
                    );
                }
            }
            Event::Learned { stage } => {
                let may_abort = self.may_abort;
                if let Some(known) = self.stage(node) {
                    let aborts = known.step == Step::Announced
                        && known.next().and_then(Stage::next) == Some(*stage);
                    let is_next = known.next() == Some(*stage) || (may_abort && aborts);
                    let is_next = require!(
                        is_next,
                        "{node} learns the stage {stage:?}, which does not follow {known:?}."
                    );
                    *known = *stage;
                    self.violations.check(IN_ORDER, is_next);
                }
            }
            Event::Proposed { .. } | Event::Refused { .. } | Event::Streamed { .. } => {}
        }
    }

    fn on_crash(&mut self, node: NodeId) {
        self.calls.on_crash(node);
    }
}
