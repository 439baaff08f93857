//! Steps that make random choices: see [`Outbox::choose`](quorate_machine::Outbox::choose).
//!
//! Such a step is one transition for each list of outcomes, with no state in between. Later choices
//! may depend on earlier ones, so the lists form a tree, which is explored by running the handler
//! again with longer and longer lists.
//!
//! Two places have only one successor, and need a rule of their own:
//!
//! - **The initial state.** A node whose first boot makes a choice is still down in the initial
//!   state. Until all such nodes have started, nothing else happens and no property is evaluated.
//!   So the model in effect has one initial state for each combination of outcomes.
//! - **A [fair suffix](crate::fair_suffix)** is a single run, in which the outcomes are
//!   pseudo-random. The verdict says so.

use std::borrow::Borrow;
use std::sync::atomic::Ordering;

use quorate_machine::NodeId;

use crate::error::CheckError;
use crate::models::DynModel;
use crate::nodes::input::{Cause, NodeInput};
use crate::nodes::node::Effect;
use crate::nodes::panics::raise;

/// The most lists of outcomes of one step.
const OUTCOMES_MAX: usize = 1024;
/// The most choices in one step. A loop that chooses until it likes the outcome would never end.
pub(crate) const CHOICES_MAX: usize = 16;

/// Returns the effect of an input for each list of outcomes, in ascending order of the lists.
/// `step` computes the effect if the first choices have the given outcomes. The result is empty if
/// the node cannot take the input.
pub(crate) fn each_effect<E: Borrow<Effect>>(
    node: NodeId,
    input: &NodeInput<'_>,
    mut step: impl FnMut(&[usize]) -> Option<E>,
) -> Vec<E> {
    let refuse = |limit: String| -> ! {
        let cause = Cause::new(node, input);
        raise(CheckError::InvalidModel(format!("when {cause}, {limit}")))
    };
    let mut effects = Vec::new();
    let mut open = Vec::new();
    let mut given = Vec::new();
    loop {
        let Some(effect) = step(&given) else {
            return effects;
        };
        match effect.borrow().choices.get(given.len()).copied() {
            None => effects.push(effect),
            Some(_) if given.len() == CHOICES_MAX => refuse(format!(
                "the step calls `choose` more than {CHOICES_MAX} times: choose once among all \
                 that fit, instead of choosing in a loop"
            )),
            Some(next) if next.outcomes > OUTCOMES_MAX - effects.len() - open.len() => {
                refuse(format!(
                    "the choices of the step have more than {OUTCOMES_MAX} outcomes together: \
                     choose among fewer while the protocol is checked"
                ))
            }
            Some(next) => {
                let outcomes = (0..next.outcomes).rev();
                open.extend(outcomes.map(|outcome| [&given[..], &[outcome]].concat()));
            }
        }
        match open.pop() {
            Some(next) => given = next,
            None => return effects,
        }
    }
}

impl DynModel {
    /// True if some step of this model, or of a copy of it, has made a choice so far.
    pub fn has_chosen(&self) -> bool {
        self.has_chosen.load(Ordering::Relaxed)
    }
}
