//! Keyed trees: one digest for a whole map, and a fast search for the keys in which two maps
//! differ.

use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;

use serde::{Deserialize, Serialize};

use super::Hasher;
use quorate_machine::{Map, Value};

mod difference;

pub use difference::Difference;

/// A hash function that also assigns each key its position in a tree.
pub trait KeyHasher: Hasher {
    /// Returns the position of a key. Positions should be spread evenly over all 64-bit values.
    /// Keys are assumed not to be chosen so that their positions collide.
    fn position(&self, key: &str) -> u64;
}

impl KeyHasher for super::Sha256 {
    fn position(&self, key: &str) -> u64 {
        let digest = self.leaf(key.as_bytes());
        digest
            .0
            .iter()
            .take(8)
            .fold(0, |position, byte| position << 8 | u64::from(*byte))
    }
}

/// The fan-out and bucket size of a tree. Nodes that compare trees must use the same shape.
///
/// A tree does not store its shape. Give it the same one in every call, or its results are wrong.
/// A field outside its range may cause a panic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Shape {
    /// The base-2 logarithm of the number of children of an inner node, from 1 to 4. A larger value
    /// makes the tree shallower, but each level has more digests to compare.
    pub fan_bits: u8,
    /// The maximum number of keys in a bucket (a place without children), at least 1. A place with
    /// more keys is split into children.
    pub bucket_max: u32,
}

/// The address of a subtree. The subtree holds all keys whose positions begin with `prefix`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Place {
    /// The number of levels below the root; 0 for the root.
    pub depth: u8,
    /// The leading `depth * fan_bits` bits of the positions, as a number.
    pub prefix: u64,
}

/// Prints the prefix, or `root`.
impl fmt::Debug for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.depth {
            0 => f.write_str("root"),
            depth => write!(f, "{:x} at depth {depth}", self.prefix),
        }
    }
}

impl Place {
    /// The root, which covers all positions.
    pub const ROOT: Self = Self {
        depth: 0,
        prefix: 0,
    };

    /// True if this is a valid place in trees of the given shape.
    pub fn is_in(self, shape: Shape) -> bool {
        let bits = u32::from(self.depth) * u32::from(shape.fan_bits);
        self.depth <= shape.depth_max() && (bits == 64 || self.prefix >> bits == 0)
    }

    /// Children of the place, in order.
    pub fn children(self, shape: Shape) -> impl Iterator<Item = Self> {
        let depth = self.depth + 1;
        let first = self.prefix << shape.fan_bits;
        (0..shape.fan()).map(move |child| Self {
            depth,
            prefix: first | child,
        })
    }

    /// The parent of the place, with the number of this child. The root has none.
    fn parent(self, shape: Shape) -> Option<(Self, usize)> {
        let parent = Self {
            depth: self.depth.checked_sub(1)?,
            prefix: self.prefix >> shape.fan_bits,
        };
        Some((parent, usize::try_from(self.prefix % shape.fan()).ok()?))
    }

    /// The place as a key of a type that a `Map` finds quickly.
    fn key(self) -> (u64, u64) {
        (self.depth.into(), self.prefix)
    }

    /// The first and the last position that this place covers.
    fn positions(self, shape: Shape) -> (u64, u64) {
        let bits = u32::from(self.depth) * u32::from(shape.fan_bits);
        let rest = u64::MAX.checked_shr(bits).unwrap_or(0);
        let first = self.prefix.checked_shl(64 - bits).unwrap_or(0);
        (first, first | rest)
    }

    /// Child that contains the position.
    fn towards(self, position: u64, shape: Shape) -> Self {
        let depth = self.depth + 1;
        let bits = u32::from(depth) * u32::from(shape.fan_bits);
        Self {
            depth,
            prefix: position >> (64 - bits),
        }
    }
}

impl Shape {
    /// Sixteen children for each inner node, and up to eight keys in a bucket.
    pub const DEFAULT: Self = Self {
        fan_bits: 4,
        bucket_max: 8,
    };

    fn fan(self) -> u64 {
        1 << self.fan_bits
    }

    /// The greatest depth, at which no further bits of a position are left. Places at this depth
    /// never have children.
    fn depth_max(self) -> u8 {
        64 / self.fan_bits
    }
}

/// Merkle tree over a map, with a digest for each key.
///
/// A place has children if and only if its keys do not fit in one bucket, so the structure of the
/// tree depends only on the keys. Equal maps thus have equal trees, whatever their history. The
/// tree hashes only the digests that it is given, so each digest should cover its key as well as
/// its value. Then trees with equal roots have the same keys and digests.
///
/// The tree is stored as two sorted, persistent maps without pointers, so clones share structure
/// and a walk is a series of look-ups. A change recomputes one digest for each inner place above
/// the key, which is about `log(n)` digests for n keys.
///
/// ```
/// use quorate::protocols::values::merkle::keyed::{KeyedTree, Shape};
/// use quorate::protocols::values::merkle::{Hasher, Sha256};
///
/// let digest = |key: &str, value: &str| Sha256.leaf(format!("{key:?}={value:?}").as_bytes());
/// let keys = (0..1_000).map(|number| format!("key{number}"));
/// let entries = keys.map(|key| (key.clone(), digest(&key, "blue")));
/// let ours = KeyedTree::of(&Sha256, Shape::DEFAULT, entries);
/// let mut theirs = ours.clone();
/// theirs.insert(&Sha256, Shape::DEFAULT, "key7", digest("key7", "red"));
///
/// let difference = ours.difference(&Sha256, Shape::DEFAULT, &theirs);
/// assert_eq!(difference.keys, ["key7"]);
/// assert!(difference.compared < 50); // Far fewer digests than there are keys.
/// ```
#[doc(alias = "MerkleTree")]
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(bound = "")]
pub struct KeyedTree<D: Value> {
    root: Option<Subtree<D>>,
    /// The children of each branching place, by its [key](Place::key). One without keys is `None`.
    branches: Map<(u64, u64), Vec<Option<Subtree<D>>>>,
    /// Digests by position and key.
    leaves: Map<(u64, String), D>,
}

/// The number of keys at or below one place, and their combined digest.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(bound = "")]
struct Subtree<D: Value> {
    count: u64,
    digest: D,
}

impl<D: Value> Default for KeyedTree<D> {
    fn default() -> Self {
        Self {
            root: None,
            branches: Map::default(),
            leaves: Map::default(),
        }
    }
}

impl<D: Value> KeyedTree<D> {
    /// Builds the tree of these keys and digests.
    pub fn of<H: KeyHasher<Digest = D>>(
        hasher: &H,
        shape: Shape,
        entries: impl IntoIterator<Item = (String, D)>,
    ) -> Self {
        let leaves = entries
            .into_iter()
            .map(|(key, digest)| ((hasher.position(&key), key), digest));
        let mut tree = Self {
            leaves: leaves.collect(),
            ..Self::default()
        };
        tree.root = tree.build(hasher, shape, Place::ROOT);
        tree
    }

    /// Number of keys.
    pub fn len(&self) -> usize {
        self.leaves.len()
    }

    /// True if there are no keys.
    pub fn is_empty(&self) -> bool {
        self.leaves.is_empty()
    }

    /// Sets the digest of a key.
    pub fn insert<H: KeyHasher<Digest = D>>(
        &mut self,
        hasher: &H,
        shape: Shape,
        key: &str,
        digest: D,
    ) {
        let position = hasher.position(key);
        self.leaves.set((position, key.into()), digest);
        self.root = self.refresh(hasher, shape, Place::ROOT, position);
    }

    /// Removes a key.
    pub fn remove<H: KeyHasher<Digest = D>>(&mut self, hasher: &H, shape: Shape, key: &str) {
        let position = hasher.position(key);
        if self.leaves.remove(&(position, key.into())).is_some() {
            self.root = self.refresh(hasher, shape, Place::ROOT, position);
        }
    }

    /// Returns the digest of the subtree at `place`.
    pub fn digest<H: KeyHasher<Digest = D>>(&self, hasher: &H, shape: Shape, place: Place) -> D {
        let stored = match place.parent(shape) {
            None => Some(&self.root),
            Some((parent, child)) => self.branches.get(&parent.key()).map(|all| &all[child]),
        };
        if let Some(subtree) = stored {
            return digest_of(hasher, subtree.as_ref());
        }
        // Places below a bucket have no stored digest. They hold few keys, so compute it.
        let digests = self.at(shape, place).map(|(_, digest)| digest.clone());
        joined(hasher, digests)
    }

    /// Digests of the children of the place, in order.
    pub fn children<H: KeyHasher<Digest = D>>(
        &self,
        hasher: &H,
        shape: Shape,
        place: Place,
    ) -> Vec<D> {
        if let Some(children) = self.branches.get(&place.key()) {
            return digests(hasher, children).collect();
        }
        let digest = |child| self.digest(hasher, shape, child);
        place.children(shape).map(digest).collect()
    }

    /// True if the place has children, because its keys do not fit in one bucket.
    pub fn branches(&self, shape: Shape, place: Place) -> bool {
        place.depth < shape.depth_max() && self.branches.contains_key(&place.key())
    }

    /// The keys in the subtree at `place`, in the order of their positions.
    pub fn keys(&self, shape: Shape, place: Place) -> impl Iterator<Item = &String> {
        self.at(shape, place).map(|(key, _)| key)
    }

    fn at(&self, shape: Shape, place: Place) -> impl Iterator<Item = (&String, &D)> {
        let (first, last) = place.positions(shape);
        let from = (first, String::new());
        self.leaves
            .range(from..)
            .take_while(move |((position, _), _)| *position <= last)
            .map(|((_, key), digest)| (key, digest))
    }

    /// Recomputes the digests at and below `place` that depend on this position.
    fn refresh<H: KeyHasher<Digest = D>>(
        &mut self,
        hasher: &H,
        shape: Shape,
        place: Place,
        position: u64,
    ) -> Option<Subtree<D>> {
        if self.branches(shape, place) {
            let child = place.towards(position, shape);
            let subtree = self.refresh(hasher, shape, child, position);
            let (_, number) = child.parent(shape)?;
            let children = self.branches.get_mut(&place.key())?;
            children[number] = subtree;
            let whole = Subtree::join(hasher, children);
            if whole.count > u64::from(shape.bucket_max) {
                return Some(whole);
            }
            // So few keys are left that the place becomes a bucket again.
            self.branches.remove(&place.key());
        }
        self.build(hasher, shape, place)
    }

    /// Computes the subtree at a place that has no stored children, and stores any that it needs.
    fn build<H: KeyHasher<Digest = D>>(
        &mut self,
        hasher: &H,
        shape: Shape,
        place: Place,
    ) -> Option<Subtree<D>> {
        let few = if place.depth < shape.depth_max() {
            usize::try_from(shape.bucket_max).unwrap_or(usize::MAX)
        } else {
            usize::MAX
        };
        let first = self.at(shape, place).take(few.saturating_add(1));
        let leaves: Vec<D> = first.map(|(_, digest)| digest.clone()).collect();
        if leaves.len() <= few {
            return (!leaves.is_empty()).then(|| Subtree {
                count: leaves.len() as u64,
                digest: joined(hasher, leaves),
            });
        }
        let build = |child| self.build(hasher, shape, child);
        let children: Vec<_> = place.children(shape).map(build).collect();
        let whole = Subtree::join(hasher, &children);
        self.branches.set(place.key(), children);
        Some(whole)
    }
}

impl<D: Value> Subtree<D> {
    fn join<H: Hasher<Digest = D>>(hasher: &H, children: &[Option<Self>]) -> Self {
        Self {
            count: children.iter().flatten().map(|child| child.count).sum(),
            digest: joined(hasher, digests(hasher, children)),
        }
    }
}

fn digest_of<H: Hasher>(hasher: &H, subtree: Option<&Subtree<H::Digest>>) -> H::Digest {
    subtree.map_or_else(|| hasher.empty(), |subtree| subtree.digest.clone())
}

fn digests<H: Hasher>(
    hasher: &H,
    subtrees: &[Option<Subtree<H::Digest>>],
) -> impl Iterator<Item = H::Digest> {
    subtrees
        .iter()
        .map(|subtree| digest_of(hasher, subtree.as_ref()))
}

/// Combines a list of digests into one. An empty list gives the digest of the empty tree, and a
/// single digest is returned unchanged.
fn joined<H: Hasher>(hasher: &H, digests: impl IntoIterator<Item = H::Digest>) -> H::Digest {
    let digests = digests.into_iter();
    let joined = digests.reduce(|first, last| hasher.node(&first, &last));
    joined.unwrap_or_else(|| hasher.empty())
}

/// The places of keyed trees. The tests of `merkle_sync` in `tests/protocols` compare whole
/// trees.
#[cfg(test)]
mod tests {
    use alloc::string::ToString;

    use super::*;
    use crate::values::merkle::Sha256;

    const SHAPE: Shape = Shape {
        fan_bits: 4,
        bucket_max: 3,
    };

    /// Replicas rely on this test before they compute with a place from a message.
    #[test]
    fn a_place_is_valid_if_its_prefix_fits_its_depth_and_its_depth_fits_a_position() {
        let is_valid = |depth, prefix| Place { depth, prefix }.is_in(SHAPE);
        assert!(is_valid(0, 0) && is_valid(1, 15) && is_valid(16, u64::MAX));
        assert!(!is_valid(0, 1) && !is_valid(1, 16) && !is_valid(17, 0));
    }

    #[test]
    fn a_place_has_children_only_if_its_keys_do_not_fit_in_a_bucket() {
        for count in 0..=SHAPE.bucket_max + 1 {
            let entries = (0..count).map(|key| (key.to_string(), Sha256.leaf(&key.to_be_bytes())));
            let tree = KeyedTree::of(&Sha256, SHAPE, entries);
            assert_eq!(tree.branches(SHAPE, Place::ROOT), count > SHAPE.bucket_max);
        }
    }
}
