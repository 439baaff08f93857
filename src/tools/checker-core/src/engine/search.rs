//! The search of one worker: expand a chunk of the level, look its successors up, keep the new
//! ones.
//!
//! A search *by subsumption* skips a state if a known state has the same [core](crate::subsumption)
//! and more messages. The states that remain are *maximal*. They are stored in the shared
//! *antichains* (one set of maximal states for each core), and quorate's own search expands them in
//! rounds, lowest *rank* first (see [`backlog`]).
//!
//! # Submodules
//!
//! Begin with [`Search`], in this file.
//!
//! - [`single_states`] serves stateright, which keeps the visited and the waiting states itself.
//! - [`traces`] walks back from a violation to find a shortest trace.
//! - [`subsumption_worker`], [`antichains`] and [`backlog`] serve a search by subsumption.
//! - [`process_ownership`] decides which process owns a state, if there are several.

pub(super) mod antichains;
pub(super) mod backlog;
pub(super) mod process_ownership;
mod single_states;
pub(super) mod subsumption_worker;
mod traces;

use std::sync::Arc;

use hashbrown::HashTable;

use crate::engine::coverage::{self, Influence};
use crate::engine::outcome::{Options, Subsumed, Subsumption, SubsumptionBug, Tally};
use crate::engine::properties::evaluator::Evaluator;
use crate::engine::search::antichains::Standing;
use crate::engine::search::backlog::Backlog;
use crate::engine::search::process_ownership::Shard;
use crate::engine::search::subsumption_worker::Subsumer;
use crate::engine::space::Space;
use crate::engine::space::symmetry::Symmetry;
use crate::engine::storage::ids_and_hashes::{Fingerprint, StateVector, bits, low, short};
use crate::engine::storage::level::{Chunk, Level};
use crate::engine::storage::memo::Cache;
use crate::engine::storage::state_vectors::StateVectors;
use crate::engine::storage::table::Table;
use crate::engine::successors::Successors;
use crate::error::SearchError;
use crate::models::DynModel;
use crate::steps::rule_inspector::Inspector;

pub(crate) struct Search<'w> {
    pub(crate) space: Space<'w>,
    pub(crate) symmetry: Symmetry,
    pub(crate) evaluator: Evaluator<'w>,
    /// The keys of visited states. All permutations of a state have the same key.
    pub(crate) table: Arc<Table>,
    /// Replaces `table` in an exact search: the visited states in full, and their indices by key.
    pub(crate) exact: Option<(StateVectors, HashTable<u32>)>,
    /// Caches whether a state is within the model's boundary, by the state's key.
    within: Cache<bool, 7>,
    successors: Successors,
    /// States that wait to be looked up.
    pub(crate) batch: StateVectors,
    pub(crate) level: Level,
    pub(crate) next: Level,
    /// The expanded states, level by level, if they are kept for a trace.
    pub(crate) expanded: Option<Vec<Level>>,
    /// The number of bytes that each level may keep in memory.
    room: usize,
    pub(crate) tally: Tally,
    /// Compares states with the maximal ones, if this is a search by subsumption. Its levels are
    /// then rounds: new states wait in `backlog` instead of `next`, and `table` only saves the work
    /// of comparing a state twice.
    pub(crate) subsumer: Option<Subsumer>,
    pub(crate) backlog: Backlog,
    /// The rank of the states of this round.
    rank: u32,
    /// The division of the states among processes, while several search together.
    pub(crate) shard: Option<Shard>,
}

/// Creates an empty buffer of successors. The filter of recent duplicates is off in an exact
/// search, which trusts no fingerprint, and in a model with a boundary, where every transition that
/// is cut off must be counted.
fn successors(is_exact: bool, space: &Space<'_>) -> Successors {
    if is_exact || space.rules.has_boundary {
        Successors::default()
    } else {
        Successors::without_recent()
    }
}

impl<'w> Search<'w> {
    /// Creates the search of one worker, without any states. `threads` workers share the memory
    /// that `options` allows. If `options` asks for subsumption, the caller must have checked that
    /// the model has no fused steps, no `eventually` property and not too many permutations.
    pub(crate) fn new(model: &'w DynModel, options: Options, threads: usize) -> Self {
        let mut space = Space::new(model);
        if !model.expects_violation {
            space.interner.inspector = Some(Inspector::new(model, options.samples));
        }
        space.is_exact = options.exact;
        let mut symmetry = Symmetry::new(model.len(), &model.reductions.symmetric);
        space.orbits = symmetry.orbits(model.permutations());
        // Each worker holds two levels at a time: the current one and the next.
        let room = options.memory.unwrap_or(256_000_000) / threads / 2;
        let subsumer = match options.subsumption {
            Subsumption::Never => None,
            Subsumption::IfLarge | Subsumption::Always => Some(Subsumer::new(None)),
            Subsumption::WithBug(bug) => Some(Subsumer::new(Some(bug))),
        };
        let mut successors = successors(options.exact, &space);
        successors.saturates = subsumer.is_some();
        Self {
            subsumer,
            backlog: Backlog::new(room),
            rank: 0,
            shard: None,
            symmetry,
            evaluator: Evaluator::new(model, &options),
            table: Arc::default(),
            exact: options.exact.then(Default::default),
            within: Cache::default(),
            successors,
            batch: StateVectors::default(),
            level: Level::new(room),
            next: Level::new(room),
            expanded: None,
            room,
            tally: Tally::new(model.properties().len()),
            space,
        }
    }

    /// Puts the initial state into the batch.
    pub(crate) fn begin(&mut self) {
        let (vector, fingerprint) = self.space.initial();
        self.tally.generated = 1;
        self.batch.push(&vector, fingerprint);
        self.symmetry.identify(&self.space, &mut self.batch);
        self.cut_off();
    }

    /// Puts the successors of these states into the batch. If this search can compute their keys
    /// without building the states, it looks the keys up at once, so the batch stays empty.
    pub(crate) fn expand(&mut self, chunk: &Chunk) {
        let sources: Vec<_> = chunk.vectors().collect();
        if self.subsumer.is_some() {
            return self.expand_maximal(sources);
        }
        // The boundary is tested on the built state, and before the lookup, so that every
        // transition that it cuts off is counted. An exact search needs the built state too.
        let may_look_up = self.exact.is_none() && !self.space.rules.has_boundary;
        self.expand_all(&sources, may_look_up);
    }

    /// Expands `sources` without subsumption. Unless this `may_look_up` the successors at once, it
    /// puts all of them that are within the boundary into the batch.
    fn expand_all(&mut self, sources: &[&StateVector], may_look_up: bool) {
        self.tally.generated += self.space.expand(sources, &mut self.successors);
        self.record(sources);
        let has_keys = self.space.orbits.is_some() || self.symmetry.is_trivial();
        let keeps = has_keys && may_look_up;
        let successors = &self.successors;
        let batch = &mut self.batch;
        if keeps && let Some(shard) = &mut self.shard {
            return shard.propose(&self.table, &successors.keys, |at, numbers| {
                successors.build(at, self.space.node_count, sources, numbers);
            });
        }
        let wanted = if keeps {
            self.table.insert(&successors.keys)
        } else {
            (0..successors.keys.len()).collect()
        };
        for at in wanted {
            batch.push(&[], successors.keys[at]);
            successors.build(at, self.space.node_count, sources, &mut batch.numbers);
        }
        if keeps {
            self.keep_batch(&(0..self.batch.len()).collect::<Vec<_>>());
        } else if !has_keys {
            self.symmetry.identify(&self.space, batch);
        }
        self.cut_off();
    }

    /// Appends `sources` to the last level of `expanded`, if expanded states are kept for a trace.
    fn record(&mut self, sources: &[&StateVector]) {
        if let Some([.., last]) = self.expanded.as_deref_mut() {
            sources.iter().for_each(|vector| last.push(vector));
        }
    }

    /// Expands the `sources` that are still maximal. A state whose rank has risen beyond this
    /// round's rank goes back into the backlog instead.
    fn expand_maximal(&mut self, mut sources: Vec<&StateVector>) {
        for later in sources.extract_if(.., |vector| self.rank < self.space.rank(vector)) {
            self.backlog.push(self.space.rank(later), later);
        }
        if let Some(subsumer) = &mut self.subsumer {
            subsumer.retain_maximal(&self.space, &mut self.symmetry, &mut sources);
        }
        let mut grown = self.saturate_or_expand(&sources);
        // A state that gained messages needs no test of the boundary: it has the core of its
        // source, and a boundary that reads messages ends the search by subsumption. If
        // `add_maximal` rejects the state, a known state subsumes it and is expanded in its place.
        while grown.len() > 0 {
            let sources = self.add_maximal((0..grown.len()).map(|at| grown.get(at).0).collect());
            grown = self.saturate_or_expand(&sources);
        }
    }

    /// Expands `sources` in a search by subsumption. If a state has steps whose only effect is to
    /// send messages, only those steps are taken, and the resulting state is returned to be
    /// expanded in its place. For every other state, the properties are evaluated and the new
    /// successors are queued.
    fn saturate_or_expand(&mut self, sources: &[&StateVector]) -> StateVectors {
        self.expand_and_evaluate(sources);
        if self.shard.is_some() {
            let mut all = StateVectors::default();
            for (at, key) in self.successors.keys.iter().enumerate() {
                all.push(&[], *key);
                self.successors
                    .build(at, self.space.node_count, sources, &mut all.numbers);
            }
            self.distribute(&all);
        } else {
            self.build_new_successors(sources);
            self.keep_within_boundary();
        }
        std::mem::take(&mut self.successors.grown)
    }

    /// Computes the successors of `sources` in a search by subsumption, and evaluates the sources
    /// that cannot gain messages. Returns the properties that those decide.
    fn expand_and_evaluate(&mut self, sources: &[&StateVector]) -> u64 {
        self.tally.generated += self.space.expand(sources, &mut self.successors);
        self.record(sources);
        // `grew` is sorted, because the sources are expanded in order.
        let grew = &self.successors.grew;
        let saturated = (0..)
            .zip(sources)
            .filter(|(at, _)| grew.binary_search(at).is_err());
        self.evaluate(&saturated.map(|(_, vector)| *vector).collect::<Vec<_>>())
    }

    /// Puts the successors of `sources` into the batch, unless they have been there before.
    fn build_new_successors(&mut self, sources: &[&StateVector]) {
        let successors = &self.successors;
        let batch = &mut self.batch;
        for at in self.table.insert(&successors.keys) {
            batch.push(&[], successors.keys[at]);
            successors.build(at, self.space.node_count, sources, &mut batch.numbers);
        }
    }

    /// Keeps the new states whose cores this process owns, and sets the others aside for their
    /// owners. The choice of the owner ignores the messages to Byzantine nodes. That is harmless,
    /// because states with the same core still have the same owner.
    fn distribute(&mut self, vectors: &StateVectors) {
        let Some(shard) = &mut self.shard else {
            return;
        };
        let mut own = Vec::new();
        for (vector, key) in (0..vectors.len()).map(|at| vectors.get(at)) {
            let owner = shard.owner_of_core(self.symmetry.class_of_core(&self.space, vector));
            if owner == shard.process {
                own.push((vector, key));
            } else {
                shard.offer(owner, key, vector);
            }
        }
        let keys: Vec<Fingerprint> = own.iter().map(|(_, key)| *key).collect();
        for at in self.table.insert(&keys) {
            self.batch.push(own[at].0, keys[at]);
        }
        self.keep_within_boundary();
    }

    /// Keeps the states of the batch, which are all new, unless they are outside the boundary.
    pub(crate) fn keep_within_boundary(&mut self) {
        self.cut_off();
        self.keep_batch(&(0..self.batch.len()).collect::<Vec<_>>());
    }

    /// Adds to the antichains the states that no known state subsumes, and returns the added
    /// states.
    fn add_maximal<'v>(&mut self, mut vectors: Vec<&'v StateVector>) -> Vec<&'v StateVector> {
        if let Some(subsumer) = &mut self.subsumer {
            let mut standings = subsumer
                .offer(&self.space, &mut self.symmetry, &vectors)
                .into_iter();
            vectors.retain(|_| matches!(standings.next(), Some(Standing::Added { .. })));
        }
        vectors
    }

    /// Takes the states outside the boundary out of the batch.
    fn cut_off(&mut self) {
        if self.space.interner.model.queue_boundary().is_some() {
            let outside = self.batch.extract(|vector, _| self.space.overflows(vector));
            self.tally.cut_off += outside.len();
        }
        let Some(boundary) = &self.space.interner.model.bounds.boundary else {
            return;
        };
        let outside = self.batch.extract(|vector, key| {
            let known = self.within.get(low(key)).filter(|_| self.exact.is_none());
            !known.unwrap_or_else(|| {
                let parts = self.space.view(vector);
                let is_within = boundary.holds(&parts);
                self.tally.boundary_read_messages |= parts.were_messages_read();
                self.within.insert(low(key), is_within)
            })
        });
        self.tally.cut_off += outside.len();
    }

    /// Looks the batch up, keeps its new states, and empties it.
    pub(crate) fn visit(&mut self) {
        if let Some(shard) = &mut self.shard {
            let vectors = std::mem::take(&mut self.batch);
            if self.subsumer.is_some() {
                return self.distribute(&vectors);
            }
            return shard.propose(&self.table, &vectors.fingerprints, |at, numbers| {
                numbers.extend_from_slice(vectors.get(at).0);
            });
        }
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

    /// Queues the states at the indices `new` for expansion.
    pub(crate) fn keep(&mut self, vectors: &StateVectors, new: &[usize]) {
        self.tally.unique += new.len();
        let new: Vec<_> = new.iter().map(|at| vectors.get(*at).0).collect();
        if self.subsumer.is_some() {
            // Many of these will be subsumed while they wait, so they are evaluated later.
            for vector in self.add_maximal(new) {
                self.backlog.push(self.space.rank(vector), vector);
            }
        } else {
            self.evaluate(&new);
            new.iter().for_each(|vector| self.next.push(vector));
        }
    }

    /// This worker's tally, with the figures that are too costly to update after each level: the
    /// coverage, the signs of vacuity, and the counts of the antichains.
    pub(crate) fn full_tally(&self) -> Tally {
        let mut tally = self.tally.clone();
        let interner = &self.space.interner;
        tally.sizes = tally.sizes.max(self.space.sizes());
        tally.coverage = coverage::join(tally.coverage, self.space.coverage());
        tally.influence.join(self.influence());
        let always_met = self.evaluator.always_met(interner.model);
        tally.always_met = Some(tally.always_met.unwrap_or(u64::MAX) & always_met);
        tally.unknown_receivers.extend(&interner.unknown_receivers);
        // Resuming a finished search restores its counts but loads no antichains. The empty
        // antichains must not overwrite those counts.
        if let Some(Subsumer { antichains, .. }) = &self.subsumer
            && antichains.cores() > 0
        {
            tally.sizes.message_sets = antichains.sets();
            tally.subsumed = Some(Subsumed {
                cores: antichains.cores(),
                maximal: antichains.maximal(),
            });
        }
        tally
    }

    /// The effects that the model's input filters and Byzantine nodes have had at this worker.
    fn influence(&self) -> Influence {
        let mut influence = Influence::default();
        let model = self.space.interner.model;
        self.space.note_filters(&mut influence);
        self.space.note_attackers(&mut influence);
        if let Some(words) = &model.bounds.boundary_words {
            let clause = format!("the boundary {words:?} cuts nothing off");
            influence.note(clause, self.tally.cut_off > 0);
        }
        influence
    }

    /// Evaluates the open properties in these states, and returns those that they decide.
    fn evaluate(&mut self, vectors: &[&StateVector]) -> u64 {
        let decided = self
            .evaluator
            .decide(&self.space, &mut self.symmetry, vectors);
        for property in bits(decided) {
            self.tally.decided[property].get_or_insert(self.tally.depth);
        }
        let bug = self.subsumer.as_ref().and_then(|subsumer| subsumer.bug);
        if bug != Some(SubsumptionBug::TrustsProperties) {
            self.tally.read_messages |= self.evaluator.read_messages;
        }
        decided
    }

    /// Counts the states that wait to be expanded. With subsumption, first moves them all into the
    /// backlog, including the rest of a halted round and the states loaded from a checkpoint.
    pub(crate) fn count_waiting(&mut self) -> Result<(), SearchError> {
        if self.subsumer.is_some() {
            for level in [&mut self.level, &mut self.next] {
                level.seal();
                while let Some(chunk) = level.take(0)? {
                    for vector in chunk.vectors() {
                        self.backlog.push(self.space.rank(vector), vector);
                    }
                }
            }
        }
        self.tally.waiting = self.level.states() + self.next.states() + self.backlog.states();
        self.tally.least_rank = self.backlog.least_rank();
        Ok(())
    }

    /// Makes the next level the current one. With subsumption, the next level consists of the
    /// waiting states of this `rank`.
    pub(crate) fn next_level(&mut self, rank: Option<u32>) {
        self.level = std::mem::replace(&mut self.next, Level::new(self.room));
        if let Some(rank) = rank {
            self.rank = rank;
            self.level = self
                .backlog
                .take(rank)
                .unwrap_or_else(|| Level::new(self.room));
        }
        self.level.seal();
        if let Some(expanded) = &mut self.expanded {
            expanded.push(Level::new(self.room / 16));
        }
    }

    /// Searches one level, without other workers.
    pub(crate) fn advance(&mut self) -> Result<(), SearchError> {
        self.tally.depth += 1;
        while let Some(chunk) = self.level.take(0)? {
            self.expand(&chunk);
            self.visit();
        }
        self.end_level_alone()
    }

    /// Ends a level, without other workers.
    pub(crate) fn end_level_alone(&mut self) -> Result<(), SearchError> {
        self.count_waiting()?;
        self.next_level(self.tally.least_rank);
        Ok(())
    }

    /// Restarts the search from the initial state, to find a trace. Steps are not fused, expanded
    /// levels are kept, and no property is evaluated.
    pub(crate) fn restart(&mut self) -> Result<(), SearchError> {
        self.space.take_single_steps();
        self.evaluator.ask(0);
        self.table = Arc::default();
        self.exact = None;
        self.expanded = Some(Vec::new());
        // The old buffer would skip the successors that it has seen, and may hold fused moves.
        self.successors = successors(false, &self.space);
        self.tally.depth = 0;
        self.begin();
        self.visit();
        self.end_level_alone()
    }
}
