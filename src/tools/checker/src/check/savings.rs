//! Counts the states that each reduction saves in a world.

use quorate_checker_core::tooling::AnyWorld;

use crate::check::{Check, Size};
use crate::engine::{Obstacle, Options, Subsumption, ignore_progress, search};

impl Check {
    /// Counts the states of the world with and without each reduction, giving up each count at
    /// about `states_max` states.
    pub fn reductions(&self, states_max: usize) -> Reductions {
        // Properties cost time and change no count.
        let world = || self.whole_world().only(&[]);
        let is_symmetric = world().is_symmetric();
        let drops = world().drops_obsolete();
        let all = |world: AnyWorld| Count::of(&world, Subsumption::Never, states_max);
        let maximal = |world: AnyWorld| Count::of(&world, Subsumption::Always, states_max);
        // The gain of a declared reduction is measured with the kind of search that checks this
        // world.
        let subsumes = self.subsumes;
        let count = |world| if subsumes { maximal(world) } else { all(world) };
        let is_monotone = Obstacle::of_network(&world()).is_none();
        let repeats = !world().faults.network.has_queues();
        Reductions {
            world: world().name().to_owned(),
            subsumes,
            reduced: all(world()),
            maximal: (!world().is_fused() && !world().is_bounded() && is_monotone)
                .then(|| maximal(world())),
            without_symmetry: is_symmetric.then(|| count(world().without_symmetry())),
            with_obsolete: drops.then(|| count(world().with_obsolete())),
            with_neither: (is_symmetric && drops)
                .then(|| count(world().without_symmetry().with_obsolete())),
            fused: (!world().is_bounded() && repeats).then(|| all(world().fused())),
        }
    }
}

/// The number of states of a world with its reductions and without.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reductions {
    /// The name of the world.
    pub world: String,
    /// True if the world is checked by subsumption. If so, `without_symmetry`, `with_obsolete` and
    /// `with_neither` count only the maximal states. Otherwise they count all states.
    pub subsumes: bool,
    /// All states, with the declared reductions.
    pub reduced: Count,
    /// The maximal states, with the declared reductions. Absent if the world has fused steps, a
    /// boundary, or a network that rules out subsumption.
    pub maximal: Option<Count>,
    /// The count without the symmetry reduction. Absent if no nodes are declared symmetric.
    pub without_symmetry: Option<Count>,
    /// The count with obsolete messages kept. Absent if the world drops no messages.
    pub with_obsolete: Option<Count>,
    /// The count without symmetry and with obsolete messages kept. Absent unless the world declares
    /// both reductions.
    pub with_neither: Option<Count>,
    /// All states, with the declared reductions and with fused steps. Absent if the world has a
    /// boundary, or a network that never delivers a message twice.
    pub fused: Option<Count>,
}

/// A number of states.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Count {
    /// The search finished with this number of states.
    Exactly(usize),
    /// The search was given up at this number of states.
    MoreThan(usize),
}

impl Count {
    fn of(world: &AnyWorld, subsumption: Subsumption, states_max: usize) -> Self {
        let options = Options {
            subsumption,
            states_max: Some(states_max),
            ..Options::default()
        };
        let outcome = search(world, options, &mut ignore_progress);
        if outcome.waiting == 0 {
            Self::Exactly(Size::of(&outcome).states())
        } else {
            // States that are maximal so far may yet be subsumed. But each core keeps at least one
            // maximal state, so the number of cores is a lower bound.
            Self::MoreThan(outcome.subsumed.map_or(outcome.unique, |it| it.cores))
        }
    }
}
