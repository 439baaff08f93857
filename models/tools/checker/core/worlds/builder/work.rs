//! The *work* of a world: things that must succeed in some run, such as the commit of a write.
//!
//! A protocol that does nothing keeps every promise of safety. A search fails for any `sometimes`
//! property that it does not reach, but random runs only note one, since it may merely be rare.
//! Work is no rare event, so a simulation fails for work that never succeeded.

use quorate_machine::Machine;

use crate::properties::property::{Kind, Property};
use crate::properties::scope::Name;
use crate::states::ghost::Ghost;
use crate::worlds::{AnyWorld, World};

/// The checks in which a kind of work must succeed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Required {
    /// Searches and simulations.
    Everywhere,
    /// Only the simulations of a world with [machines of their
    /// own](crate::worlds::simulation_machines). Their seeds draw calls that the scripts of a
    /// search may lack.
    InSimulations,
}

/// Adds a `sometimes` property that random runs must reach too. `World::except` removes it.
#[must_use]
pub fn with_work<M: Machine, G: Ghost<M>, N: Name<M, G>>(
    world: World<M, G>,
    required: Required,
    name: N,
    has_succeeded: impl Fn(&N::View<'_>) -> bool + Send + Sync + 'static,
) -> World<M, G> {
    world.work(required, name, has_succeeded)
}

impl<M: Machine, G: Ghost<M>> World<M, G> {
    /// As [`with_work`].
    pub(crate) fn work<N: Name<M, G>>(
        self,
        required: Required,
        name: N,
        has_succeeded: impl Fn(&N::View<'_>) -> bool + Send + Sync + 'static,
    ) -> Self {
        let named = name.with_condition(has_succeeded);
        let property = Property::new(named.promise, Kind::Sometimes, named.condition);
        self.with(|world| {
            if required == Required::Everywhere {
                world.properties.push(property.clone());
            }
            world.work.push(property);
        })
    }
}

impl AnyWorld {
    /// True if the `sometimes` property with this name must be reached by random runs too.
    pub fn is_work(&self, name: &str) -> bool {
        self.work.iter().any(|it| it.name == name)
    }

    /// Adds the properties of the work that is required [only](Required::InSimulations) in
    /// simulations.
    pub(crate) fn require_all_work(&mut self) {
        for work in &self.work {
            if self.properties.iter().all(|it| it.name != work.name) {
                self.properties.push(work.clone());
            }
        }
    }
}
