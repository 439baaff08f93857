//! Obsolete messages of the CAP store: see [`World::drop_obsolete`].
//!
//! [`World::drop_obsolete`]: quorate_checker::world::World::drop_obsolete

use quorate_storage::cap::{Cap, Durable, Goal, Message, Operation, Pending, Phase, Role, Version};

use crate::prelude::*;

/// The operation, if it is pending at this node.
pub(super) fn pending(
    node: &NodeState<Variant<Cap>>,
    operation: Operation,
) -> Option<(&Durable, &Pending)> {
    let state = node.up()?;
    let pending = state.volatile.pending.get(&operation.number)?;
    (state.durable.incarnation == operation.incarnation).then_some((&state.durable, pending))
}

/// True if this node waits for the leader's reply to the operation.
fn has_passed(node: &NodeState<Variant<Cap>>, operation: Operation) -> bool {
    node.up().is_some_and(|state| {
        state.durable.incarnation == operation.incarnation
            && state.volatile.passed.contains_key(&operation.number)
    })
}

/// True if an answer of this member counts: it has not answered yet, and the node has joined no
/// later epoch.
fn awaits_answer(node: &NodeState<Variant<Cap>>, operation: Operation, member: NodeId) -> bool {
    pending(node, operation).is_some_and(|(durable, pending)| {
        durable.epoch == pending.epoch
            && matches!(pending.phase, Phase::Query { answered, .. } if !answered.contains(member))
    })
}

/// True if the sender does not need the message to arrive. Until an operation has ended, even a
/// member that has answered may report a later epoch.
pub(super) fn obsolete_at_sender(
    sent: &Envelope<'_, Message>,
    from: &NodeState<Variant<Cap>>,
) -> bool {
    match sent.message {
        Message::Query { operation, .. } | Message::Store { operation, .. } => {
            pending(from, *operation).is_none()
        }
        Message::Pass { operation, .. } => !has_passed(from, *operation),
        Message::Answer { .. }
        | Message::Return { .. }
        | Message::Stored { .. }
        | Message::Behind { .. }
        | Message::Spread { .. } => true,
    }
}

/// True if the receiver ignores the message, or only answers it.
pub(super) fn obsolete_at_receiver(
    sent: &Envelope<'_, Message>,
    to: &NodeState<Variant<Cap>>,
) -> bool {
    let Some(durable) = to.durable() else {
        return false;
    };
    match sent.message {
        Message::Query { epoch, .. } => *epoch <= durable.epoch,
        Message::Store { key, version, .. } => {
            version.tag.epoch < durable.epoch
                || (version.tag.epoch == durable.epoch && version.tag <= durable.version(key).tag)
        }
        Message::Spread { versions } => {
            let has = |(key, version): &(String, Version)| version.tag <= durable.version(key).tag;
            versions.iter().all(has)
        }
        Message::Answer { operation, .. } => !awaits_answer(to, *operation, sent.from),
        Message::Stored { operation } => !pending(to, *operation).is_some_and(|(_, pending)| {
            matches!(pending.phase, Phase::Store { stored } if !stored.contains(sent.from))
        }),
        Message::Pass { epoch, .. } => {
            let has_role = to.up().is_some_and(|it| it.volatile.role != Role::Follower);
            *epoch < durable.epoch || (*epoch == durable.epoch && !has_role)
        }
        Message::Return { operation, .. } => !has_passed(to, *operation),
        Message::Behind { operation, .. } if has_passed(to, *operation) => false,
        Message::Behind { operation, epoch } => {
            pending(to, *operation).is_none_or(|(durable, pending)| {
                let is_storing =
                    pending.goal != Goal::Get && matches!(pending.phase, Phase::Store { .. });
                *epoch <= durable.epoch && (is_storing || pending.epoch == durable.epoch)
            })
        }
    }
}
