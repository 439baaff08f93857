//! The checks of single steps, which need no knowledge of clients.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_checker_core::refinement::{Oracle, StateRef, Step};
use quorate_machine::{Durable, Input, Machine, NodeId, NodeSet, Output, State};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::tally::{Tally, kind_of};

/// A step that a node has taken. Without an input, it is the node's boot.
pub(crate) struct Taken<'a, M: Machine> {
    pub(crate) node: NodeId,
    pub(crate) machine: &'a M,
    pub(crate) before: StateRef<'a, M>,
    pub(crate) input: Option<&'a Input<M>>,
    pub(crate) after: &'a State<M>,
    pub(crate) outputs: &'a [Output<M>],
}

/// Checks each step of each node of a [`Simulation`](crate::Simulation), and counts what happens.
///
/// - The step refines the specification, and so would a crash right after it.
/// - The node keeps its [invariant](Machine::holds).
/// - It keeps the promises that its protocol makes about a node.
/// - Its messages are within the limits of its settings.
/// - The changes that it writes to its journal restore its disk.
pub struct Monitor<M: Machine> {
    /// The tie to the protocol's specification, if it has one.
    pub oracle: Option<Arc<dyn Oracle<M>>>,
    /// True if the machine may send this message, which must fit its transport.
    pub fits: fn(&M, &M::Message) -> bool,
    /// The protocol's [own promises](crate::Subject::broken_promise) about a node.
    pub broken_promise: fn(&M, &M::Durable, &State<M>) -> Option<&'static str>,
    /// False for a machine with a seeded bug, so that a promise to its users has to catch the bug.
    pub checks_invariant: bool,
    /// All nodes that exist.
    pub nodes: NodeSet,
    /// The nodes of which nothing is expected.
    pub byzantine: NodeSet,
    /// The kinds of messages and events so far.
    pub tally: Tally,
    /// The disk of each node, as its journal restores it.
    journals: BTreeMap<NodeId, M::Durable>,
}

impl<M: Machine> Monitor<M> {
    /// A monitor of these nodes, without a specification and without limits.
    pub fn new(nodes: NodeSet) -> Self {
        Self {
            oracle: None,
            fits: |_, _| true,
            broken_promise: |_, _, _| None,
            checks_invariant: true,
            nodes,
            byzantine: NodeSet::EMPTY,
            tally: Tally::default(),
            journals: BTreeMap::new(),
        }
    }

    pub(crate) fn check(&mut self, taken: &Taken<'_, M>) {
        let Taken {
            node,
            machine,
            after,
            ..
        } = *taken;
        let has_written = self.write_journal(taken);
        if self.byzantine.contains(node) {
            return;
        }
        for output in taken.outputs {
            match output {
                Output::Send { message, .. } => {
                    self.tally.count(&kind_of("message", message));
                    let fits = (self.fits)(machine, message);
                    assert!(
                        fits,
                        "messages are within their limits: {node} sends {message:?}"
                    );
                }
                Output::Event(event) => self.tally.count(&kind_of("event", event)),
                Output::SetTimer(_) | Output::CancelTimer(_) => {}
            }
        }
        let has_changed = has_written || taken.before.volatile != Some(&after.volatile);
        if self.checks_invariant && has_changed {
            let holds = machine.holds(after);
            assert!(
                holds,
                "local invariants hold: {}, and has {after:?}",
                cause(taken)
            );
        }
        if has_changed
            && let Some(promise) = (self.broken_promise)(machine, taken.before.durable, after)
        {
            panic!("{promise}: {}, and has {after:?}", cause(taken));
        }
        self.check_refinement(taken, has_changed);
    }

    /// Appends the step's changes to the node's journal. Returns true if there are any.
    fn write_journal(&mut self, taken: &Taken<'_, M>) -> bool {
        let Taken { node, before, .. } = taken;
        if taken.input.is_none() {
            self.journals.insert(*node, before.durable.clone());
        }
        let changes = taken.after.durable.changes_since(before.durable);
        let journal = self.journals.entry(*node).or_default();
        changes.iter().for_each(|it| journal.apply(reencoded(it)));
        !changes.is_empty()
    }

    /// Checks that a restart would find this disk. That takes time in proportion to the disk, so
    /// it is not done at every step.
    pub(crate) fn check_journal(&self, node: NodeId, disk: &M::Durable) {
        let restored = &self.journals[&node];
        assert!(
            restored == disk,
            "the journal restores the disk: {node} has {disk:?}, but restores {restored:?}"
        );
        let changes = disk.changes_since(restored);
        assert!(
            changes.is_empty(),
            "nothing is written twice: {node} writes {changes:?}"
        );
    }

    fn check_refinement(&mut self, taken: &Taken<'_, M>, has_changed: bool) {
        let Some(oracle) = &self.oracle else {
            return;
        };
        let mut step = Step {
            machine: taken.machine,
            node: taken.node,
            nodes: self.nodes,
            byzantine: self.byzantine,
            before: StateRef { ..taken.before },
            after: running(taken.after),
            call: None,
            received: None,
            sent: Vec::new(),
            events: Vec::new(),
            may_crash: has_changed,
        };
        match taken.input {
            Some(Input::Call(call)) => step.call = Some(call),
            Some(Input::Message { from, message }) => step.received = Some((*from, message)),
            Some(Input::Timer(_)) | None => {}
        }
        for output in taken.outputs {
            match output {
                Output::Send { to, message } => step.sent.push((*to, message)),
                Output::Event(event) => step.events.push(event),
                Output::SetTimer(_) | Output::CancelTimer(_) => {}
            }
        }
        if !has_changed && step.sent.is_empty() && step.events.is_empty() {
            return; // Every specification lets a node do nothing.
        }
        self.tally.count("steps refined");
        if let Err(reason) = oracle.check(&step) {
            panic!(
                "each step refines the specification: when {}, {reason}",
                cause(taken)
            );
        }
    }
}

pub(crate) fn running<M: Machine>(state: &State<M>) -> StateRef<'_, M> {
    StateRef {
        durable: &state.durable,
        volatile: Some(&state.volatile),
    }
}

/// The cause of a step, as a clause.
fn cause<M: Machine>(taken: &Taken<'_, M>) -> String {
    let node = taken.node;
    match taken.input {
        Some(Input::Call(call)) => format!("{node} is called with {call:?}"),
        Some(Input::Message { from, message }) => {
            format!("{node} receives {message:?} from {from}")
        }
        Some(Input::Timer(timer)) => format!("{node} handles its timer {timer:?}"),
        None => format!("{node} starts"),
    }
}

/// The value as it is read back from a journal.
fn reencoded<T: Serialize + DeserializeOwned>(value: &T) -> T {
    let decoded = postcard::to_stdvec(value).and_then(|bytes| postcard::from_bytes(&bytes));
    decoded.unwrap_or_else(|error| panic!("the journal restores the disk: {error}"))
}
