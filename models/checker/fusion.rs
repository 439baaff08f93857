//! Fused steps, and their obligations.
//!
//! A node that counts votes passes through many states that no other node sees, and a world multiplies them by those of every
//! other node. With fused steps ([`World::fuse_invisible_steps`](crate::world::World::fuse_invisible_steps)) an invisible step
//! waits until something comes of it. That is sound if it *can* wait: if no step elsewhere prevents it or is changed by
//! it. In a network that forgets nothing it can, which is checked here in every state of a world; and so is that both worlds
//! have the same environments.

use crate::action::Action;
use crate::brute_force::visit;
use crate::engine::environments;
use crate::state::WorldState;
use crate::world::{AnyWorld, Steps};

/// The number of times that each obligation was discharged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Discharged {
    /// States of the world step by step.
    pub states: usize,
    /// An invisible step and a step elsewhere had the same effect in either order.
    pub deferred: usize,
    /// Distinct environments: the same with and without fusion.
    pub environments: usize,
    /// States with fused steps.
    pub reduced: usize,
}

/// Checks the obligations of [`World::fuse_invisible_steps`](crate::world::World::fuse_invisible_steps), in every state that the
/// world has step by step.
///
/// # Errors
///
/// The obligation that fails, and where.
pub fn obligations<W: Into<AnyWorld>>(make: impl Fn() -> W) -> Result<Discharged, String> {
    let world = || make().into().without_symmetry();
    check(&world(), &world().without_fusion())
}

fn check(reduced: &AnyWorld, world: &AnyWorld) -> Result<Discharged, String> {
    let mut done = Discharged::default();
    visit(world, |state, successors| {
        done.states += 1;
        if reduced.steps == Steps::Fused && state.environment.adversary.cuts > 0 {
            return Ok(()); // Nothing is deferred here.
        }
        let invisible = successors.iter().filter(|(step, next)| {
            // An event counts even where it leaves the ghost as it was.
            is_invisible(state, next) && world.events(state, step).is_empty()
        });
        for (step, then) in invisible {
            for (other, next) in successors {
                // Nothing happens after a failure, and nothing has to.
                if other.node() == step.node() || next.environment.failure.is_some() {
                    continue;
                }
                if after(world, then, other) != after(world, next, step) {
                    return Err(format!(
                        "{step:?} is invisible in {state:?}, but cannot wait for {other:?}"
                    ));
                }
                done.deferred += 1;
            }
        }
        Ok(())
    })?;
    let (_, expected) = environments(world);
    let (states, found) = environments(reduced);
    (done.reduced, done.environments) = (states, found.len());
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

/// True if one node changed, and nothing was sent or observed.
fn is_invisible(last: &WorldState, next: &WorldState) -> bool {
    let is_known = |envelope| last.network.binary_search(envelope).is_ok();
    next.network.iter().all(is_known) && last.environment == next.environment
}

/// The state after an action, or the same state if the action is not possible or changes nothing.
fn after(world: &AnyWorld, state: &WorldState, action: &Action) -> WorldState {
    let is_offered = world.actions(state).contains(action);
    let next = is_offered.then(|| world.apply(state, action)).flatten();
    next.unwrap_or_else(|| state.clone())
}
