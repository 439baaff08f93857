//! The inputs and outputs of any machine, made of the checker's type-erased values.
//!
//! The checker's own inputs and outputs do not fit a simulation. Its inputs borrow envelopes that
//! stand in a model's queues, and its outputs keep sends and timers apart, without their order.

use quorate_checker_core::value::DynValue;
use quorate_machine::NodeId;

/// An [`Input`](quorate_machine::Input) of any machine.
#[derive(Clone)]
pub(crate) enum DynInput {
    Call(DynValue),
    Message { from: NodeId, message: DynValue },
    Timer(DynValue),
}

/// An [`Output`](quorate_machine::Output) of any machine.
pub(crate) enum DynOutput {
    Send { to: NodeId, message: DynValue },
    SetTimer(DynValue),
    CancelTimer(DynValue),
    Event(DynValue),
}

/// A message of any machine, with its sender and its receiver.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct DynSent {
    pub(crate) from: NodeId,
    pub(crate) to: NodeId,
    pub(crate) message: DynValue,
}
