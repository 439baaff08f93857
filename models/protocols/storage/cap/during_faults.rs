//! Availability while faults persist: a cut is not healed, and crashed nodes stay down.
//!
//! The usual progress properties end all faults first, so they say nothing of a call *during* a
//! cut. Here every message on an open link arrives and retry timers fire, but nothing heals and no
//! operation times out. Only a follower stops waiting for its leader, and takes its call back. The
//! messages in flight are all lost, or all arrive: both are tried. If a call still gets no answer,
//! the fault is what prevents it.

use quorate_machine::{NodeId, NodeSet};
use quorate_storage::cap::{Event, Timer};

use super::{Model, State};
use quorate_checker::action::{Action, Cut};
use quorate_checker::state::{Client, WorldState};
use quorate_checker::value::AnyValue;

/// The number of times that every retry timer fires.
const ROUNDS: usize = 4;

/// The nodes that must answer.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Required {
    /// Every live node.
    Up,
    /// Every live node that is connected, in both directions, to a live majority that includes it.
    InMajority,
}

/// True if every call that waits at a live node is answered, though faults persist.
pub(crate) fn all_answer(world: &Model, state: &State<'_>) -> bool {
    answers(world, state, Required::Up)
}

/// True if every call that waits at a required node is answered, and not refused.
pub(super) fn answers(world: &Model, state: &State<'_>, required: Required) -> bool {
    let cut = state.adversary.cut;
    let cut = cut.and_then(|cut| world.listed_cuts().get(cut));
    let up: NodeSet = state.running().map(|(id, _)| id).collect();
    let is_required = |node: NodeId| match required {
        Required::Up => up.contains(node),
        Required::InMajority => {
            let open = |one, other| cut.is_none_or(|cut: &Cut| !cut.blocks(one, other));
            let reached = up
                .iter()
                .filter(|other| open(node, *other) && open(*other, node));
            up.contains(node) && NodeSet::first(world.len()).majority() <= reached.count()
        }
    };
    let is_waiting = |clients: &[Client]| {
        let mut clients = clients.iter();
        clients.any(|client| client.waiting.is_some_and(is_required))
    };
    if !is_waiting(state.clients) {
        return true;
    }
    let state = state.to_state();
    let fates = [state.clone().without_messages(), state];
    fates.into_iter().all(|mut state| {
        for _ in 0..ROUNDS {
            if !deliver(world, &mut state) {
                return false;
            }
            if !is_waiting(&state.environment.clients) {
                return true;
            }
            retry(world, &mut state);
        }
        deliver(world, &mut state) && !is_waiting(&state.environment.clients)
    })
}

/// Delivers every message that can arrive. False if a call is refused.
fn deliver(world: &Model, state: &mut WorldState) -> bool {
    loop {
        let mut changed = false;
        let actions = world.actions(state).into_iter();
        for action in actions.filter(|action| matches!(action, Action::Deliver(_))) {
            if let Some(next) = world.apply(state, &action) {
                let is_refusal =
                    |event: &AnyValue| matches!(event.get(), Some(Event::Refused { .. }));
                let events = world.events(state, &action);
                if events.iter().any(|(_, event)| is_refusal(event)) {
                    return false;
                }
                *state = next;
                changed = true;
            }
        }
        if !changed {
            return true;
        }
    }
}

/// Fires every retransmission timer, and every timer that takes a call back from the leader.
fn retry(world: &Model, state: &mut WorldState) {
    for action in world.actions(state) {
        if let Action::Fire { node, timer, .. } = &action
            && timer.get().is_some_and(|timer| match timer {
                Timer::Retry(_) | Timer::Spread(_) => true,
                Timer::GiveUp(number) => {
                    world.view(state, |state| can_take_back(state, *node, *number))
                }
            })
            && let Some(next) = world.apply(state, &action)
        {
            *state = next;
        }
    }
}

fn can_take_back(state: &State<'_>, node: NodeId, number: u64) -> bool {
    let running = state.running().find(|(id, _)| *id == node);
    let passed = running.and_then(|(_, it)| it.volatile.passed.get(&number));
    passed.is_some_and(|pending| !pending.is_entrusted())
}
