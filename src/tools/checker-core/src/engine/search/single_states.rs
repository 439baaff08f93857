//! The parts of a [`Search`] for stateright, which takes one state at a time, and keeps the visited
//! and the waiting states itself.
//!
//! For each state, stateright first has the properties evaluated, and then asks for the successors.

use crate::engine::outcome::Options;
use crate::engine::search::Search;
use crate::engine::search::antichains::Standing;
use crate::engine::storage::ids_and_hashes::{Fingerprint, StateVector};
use crate::engine::successors::Successors;
use crate::models::DynModel;

impl<'w> Search<'w> {
    /// Creates a search without any states.
    pub(crate) fn for_stateright(model: &'w DynModel, options: Options) -> Self {
        let mut search = Self::new(model, options, 1);
        if search.subsumer.is_none() {
            // stateright must see every transition, also those to recently seen states.
            search.successors = Successors::default();
        }
        // A state waits, until the search is known to have ended.
        search.tally.waiting = 1;
        search
    }

    /// Evaluates the properties in a state, and returns those that it decides.
    ///
    /// With subsumption this also puts the state's successors into the batch, because only they
    /// show whether the state needs to be evaluated.
    pub(crate) fn evaluate_one(&mut self, vector: &StateVector) -> u64 {
        let Some(subsumer) = &mut self.subsumer else {
            self.tally.unique += 1;
            return self.evaluate(&[vector]);
        };
        let mut sources = vec![vector];
        subsumer.retain_maximal(&self.space, &mut self.symmetry, &mut sources);
        if sources.is_empty() {
            return 0;
        }
        let decided = self.expand_and_evaluate(&sources);
        self.build_new_successors(&sources);
        self.cut_off();
        let grown = &self.successors.grown;
        for (grown, _) in (0..grown.len()).map(|at| grown.get(at)) {
            self.batch.push(grown, self.space.fingerprint(grown));
        }
        decided
    }

    /// Puts the successors of a state into the batch, unless [`Self::evaluate_one`] has done so.
    pub(crate) fn expand_one(&mut self, vector: &StateVector) {
        if self.subsumer.is_none() {
            self.expand_all(&[vector], false);
        }
    }

    /// Empties the batch, and calls `take` with each state and its key. With subsumption, the
    /// states that a known state covers are left out.
    pub(crate) fn hand_over(&mut self, mut take: impl FnMut((&StateVector, Fingerprint))) {
        let states = (0..self.batch.len()).map(|at| self.batch.get(at));
        match &mut self.subsumer {
            None => states.for_each(take),
            Some(_) if self.batch.len() == 0 => {}
            Some(subsumer) => {
                self.tally.unique += self.batch.len();
                let vectors: Vec<_> = states.clone().map(|(vector, _)| vector).collect();
                let standings = subsumer.offer(&self.space, &mut self.symmetry, &vectors);
                for (state, standing) in states.zip(standings) {
                    if matches!(standing, Standing::Added { .. }) {
                        take(state);
                    }
                }
            }
        }
        self.batch.clear();
    }
}
