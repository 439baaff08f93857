//! Obsolete messages of the register: those that neither the sender nor the receiver needs.

use quorate_protocols::storage::quorum_register::{Message, Operation, Phase, Register};

use super::properties::Model;
use crate::common::prelude::*;

/// A reduction: the search forgets each message that can no longer affect its sender or receiver.
pub(super) fn dropped(model: Model) -> Model {
    model.drop_obsolete(obsolete_at_sender, obsolete_at_receiver)
}

/// As [`dropped`], for replicas that store every version that they receive.
pub(super) fn dropped_except_stores(model: Model) -> Model {
    model.drop_obsolete(obsolete_at_sender, |sent, to| {
        !matches!(sent.message, Message::Store { .. }) && obsolete_at_receiver(sent, to)
    })
}

/// True if the coordinator waits for the member's answer to a query.
fn awaits_answer(
    node: &NodeState<Variant<Register>>,
    operation: Operation,
    member: NodeId,
) -> bool {
    matches!(
        phase(node, operation),
        Some(Phase::Query { answered, .. }) if !answered.contains(member)
    )
}

/// True if the coordinator waits for the member to acknowledge a store.
fn awaits_store(node: &NodeState<Variant<Register>>, operation: Operation, member: NodeId) -> bool {
    matches!(phase(node, operation), Some(Phase::Store { stored }) if !stored.contains(member))
}

fn phase(node: &NodeState<Variant<Register>>, operation: Operation) -> Option<Phase> {
    let state = node.up()?;
    let present = state.durable.incarnation == operation.incarnation;
    let pending = state.volatile.pending.get(&operation.number)?;
    present.then_some(pending.phase)
}

/// True if the sender does not need the message to arrive. This assumes that operation ids are
/// unique, which requires that disks keep what they have acknowledged.
fn obsolete_at_sender(
    envelope: &Envelope<'_, Message>,
    from: &NodeState<Variant<Register>>,
) -> bool {
    match envelope.message {
        Message::Query { operation, .. } => !awaits_answer(from, *operation, envelope.to),
        Message::Store { operation, .. } => !awaits_store(from, *operation, envelope.to),
        Message::Answer { .. } | Message::Stored { .. } => true,
    }
}

/// True if the message does not change the receiver, which at most answers it.
fn obsolete_at_receiver(
    envelope: &Envelope<'_, Message>,
    to: &NodeState<Variant<Register>>,
) -> bool {
    match envelope.message {
        Message::Query { .. } => true,
        Message::Answer { operation, .. } => !awaits_answer(to, *operation, envelope.from),
        Message::Stored { operation } => !awaits_store(to, *operation, envelope.from),
        Message::Store { key, version, .. } => to
            .durable()
            .is_none_or(|durable| version.tag <= durable.version(key).tag),
    }
}
