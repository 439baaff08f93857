//! The engine behind stateright's [`Checker`] interface.

use std::collections::HashMap;
use std::thread::JoinHandle;

use stateright::{Checker, Path};

use crate::action::Action;
use crate::engine::{Options, Outcome, example, ignore_progress, search};

use crate::reference::Reference;
use crate::state::WorldState;
use crate::world::AnyWorld;

/// The result of a search as a [`stateright::Checker`].
///
/// Its discoveries are shortest paths. Unlike stateright's own checkers it is not done if the search stopped
/// before it ran out of states.
pub struct Checked {
    model: Reference,
    outcome: Outcome,
    discoveries: HashMap<&'static str, Vec<Action>>,
}

impl Checked {
    /// Searches the world, then finds a path to each discovery.
    pub fn new(world: impl Into<AnyWorld>, options: Options) -> Self {
        let world = world.into();
        let outcome = search(&world, options, &mut ignore_progress);
        let decided = outcome
            .findings
            .iter()
            .filter(|finding| finding.steps.is_some());
        let discoveries = decided
            .filter_map(|finding| Some((finding.property, example(&world, finding.property)?)))
            .collect();
        Self {
            model: Reference::new(world),
            outcome,
            discoveries,
        }
    }

    /// The outcome of the search.
    pub fn outcome(&self) -> &Outcome {
        &self.outcome
    }
}

impl Checker<Reference> for Checked {
    fn model(&self) -> &Reference {
        &self.model
    }

    fn state_count(&self) -> usize {
        self.outcome.generated
    }

    fn unique_state_count(&self) -> usize {
        self.outcome.unique
    }

    fn max_depth(&self) -> usize {
        self.outcome.depth
    }

    fn discoveries(&self) -> HashMap<&'static str, Path<WorldState, Action>> {
        let paths = self.discoveries.iter().filter_map(|(property, actions)| {
            let initial = self.model.world().initial();
            let path = Path::from_actions(&self.model, initial, actions)?;
            Some((*property, path))
        });
        paths.collect()
    }

    fn handles(&mut self) -> Vec<JoinHandle<()>> {
        Vec::new()
    }

    fn is_done(&self) -> bool {
        self.outcome.waiting == 0
    }
}
