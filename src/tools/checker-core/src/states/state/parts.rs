//! The view of a state that a condition gets, with its types erased.

use std::cell::Cell;

use crate::nodes::input::DynEnvelope;
use crate::nodes::node::DynNode;
use crate::states::memory::Memory;
use crate::states::state::{Environment, ModelState};
use crate::values::value::Shared;

/// A borrowed view of a state, whose parts may be stored separately. It records which parts a
/// condition reads.
pub struct Parts<'a> {
    nodes: Vec<&'a DynNode>,
    /// True if a condition has read any node.
    pub(crate) was_any_read: Cell<bool>,
    /// True if a condition has called `nodes`, which also shows the nodes that are down. Reading
    /// only the running nodes does not set this flag.
    pub(crate) were_all_read: Cell<bool>,
    messages: Vec<&'a Shared<DynEnvelope>>,
    were_read: Cell<bool>,
    /// The clients, the ghost and the remaining faults.
    pub environment: &'a Environment,
    /// The earlier states of the nodes, if the state is one of a single run.
    pub(crate) memory: Option<&'a Memory>,
}

impl<'a> Parts<'a> {
    pub(crate) fn new(
        nodes: impl IntoIterator<Item = &'a DynNode>,
        messages: impl IntoIterator<Item = &'a Shared<DynEnvelope>>,
        environment: &'a Environment,
    ) -> Self {
        Self {
            nodes: nodes.into_iter().collect(),
            messages: messages.into_iter().collect(),
            were_read: Cell::new(false),
            was_any_read: Cell::new(false),
            were_all_read: Cell::new(false),
            environment,
            memory: None,
        }
    }

    pub(crate) fn nodes(&self) -> &[&'a DynNode] {
        self.were_all_read.set(true);
        self.nodes_for_running()
    }

    /// The nodes, for a caller that looks only at those that run.
    pub(super) fn nodes_for_running(&self) -> &[&'a DynNode] {
        self.was_any_read.set(true);
        &self.nodes
    }

    pub(crate) fn messages(&self) -> &[&'a Shared<DynEnvelope>] {
        self.were_read.set(true);
        &self.messages
    }

    /// Copies the parts into a state.
    pub fn to_state(&self) -> ModelState {
        ModelState {
            nodes: self.nodes().iter().copied().cloned().collect(),
            network: Shared::new(self.messages().iter().copied().cloned().collect()),
            environment: self.environment.clone(),
            memory: self.memory.cloned().unwrap_or_default(),
        }
    }

    /// True if a condition has read the messages since this method was last called.
    pub(crate) fn were_messages_read(&self) -> bool {
        self.were_read.take()
    }
}
