//! Obsolete messages of the service.

use quorate_protocols::clients::retries::{Message, Service};

use super::properties::Model;
use crate::common::prelude::*;

/// Drops each message that is obsolete both at its sender and at its receiver.
pub(super) fn dropped(model: Model) -> Model {
    model.drop_obsolete(obsolete_at_sender, obsolete_at_receiver)
}

fn is_pending(node: &NodeState<Variant<Service>>, call_id: CallId) -> bool {
    node.up()
        .is_some_and(|state| state.volatile.pending.contains_key(&call_id))
}

/// True if the sender no longer waits for an answer to the message.
fn obsolete_at_sender(sent: &Envelope<'_, Message>, from: &NodeState<Variant<Service>>) -> bool {
    match sent.message {
        Message::Try { call_id, .. } => !is_pending(from, *call_id),
        Message::Tried { .. } => true,
    }
}

/// True if the message can no longer change its receiver's state: the receiver ignores it, or only
/// answers it.
fn obsolete_at_receiver(sent: &Envelope<'_, Message>, to: &NodeState<Variant<Service>>) -> bool {
    match sent.message {
        Message::Try { request, .. } => to.durable().is_some_and(|durable| {
            durable.sessions.knows(request.request_id) && request.acknowledged == 0
        }),
        Message::Tried { call_id, .. } => !is_pending(to, *call_id),
    }
}
