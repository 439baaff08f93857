//! Traces: a path through a model as a page that a person can read.

use quorate_checker_core::tooling::DynModel;
use quorate_drawing::text;

use crate::action::Action;
use crate::state::ModelState;
use crate::traces::counterexample::{Counterexample, describe};
pub use crate::traces::order::with_mistakes_early;
pub use crate::traces::origin::{Source, set_program};

/// The states along `path`, with the action that leaves each: the form that stateright's paths
/// have.
pub fn replay(model: &DynModel, path: &[Action]) -> Vec<(ModelState, Option<Action>)> {
    let mut state = model.initial();
    let mut steps = Vec::with_capacity(path.len() + 1);
    for action in path {
        let next = model.apply(&state, action);
        steps.push((state.clone(), Some(action.clone())));
        state = next.unwrap_or(state);
    }
    steps.push((state, None));
    steps
}

/// Formats a path that violates `property`, or reaches a `sometimes` property, as text. The text is
/// identical in every run. `protocol` is the name under which the model is registered.
pub fn page(
    protocol: &str,
    model: &DynModel,
    property: &str,
    path: &[Action],
    source: Source,
) -> String {
    text::page(&describe(protocol, model, Some(property), path, source))
}

/// A path through a model, for people and for tools.
#[derive(Clone, Debug)]
pub struct Trace {
    /// All steps of the path as text, which can be saved and replayed.
    pub text: String,
    /// The same path as data.
    pub data: Counterexample,
}

impl Trace {
    pub(crate) fn new(
        protocol: &str,
        model: &DynModel,
        property: &str,
        path: &[Action],
        source: Source,
    ) -> Self {
        let data = describe(protocol, model, Some(property), path, source);
        let text = text::page(&data);
        Self { text, data }
    }
}
