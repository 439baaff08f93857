//! Machines that take the place of a world's own when the world is [enlarged](super::enlarged).
//!
//! A search must recognise equal states, and must end. The machine that hosts a library pays for
//! both at every step. A simulation needs neither, so that host has a cheaper form for it.
//! That form only goes forward cheaply, so its determinism is tested on whole runs: see
//! [`Sample`](crate::engine::sample::Sample).

use std::sync::Arc;

use quorate_machine::Machine;

use crate::world::ghost::Ghost;
use crate::world::node::{AnyMachine, erase_machines};
use crate::world::{AnyWorld, World};

/// The machines of a simulation, one for each node.
pub struct SampledMachines<M> {
    /// The machines that take the steps of the runs.
    pub in_runs: Vec<M>,
    /// The machines that continue from their states in a quiet suffix.
    pub in_quiet_suffixes: Vec<M>,
}

/// The arguments of [`simulated_by`].
#[derive(Clone)]
pub(super) struct Sampled {
    make: Arc<dyn Fn(usize) -> SampledMachines<Arc<dyn AnyMachine>> + Send + Sync>,
    pub(super) can_grow: bool,
    lifted: Vec<String>,
}

/// Gives the enlarged world other machines, which `make` returns for a number of nodes. That is
/// the world's own number, unless it `can_grow`. `lifted` has the words of the bounds,
/// premises, assumptions and properties that concern only the world's own machines.
#[must_use]
pub fn simulated_by<M: Machine, G: Ghost<M>>(
    world: World<M, G>,
    make: impl Fn(usize) -> SampledMachines<M> + Send + Sync + 'static,
    can_grow: bool,
    lifted: Vec<String>,
) -> World<M, G> {
    let erased = move |nodes| {
        let machines = make(nodes);
        SampledMachines {
            in_runs: erase_machines(machines.in_runs),
            in_quiet_suffixes: erase_machines(machines.in_quiet_suffixes),
        }
    };
    let sampled = Sampled {
        make: Arc::new(erased),
        can_grow,
        lifted,
    };
    world.with(|world| world.sampled = Some(sampled))
}

impl AnyWorld {
    /// Puts the machines of [`simulated_by`] in place for so many nodes, if there are any.
    pub(super) fn use_sampled_machines(&mut self, nodes: usize) {
        let Some(sampled) = self.sampled.take() else {
            return;
        };
        let machines = (sampled.make)(nodes);
        self.machines = machines.in_runs;
        self.has_sampled_machines = true;
        self.quiet_suffix_machines = Some(machines.in_quiet_suffixes);
        let is_lifted = |words: &str| sampled.lifted.iter().any(|it| it == words);
        self.declared_bounds.retain(|it| !is_lifted(it));
        self.premises.retain(|it| !is_lifted(it));
        self.properties.retain(|it| !is_lifted(it.name));
        self.promised.retain(|it| !is_lifted(it));
        self.assumption.take_if(|it| is_lifted(it.words));
        self.require_all_work();
    }
}
