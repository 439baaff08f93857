//! The properties of single steps.

use std::sync::Arc;

use quorate_machine::{Machine, NodeId};

use crate::models::{ClusterModel, DynModel};
use crate::nodes::node::{DynNode, Failure, FailureKind};
use crate::nodes::watchdog::{Code, Running};
use crate::properties::property::Property;
use crate::properties::refinement::{REFINES, StateRef};
use crate::states::action::Action;
use crate::states::ghost::Ghost;
use crate::states::state::ModelState;
use crate::values::value::Shared;

/// A property of [`ClusterModel::each_step`], with its types erased.
#[derive(Clone)]
pub(crate) struct StepProperty {
    pub(crate) name: &'static str,
    holds: Arc<dyn Fn(&DynNode, &DynNode) -> bool + Send + Sync>,
}

/// # Safety of steps
impl<M: Machine, G: Ghost<M>> ClusterModel<M, G> {
    /// Adds a safety property of steps: `condition` gets a node's state before and after each step
    /// that changes the node, and must be true. A restart is a step too, before which the node has
    /// no volatile state. A step that violates the property ends its run.
    ///
    /// ```
    /// # use quorate_checker::prelude::*;
    /// # fn example<P: Protocol<Durable = u64>>(model: ModelOf<P>) -> ModelOf<P> {
    /// model.each_step("the term never falls", |before, after| before.durable <= after.durable)
    /// # }
    /// ```
    #[must_use]
    pub fn each_step(
        self,
        property: impl Into<Property>,
        condition: impl Fn(StateRef<'_, M>, StateRef<'_, M>) -> bool + Send + Sync + 'static,
    ) -> Self {
        let property = property.into();
        let name = property.name;
        let holds = Arc::new(move |before: &DynNode, after: &DynNode| {
            let states = StateRef::of(before.typed()).zip(StateRef::of(after.typed()));
            states.is_none_or(|(before, after)| condition(before, after))
        });
        self.with(|model| {
            model.step_properties.retain(|earlier| earlier.name != name);
            model.step_properties.push(StepProperty { name, holds });
            model.forbid_failure(property, move |kind| *kind == FailureKind::Step(name));
        })
    }
}

impl DynModel {
    /// True if the property with this name is one of [`ClusterModel::each_step`].
    pub(crate) fn is_of_steps(&self, name: &str) -> bool {
        self.step_properties.iter().any(|step| step.name == name)
    }

    /// True for refinement, and for another property of steps, if a seeded bug has set it aside.
    /// A step that violates it then does not end the run, and leaves no mark in the state.
    pub fn is_aside_and_of_steps(&self, name: &str) -> bool {
        (name == REFINES.name || self.is_of_steps(name))
            && self.set_aside.iter().any(|aside| aside.name == name)
    }

    /// [Such properties](Self::is_aside_and_of_steps) that an action violates, but for the `known`
    /// ones.
    pub fn violated_aside(
        &self,
        last: &ModelState,
        action: &Action,
        known: &[&str],
    ) -> Vec<&'static str> {
        let violates = |name: &str| {
            let (node, input) = self.input(last, action)?;
            let (before, (_, effect)) = (last.node(node)?, self.effect(last, action)?);
            if name == REFINES.name {
                return Some(self.explain(node, before, &input, &effect).is_err());
            }
            let step = self.step_properties.iter().find(|step| step.name == name)?;
            Some(*before != effect.after && !(step.holds)(before, &effect.after))
        };
        let names = self.set_aside.iter().map(|aside| aside.name);
        let open = names.filter(|name| self.is_aside_and_of_steps(name) && !known.contains(name));
        open.filter(|name| violates(name) == Some(true)).collect()
    }

    /// The failure of a step that violates a property which the model has not dropped.
    pub(super) fn failure_of_step(
        &self,
        node: NodeId,
        before: &DynNode,
        after: &DynNode,
    ) -> Option<Shared<Failure>> {
        let violated = self.step_properties.iter().find(|step| {
            let _running = Running::new(Code::Property);
            let is_kept = self.properties.iter().any(|kept| kept.name == step.name);
            is_kept && before != after && !(step.holds)(before, after)
        })?;
        Some(Shared::new(Failure {
            node,
            kind: FailureKind::Step(violated.name),
            location: None,
        }))
    }
}
