//! The calls, events and crashes of a run, as its history variable has seen them.

use quorate_checker_core::tooling::{DynGhost, DynModel, NodeInput, quietly};
use quorate_machine::{CallId, NodeId};

use crate::action::Action;
use crate::state::ModelState;
use crate::value::DynValue;

/// One thing that the history variable has seen.
pub(super) enum Observation {
    Call(usize, DynValue),
    Event(DynValue),
    Crash,
}

pub(super) struct Observed {
    pub(super) step: String,
    pub(super) node: NodeId,
    pub(super) observation: Observation,
}

/// The past of a run, as far as a property can depend on it.
#[derive(Default)]
pub(super) struct Past {
    pub(super) observed: Vec<Observed>,
    /// The id of the last step, and the state before it.
    last: Option<(String, ModelState)>,
}

impl Past {
    /// Records a step that is taken in the state `before`. A step without an action is the call of
    /// a new client.
    pub(super) fn record(
        &mut self,
        model: &DynModel,
        step: &str,
        before: &ModelState,
        action: Option<&Action>,
        input: Option<(NodeId, NodeInput<'_>)>,
    ) {
        self.last = Some((step.to_owned(), before.clone()));
        let mut observe = |node, observation| {
            self.observed.push(Observed {
                step: step.to_owned(),
                node,
                observation,
            });
        };
        if let Some(Action::Crash(node)) = action {
            observe(*node, Observation::Crash);
        }
        let Some((node, input)) = input else {
            return;
        };
        if let NodeInput::Call(call) = input {
            let client = match action.map(Action::plain) {
                Some(Action::Call { client, .. } | Action::Retry { client, .. }) => *client,
                Some(Action::NewCall { call, .. }) => model.new_client(before, call),
                Some(_) | None => model.scripts.len(),
            };
            observe(node, Observation::Call(client, call.clone()));
        }
        let outcomes = action.map_or_default(Action::outcomes);
        if let Some(effect) = model.effect_of(before, node, &input, outcomes) {
            for event in &effect.events {
                observe(node, Observation::Event(event.clone()));
            }
        }
    }

    pub(super) fn before_last_step(&self) -> Option<&ModelState> {
        self.last.as_ref().map(|(_, before)| before)
    }

    pub(super) fn is_of_last_step(&self, observed: &Observed) -> bool {
        self.last
            .as_ref()
            .is_some_and(|(id, _)| *id == observed.step)
    }

    /// The history variable after the first `count` observations. Returns `None` if it panics, as
    /// it may at a call of a fair suffix that the model keeps from it.
    pub(super) fn history(&self, first: &DynGhost, count: usize) -> Option<DynGhost> {
        let mut fold = || {
            let seen = self.observed[..count].iter();
            seen.fold(first.clone(), |ghost, observed| {
                match &observed.observation {
                    Observation::Call(client, call) => ghost.on_call(*client, observed.node, call),
                    Observation::Event(event) => ghost.on_event(observed.node, event),
                    Observation::Crash => ghost.on_crash(observed.node),
                }
            })
        };
        quietly(&mut fold).ok()
    }

    /// The first call with this id.
    pub(super) fn call(&self, ghost: &DynGhost, id: CallId) -> Option<&DynValue> {
        self.observed
            .iter()
            .find_map(|observed| match &observed.observation {
                Observation::Call(_, call) => {
                    Some(call).filter(|call| ghost.call_id(call) == Some(id))
                }
                Observation::Event(_) | Observation::Crash => None,
            })
    }
}
