//! The search of one worker: expand a chunk of the level, look its successors up, keep the new ones.

use std::sync::Arc;

use hashbrown::HashTable;

use super::evaluator::Evaluator;
use super::level::{Chunk, Level};
use super::memo::Cache;
use super::numbers::{bits, low, short};
use super::outcome::{Options, Tally};
use super::space::Space;
use super::state_vectors::StateVectors;
use super::successors::Successors;
use super::symmetry::Symmetry;
use super::table::Table;
use crate::inspector::Inspector;
use crate::world::AnyWorld;

pub(super) struct Search<'w> {
    pub(super) space: Space<'w>,
    pub(super) symmetry: Symmetry,
    pub(super) evaluator: Evaluator<'w>,
    /// The keys of visited states. All permutations of a state have the same.
    pub(super) table: Arc<Table>,
    /// The visited states themselves instead, and the index of each by its key.
    pub(super) exact: Option<(StateVectors, HashTable<u32>)>,
    /// Whether states are within the boundary.
    within: Cache<bool, 7>,
    successors: Successors,
    /// States that wait to be looked up.
    pub(super) batch: StateVectors,
    pub(super) level: Level,
    pub(super) next: Level,
    /// The expanded states, level by level, if they are kept for a trace.
    pub(super) expanded: Option<Vec<Level>>,
    /// Bytes of a level in memory.
    room: usize,
    pub(super) tally: Tally,
}

/// No successors yet. States that are cut off are counted each time.
fn successors(is_exact: bool, space: &Space<'_>) -> Successors {
    if is_exact || space.rules.has_boundary {
        Successors::default()
    } else {
        Successors::without_recent()
    }
}

impl<'w> Search<'w> {
    /// A search without states, by one of so many threads.
    pub(super) fn new(world: &'w AnyWorld, options: Options, threads: usize) -> Self {
        let mut space = Space::new(world);
        if !world.expects_violation {
            space.interner.inspector = Some(Inspector::new(world, options.samples));
        }
        space.is_exact = options.exact;
        let mut symmetry = Symmetry::new(world.len(), &world.symmetric);
        space.orbits = symmetry.orbits();
        let room = options.memory.unwrap_or(256_000_000) / threads / 2;
        Self {
            symmetry,
            evaluator: Evaluator::new(world, options.exact),
            table: Arc::default(),
            exact: options.exact.then(Default::default),
            within: Cache::default(),
            successors: successors(options.exact, &space),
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
        self.symmetry.identify(&self.space, &mut self.batch);
        self.cut_off();
    }

    /// Makes the successors of these states the batch. If this search `owns` all keys, and can tell them without
    /// building the states, it builds only the new ones and keeps them at once, so the batch stays empty.
    pub(super) fn expand(&mut self, chunk: &Chunk, owns: bool) {
        let sources: Vec<_> = chunk.vectors().collect();
        self.tally.generated += self.space.expand(&sources, &mut self.successors);
        if let Some([.., last]) = self.expanded.as_deref_mut() {
            sources.iter().for_each(|vector| last.push(vector));
        }
        let has_keys = self.space.orbits.is_some() || self.symmetry.is_trivial();
        let keeps = owns && has_keys && self.exact.is_none() && !self.space.rules.has_boundary;
        let (successors, batch) = (&self.successors, &mut self.batch);
        let wanted = if keeps {
            self.table.insert(&successors.keys)
        } else {
            (0..successors.keys.len()).collect()
        };
        for at in wanted {
            batch.push(&[], successors.keys[at]);
            successors.build(at, self.space.node_count, &sources, &mut batch.numbers);
        }
        if keeps {
            self.keep_batch(&(0..self.batch.len()).collect::<Vec<_>>());
        } else if !has_keys {
            self.symmetry.identify(&self.space, batch);
        }
        self.cut_off();
    }

    /// Takes the states outside the boundary out of the batch.
    fn cut_off(&mut self) {
        let vectors = &mut self.batch;
        if self.space.rules.has_boundary {
            let outside = vectors.extract(|vector, key| {
                let known = self.within.get(low(key)).filter(|_| self.exact.is_none());
                !known.unwrap_or_else(|| {
                    self.within
                        .insert(low(key), self.space.is_within_boundary(vector))
                })
            });
            self.tally.cut_off += outside.len();
        }
    }

    /// Looks the batch up, keeps its new states, and empties it.
    pub(super) fn visit(&mut self) {
        let vectors = &self.batch;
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
        self.keep_batch(&new);
    }

    fn keep_batch(&mut self, new: &[usize]) {
        let mut vectors = std::mem::take(&mut self.batch);
        self.keep(&vectors, new);
        vectors.clear();
        self.batch = vectors;
    }

    /// Evaluates the properties in the states at these indices, and adds them to the next level.
    pub(super) fn keep(&mut self, vectors: &StateVectors, new: &[usize]) {
        self.tally.unique += new.len();
        let new: Vec<_> = new.iter().map(|at| vectors.get(*at).0).collect();
        for property in bits(self.evaluator.decide(&self.space, &mut self.symmetry, &new)) {
            self.tally.decided[property].get_or_insert(self.tally.depth);
        }
        new.iter().for_each(|vector| self.next.push(vector));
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
            self.expand(&chunk, true);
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
        self.successors = successors(false, &self.space);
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
