//! State vectors in one allocation.

use crate::engine::storage::ids_and_hashes::{Fingerprint, StateVector};

/// State vectors of any length, with their fingerprints.
#[derive(Default)]
pub(crate) struct StateVectors {
    pub(crate) numbers: Vec<u32>,
    /// The start of each vector in `numbers`. The last vector runs to the end of `numbers`, so
    /// appending to `numbers` extends it.
    starts: Vec<usize>,
    pub(crate) fingerprints: Vec<Fingerprint>,
}

impl StateVectors {
    pub(crate) fn len(&self) -> usize {
        self.starts.len()
    }

    /// Removes all vectors, and keeps the allocation.
    pub(crate) fn clear(&mut self) {
        self.numbers.clear();
        self.starts.clear();
        self.fingerprints.clear();
    }

    /// Appends a vector, and returns its start.
    #[inline]
    pub(crate) fn push(&mut self, vector: &StateVector, fingerprint: Fingerprint) -> usize {
        let start = self.numbers.len();
        self.numbers.extend_from_slice(vector);
        self.starts.push(start);
        self.fingerprints.push(fingerprint);
        start
    }

    /// A vector and its fingerprint.
    #[inline]
    pub(crate) fn get(&self, at: usize) -> (&StateVector, Fingerprint) {
        let end = self
            .starts
            .get(at + 1)
            .map_or(self.numbers.len(), |next| *next);
        (&self.numbers[self.starts[at]..end], self.fingerprints[at])
    }

    /// Replaces the fingerprint of each vector.
    #[inline]
    pub(crate) fn rekey(&mut self, mut key: impl FnMut(&StateVector, Fingerprint) -> Fingerprint) {
        for at in 0..self.len() {
            let (vector, fingerprint) = self.get(at);
            self.fingerprints[at] = key(vector, fingerprint);
        }
    }

    /// Removes and returns the vectors for which `takes` is true.
    pub(crate) fn extract(
        &mut self,
        mut takes: impl FnMut(&StateVector, Fingerprint) -> bool,
    ) -> Self {
        let all = std::mem::take(self);
        let mut taken = Self::default();
        for (vector, fingerprint) in (0..all.len()).map(|at| all.get(at)) {
            let into = if takes(vector, fingerprint) {
                &mut taken
            } else {
                &mut *self
            };
            into.push(vector, fingerprint);
        }
        taken
    }
}
