//! Availability while faults persist: a partition is not healed, and crashed nodes stay down.
//!
//! Every message on a working link arrives, and requests are sent again, but nothing heals and no
//! operation times out. The messages in flight are all lost, or all arrive: both are tried. If a
//! call still gets no reply, the fault is what prevents it.

use quorate_checker::action::Action;
use quorate_checker::prelude::*;
use quorate_checker::state::{Client, ModelState};
use quorate_checker::tooling::DynModel;
use quorate_papers::cap_store::Timer;

use super::properties::View;

/// Every client request that waits at a live node gets its reply, though faults persist.
pub(crate) fn all_answer(model: &DynModel, state: &View<'_>) -> Result<(), Evidence> {
    let up: NodeSet = state.running().map(|(id, _)| id).collect();
    let waiting_at = |clients: &[Client]| {
        let mut contacts = clients.iter().filter_map(|client| client.waiting);
        contacts.find(|node| up.contains(*node))
    };
    if waiting_at(state.clients).is_none() {
        return Ok(());
    }
    let state = state.to_state();
    for mut state in [state.clone().without_messages(), state] {
        // One retry replaces the lost requests. From then on, only the fault loses messages.
        retry(model, &mut state);
        deliver(model, &mut state);
        if let Some(node) = waiting_at(&state.environment.clients) {
            let sentence =
                format!("{node} is up, but cannot answer its client while the fault lasts.");
            return Err(sentence.into());
        }
    }
    Ok(())
}

/// Fires every timer that sends requests again.
fn retry(model: &DynModel, state: &mut ModelState) {
    for action in model.actions(state) {
        if let Action::Fire { timer, .. } = &action
            && matches!(timer.get(), Some(Timer::Retry(_)))
            && let Some(next) = model.apply(state, &action)
        {
            *state = next;
        }
    }
}

/// Delivers messages until none changes anything.
fn deliver(model: &DynModel, state: &mut ModelState) {
    let mut has_changed = true;
    while has_changed {
        has_changed = false;
        for action in model.actions(state) {
            if matches!(action, Action::Deliver(_))
                && let Some(next) = model.apply(state, &action)
            {
                *state = next;
                has_changed = true;
            }
        }
    }
}
