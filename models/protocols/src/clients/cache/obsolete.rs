//! Obsolete messages of the cache.

use quorate_protocols::clients::cache::{Cache, Message, RequestId, Waiting};

use super::properties::{Model, STORE};
use crate::common::prelude::*;

/// Drops each message that is obsolete both at its sender and at its receiver.
pub(super) fn dropped(model: Model) -> Model {
    model.drop_obsolete(obsolete_at_sender, obsolete_at_receiver)
}

/// True if the cache runs and waits for the answer to this request.
fn waits_for(cache: &NodeState<Variant<Cache>>, request: RequestId) -> bool {
    cache.up().is_some_and(|state| {
        let number = request.number;
        let mut fetches = state.volatile.fetches.values();
        let mut waiting = state.volatile.waiting.values();
        request.incarnation == state.durable.incarnation
            && (fetches.any(|fetch| fetch.number == number)
                || waiting.any(|one| *one == Waiting::Put { number }))
    })
}

/// True if the sender no longer waits for an answer to the message.
fn obsolete_at_sender(sent: &Envelope<'_, Message>, from: &NodeState<Variant<Cache>>) -> bool {
    match sent.message {
        Message::Fetch { request, .. } => !waits_for(from, *request),
        Message::Fetched { .. }
        | Message::Write { .. }
        | Message::Written { .. }
        | Message::Invalidate { .. }
        | Message::Invalidated { .. } => true,
    }
}

/// True if the message can no longer change its receiver's state: the receiver ignores it, or only
/// answers it.
fn obsolete_at_receiver(sent: &Envelope<'_, Message>, to: &NodeState<Variant<Cache>>) -> bool {
    match sent.message {
        Message::Fetch { .. } => true,
        Message::Fetched { request, .. } | Message::Written { request, .. } => {
            !waits_for(to, *request)
        }
        Message::Write { request, .. } => to.durable().is_some_and(|durable| {
            // No model has a longer window than a deployment.
            !Cache::new(STORE, STORE.into()).is_new_put(durable, sent.from, *request)
        }),
        Message::Invalidated { key, version } => to.up().is_none_or(|state| {
            let put = (key.clone(), *version);
            !state.volatile.invalidations.contains_key(&put)
        }),
        Message::Invalidate { .. } => false,
    }
}
