//! The reduction that fuses invisible steps, and its soundness check.
//!
//! A step is *invisible* if it changes only its own node, and sends and emits nothing new. A node
//! that counts votes takes many such steps, and each intermediate state combines with the states of
//! every other node.
//! [`ClusterModel::fuse_invisible_steps`](crate::model::ClusterModel::fuse_invisible_steps) defers
//! invisible steps until they lead to a visible one.
//!
//! That is sound if an invisible step commutes with every step at another node, as it does in a
//! network that keeps all messages. This module checks that they commute in every state of a model,
//! and that the model reaches the same environments with and without fusion.
//!
//! The *environment* of a state is its clients, its history variables (the *ghost*) and its faults.

use crate::engine::environments;
use crate::error::SoundnessError;
use crate::models::DynModel;
use crate::models::builder::reductions::Steps;
use crate::oracles::brute_force::visit;
use crate::states::action::Action;
use crate::states::state::ModelState;

/// The number of cases in which each condition of soundness was checked.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Checked {
    /// The number of states without fusion.
    pub states: usize,
    /// The number of times that an invisible step and a step elsewhere had the same effect in
    /// either order.
    pub deferred: usize,
    /// The number of distinct environments, which is the same with and without fusion.
    pub environments: usize,
    /// The number of states with fusion.
    pub reduced: usize,
}

/// Checks the soundness of
/// [`ClusterModel::fuse_invisible_steps`](crate::model::ClusterModel::fuse_invisible_steps) in
/// every state of the model without fusion. `make` builds the model.
///
/// # Errors
///
/// Describes the condition that fails, with the state or the counts that show it.
pub fn check_soundness<W: Into<DynModel>>(make: impl Fn() -> W) -> Result<Checked, SoundnessError> {
    let model = || make().into().without_symmetry();
    check(&model(), &model().without_fusion()).map_err(SoundnessError::Refuted)
}

fn check(reduced: &DynModel, model: &DynModel) -> Result<Checked, String> {
    let mut done = Checked::default();
    visit(model, |state, successors| {
        done.states += 1;
        if reduced.reductions.steps == Steps::Fused && state.environment.adversary.partitions > 0 {
            // While the network may still be partitioned, the engine defers nothing.
            return Ok(());
        }
        let invisible = successors.iter().filter(|(step, next)| {
            // A step that emits an event is visible, even if the event leaves the ghost unchanged.
            is_invisible(state, next) && model.events(state, step).is_empty()
        });
        for (step, then) in invisible {
            for (other, next) in successors {
                // A failure ends the run, so the steps need not commute with it.
                if other.node() == step.node() || next.environment.failure.is_some() {
                    continue;
                }
                if after(model, then, other) != after(model, next, step) {
                    return Err(format!(
                        "{step:?} is invisible in {state:?}, but cannot wait for {other:?}"
                    ));
                }
                done.deferred += 1;
            }
        }
        Ok(())
    })?;
    let (_, expected) = environments(model);
    let (states, found) = environments(reduced);
    done.reduced = states;
    done.environments = found.len();
    if expected == found {
        Ok(done)
    } else {
        Err(format!(
            "step by step there are {} distinct environments, with fused steps {}",
            expected.len(),
            found.len()
        ))
    }
}

/// True if the step from `last` to `next` sent no new message and left the environment unchanged.
fn is_invisible(last: &ModelState, next: &ModelState) -> bool {
    let is_known = |envelope| last.network.binary_search(envelope).is_ok();
    next.network.iter().all(is_known) && last.environment == next.environment
}

/// The state after an action, or the same state if the action is not possible or changes nothing.
fn after(model: &DynModel, state: &ModelState, action: &Action) -> ModelState {
    let is_offered = model.actions(state).contains(action);
    let next = is_offered.then(|| model.apply(state, action)).flatten();
    next.unwrap_or_else(|| state.clone())
}
