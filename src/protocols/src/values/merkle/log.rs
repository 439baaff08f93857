//! Append-only logs, which compute roots and proofs.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::proof::{Consistency, Head, Inclusion};
use super::{Hasher, split};
use quorate_machine::{Seq, Value};

/// Digests of an append-only list of entries. The entries themselves are stored elsewhere.
///
/// The log keeps the digest of every complete subtree, which is about two digests per entry.
/// Appending costs two hashes on average. A root or a proof, for any size that the log has ever
/// had, costs at most one hash for each level of the tree. Clones share structure, so cloning is
/// cheap.
///
/// All calls must use the hasher that the log was built with.
///
/// ```
/// use quorate::protocols::values::merkle::{Log, Sha256};
///
/// let mut log = Log::new();
/// for entry in ["a", "b", "c"] {
///     log.append(&Sha256, entry.as_bytes());
/// }
/// let head = log.head(&Sha256, 3).unwrap(); // The size 3, and the root hash at that size.
///
/// // Whoever knows only the head can verify that "b" is at index 1.
/// let proof = log.inclusion(&Sha256, 1, 3).unwrap();
/// assert!(proof.verify(&Sha256, b"b", 1, &head).is_ok());
/// assert!(proof.verify(&Sha256, b"x", 1, &head).is_err());
///
/// // They can also verify that the log has only grown since it had two entries.
/// let older = log.head(&Sha256, 2).unwrap();
/// assert!(log.consistency(&Sha256, 2, 3).unwrap().verify(&Sha256, &older, &head).is_ok());
/// ```
///
/// To find the entries in which two replicas differ, use a [`KeyedTree`](super::keyed::KeyedTree).
#[doc(alias = "MerkleTree")]
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(bound = "", try_from = "Vec<Seq<D>>", into = "Vec<Seq<D>>")]
pub struct Log<D: Value> {
    /// Element *i* of level *k* is the root of the entries from *i* 2^*k* up to (*i* + 1) 2^*k*. No
    /// level is empty.
    levels: Vec<Seq<D>>,
}

impl<D: Value> Default for Log<D> {
    fn default() -> Self {
        Self::new()
    }
}

impl<D: Value> Log<D> {
    /// Creates an empty log.
    pub const fn new() -> Self {
        Self { levels: Vec::new() }
    }

    /// Number of entries.
    pub fn len(&self) -> u64 {
        self.levels.first().map_or(0, |leaves| leaves.len() as u64)
    }

    /// True if there are no entries.
    pub fn is_empty(&self) -> bool {
        self.levels.is_empty()
    }

    /// Appends an entry and returns its index, from 0.
    pub fn append<H: Hasher<Digest = D>>(&mut self, hasher: &H, entry: &[u8]) -> u64 {
        let index = self.len();
        let mut root = hasher.leaf(entry);
        for level in &mut self.levels {
            level.push(root.clone());
            let count = level.len();
            if count % 2 == 1 {
                return index; // The new node is a left child, whose sibling does not exist yet.
            }
            let Some(left) = level.get(count - 2) else {
                return index; // Unreachable: the level has at least two.
            };
            root = hasher.node(left, &root);
        }
        self.levels.push(Seq::from_iter([root]));
        index
    }

    /// Returns the head that the log had when it held `size` entries, or `None` if the log is
    /// shorter than `size`.
    pub fn head<H: Hasher<Digest = D>>(&self, hasher: &H, size: u64) -> Option<Head<D>> {
        let root = if size == 0 {
            hasher.empty()
        } else {
            self.root(hasher, 0, size)?
        };
        Some(Head { size, root })
    }

    /// Proof that an entry is at `index` in the log of `size` entries: `PATH` of RFC 9162 §2.1.3.1.
    /// `None` if there is no such entry.
    pub fn inclusion<H: Hasher<Digest = D>>(
        &self,
        hasher: &H,
        index: u64,
        size: u64,
    ) -> Option<Inclusion<D>> {
        if index >= size || size > self.len() {
            return None;
        }
        let mut path = Vec::new();
        // `start..end` is the subtree that contains the entry. The loop descends from the root.
        let mut start = 0;
        let mut end = size;
        while end - start > 1 {
            let middle = start + split(end - start);
            if index < middle {
                path.push(self.root(hasher, middle, end)?);
                end = middle;
            } else {
                path.push(self.root(hasher, start, middle)?);
                start = middle;
            }
        }
        path.reverse();
        Some(Inclusion(path))
    }

    /// Returns the proof that the log's first `older` entries are a prefix of its first `newer`
    /// entries (`PROOF` in RFC 9162 §2.1.4.1). The proof is empty if the sizes are equal.
    ///
    /// Returns `None` if `newer` exceeds the log's length, if `older` exceeds `newer`, or if
    /// `older` is 0, since an empty log needs no proof.
    pub fn consistency<H: Hasher<Digest = D>>(
        &self,
        hasher: &H,
        older: u64,
        newer: u64,
    ) -> Option<Consistency<D>> {
        if older == 0 || older > newer || newer > self.len() {
            return None;
        }
        let mut path = Vec::new();
        // `start..end` is the subtree in which the older log ends. The loop descends from the root.
        let mut start = 0;
        let mut end = newer;
        while end != older {
            let middle = start + split(end - start);
            if older <= middle {
                path.push(self.root(hasher, middle, end)?);
                end = middle;
            } else {
                path.push(self.root(hasher, start, middle)?);
                start = middle;
            }
        }
        if start > 0 {
            // With `start == 0`, this subtree is the whole older log, whose root the verifier
            // already has.
            path.push(self.root(hasher, start, end)?);
        }
        path.reverse();
        Some(Consistency(path))
    }

    /// `MTH(D[start:end])` of RFC 9162 §2.1.1. The range is not empty, and begins at a multiple of
    /// the smallest power of two that is not smaller than its length, so that all its left subtrees
    /// are complete.
    fn root<H: Hasher<Digest = D>>(&self, hasher: &H, start: u64, end: u64) -> Option<D> {
        let size = end - start;
        if size.is_power_of_two() {
            let level = self.levels.get(size.ilog2() as usize)?;
            return level.get(usize::try_from(start / size).ok()?).cloned();
        }
        let middle = start + split(size);
        let left = self.root(hasher, start, middle)?;
        let right = self.root(hasher, middle, end)?;
        Some(hasher.node(&left, &right))
    }
}

/// The error for levels of digests whose lengths are not those of any [`Log`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a level of a log is not half of the one below")]
pub struct InvalidLevels;

/// Checks only the number of digests at each level. The digests themselves are not verified.
impl<D: Value> TryFrom<Vec<Seq<D>>> for Log<D> {
    type Error = InvalidLevels;

    fn try_from(levels: Vec<Seq<D>>) -> Result<Self, Self::Error> {
        let mut halves = levels
            .windows(2)
            .map(|pair| pair[1].len() == pair[0].len() / 2);
        let ends = levels.last().is_none_or(|top| top.len() == 1);
        if halves.all(|half| half) && ends {
            Ok(Self { levels })
        } else {
            Err(InvalidLevels)
        }
    }
}

impl<D: Value> From<Log<D>> for Vec<Seq<D>> {
    fn from(log: Log<D>) -> Self {
        log.levels
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;
    use crate::values::merkle::{Sha256, Sha256Digest};

    #[test]
    fn invalid_logs_are_not_decoded() {
        let decode = |levels: &[&[u8]]| {
            let levels: Vec<Seq<u8>> = levels
                .iter()
                .map(|level| level.iter().copied().collect())
                .collect();
            let bytes = postcard::to_vec(&levels).expect("levels can be written");
            postcard::from_bytes::<Log<u8>>(&bytes).ok()
        };
        assert_eq!(decode(&[]), Some(Log::new()));
        assert!(decode(&[&[1]]).is_some());
        assert!(decode(&[&[1, 2, 3], &[4]]).is_some());
        assert_eq!(decode(&[&[]]), None);
        assert_eq!(decode(&[&[1, 2]]), None);
        assert_eq!(decode(&[&[1, 2, 3], &[4, 5]]), None);
        assert_eq!(decode(&[&[1, 2, 3], &[4], &[]]), None);
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(128))]

        #[test]
        fn a_log_survives_encoding_and_does_not_change_its_clones(
            entries in vec(any::<u8>(), 0..40),
        ) {
            let mut log = Log::new();
            for entry in &entries {
                let before = log.clone();
                log.append(&Sha256, &[*entry]);
                prop_assert_eq!(before.len() + 1, log.len());
                let size = before.len();
                prop_assert_eq!(before.head(&Sha256, size), log.head(&Sha256, size));
            }
            prop_assert_eq!(log.is_empty(), entries.is_empty());
            let bytes = postcard::to_vec(&log).expect("a log can be written");
            prop_assert_eq!(postcard::from_bytes::<Log<Sha256Digest>>(&bytes), Ok(log));
        }
    }
}
