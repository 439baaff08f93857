//! The hash function of a tree. It is a type parameter so that the checker can substitute symbolic
//! hashes.

use core::fmt::Debug;
use core::hash::Hash;

use quorate_machine::Value;

/// A hash function for Merkle trees, with domain separation between the empty tree, leaves and
/// inner nodes.
///
/// All guarantees of a tree rest on one assumption: different inputs have different digests. A
/// cryptographic hash function is taken to meet it because it is collision-resistant. The
/// checker's symbolic hashes obey it exactly.
///
/// The hasher belongs to a machine's configuration. Trees are built with one and do not store it.
pub trait Hasher: Clone + Debug + Eq + Ord + Hash + Send + Sync + 'static {
    /// The output of the hash function.
    type Digest: Value;

    /// Digest of the empty tree.
    fn empty(&self) -> Self::Digest;

    /// Returns the digest of an entry, which must differ from the digest of every inner node,
    /// whatever the entry's bytes are.
    fn leaf(&self, bytes: &[u8]) -> Self::Digest;

    /// Returns the digest of an inner node whose children have these digests.
    fn node(&self, left: &Self::Digest, right: &Self::Digest) -> Self::Digest;
}
