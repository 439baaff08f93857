//! A model as a [`stateright::Model`], by the plain definition of a step: states are the values
//! themselves, and actions have names. stateright's Explorer searches this model.
//!
//! A check gives stateright the [compiled form](crate::engine) of the model instead, which is many
//! times faster.

use std::sync::atomic::{AtomicU64, Ordering};

use stateright::{Model, Property};

use crate::action::Action;
use crate::properties::for_stateright::{self, Decides};
use crate::property::Kind;
use crate::state::ModelState;
use crate::tooling::{DynModel, sentence_in};

/// A [`DynModel`] as a stateright [`Model`]. Symmetry and the fusion of steps are ignored: each
/// permutation of a state is a separate state, and each step a separate transition.
pub struct PlainModel {
    model: DynModel,
    /// A bit for each property that already has a counterexample or an example.
    decided: AtomicU64,
}

impl PlainModel {
    /// Wraps a model.
    pub fn new(model: impl Into<DynModel>) -> Self {
        Self {
            model: model.into(),
            decided: AtomicU64::new(0),
        }
    }

    /// The model that was given to [`PlainModel::new`].
    pub fn model(&self) -> &DynModel {
        &self.model
    }
}

impl Decides for PlainModel {
    fn decides(&self, index: usize, state: &ModelState) -> bool {
        if self.decided.load(Ordering::Relaxed) >> index & 1 == 1 {
            return false;
        }
        let property = &self.model.properties()[index];
        let decides = self.model.satisfies(property, state) == (property.kind == Kind::Sometimes);
        if decides {
            self.decided.fetch_or(1 << index, Ordering::Relaxed);
        }
        decides
    }
}

impl Model for PlainModel {
    type State = ModelState;
    type Action = Action;

    fn init_states(&self) -> Vec<ModelState> {
        vec![self.model.initial()]
    }

    fn actions(&self, state: &ModelState, actions: &mut Vec<Action>) {
        self.model.each_action(state, |action| actions.push(action));
    }

    fn next_state(&self, last: &ModelState, action: Action) -> Option<ModelState> {
        self.model.apply(last, &action)
    }

    fn format_action(&self, action: &Action) -> String {
        action.sentence(&self.model.faults.partitions)
    }

    fn format_step(&self, last: &ModelState, action: Action) -> Option<String> {
        self.model.apply(last, &action)?;
        Some(sentence_in(&self.model, last, &action))
    }

    fn properties(&self) -> Vec<Property<Self>> {
        for_stateright::convert(self.model.properties())
    }

    fn within_boundary(&self, state: &ModelState) -> bool {
        self.model.is_within_boundary(state)
    }
}
