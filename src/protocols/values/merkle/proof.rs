//! Proofs, and their verification against a head.

use alloc::vec::Vec;
use core::fmt;

use serde::{Deserialize, Serialize};

use super::Hasher;
use quorate_machine::Value;

/// Commitment of a log to its entries.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(bound = "D: Value")]
pub struct Head<D> {
    /// Number of entries.
    pub size: u64,
    /// Root of the tree.
    pub root: D,
}

impl<D: fmt::Debug> fmt::Debug for Head<D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} under {:?}", self.size, self.root)
    }
}

/// Proof that an entry is at an index of a log: the digests beside the path from the entry up to the root.
/// The verifier supplies entry, index and head.
///
/// In a log of 2^32 entries it has at most 32 digests, which fit a datagram.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(bound = "D: Value")]
pub struct Inclusion<D>(pub Vec<D>);

/// Proof that a log is an older one with more appended: the digests from which both roots are computed. The
/// verifier supplies the two heads.
///
/// In a log of 2^32 entries it has at most 33 digests, which fit a datagram.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(bound = "D: Value")]
pub struct Consistency<D>(pub Vec<D>);

impl<D: fmt::Debug> fmt::Debug for Inclusion<D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.0, f)
    }
}

impl<D: fmt::Debug> fmt::Debug for Consistency<D> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.0, f)
    }
}

/// Reason why a proof is rejected. The claim may still be true, except after [`Refusal::NoSuchEntry`],
/// [`Refusal::Shrunk`] and [`Refusal::Forked`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, thiserror::Error)]
pub enum Refusal {
    /// The log has no entry at this index.
    #[error("a log of {size} entries has none of index {index}")]
    NoSuchEntry {
        /// Index.
        index: u64,
        /// Size of the log.
        size: u64,
    },
    /// The older log is empty, and so a prefix of every log: there is nothing to prove.
    #[error("of an empty log there is nothing to prove")]
    NothingOlder,
    /// The log said to be older has more entries.
    #[error("a log of {older} entries cannot come before one of {newer}")]
    Shrunk {
        /// Size of the log said to be older.
        older: u64,
        /// Size of the log said to be newer.
        newer: u64,
    },
    /// Two logs of one size have different roots: neither is a prefix of the other.
    #[error("two logs of one size have different roots")]
    Forked,
    /// The proof has too few digests for this index or these sizes.
    #[error("the proof has {found} digests, {expected} are needed")]
    TooShort {
        /// Number needed.
        expected: u64,
        /// Number found.
        found: u64,
    },
    /// The proof has too many digests for this index or these sizes.
    #[error("the proof has {found} digests, only {expected} are used")]
    TooLong {
        /// Number needed.
        expected: u64,
        /// Number found.
        found: u64,
    },
    /// The proof leads to another root than the head's: entry, index, head or a digest is wrong.
    #[error("the proof leads to another root")]
    WrongRoot,
    /// The proof leads to another root than the older head's.
    #[error("the proof begins with another root than the older")]
    WrongOlderRoot,
    /// The proof leads to another root than the newer head's.
    #[error("the proof leads to another root than the newer")]
    WrongNewerRoot,
}

/// Number of digests on the path from an entry to the root.
struct PathLength {
    /// Levels below the right border of the tree. At these, bit *k* of the index gives the side of the *k*-th
    /// digest: left for 1.
    inner: usize,
    /// Levels along the right border, where every digest is on the left.
    border: usize,
}

impl PathLength {
    /// Path from the entry at `index` to the root of `size` entries.
    fn of(index: u64, size: u64) -> Self {
        debug_assert!(index < size, "the index is below the size");
        // Above the highest bit in which the index differs from that of the last entry, both are on the
        // border. A 0 bit there is a level at which the border has no left sibling, and nothing is hashed.
        let inner = u64::BITS - (index ^ (size - 1)).leading_zeros();
        let border = index.checked_shr(inner).unwrap_or(0).count_ones();
        Self {
            inner: inner as usize,
            border: border as usize,
        }
    }
}

/// Rejects a proof of the wrong length before any of it is hashed.
fn check_length<D>(path: &[D], expected: usize) -> Result<(), Refusal> {
    let [expected, found] = [expected as u64, path.len() as u64];
    if found < expected {
        return Err(Refusal::TooShort { expected, found });
    }
    if found > expected {
        return Err(Refusal::TooLong { expected, found });
    }
    Ok(())
}

impl<D: Value> Inclusion<D> {
    /// Verifies that `entry` is at `index` of the log with this head: RFC 9162 §2.1.3.2.
    ///
    /// `entry` is what was appended, not its digest: otherwise an inner node could pass as an entry.
    ///
    /// # Errors
    ///
    /// If the proof does not show this.
    pub fn verify<H: Hasher<Digest = D>>(
        &self,
        hasher: &H,
        entry: &[u8],
        index: u64,
        head: &Head<D>,
    ) -> Result<(), Refusal> {
        let size = head.size;
        if index >= size {
            return Err(Refusal::NoSuchEntry { index, size });
        }
        let length = PathLength::of(index, size);
        check_length(&self.0, length.inner + length.border)?;
        let (inner, border) = self.0.split_at(length.inner);

        let mut root = hasher.leaf(entry);
        for (level, digest) in inner.iter().enumerate() {
            root = if index >> level & 1 == 1 {
                hasher.node(digest, &root)
            } else {
                hasher.node(&root, digest)
            };
        }
        for digest in border {
            root = hasher.node(digest, &root);
        }
        if root == head.root {
            Ok(())
        } else {
            Err(Refusal::WrongRoot)
        }
    }
}

impl<D: Value> Consistency<D> {
    /// Verifies that the newer log is the older one with more appended: RFC 9162 §2.1.4.2. For equal heads
    /// the proof is empty.
    ///
    /// # Errors
    ///
    /// If the proof does not show this.
    pub fn verify<H: Hasher<Digest = D>>(
        &self,
        hasher: &H,
        older: &Head<D>,
        newer: &Head<D>,
    ) -> Result<(), Refusal> {
        if older.size > newer.size {
            return Err(Refusal::Shrunk {
                older: older.size,
                newer: newer.size,
            });
        }
        if older.size == 0 {
            return Err(Refusal::NothingOlder);
        }
        if older.size == newer.size {
            if older.root != newer.root {
                return Err(Refusal::Forked);
            }
            return check_length(&self.0, 0);
        }
        // Both roots contain the largest complete subtree in which the older log ends. On the way up, the
        // newer root also contains everything to the right of it.
        let level = older.size.trailing_zeros();
        let last = older.size - 1;
        let length = PathLength::of(last, newer.size);
        let inner = length.inner - level as usize;
        let (shared, path) = if older.size.is_power_of_two() {
            // §2.1.4.2, step 2: that subtree is the whole older log.
            check_length(&self.0, inner + length.border)?;
            (&older.root, self.0.as_slice())
        } else {
            check_length(&self.0, 1 + inner + length.border)?;
            match self.0.split_first() {
                Some(first) => first,
                None => return check_length(&self.0, 1), // Unreachable: the length was checked.
            }
        };
        let (inner, border) = path.split_at(inner);

        let (mut old, mut new) = (shared.clone(), shared.clone());
        for (above, digest) in inner.iter().enumerate() {
            if last >> level >> above & 1 == 1 {
                old = hasher.node(digest, &old);
                new = hasher.node(digest, &new);
            } else {
                new = hasher.node(&new, digest);
            }
        }
        for digest in border {
            old = hasher.node(digest, &old);
            new = hasher.node(digest, &new);
        }
        if old != older.root {
            return Err(Refusal::WrongOlderRoot);
        }
        if new != newer.root {
            return Err(Refusal::WrongNewerRoot);
        }
        Ok(())
    }
}
