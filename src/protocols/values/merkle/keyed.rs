//! Keyed trees: one digest for a whole map, and a fast search for the keys in which two maps differ.

use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;

use serde::{Deserialize, Serialize};

use super::Hasher;
use quorate_machine::{Map, Value};

mod difference;

pub use difference::Difference;

/// A hash function that also positions keys in a tree.
pub trait KeyHasher: Hasher {
    /// Position of a key. Keys are spread evenly over all 64 bits, and no adversary chooses them to collide.
    fn position(&self, key: &str) -> u64;
}

#[cfg(feature = "sha256")]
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

/// Branching of a tree. All nodes that compare trees use the same shape.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Shape {
    /// Logarithm of the number of children of a branching node, from 1 to 4.
    pub fan_bits: u8,
    /// Most keys at a place that does not branch, at least 1.
    pub bucket_max: u32,
}

/// Place in a tree: all positions with a common prefix.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Place {
    /// Depth below the root.
    pub depth: u8,
    /// Prefix, as a number.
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
    /// Root: all positions.
    pub const ROOT: Self = Self {
        depth: 0,
        prefix: 0,
    };

    /// True if trees of this shape have this place.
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

    /// First and last position.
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
    fn fan(self) -> u64 {
        1 << self.fan_bits
    }

    /// Greatest depth, where all bits of a position are used. Places there never branch.
    fn depth_max(self) -> u8 {
        64 / self.fan_bits
    }
}

/// Merkle tree over a map, with a digest for each key.
///
/// A place branches if and only if it has more keys than fit a bucket, so the shape follows from the keys
/// alone. Equal maps thus have equal trees, whatever their history, and trees with equal roots have the same
/// keys and digests.
///
/// The tree is stored as two sorted maps without pointers: versions share structure, and a walk is a loop of
/// look-ups. A change recomputes one digest for each branching place above the key, about `log(n)`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(bound = "")]
pub struct KeyedTree<D: Value> {
    nodes: Map<Place, Node<D>>,
    /// Digests by position and key.
    leaves: Map<(u64, String), D>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(bound = "")]
struct Node<D: Value> {
    count: u64,
    digest: D,
}

impl<D: Value> Default for KeyedTree<D> {
    fn default() -> Self {
        Self {
            nodes: Map::default(),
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
        let leaves = entries.into_iter();
        let leaves = leaves.map(|(key, digest)| ((hasher.position(&key), key), digest));
        let mut tree = Self {
            nodes: Map::default(),
            leaves: leaves.collect(),
        };
        tree.build(hasher, shape, Place::ROOT);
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
        self.leaves.insert((position, key.into()), digest);
        self.refresh(hasher, shape, position);
    }

    /// Removes a key.
    pub fn remove<H: KeyHasher<Digest = D>>(&mut self, hasher: &H, shape: Shape, key: &str) {
        let position = hasher.position(key);
        if self.leaves.remove(&(position, key.into())).is_some() {
            self.refresh(hasher, shape, position);
        }
    }

    /// Digest of everything at the place.
    pub fn digest<H: KeyHasher<Digest = D>>(&self, hasher: &H, shape: Shape, place: Place) -> D {
        if let Some(node) = self.nodes.get(&place) {
            return node.digest.clone();
        }
        // Digests below a bucket are not stored; few keys are there.
        self.of_bucket(hasher, shape, place)
    }

    /// Digests of the children of the place, in order.
    pub fn children<H: KeyHasher<Digest = D>>(
        &self,
        hasher: &H,
        shape: Shape,
        place: Place,
    ) -> Vec<D> {
        let children = place.children(shape);
        children
            .map(|child| self.digest(hasher, shape, child))
            .collect()
    }

    /// True if the place has more keys than fit a bucket.
    pub fn branches(&self, shape: Shape, place: Place) -> bool {
        let node = self.nodes.get(&place);
        place.depth < shape.depth_max()
            && node.is_some_and(|node| node.count > u64::from(shape.bucket_max))
    }

    /// Keys at the place, by position.
    pub fn keys(&self, shape: Shape, place: Place) -> impl Iterator<Item = &String> {
        self.at(shape, place).map(|(key, _)| key)
    }

    fn at(&self, shape: Shape, place: Place) -> impl Iterator<Item = (&String, &D)> {
        let (first, last) = place.positions(shape);
        let from = (first, String::new());
        let leaves = self.leaves.range(from..);
        let leaves = leaves.take_while(move |((position, _), _)| *position <= last);
        leaves.map(|((_, key), digest)| (key, digest))
    }

    fn of_bucket<H: KeyHasher<Digest = D>>(&self, hasher: &H, shape: Shape, place: Place) -> D {
        let digests = self.at(shape, place).map(|(_, digest)| digest.clone());
        joined(hasher, digests)
    }

    /// Recomputes all digests that depend on this position.
    fn refresh<H: KeyHasher<Digest = D>>(&mut self, hasher: &H, shape: Shape, position: u64) {
        let mut path = Vec::new();
        let mut place = Place::ROOT;
        while self.branches(shape, place) {
            path.push(place);
            place = place.towards(position, shape);
        }
        self.build(hasher, shape, place);
        for place in path.into_iter().rev() {
            self.join(hasher, shape, place);
        }
    }

    /// Recomputes the place and everything below it.
    fn build<H: KeyHasher<Digest = D>>(&mut self, hasher: &H, shape: Shape, place: Place) {
        let few = usize::try_from(shape.bucket_max).unwrap_or(usize::MAX);
        let keys = self.at(shape, place).take(few.saturating_add(1));
        let count = keys.count();
        if count > few && place.depth < shape.depth_max() {
            for child in place.children(shape) {
                self.build(hasher, shape, child);
            }
            return self.join(hasher, shape, place);
        }
        if count == 0 {
            self.nodes.remove(&place);
            return;
        }
        let count = self.at(shape, place).count();
        let digest = self.of_bucket(hasher, shape, place);
        let count = u64::try_from(count).unwrap_or(u64::MAX);
        self.nodes.insert(place, Node { count, digest });
    }

    /// Recomputes a branching place from its children, or turns it back into a bucket if few keys are left.
    fn join<H: KeyHasher<Digest = D>>(&mut self, hasher: &H, shape: Shape, place: Place) {
        let below = place
            .children(shape)
            .filter_map(|child| self.nodes.get(&child));
        let count = below.map(|node| node.count).sum();
        if count <= u64::from(shape.bucket_max) {
            for child in place.children(shape) {
                self.nodes.remove(&child);
            }
            return self.build(hasher, shape, place);
        }
        let digest = joined(hasher, self.children(hasher, shape, place));
        self.nodes.insert(place, Node { count, digest });
    }
}

/// Folds a list of digests into one: that of the empty tree for none, and the only one for one.
fn joined<H: Hasher>(hasher: &H, digests: impl IntoIterator<Item = H::Digest>) -> H::Digest {
    let digests = digests.into_iter();
    let joined = digests.reduce(|first, last| hasher.node(&first, &last));
    joined.unwrap_or_else(|| hasher.empty())
}
