//! The inputs and outputs of any machine, made of the checker's erased values.
//!
//! The checker's own inputs and outputs do not fit a simulation. Its inputs borrow envelopes that
//! stand in a world's queues, and its outputs keep sends and timers apart, without their order.

use quorate_checker_core::value::AnyValue;
use quorate_machine::NodeId;

/// An [`Input`](quorate_machine::Input) of any machine.
#[derive(Clone)]
pub(crate) enum AnyInput {
    Call(AnyValue),
    Message { from: NodeId, message: AnyValue },
    Timer(AnyValue),
}

/// An [`Output`](quorate_machine::Output) of any machine.
pub(crate) enum AnyOutput {
    Send { to: NodeId, message: AnyValue },
    SetTimer(AnyValue),
    CancelTimer(AnyValue),
    Event(AnyValue),
}

/// A message of any machine, with its sender and its receiver.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct AnySent {
    pub(crate) from: NodeId,
    pub(crate) to: NodeId,
    pub(crate) message: AnyValue,
}
