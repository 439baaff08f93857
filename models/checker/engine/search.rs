//! The search of one worker: expand a chunk of the level, look its successors up, keep the new ones.

use std::sync::Arc;

use hashbrown::HashTable;

use super::evaluator::Evaluator;
use super::level::{Chunk, Level};
use super::memo::{Cache, scale};
use super::numbers::{Fingerprint, StateVector, bits, low, short};
use super::outcome::{Options, Tally};
use super::space::Space;
use super::state_vectors::StateVectors;
use super::successors::Successors;
use super::symmetry::Symmetry;
use super::table::Table;
use crate::world::AnyWorld;

const RECENT: usize = 1 << 14;

pub(super) struct Search<'w> {
    pub(super) space: Space<'w>,
    pub(super) symmetry: Symmetry,
    pub(super) evaluator: Evaluator<'w>,
    /// The keys of visited states. The key of a state is its canonical fingerprint.
    pub(super) table: Arc<Table>,
    /// The visited states themselves instead, and the index of each by its key.
    pub(super) exact: Option<(StateVectors, HashTable<u32>)>,
    /// Whether states are within the boundary.
    within: Cache<bool>,
    successors: Successors,
    /// Recent fingerprints: the lower half of each, at a place by the upper half. Empty if every successor counts.
    recent: Vec<u64>,
    /// Successors that wait to be looked up.
    pub(super) batch: StateVectors,
    pub(super) level: Level,
    pub(super) next: Level,
    /// The expanded states, level by level, if they are kept for a trace.
    pub(super) expanded: Option<Vec<Level>>,
    /// Bytes of a level in memory.
    room: usize,
    pub(super) tally: Tally,
}

impl<'w> Search<'w> {
    /// A search without states, by one of so many threads.
    pub(super) fn new(world: &'w AnyWorld, options: Options, threads: usize) -> Self {
        let space = Space::new(world);
        let room = options.memory.unwrap_or(256_000_000) / threads / 2;
        Self {
            symmetry: Symmetry::new(world.len(), &world.symmetric),
            evaluator: Evaluator::new(world, options.exact),
            table: Arc::default(),
            exact: options.exact.then(Default::default),
            within: Cache::default(),
            successors: Successors::default(),
            recent: vec![
                0;
                if options.exact || space.rules.has_boundary {
                    0
                } else {
                    RECENT
                }
            ],
            batch: StateVectors::default(),
            level: Level::new(room),
            next: Level::new(room),
            expanded: None,
            room,
            tally: Tally::new(world.properties().len()),
            space,
        }
    }

    /// Makes the initial state the batch.
    pub(super) fn begin(&mut self) {
        let (vector, fingerprint) = self.space.initial();
        self.tally.generated = 1;
        self.batch.push(&vector, fingerprint);
        self.identify();
    }

    /// Makes the successors of these states the batch.
    pub(super) fn expand(&mut self, chunk: &Chunk) {
        let sources: Vec<&StateVector> = chunk.vectors().collect();
        self.successors.clear();
        for (at, vector) in (0..).zip(&sources) {
            self.successors.source = at;
            self.tally.generated += self.space.expand(vector, &mut self.successors);
        }
        // Without a branch on what is read, so that cache misses overlap.
        for (first, fingerprints) in (0..)
            .step_by(64)
            .zip(self.successors.fingerprints.chunks(64))
        {
            let mut fresh = 0_u64;
            for (at, fingerprint) in fingerprints.iter().enumerate() {
                let slot = self.recent.get_mut(scale(low(fingerprint >> 64), RECENT));
                fresh |= u64::from(slot.is_none_or(|slot| {
                    std::mem::replace(slot, low(*fingerprint)) != low(*fingerprint)
                })) << at;
            }
            bits(fresh).for_each(|at| {
                self.successors
                    .build(&self.space, &sources, first + at, &mut self.batch);
            });
        }
        if let Some([.., last]) = self.expanded.as_deref_mut() {
            chunk.vectors().for_each(|vector| last.push(vector));
        }
        self.identify();
    }

    pub(super) fn key(&mut self, vector: &StateVector) -> Fingerprint {
        self.symmetry
            .canonical(&self.space, vector, self.space.fingerprint(vector))
            .0
    }

    /// Replaces the fingerprints of the batch by keys, and cuts off the states outside the boundary.
    fn identify(&mut self) {
        let vectors = &mut self.batch;
        if !self.symmetry.is_trivial() {
            for at in 0..vectors.len() {
                let (vector, fingerprint) = vectors.get(at);
                vectors.fingerprints[at] =
                    self.symmetry.canonical(&self.space, vector, fingerprint).0;
            }
        }
        if self.space.rules.has_boundary {
            vectors.retain(|vector, key| {
                let known = self.within.get(low(key)).filter(|_| self.exact.is_none());
                let is_within = known.unwrap_or_else(|| {
                    self.within
                        .insert(low(key), self.space.is_within_boundary(vector))
                });
                self.tally.cut_off += usize::from(!is_within);
                is_within
            });
        }
    }

    /// Looks the batch up, keeps its new states, and empties it.
    pub(super) fn visit(&mut self) {
        let mut vectors = std::mem::take(&mut self.batch);
        let new = match &mut self.exact {
            None => self.table.insert(&vectors.fingerprints),
            Some((visited, numbers)) => (0..vectors.len())
                .filter(|at| {
                    let (vector, key) = vectors.get(*at);
                    let image = self.symmetry.canonical_vector(&mut self.space, vector);
                    let is_new = numbers
                        .find(low(key), |at| *visited.get(*at as usize).0 == image)
                        .is_none();
                    if is_new {
                        numbers.insert_unique(low(key), short(visited.len()), |at| {
                            low(visited.fingerprints[*at as usize])
                        });
                        visited.push(&image, key);
                    }
                    is_new
                })
                .collect(),
        };
        self.keep(&vectors, &new);
        vectors.clear();
        self.batch = vectors;
    }

    /// Evaluates the properties in the states at these indices, and adds them to the next level.
    pub(super) fn keep(&mut self, vectors: &StateVectors, new: &[usize]) {
        self.tally.unique += new.len();
        self.evaluator
            .prefetch(&self.space, new.iter().map(|at| vectors.get(*at).0));
        for at in new {
            let (vector, _) = vectors.get(*at);
            let found = self
                .evaluator
                .decide(&self.space, &mut self.symmetry, vector);
            for property in bits(found) {
                self.tally.decided[property].get_or_insert(self.tally.depth);
            }
            self.next.push(vector);
        }
    }

    /// Makes the next level the current one.
    pub(super) fn next_level(&mut self) {
        self.tally.waiting = self.level.states() + self.next.states();
        self.level = std::mem::replace(&mut self.next, Level::new(self.room));
        self.level.seal();
        if let Some(expanded) = &mut self.expanded {
            expanded.push(Level::new(self.room / 16));
        }
    }

    /// Searches one level, without other workers.
    pub(super) fn advance(&mut self) -> Result<(), String> {
        self.tally.depth += 1;
        while let Some(chunk) = self.level.take(0)? {
            self.expand(&chunk);
            self.visit();
        }
        self.next_level();
        Ok(())
    }

    /// Starts again from the initial state in single steps, for a trace: no property is evaluated.
    pub(super) fn restart(&mut self) {
        self.space.take_single_steps();
        self.evaluator.ask(0);
        (self.table, self.exact, self.expanded) = (Arc::default(), None, Some(Vec::new()));
        self.recent.fill(0);
        self.tally.depth = 0;
        self.begin();
        self.visit();
        self.next_level();
    }

    /// Bytes of the set of visited states.
    pub(super) fn bytes(&self) -> usize {
        (self.exact.as_ref()).map_or(self.table.bytes(), |(vectors, numbers)| {
            vectors.bytes() + numbers.capacity() * 5
        })
    }
}
