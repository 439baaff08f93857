//! Counts the states that each reduction saves in a model.
//!
//! A search *by subsumption* skips a state if another one differs from it only by having more
//! messages in flight. The states that remain are *maximal*.

use quorate_checker_core::tooling::DynModel;

use crate::check::{Check, Size};
use crate::engine::{Obstacle, Options, Subsumption, ignore_progress, search};

impl Check {
    /// Counts the states of the model with and without each reduction, giving up each count at
    /// about `states_max` states.
    pub fn reductions(&self, states_max: usize) -> Reductions {
        // Properties cost time and change no count.
        let model = || self.whole_model().only(&[]);
        let is_symmetric = model().is_symmetric();
        let drops = model().drops_obsolete();
        let all = |model: DynModel| Count::of(&model, Subsumption::Never, states_max);
        let maximal = |model: DynModel| Count::of(&model, Subsumption::Always, states_max);
        // The gain of a declared reduction is measured with the kind of search that checks this
        // model.
        let subsumes = self.subsumes;
        let count = |model| if subsumes { maximal(model) } else { all(model) };
        let is_monotone = Obstacle::of_network(&model()).is_none();
        let repeats = !model().faults.network.has_queues();
        Reductions {
            model: model().name().to_owned(),
            subsumes,
            reduced: all(model()),
            maximal: (!model().is_fused() && !model().is_bounded() && is_monotone)
                .then(|| maximal(model())),
            without_symmetry: is_symmetric.then(|| count(model().without_symmetry())),
            with_obsolete: drops.then(|| count(model().with_obsolete())),
            with_neither: (is_symmetric && drops)
                .then(|| count(model().without_symmetry().with_obsolete())),
            fused: (!model().is_bounded() && repeats).then(|| all(model().fused())),
        }
    }
}

/// The number of states of a model with its reductions and without.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reductions {
    /// The name of the model.
    pub model: String,
    /// True if the model is checked by subsumption. If so, `without_symmetry`, `with_obsolete` and
    /// `with_neither` count only the maximal states. Otherwise they count all states.
    pub subsumes: bool,
    /// All states, with the declared reductions.
    pub reduced: Count,
    /// The maximal states, with the declared reductions. Absent if the model has fused steps, a
    /// boundary, or a network that rules out subsumption.
    pub maximal: Option<Count>,
    /// The count without the symmetry reduction. Absent if no nodes are declared symmetric.
    pub without_symmetry: Option<Count>,
    /// The count with obsolete messages kept. Absent if the model drops no messages.
    pub with_obsolete: Option<Count>,
    /// The count without symmetry and with obsolete messages kept. Absent unless the model declares
    /// both reductions.
    pub with_neither: Option<Count>,
    /// All states, with the declared reductions and with fused steps. Absent if the model has a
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
    fn of(model: &DynModel, subsumption: Subsumption, states_max: usize) -> Self {
        let options = Options {
            subsumption,
            states_max: Some(states_max),
            ..Options::default()
        };
        let outcome = search(model, options, &mut ignore_progress);
        if outcome.waiting == 0 {
            Self::Exactly(Size::of(&outcome).states())
        } else {
            // States that are maximal so far may yet be subsumed. But each core keeps at least one
            // maximal state, so the number of cores is a lower bound.
            Self::MoreThan(
                outcome
                    .subsumed
                    .map_or(outcome.unique, |subsumed| subsumed.cores),
            )
        }
    }
}
