//! Machines that take the place of a world's own when the world is [enlarged](super::enlarged).
//!
//! A search must recognise equal states, and must end. The machine that hosts a library pays for
//! both at every step. A simulation needs neither, so that host has a cheaper form for it.

use std::sync::Arc;

use quorate_machine::Machine;

use crate::world::ghost::Ghost;
use crate::world::node::{AnyMachine, erase_machines};
use crate::world::{AnyWorld, World};

/// The arguments of [`World::simulated_by`].
#[derive(Clone)]
pub(super) struct Sampled {
    machines: Vec<Arc<dyn AnyMachine>>,
    in_quiet_suffixes: Vec<Arc<dyn AnyMachine>>,
    lifted: Vec<String>,
}

impl<M: Machine, G: Ghost<M>> World<M, G> {
    /// Gives the enlarged world other machines, one for each node, and others again for its quiet
    /// suffixes. `lifted` has the words of the bounds, premises, assumptions and properties that
    /// concern only the world's own machines.
    #[doc(hidden)]
    #[must_use]
    pub fn simulated_by(
        self,
        machines: Vec<M>,
        in_quiet_suffixes: Vec<M>,
        lifted: Vec<String>,
    ) -> Self {
        let sampled = Sampled {
            machines: erase_machines(machines),
            in_quiet_suffixes: erase_machines(in_quiet_suffixes),
            lifted,
        };
        self.with(|world| world.sampled = Some(sampled))
    }
}

impl AnyWorld {
    /// Puts the machines of [`World::simulated_by`] in place, if there are any.
    pub(super) fn use_sampled_machines(&mut self) {
        let Some(sampled) = self.sampled.take() else {
            return;
        };
        self.machines = sampled.machines;
        self.quiet_suffix_machines = Some(sampled.in_quiet_suffixes);
        let is_lifted = |words: &str| sampled.lifted.iter().any(|it| it == words);
        self.declared_bounds.retain(|it| !is_lifted(it));
        self.premises.retain(|it| !is_lifted(it));
        self.properties.retain(|it| !is_lifted(it.name));
        self.promised.retain(|it| !is_lifted(it));
        self.assumption.take_if(|it| is_lifted(it.words));
    }
}
