//! Records what happens to the members within a step of a [`TimedCluster`], for a trace.

use std::cell::RefCell;

use quorate_machine::{NodeId, NodeSet};

#[cfg(doc)]
use crate::nodes::clocks::TimedCluster;
use crate::values::value::DynValue;

thread_local! {
    /// While this is `Some`, each timed cluster reports here.
    static HAPPENINGS: RefCell<Option<Vec<Happening>>> = const { RefCell::new(None) };
}

/// One of the things that happen in a step of a [`TimedCluster`].
#[derive(Clone, Debug)]
pub enum Happening {
    /// The clock ticks.
    Tick,
    /// A member handles a call.
    Call(NodeId, DynValue),
    /// A timer of a member fires.
    Timer(NodeId, DynValue),
    /// A message arrives.
    Message {
        /// The sender.
        from: NodeId,
        /// The receiver.
        to: NodeId,
        /// A value of the members' `Message` type.
        message: DynValue,
    },
    /// A member crashes, and boots again at once.
    Restart(NodeId),
    /// The faults that are in force from here on. They need not differ from the earlier ones.
    Faults {
        /// The members that have not crashed.
        running: NodeSet,
        /// The sender and the receiver of each link that is cut.
        partition: Vec<(NodeId, NodeId)>,
    },
}

/// Adds the result of `happenings` to the recording. A search makes none, and never calls it.
pub(super) fn note<I: IntoIterator<Item = Happening>>(happenings: impl FnOnce() -> I) {
    if HAPPENINGS.with_borrow(Option::is_some) {
        let new = happenings();
        HAPPENINGS.with_borrow_mut(|all| all.as_mut().map(|all| all.extend(new)));
    }
}

/// Runs `step`, and returns all that happens in it to the members of timed clusters.
pub(crate) fn recorded(step: impl FnOnce()) -> Vec<Happening> {
    HAPPENINGS.set(Some(Vec::new()));
    step();
    HAPPENINGS.take().unwrap_or_default()
}
