//! Shortest traces, found backwards through the levels.
//!
//! Of the states that decide a property, and of the predecessors of each state, the one with the least canonical
//! fingerprint is taken. So a trace depends on the world alone, not on the order in which states were visited.

use super::interner::not_replayable;
use super::level::Level;
use super::numbers::{Fingerprint, StateVector, low};
use super::search::Search;

use super::successors::Successors;

impl Search<'_> {
    /// A shortest trace to a state that decides a property, if there is one: indices of actions among those offered.
    /// `steps` is its length, if known. Searches again unless the levels were kept, and the last one is the right one.
    pub(super) fn trace(
        &mut self,
        property: usize,
        steps: Option<usize>,
    ) -> Result<Option<Vec<usize>>, String> {
        let is_whole = self.tally.waiting == self.level.states();
        if !(self.expanded.is_some() && is_whole && steps == Some(self.tally.depth)) {
            self.restart();
        }
        let mut state = loop {
            if steps.is_none_or(|steps| steps == self.tally.depth) {
                self.evaluator.ask(1 << property);
                let level = std::mem::take(&mut self.level);
                let decides = |this: &mut Self, vector: &StateVector| {
                    let decides = this
                        .evaluator
                        .decide(&this.space, &mut this.symmetry, &[vector])
                        != 0;
                    if decides {
                        this.evaluator.ask(1 << property);
                    }
                    decides
                };
                if let Some(end) = self.least(&level, |_, _| true, decides)? {
                    break end;
                }
                self.level = level;
                self.evaluator.ask(0);
            }
            if self.level.states() == 0 {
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
            .skip(1)
        {
            level.seal();
            keys.push(self.key(&state));
            state = self
                .predecessor(level, &state)?
                .unwrap_or_else(|| not_replayable(self.space.interner.world));
        }
        let mut path = Vec::with_capacity(keys.len());
        for wanted in keys.into_iter().rev() {
            let mut offers = self.space.offers(&path).into_iter();
            let leads_on = offers
                .position(|(_, next)| next.is_some_and(|(vector, _)| self.key(&vector) == wanted));
            path.push(leads_on.unwrap_or_else(|| not_replayable(self.space.interner.world)));
        }
        Ok(Some(path))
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
    ) -> Result<Option<Vec<u32>>, String> {
        let (key, count) = (self.key(state), self.space.node_count);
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

    /// The state with the least key that passes a cheap test and a costly one.
    fn least(
        &mut self,
        level: &Level,
        cheap: impl Fn(&Self, &StateVector) -> bool,
        mut costly: impl FnMut(&mut Self, &StateVector) -> bool,
    ) -> Result<Option<Vec<u32>>, String> {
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
