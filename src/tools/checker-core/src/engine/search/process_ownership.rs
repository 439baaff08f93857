//! The division of the states among processes, and the batches that the processes send each other.
//!
//! In a breadth-first search each *key* (the fingerprint of a state) is owned by one process. The
//! worker that finds a state keeps it, and asks the owner whether the key is new. So only nine
//! bytes cross the network, and the state is expanded together with the other successors of its
//! parent. Those are similar to it, which keeps the worker's caches effective.
//!
//! In a search by subsumption each [core](crate::subsumption) has an owner,
//! since all states with one core must be compared. A state is sent to that owner, which compares
//! it, evaluates it and expands it.
//!
//! A search *by subsumption* skips a state if another one differs from it only by having more
//! messages in flight.

use std::collections::VecDeque;

use crate::engine::storage::ids_and_hashes::{Fingerprint, StateVector, low, mix};
use crate::engine::storage::level::Chunk;
use crate::engine::storage::memo::scale;
use crate::engine::storage::state_vectors::StateVectors;
use crate::engine::storage::table::{Key, Table, key_of};

/// The maximum number of states in a batch for one other process. A message costs several system
/// calls and thread switches, so batches must be large to pay for them.
const BATCH_MAX: usize = 4096;
/// The minimum batch size. Batches shrink towards this size as the number of processes grows,
/// because they would otherwise take too much memory.
const BATCH_MIN: usize = 256;

/// Decides which process owns a state, and holds one worker's batches for the other processes.
pub(crate) struct Shard {
    /// The index of this process among all `count` processes.
    pub(crate) process: usize,
    count: usize,
    batch_len: usize,
    /// The states found since the last queries were sent.
    filling: Candidates,
    /// The keys to ask each process about.
    keys: Vec<Vec<Key>>,
    /// The candidates whose queries are not all answered, oldest first.
    asked: VecDeque<Candidates>,
    /// The states for each process, in a search by subsumption.
    offers: Vec<Offer>,
    /// The keys that this worker has added to the table since the last checkpoint, or `None` if no
    /// checkpoint needs them.
    pub(crate) added: Option<Vec<Key>>,
}

/// A batch of states that wait for their owners to say whether they are new, in the order in which
/// they were found. New states that this process owns wait here too, because queueing them earlier
/// would separate them from the other successors of their parents.
#[derive(Default)]
pub(crate) struct Candidates {
    pub(crate) vectors: StateVectors,
    is_new: Vec<bool>,
    /// For each process the indices of the states that it was asked about, until it answers.
    open: Vec<Option<Vec<usize>>>,
}

#[derive(Default)]
pub(crate) struct Offer {
    pub(crate) keys: Vec<Key>,
    pub(crate) states: Chunk,
}

impl Candidates {
    fn new(processes: usize) -> Self {
        Self {
            open: vec![None; processes],
            ..Self::default()
        }
    }

    /// The indices of the new states.
    pub(crate) fn new_states(&self) -> Vec<usize> {
        let all = 0..self.is_new.len();
        all.filter(|at| self.is_new[*at]).collect()
    }
}

impl Shard {
    pub(crate) fn new(process: usize, count: usize, logs_keys: bool) -> Self {
        Self {
            process,
            count,
            batch_len: (BATCH_MAX / (count - 1)).max(BATCH_MIN),
            filling: Candidates::new(count),
            keys: vec![Vec::new(); count],
            asked: VecDeque::new(),
            offers: (0..count).map(|_| Offer::default()).collect(),
            added: logs_keys.then(Vec::new),
        }
    }

    /// The process that owns a key. The choice depends on the highest bits of the fingerprint,
    /// which the table does not use, so each process's keys still spread evenly over its table.
    fn owner_of_key(&self, key: Fingerprint) -> usize {
        scale(low(key >> 64), self.count)
    }

    /// The process that owns the cores with the hash `class`. The hash is mixed again, because the
    /// Bloom filter of the antichains uses the same hash.
    pub(crate) fn owner_of_core(&self, class: u64) -> usize {
        scale(mix(1, class), self.count)
    }

    /// Adds keys that this process owns to the table, and returns the indices of the new ones.
    pub(crate) fn insert(&mut self, table: &Table, keys: &[Fingerprint]) -> Vec<usize> {
        let new = table.insert(keys);
        if let Some(added) = &mut self.added {
            added.extend(new.iter().map(|at| key_of(keys[*at])));
        }
        new
    }

    /// Adds the states with these keys to the candidates, except those that this process owns and
    /// has visited. `build(at, numbers)` must append the state with the key `keys[at]` to
    /// `numbers`.
    pub(crate) fn propose(
        &mut self,
        table: &Table,
        keys: &[Fingerprint],
        mut build: impl FnMut(usize, &mut Vec<u32>),
    ) {
        let mut own = keys.to_vec();
        own.retain(|key| self.owner_of_key(*key) == self.process);
        let mut new = self.insert(table, &own).into_iter().peekable();
        let mut own_before = 0;
        for (at, key) in keys.iter().enumerate() {
            let owner = self.owner_of_key(*key);
            let candidates = &mut self.filling;
            if owner == self.process {
                // `new` holds increasing indices into `own`, not into `keys`.
                own_before += 1;
                if new.next_if_eq(&(own_before - 1)).is_none() {
                    continue;
                }
            } else {
                self.keys[owner].push(key_of(*key));
                let open = candidates.open[owner].get_or_insert_default();
                open.push(candidates.is_new.len());
            }
            candidates.is_new.push(owner == self.process);
            candidates.vectors.push(&[], *key);
            build(at, &mut candidates.vectors.numbers);
        }
    }

    /// Takes the keys to ask each process about. Returns nothing until a full batch has
    /// accumulated, unless `ends` says that the level is ending.
    pub(crate) fn take_queries(&mut self, ends: bool) -> Vec<Vec<Key>> {
        let len = self.filling.is_new.len();
        if len == 0 || !ends && len < self.batch_len * self.count {
            return Vec::new();
        }
        let candidates = std::mem::replace(&mut self.filling, Candidates::new(self.count));
        self.asked.push_back(candidates);
        self.keys.iter_mut().map(std::mem::take).collect()
    }

    /// Records the answer to the oldest unanswered query to `process`. `new` holds the indices of
    /// the new keys within that query. Returns `None` if the answer matches no query.
    pub(crate) fn note_answer(&mut self, process: usize, new: &[usize]) -> Option<()> {
        let candidates = self
            .asked
            .iter_mut()
            .find(|candidates| candidates.open[process].is_some())?;
        let indices = candidates.open[process].take()?;
        for at in new {
            candidates.is_new[*indices.get(*at)?] = true;
        }
        Some(())
    }

    /// Takes the oldest candidates, if all their queries are answered.
    pub(crate) fn take_answered(&mut self) -> Option<Candidates> {
        let is_answered = self.asked.front()?.open.iter().all(Option::is_none);
        is_answered.then(|| self.asked.pop_front())?
    }

    /// Sets a state aside for the owner of its core.
    pub(crate) fn offer(&mut self, owner: usize, key: Fingerprint, vector: &StateVector) {
        self.offers[owner].keys.push(key_of(key));
        self.offers[owner].states.push(vector);
    }

    /// Takes the states that were set aside for `process`. Returns `None` until a full batch has
    /// accumulated, unless `ends` says that the round is ending.
    pub(crate) fn take_offer(&mut self, process: usize, ends: bool) -> Option<Offer> {
        let least = if ends { 1 } else { self.batch_len };
        let offer = &mut self.offers[process];
        (least <= offer.keys.len()).then(|| std::mem::take(offer))
    }
}
