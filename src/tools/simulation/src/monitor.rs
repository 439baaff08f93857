//! The checks of single steps, which need no knowledge of clients.

use std::fmt;

use quorate_checker_core::value::DynValue;
use quorate_machine::{NodeId, NodeSet};

use crate::erased::{DynInput, DynOutput};
use crate::tally::{Tally, kind_of};

/// A step that a node has taken, as it looks from outside. Without an input, it is the node's boot.
pub(crate) struct Observed<'a> {
    pub(crate) node: NodeId,
    pub(crate) input: Option<&'a DynInput>,
    pub(crate) outputs: &'a [DynOutput],
}

/// Prints the cause of the step, as a clause.
impl fmt::Display for Observed<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let node = self.node;
        match self.input {
            Some(DynInput::Call(call)) => write!(f, "{node} is called with {call:?}"),
            Some(DynInput::Message { from, message }) => {
                write!(f, "{node} receives {message:?} from {from}")
            }
            Some(DynInput::Timer(timer)) => write!(f, "{node} handles its timer {timer:?}"),
            None => write!(f, "{node} starts"),
        }
    }
}

/// The same step from inside: the questions about it that need the type of the machine.
pub(crate) trait DynTaken {
    /// Appends the step's changes to the node's journal. Returns true if there are any.
    fn write_journal(&mut self) -> bool;
    fn has_changed_memory(&self) -> bool;
    /// The node's state after the step.
    fn after(&self) -> &dyn fmt::Debug;
    /// True if the node [may send](crate::Rules::fits) the message.
    fn fits(&self, message: &DynValue) -> bool;
    /// True if the node's invariant holds after the step.
    fn holds(&self) -> bool;
    /// A [property](crate::Rules::violated_property) that the step has violated, if there is any.
    fn violated_property(&self) -> Option<&'static str>;
    /// The verdict of the specification, if there is one.
    fn refines(
        &self,
        monitor: &Monitor,
        observed: &Observed<'_>,
        may_crash: bool,
    ) -> Option<Result<(), String>>;
}

/// Checks each step of each node of a [`Simulation`](crate::Simulation) against that simulation's
/// [`Rules`](crate::Rules), and counts what happens.
///
/// - The step refines the specification, and so would a crash right after it.
/// - The node keeps its [invariant](quorate_machine::Machine::holds).
/// - It satisfies its protocol's properties of a single node.
/// - Its messages are within the limits of its settings.
/// - The changes that it writes to its journal restore its disk.
pub struct Monitor {
    /// False for a machine with a seeded bug, so that a property that users can observe has to
    /// catch the bug.
    pub checks_invariant: bool,
    /// All nodes that exist.
    pub nodes: NodeSet,
    /// The nodes of which nothing is expected.
    pub byzantine: NodeSet,
    /// The kinds of messages and events so far.
    pub tally: Tally,
}

impl Monitor {
    /// A monitor of these nodes.
    pub fn new(nodes: NodeSet) -> Self {
        Self {
            checks_invariant: true,
            nodes,
            byzantine: NodeSet::EMPTY,
            tally: Tally::default(),
        }
    }

    pub(crate) fn check(&mut self, step: &Observed<'_>, taken: &mut dyn DynTaken) {
        let node = step.node;
        let has_written = taken.write_journal();
        if self.byzantine.contains(node) {
            return;
        }
        let mut has_spoken = false;
        for output in step.outputs {
            match output {
                DynOutput::Send { message, .. } => {
                    self.tally.count(&kind_of("message", message));
                    assert!(
                        taken.fits(message),
                        "messages are within their limits: {node} sends {message:?}"
                    );
                }
                DynOutput::Event(event) => self.tally.count(&kind_of("event", event)),
                DynOutput::SetTimer(_) | DynOutput::CancelTimer(_) => continue,
            }
            has_spoken = true;
        }
        let has_changed = has_written || taken.has_changed_memory();
        let after = taken.after();
        if self.checks_invariant && has_changed {
            assert!(
                taken.holds(),
                "local invariants hold: {step}, and has {after:?}"
            );
        }
        if has_changed && let Some(property) = taken.violated_property() {
            panic!("{property}: {step}, and has {after:?}");
        }
        if !has_changed && !has_spoken {
            return; // Every specification lets a node do nothing.
        }
        let Some(verdict) = taken.refines(self, step, has_changed) else {
            return;
        };
        self.tally.count("steps refined");
        if let Err(reason) = verdict {
            panic!("each step refines the specification: when {step}, {reason}");
        }
    }
}
