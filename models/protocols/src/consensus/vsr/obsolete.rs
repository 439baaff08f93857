//! Obsolete messages of Viewstamped Replication.

use quorate_checker::calls::MachineOf;
use quorate_protocols::consensus::vsr::{Message, Volatile, Vsr};

use crate::common::prelude::*;

/// True if the receiver has no further use for a message. Few messages are obsolete for a receiver
/// that is `forgetful`, because a crash makes it forget its view.
pub(super) fn is_obsolete(
    sent: &Envelope<'_, Message>,
    node: &NodeState<MachineOf<Vsr>>,
    forgetful: NodeSet,
) -> bool {
    let unless = |waits: &dyn Fn(u64, &Volatile) -> bool| match (node.up(), node.durable()) {
        (Some(state), _) => !waits(state.durable.boots, &state.volatile),
        (None, Some(durable)) => {
            let resumed = durable.resumed(sent.to, None);
            !resumed.is_some_and(|volatile| waits(durable.boots, &volatile))
        }
        (None, None) => true,
    };
    match *sent.message {
        Message::Reply { number, .. } => {
            unless(&|boots, replica| number == (boots, replica.answered))
        }
        Message::RecoveryResponse { nonce, .. } => {
            unless(&|boots, replica| nonce == boots && replica.is_recovering())
        }
        // These messages matter only to the primary of their view. Even after a crash a primary
        // never returns to its view, so they become obsolete whether or not the receiver can crash.
        Message::PrepareOk { view, op } => {
            unless(&|_, replica| replica.is_normal_in(view) && replica.log.commit < op)
        }
        Message::GetState { view, .. } | Message::Following { view } => {
            unless(&|_, replica| replica.is_normal_in(view))
        }
        _ if forgetful.contains(sent.to) => false,
        Message::Prepare { view, .. }
        | Message::Commit { view, .. }
        | Message::NewState { view, .. } => unless(&|_, replica| replica.view <= view),
        Message::StartViewChange { view, .. }
        | Message::DoViewChange { view, .. }
        | Message::StartView { view, .. } => unless(&|_, replica| replica.is_before(view)),
        Message::Request(_) | Message::Recovery { .. } | Message::Suspect { .. } => false,
    }
}
