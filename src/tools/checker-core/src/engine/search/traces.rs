//! Shortest traces, found backwards through the levels.
//!
//! A state *decides* a property if it is a counterexample, or an example of a `sometimes`. A trace
//! ends in the deciding state with the least canonical fingerprint, and each step back takes the
//! predecessor with the least one. So a trace depends on the model alone, not on the order in which
//! states were visited.
//!
//! A trace is returned as a list of indices, each of which selects one of the actions enabled at
//! that point.
//!
//! A model may be too large for a breadth-first search to reach its violation.
//! [`Search::long_trace`] then goes back through the states that a search by subsumption has
//! expanded.
//!
//! A search *by subsumption* skips a state if another one differs from it only by having more
//! messages in flight.

use std::time::Instant;

use crate::engine::outcome::{Progress, Watch};
use crate::engine::search::Search;
use crate::engine::space::interner::not_replayable;
use crate::engine::storage::ids_and_hashes::{Fingerprint, StateVector, low};
use crate::engine::storage::level::Level;
use crate::engine::successors::Successors;
use crate::error::SearchError;

impl Search<'_> {
    /// Returns a shortest trace to a state that decides `property`, if there is one. `steps` is the
    /// trace's length, if known. The search is repeated from the start, unless its levels were kept
    /// and it stopped at the level of that state. `is_stopped` is asked before each level of that
    /// search, and also makes the result `None`.
    pub(crate) fn trace(
        &mut self,
        property: usize,
        steps: Option<usize>,
        is_stopped: &mut dyn FnMut() -> bool,
    ) -> Result<Option<Vec<usize>>, SearchError> {
        let is_whole = self.tally.waiting == self.level.states();
        if !(self.expanded.is_some() && is_whole && steps == Some(self.tally.depth)) {
            self.restart()?;
        }
        let mut state = loop {
            if steps.is_none_or(|steps| steps == self.tally.depth) {
                self.evaluator.ask(1 << property);
                let level = std::mem::take(&mut self.level);
                let decides =
                    |this: &mut Self, vector: &StateVector| this.decides(property, vector);
                if let Some(end) = self.least(&level, |_, _| true, decides)? {
                    break end;
                }
                self.level = level;
                self.evaluator.ask(0);
            }
            if self.level.states() == 0 || is_stopped() {
                return Ok(None);
            }
            self.advance()?;
        };
        let mut keys = Vec::new();
        for level in self
            .expanded
            .take()
            .unwrap_or_default()
            .iter_mut()
            .rev()
            // The last entry is for the level of the deciding state, which was not expanded.
            .skip(1)
        {
            level.seal();
            keys.push(self.key(&state));
            state = self
                .predecessor(level, &state)?
                .unwrap_or_else(|| not_replayable(self.space.interner.model));
        }
        let mut path = Vec::with_capacity(keys.len());
        // With symmetry, a stored state may lead to a permutation of the next one. So the path is
        // replayed from the initial state, and matched by canonical fingerprints.
        for wanted in keys.into_iter().rev() {
            let mut offers = self.space.offers(&path).into_iter();
            let leads_on = offers
                .position(|(_, next)| next.is_some_and(|(vector, _)| self.key(&vector) == wanted));
            path.push(leads_on.unwrap_or_else(|| not_replayable(self.space.interner.model)));
        }
        Ok(Some(path))
    }

    /// Searches by subsumption from the start, and returns a path to the first state that violates
    /// the property with the index `property`. The path need not be a shortest one. `self` must not
    /// have searched before. Returns `None` if no expanded state violates the property, or if
    /// `watch` halts the search.
    pub(crate) fn long_trace(
        &mut self,
        property: usize,
        watch: &mut Watch<'_>,
    ) -> Result<Option<Vec<usize>>, SearchError> {
        let started = Instant::now();
        self.expanded = Some(Vec::new());
        self.evaluator.ask(1 << property);
        self.begin();
        self.visit();
        self.end_level_alone()?;
        while self.tally.decided[property].is_none() {
            let progress = Progress {
                unique: self.tally.unique,
                waiting: self.tally.waiting,
                depth: self.tally.depth + 1,
                elapsed: started.elapsed(),
                ..Progress::default()
            };
            self.tally.is_halted = watch(&progress).is_break();
            if self.tally.is_halted || self.tally.waiting == 0 {
                return Ok(None);
            }
            self.advance()?;
        }
        self.evaluator.ask(1 << property);
        // Each state was expanded after the one that it came from, so one pass backwards finds the
        // whole path.
        let mut states: Vec<Vec<u32>> = Vec::new();
        let mut successors = Successors::default();
        successors.saturates = true;
        for mut level in self.expanded.take().unwrap_or_default().into_iter().rev() {
            level.seal();
            let chunks = level.chunks().len();
            for at in (0..chunks).rev() {
                let chunk = level.take(at)?.unwrap_or_default();
                for vector in chunk.vectors().collect::<Vec<_>>().into_iter().rev() {
                    let is_on_path = match states.last() {
                        None => self.decides(property, vector),
                        Some(later) => self.leads_to(vector, later, &mut successors),
                    };
                    states.extend(is_on_path.then(|| vector.to_vec()));
                }
            }
        }
        let mut path = Vec::new();
        let mut current = self.space.initial().0;
        for wanted in states.iter().rev() {
            // Steps that only send were taken together, so one hop may need several actions.
            while self.space.fingerprint(&current) != self.space.fingerprint(wanted) {
                let (action, next) = self.step_towards(&path, &current, wanted);
                path.push(action);
                current = next;
            }
        }
        Ok(Some(path))
    }

    /// True if `vector` decides `property`. The evaluator must have been restricted to that
    /// property with `ask`.
    fn decides(&mut self, property: usize, vector: &StateVector) -> bool {
        let evaluator = &mut self.evaluator;
        let decides = evaluator.decide(&self.space, &mut self.symmetry, &[vector]) != 0;
        if decides {
            // The evaluator stops evaluating a property once it is decided.
            self.evaluator.ask(1 << property);
        }
        decides
    }

    /// True if `later` follows from `vector` by one step, or by taking together the steps whose
    /// only effect is to send messages.
    fn leads_to(
        &mut self,
        vector: &StateVector,
        later: &StateVector,
        sink: &mut Successors,
    ) -> bool {
        let nodes = vector.iter().zip(later).take(self.space.node_count);
        if nodes.filter(|(before, after)| before != after).count() > 1 {
            return false;
        }
        let wanted = self.space.fingerprint(later);
        let stepped = self.space.successors(vector, sink);
        [&stepped, &sink.grown]
            .into_iter()
            .any(|next| (0..next.len()).any(|at| self.space.fingerprint(next.get(at).0) == wanted))
    }

    /// Finds an action that leads from `current`, the state at the end of `path`, towards `wanted`.
    /// The action reaches either `wanted`, or a state that only lacks some of its messages. Returns
    /// the action's index and the state after it.
    fn step_towards(
        &mut self,
        path: &[usize],
        current: &StateVector,
        wanted: &StateVector,
    ) -> (usize, Vec<u32>) {
        let offers = self.space.offers(path).into_iter().enumerate();
        let (core, messages) = wanted.split_at(self.space.node_count + 1);
        let missing = |next: &StateVector| {
            let (own_core, own) = next.split_at(core.len());
            let is_subsumed =
                own_core == core && own.iter().all(|message| messages.contains(message));
            is_subsumed.then(|| messages.len() - own.len())
        };
        let before = missing(current).unwrap_or(usize::MAX);
        let nearest = offers
            .filter_map(|(at, (_, next))| Some((at, next?.0)))
            .filter_map(|(at, next)| Some((missing(&next)?, at, next)))
            .min();
        match nearest {
            Some((missing, at, next)) if missing < before => (at, next),
            Some(_) | None => not_replayable(self.space.interner.model),
        }
    }

    /// The canonical fingerprint of a state.
    fn key(&mut self, vector: &StateVector) -> Fingerprint {
        let fingerprint = self.space.fingerprint(vector);
        self.symmetry.canonical(&self.space, vector, fingerprint).0
    }

    fn predecessor(
        &mut self,
        level: &Level,
        state: &StateVector,
    ) -> Result<Option<Vec<u32>>, SearchError> {
        let key = self.key(state);
        let count = self.space.node_count;
        let classes: Vec<u64> = state[..count]
            .iter()
            .map(|node| self.symmetry.class(*node))
            .collect();
        // An action changes one node at most.
        let is_near = |this: &Self, vector: &StateVector| {
            vector[..count]
                .iter()
                .filter(|node| !classes.contains(&this.symmetry.class(**node)))
                .count()
                <= 1
        };
        let mut successors = Successors::default();
        self.least(level, is_near, |this, vector| {
            let vectors = this.space.successors(vector, &mut successors);
            (0..vectors.len()).any(|at| this.key(vectors.get(at).0) == key)
        })
    }

    /// Returns the state of `level` with the least canonical fingerprint among those that pass both
    /// tests. `costly` runs only on a state that passes `cheap` and would be the least so far.
    fn least(
        &mut self,
        level: &Level,
        cheap: impl Fn(&Self, &StateVector) -> bool,
        mut costly: impl FnMut(&mut Self, &StateVector) -> bool,
    ) -> Result<Option<Vec<u32>>, SearchError> {
        let mut least: Option<(u64, Vec<u32>)> = None;
        for chunk in level.chunks() {
            for vector in chunk?.vectors() {
                if cheap(self, vector)
                    && let key = low(self.key(vector))
                    && least.as_ref().is_none_or(|(least, _)| key < *least)
                    && costly(self, vector)
                {
                    least = Some((key, vector.to_vec()));
                }
            }
        }
        Ok(least.map(|(_, vector)| vector))
    }
}
