//! Two-phase commit as a user of stateright writes it, after `2pc.rs` of stateright's examples.

use std::collections::BTreeSet;

use quorate_reference_models::CONSISTENT;
use stateright::{Model, Property};

/// The number of states for three to nine resource managers; the first four are TLC's.
const STATES: [usize; 7] = [288, 1_568, 8_832, 50_816, 296_448, 1_745_408, 10_340_352];

pub(crate) fn states(resources: usize) -> usize {
    STATES[resources - 3]
}

#[derive(Clone, Debug)]
pub(crate) struct TwoPhase {
    pub(crate) resources: usize,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct State {
    resources: Vec<Resource>,
    manager: Manager,
    /// The resource managers that the transaction manager knows to be prepared.
    prepared: Vec<bool>,
    /// Every message that was ever sent.
    sent: BTreeSet<Message>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Resource {
    Working,
    Prepared,
    Committed,
    Aborted,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Manager {
    Deciding,
    Committed,
    Aborted,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Message {
    Prepared(usize),
    Commit,
    Abort,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Action {
    ManagerReceivePrepared(usize),
    ManagerCommit,
    ManagerAbort,
    ResourcePrepare(usize),
    ResourceAbort(usize),
    ResourceReceiveCommit(usize),
    ResourceReceiveAbort(usize),
}

impl Model for TwoPhase {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        vec![State {
            resources: vec![Resource::Working; self.resources],
            manager: Manager::Deciding,
            prepared: vec![false; self.resources],
            sent: BTreeSet::new(),
        }]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        let is_deciding = state.manager == Manager::Deciding;
        if is_deciding && state.prepared.iter().all(|prepared| *prepared) {
            actions.push(Action::ManagerCommit);
        }
        if is_deciding {
            actions.push(Action::ManagerAbort);
        }
        let commit = state.sent.contains(&Message::Commit);
        let abort = state.sent.contains(&Message::Abort);
        for resource in 0..self.resources {
            if is_deciding && state.sent.contains(&Message::Prepared(resource)) {
                actions.push(Action::ManagerReceivePrepared(resource));
            }
            if state.resources[resource] == Resource::Working {
                actions.push(Action::ResourcePrepare(resource));
                actions.push(Action::ResourceAbort(resource));
            }
            if commit {
                actions.push(Action::ResourceReceiveCommit(resource));
            }
            if abort {
                actions.push(Action::ResourceReceiveAbort(resource));
            }
        }
    }

    fn next_state(&self, last: &State, action: Action) -> Option<State> {
        let mut next = last.clone();
        match action {
            Action::ManagerReceivePrepared(resource) => next.prepared[resource] = true,
            Action::ManagerCommit => {
                next.manager = Manager::Committed;
                next.sent.insert(Message::Commit);
            }
            Action::ManagerAbort => {
                next.manager = Manager::Aborted;
                next.sent.insert(Message::Abort);
            }
            Action::ResourcePrepare(resource) => {
                next.resources[resource] = Resource::Prepared;
                next.sent.insert(Message::Prepared(resource));
            }
            Action::ResourceReceiveCommit(resource) => {
                next.resources[resource] = Resource::Committed;
            }
            Action::ResourceAbort(resource) | Action::ResourceReceiveAbort(resource) => {
                next.resources[resource] = Resource::Aborted;
            }
        }
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![Property::always(
            CONSISTENT,
            |_, State { resources, .. }| {
                !(resources.contains(&Resource::Aborted)
                    && resources.contains(&Resource::Committed))
            },
        )]
    }
}
