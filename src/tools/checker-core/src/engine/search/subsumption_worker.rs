//! One worker's role in a [search by subsumption](crate::subsumption): it turns states
//! into canonical cores and sets of messages for the shared [`Antichains`].
//!
//! A state *subsumes* another if it has the same [core](crate::subsumption) and all of the other's
//! messages. With symmetry, node ids are permuted so that the core becomes canonical, and the
//! messages are permuted with it; the result is called an *image*.

use std::sync::Arc;

use crate::engine::outcome::SubsumptionBug;
use crate::engine::search::antichains::{Antichains, Comparer, Images, Key, Standing};
use crate::engine::space::Space;
use crate::engine::space::symmetry::Symmetry;
use crate::engine::storage::ids_and_hashes::{ENVELOPE, NONE, StateVector, low};

#[derive(Default)]
pub(crate) struct Subsumer {
    pub(crate) antichains: Arc<Antichains>,
    pub(crate) bug: Option<SubsumptionBug>,
    comparer: Comparer,
    /// Indexed by permutation and then by message: the number by which all workers know the
    /// permuted message, or [`NONE`] until it is needed.
    numbers: Vec<Vec<u32>>,
}

/// The states of one call of [`Subsumer::offer`].
struct Batch<'a, 'w> {
    space: &'a Space<'w>,
    symmetry: &'a mut Symmetry,
    antichains: &'a Antichains,
    numbers: &'a mut Vec<Vec<u32>>,
    /// The messages of each state.
    messages: Vec<&'a [u32]>,
    /// For each state in turn, the permutations that make its core canonical.
    permutations: Vec<u32>,
    /// The offset in `permutations` at which each state's permutations start.
    starts: Vec<usize>,
    /// A buffer for the result of `Images::numbers`.
    image: Vec<u32>,
}

impl Subsumer {
    pub(crate) fn new(bug: Option<SubsumptionBug>) -> Self {
        Self {
            bug,
            ..Self::default()
        }
    }

    /// Compares each state with the known states that have the same core, and adds it to the
    /// antichains unless one of those subsumes it. Returns the result for each state.
    pub(crate) fn offer(
        &mut self,
        space: &Space<'_>,
        symmetry: &mut Symmetry,
        vectors: &[&StateVector],
    ) -> Vec<Standing> {
        let mut batch = Batch {
            space,
            symmetry,
            antichains: &self.antichains,
            numbers: &mut self.numbers,
            messages: Vec::with_capacity(vectors.len()),
            permutations: Vec::with_capacity(vectors.len()),
            starts: vec![0],
            image: Vec::new(),
        };
        let mut core = Vec::new();
        let keys: Vec<Key> = vectors
            .iter()
            .map(|vector| batch.push(vector, &mut core, self.bug))
            .collect();
        let standings = self.comparer.offer(&self.antichains, &keys, &mut batch);
        for (vector, standing) in vectors.iter().zip(&standings) {
            if *standing == (Standing::Added { replaces: true }) {
                self.antichains
                    .note_shrunk(symmetry.class_of_core(space, vector));
            }
        }
        standings
    }

    /// Removes the states that were subsumed while they waited. Expanding one would only cost time,
    /// so it is harmless if a few are missed, as happens after resuming from a checkpoint.
    pub(crate) fn retain_maximal(
        &mut self,
        space: &Space<'_>,
        symmetry: &mut Symmetry,
        vectors: &mut Vec<&StateVector>,
    ) {
        let is_in_doubt = |vector: &mut &StateVector| {
            self.antichains
                .may_have_shrunk(symmetry.class_of_core(space, vector))
        };
        let in_doubt: Vec<_> = vectors.extract_if(.., is_in_doubt).collect();
        // These states were added when they were queued, so offering them again is only a lookup:
        // each is either still present or subsumed.
        let standings = self.offer(space, symmetry, &in_doubt);
        for (vector, standing) in in_doubt.into_iter().zip(standings) {
            if standing != Standing::Subsumed {
                vectors.push(vector);
            }
        }
    }
}

impl<'a> Batch<'a, '_> {
    /// Adds a state, and returns the key of its canonical core. `core` is a buffer.
    #[inline]
    fn push(
        &mut self,
        vector: &'a StateVector,
        core: &mut Vec<u32>,
        bug: Option<SubsumptionBug>,
    ) -> Key {
        let space = self.space;
        let (own, mut messages) = vector.split_at(space.node_count + 1);
        own.clone_into(core);
        if !space.rules.byzantine.is_empty() && bug != Some(SubsumptionBug::TrustsAdversaries) {
            // An adversary may forge less after receiving more, so these messages must match
            // exactly.
            core.extend(
                messages
                    .iter()
                    .filter(|message| space.is_to_byzantine(**message)),
            );
        }
        if bug == Some(SubsumptionBug::IgnoresEnvironment) {
            core[space.node_count] = 0;
        }
        if bug == Some(SubsumptionBug::IgnoresMessages) {
            messages = &[];
        }
        let start = self.permutations.len();
        let fingerprint = self
            .symmetry
            .all_canonical(space, core, &mut self.permutations);
        if bug == Some(SubsumptionBug::TriesOnePermutation) {
            self.permutations.truncate(start + 1);
        }
        self.starts.push(self.permutations.len());
        self.messages.push(messages);
        Key::new(fingerprint)
    }
}

impl Images for Batch<'_, '_> {
    fn count(&self, state: usize) -> usize {
        self.starts[state + 1] - self.starts[state]
    }

    #[inline]
    fn hash(&mut self, state: usize) -> u64 {
        let permutation = self.permutations[self.starts[state]];
        self.symmetry
            .hash_of_image(self.space, permutation, ENVELOPE, self.messages[state])
    }

    #[inline]
    fn numbers(&mut self, state: usize, image: usize) -> &[u32] {
        let permutation = self.permutations[self.starts[state] + image];
        if self.numbers.len() <= permutation as usize {
            self.numbers.resize_with(permutation as usize + 1, Vec::new);
        }
        let numbers = &mut self.numbers[permutation as usize];
        numbers.resize(self.space.envelopes.len(), NONE);
        self.image.clear();
        self.image
            .extend(self.messages[state].iter().map(|&envelope| {
                let number = &mut numbers[envelope as usize];
                if *number == NONE {
                    let hash =
                        self.symmetry
                            .image_of(self.space, permutation, ENVELOPE, &[envelope]);
                    *number = self.antichains.number(low(hash));
                }
                *number
            }));
        &self.image
    }
}
