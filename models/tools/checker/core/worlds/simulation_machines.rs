//! Machines that take the place of a world's own when the world is
//! [enlarged](crate::runs::enlargement).
//!
//! A search must recognise equal states, and must end. The machine that hosts a library pays for
//! both at every step. A simulation needs neither, so that host has a cheaper form for it.
//! That form only goes forward cheaply, so its determinism is tested on whole runs: see
//! [`Sample`](crate::engine::run_statistics::Sample).

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_machine::Machine;

use crate::nodes::node::{AnyMachine, erase_machines};
use crate::states::ghost::Ghost;
use crate::worlds::{AnyWorld, World};

/// The machines of a simulation, one for each node.
pub struct SampledMachines<M> {
    /// The machines that take the steps of the runs.
    pub in_runs: Vec<M>,
    /// The machines that continue from their states in a quiet suffix.
    pub in_quiet_suffixes: Vec<M>,
}

/// The arguments of [`simulated_by`].
#[derive(Clone)]
pub(crate) struct Sampled {
    make: Arc<dyn Fn(usize) -> SampledMachines<Arc<dyn AnyMachine>> + Send + Sync>,
    pub(crate) can_grow: bool,
    lifted: Vec<String>,
    /// The words of a simulation for a bound, by the words of a search.
    reworded: BTreeMap<String, String>,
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
        reworded: BTreeMap::new(),
    };
    world.with(|world| world.sampled = Some(sampled))
}

/// Lets a simulation say `in_simulations` where a search says `in_searches`, which are words of
/// [`World::bounded_by`] or [`World::simulates`]. Words that describe the scripts need this, since
/// a seed draws other calls. Call it after [`simulated_by`].
#[must_use]
pub fn reworded_in_simulations<M: Machine, G: Ghost<M>>(
    world: World<M, G>,
    in_searches: String,
    in_simulations: String,
) -> World<M, G> {
    world.with(|world| {
        if let Some(sampled) = &mut world.sampled {
            sampled.reworded.insert(in_searches, in_simulations);
        }
    })
}

impl AnyWorld {
    /// Puts the machines of [`simulated_by`] in place for so many nodes, if there are any.
    pub(crate) fn use_sampled_machines(&mut self, nodes: usize) {
        let Some(sampled) = self.sampled.take() else {
            return;
        };
        let machines = (sampled.make)(nodes);
        self.machines = machines.in_runs;
        self.has_sampled_machines = true;
        self.quiet_suffix_machines = Some(machines.in_quiet_suffixes);
        let is_lifted = |words: &str| sampled.lifted.iter().any(|it| it == words);
        self.declared_bounds.retain(|it| !is_lifted(it));
        for words in self.declared_bounds.iter_mut().chain(&mut self.simulated) {
            if let Some(new_words) = sampled.reworded.get(words) {
                words.clone_from(new_words);
            }
        }
        self.premises.retain(|it| !is_lifted(it));
        self.properties.retain(|it| !is_lifted(it.name));
        self.promised.retain(|it| !is_lifted(it));
        self.assumption.take_if(|it| is_lifted(it.words));
        self.require_all_work();
    }
}
