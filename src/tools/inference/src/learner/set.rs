//! A set of literals, with one bit for each. The learner spends most of its time here.

const BITS: usize = u64::BITS as usize;

/// A set of indices into one list. Both operands of an operation must refer to the same list.
#[derive(Clone)]
pub(super) struct Set {
    words: Vec<u64>,
}

impl Set {
    /// The indices of the items that pass a test.
    pub(super) fn of<T>(items: &[T], is_member: impl Fn(&T) -> bool) -> Self {
        let mut words = vec![0; items.len().div_ceil(BITS)];
        for (index, item) in items.iter().enumerate() {
            words[index / BITS] |= u64::from(is_member(item)) << (index % BITS);
        }
        Self { words }
    }

    pub(super) fn contains(&self, index: usize) -> bool {
        self.words[index / BITS] >> (index % BITS) & 1 == 1
    }

    pub(super) fn remove(&mut self, index: usize) {
        self.words[index / BITS] &= !(1 << (index % BITS));
    }

    pub(super) fn first(&self) -> Option<usize> {
        let place = self.words.iter().position(|word| *word != 0)?;
        Some(BITS * place + self.words[place].trailing_zeros() as usize)
    }

    pub(super) fn count_common(&self, other: &Self) -> u32 {
        let pairs = self.words.iter().zip(&other.words);
        pairs.map(|(own, other)| (own & other).count_ones()).sum()
    }

    /// Keeps only the members of `other`. Returns true if any are left.
    pub(super) fn intersect(&mut self, other: &Self) -> bool {
        let mut left = 0;
        for (own, other) in self.words.iter_mut().zip(&other.words) {
            *own &= other;
            left |= *own;
        }
        left != 0
    }
}
