//! Availability while faults persist: a partition is not healed, and crashed nodes stay down.
//!
//! Every message on a working link arrives, and requests are sent again, but nothing heals and no
//! operation times out. The messages in flight are all lost, or all arrive: both are tried. If a
//! call still gets no reply, the fault is what prevents it.

use quorate_checker::action::Action;
use quorate_checker::explanation::explain;
use quorate_checker::state::{Client, ModelState};
use quorate_machine::NodeSet;
use quorate_papers::cap_store::Timer;

use super::Store;
use super::properties::View;

/// True if every client request that waits at a live node gets its reply, though faults persist.
pub(crate) fn all_answer(model: &Store, state: &View<'_>) -> bool {
    let up: NodeSet = state.running().map(|(id, _)| id).collect();
    let is_waiting = |clients: &[Client]| {
        let mut contacts = clients.iter().filter_map(|client| client.waiting);
        contacts.any(|node| up.contains(node))
    };
    if !is_waiting(state.clients) {
        return true;
    }
    let state = state.to_state();
    let fates = [state.clone().without_messages(), state];
    fates.into_iter().all(|mut state| {
        // One retry replaces the lost requests. From then on, only the fault loses messages.
        retry(model, &mut state);
        deliver(model, &mut state);
        let waits = is_waiting(&state.environment.clients);
        if waits {
            explain(|| "While this fault lasts, a call at a live node gets no reply.".into());
        }
        !waits
    })
}

/// Fires every timer that sends requests again.
fn retry(model: &Store, state: &mut ModelState) {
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
fn deliver(model: &Store, state: &mut ModelState) {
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
