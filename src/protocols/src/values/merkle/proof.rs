//! Proofs, and their verification against a head.

use alloc::vec::Vec;
use core::fmt;

use serde::{Deserialize, Serialize};

use super::Hasher;
use quorate_machine::Value;

/// A tree head: the size and the root digest by which a log commits to its entries.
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

/// A proof that an entry is at a given index of a log. The proof consists of the digests of the
/// siblings along the path from the entry up to the root. The verifier supplies the entry, the
/// index and the head.
///
/// For a log of 2^32 entries, a proof has at most 32 digests, which fit in one datagram.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(bound = "D: Value")]
pub struct Inclusion<D>(pub Vec<D>);

/// A proof that a newer log extends an older one. The proof consists of the digests from which both
/// roots can be computed. The verifier supplies the two heads.
///
/// For a log of 2^32 entries, a proof has at most 33 digests, which fit in one datagram.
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

/// The reason why a proof is rejected. [`Refusal::NoSuchEntry`], [`Refusal::Shrunk`] and
/// [`Refusal::Forked`] show that the claim is false. After any other refusal the claim may still be
/// true.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, thiserror::Error)]
pub enum Refusal {
    /// The log has no entry at this index.
    #[error("a log of {size} entries has none of index {index}")]
    NoSuchEntry {
        /// The index that was claimed.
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
        /// The number of digests that the proof should have.
        expected: u64,
        /// The number of digests that the proof has.
        found: u64,
    },
    /// The proof has too many digests for this index or these sizes.
    #[error("the proof has {found} digests, only {expected} are used")]
    TooLong {
        /// The number of digests that the proof should have.
        expected: u64,
        /// The number of digests that the proof has.
        found: u64,
    },
    /// The root computed from the proof differs from the head's root. The entry, the index, the
    /// head or one of the proof's digests is wrong.
    #[error("the proof leads to another root")]
    WrongRoot,
    /// The older root computed from the proof differs from the root of the older head.
    #[error("the proof begins with another root than the older")]
    WrongOlderRoot,
    /// The newer root computed from the proof differs from the root of the newer head.
    #[error("the proof leads to another root than the newer")]
    WrongNewerRoot,
}

/// Number of digests on the path from an entry to the root.
struct PathLength {
    /// The number of levels before the path reaches the right border of the tree. At these levels,
    /// bit *k* of the index gives the side of the *k*-th digest: 1 means left.
    inner: usize,
    /// The number of digests along the right border, all of which are left siblings.
    border: usize,
}

impl PathLength {
    /// Computes the length of the path from the entry at `index` to the root of a tree with `size`
    /// entries.
    fn of(index: u64, size: u64) -> Self {
        debug_assert!(index < size, "the index is below the size");
        // Above the highest bit in which `index` differs from the last index, the paths of both
        // entries run along the border. A 0 bit there is a level at which the border has no left
        // sibling, so nothing is hashed.
        let inner = (index ^ (size - 1)).bit_width();
        let border = index.checked_shr(inner).unwrap_or(0).count_ones();
        Self {
            inner: inner as usize,
            border: border as usize,
        }
    }
}

/// Rejects a proof of the wrong length before any of it is hashed.
fn check_length<D>(path: &[D], expected: usize) -> Result<(), Refusal> {
    let expected = expected as u64;
    let found = path.len() as u64;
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
    /// `entry` is the data that was appended, not its digest. If a digest were accepted, an inner
    /// node could pass as an entry.
    ///
    /// # Errors
    ///
    /// Fails if `index` is outside the log, if the proof has the wrong length, or if the proof does
    /// not lead to the head's root.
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
    /// Verifies that the newer log is the older one with more appended: RFC 9162 §2.1.4.2. For
    /// equal heads the proof is empty.
    ///
    /// # Errors
    ///
    /// Fails if the older log is empty or larger than the newer one, if the proof has the wrong
    /// length, or if the proof does not lead to both roots.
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
        // Both roots contain the largest complete subtree in which the older log ends. On the way
        // up, the newer root also contains everything to the right of it.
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

        let mut old = shared.clone();
        let mut new = shared.clone();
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
