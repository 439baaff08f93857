//! The collections that states and messages use: [`Seq`], [`Map`] and [`NodeSet`].
//!
//! A state is cloned at every step and the checker keeps millions of states, so versions that
//! differ little should share memory. The crate `im` provides such structural sharing, and its
//! vector is the fastest that we measured. But **only this module imports `im`**, and none of its
//! types appears in the public interface. Version 15.1.0 is its last: the repository was archived
//! in May 2026, with RUSTSEC-2026-0248 (unmaintained) and RUSTSEC-2023-0126 (an aliasing violation)
//! open. That version has these defects:
//!
//! - **Hashes omit the length**, so `([7], [])` and `([], [7])` hash alike. A checker that stores
//!   fingerprints would take them for one state and drop the other with all its successors. Here
//!   every hash begins with the length, as a `u64`, so that it is prefix-free and the same on every
//!   platform.
//! - **The `serde` feature does not bound its memory by its input**, so it is unfit for messages
//!   from the network. The feature stays off. The decoders here reserve nothing in advance, so
//!   their memory is proportional to the input. That requires elements that occupy bytes: do not
//!   decode collections of zero-sized elements, such as `()`, from untrusted input.
//! - **`union` keeps the wrong values** when `self` is the smaller map. So [`Map::merge_left`] does
//!   not use it.
//! - **Iterating an ordered map backwards skips entries**, whole nodes of them, from about two
//!   thousand entries on. `get_next` and `get_prev` find nothing at the border of a node, and
//!   ranges report a wrong length. [`MapIter`] uses none of these.
//! - `sort` has undefined behaviour even under the more permissive of Miri's aliasing models. Hash
//!   maps and hash sets iterate in random order, so equal ones differ in hash, order and encoding.
//!   We use neither `sort` nor the hashed collections.
//!
//! # Representations
//!
//! An `im::OrdMap` copies 1.6 kB for each new version, however small the map is, which doubled the
//! memory of a whole search. A sorted vector of three entries copies 48 bytes. So a [`Map`] of at
//! most 16 entries, as in all models, is a sorted vector that is copied on write. A larger map is
//! an `im::OrdMap`, which lets a deployed store take a snapshot without copying. A [`Seq`] is an
//! `im::Vector`: it keeps a few elements inline, and versions of a long log share all but one
//! chunk. A [`NodeSet`] is a 64-bit mask.
//!
//! # Guarantees of all three collections
//!
//! Equality, order, hash and encoding depend on content alone, not on history or representation.
//! The encodings are those of `Vec`, `BTreeMap` and `u64`. In postcard, each value has exactly one
//! encoding: the decoder refuses a map whose keys do not strictly increase. Nothing here panics on
//! any input, as long as the `Ord` of the keys is a total order. Two values that share their memory
//! compare equal without an inspection of their content, so it costs nothing to compare a large
//! store that a step did not change.

use alloc::vec::Vec;
use core::fmt::{self, Debug, Display};

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::NodeId;

mod erased;
mod map;
mod seq;
mod tree;

pub use erased::Element;
pub use map::{Map, MapChange, MapIter};
pub use seq::{Seq, SeqChange, SeqIter};

/// A set of cluster members, such as the voters for a candidate or a quorum. It has one bit for
/// each of the node ids 0 to 63.
///
/// Larger ids belong to outsiders, which are nodes that are not members. Such ids arrive from the
/// network, so no method fails on one: an outsider is never in a set, and inserting one changes
/// nothing.
///
/// ```
/// use quorate_machine::{NodeId, NodeSet};
///
/// let members = NodeSet::first(5);
/// let mut votes = NodeSet::EMPTY;
/// assert!(votes.insert(NodeId(2)));
/// assert!(!votes.insert(NodeId(2)), "one node, one vote");
/// assert!(!votes.insert(NodeId(64)), "an outsider has none");
/// assert!(votes.is_subset(members) && votes.len() < members.majority());
/// assert_eq!(votes.to_string(), "{n2}");
/// ```
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeSet(u64);

/// The compact encoding of a [`NodeSet`].
#[derive(Serialize, Deserialize)]
#[serde(rename = "NodeSet")]
struct Mask(u64);

/// A format for people, such as JSON, gets the list of the ids.
impl Serialize for NodeSet {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if serializer.is_human_readable() {
            serializer.collect_seq(self.iter())
        } else {
            Mask(self.0).serialize(serializer)
        }
    }
}

impl<'de> Deserialize<'de> for NodeSet {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        if deserializer.is_human_readable() {
            Vec::<NodeId>::deserialize(deserializer).map(Self::from_iter)
        } else {
            Mask::deserialize(deserializer).map(|mask| Self(mask.0))
        }
    }
}

impl NodeSet {
    /// The empty set.
    pub const EMPTY: Self = Self(0);

    /// Returns the nodes 0 to `count - 1`, which are the members of a cluster of that size. A
    /// `count` above 64 is treated as 64.
    #[inline]
    pub const fn first(count: usize) -> Self {
        if count < 64 {
            Self((1 << count) - 1)
        } else {
            Self(u64::MAX)
        }
    }

    /// Returns the mask with the bit of `node` set, or 0 if its id is 64 or more.
    #[inline]
    const fn bit(node: NodeId) -> u64 {
        if node.0 < 64 { 1 << node.0 } else { 0 }
    }

    /// Adds a node. True if that changed the set.
    #[inline]
    pub const fn insert(&mut self, node: NodeId) -> bool {
        let before = self.0;
        self.0 |= Self::bit(node);
        self.0 != before
    }

    /// Removes a node. True if it was in the set.
    #[inline]
    pub const fn remove(&mut self, node: NodeId) -> bool {
        let before = self.0;
        self.0 &= !Self::bit(node);
        self.0 != before
    }

    /// True if the node is in the set.
    #[inline]
    pub const fn contains(self, node: NodeId) -> bool {
        self.0 & Self::bit(node) != 0
    }

    /// The number of nodes.
    #[inline]
    pub const fn len(self) -> usize {
        self.0.count_ones() as usize
    }

    /// True if the set is empty.
    #[inline]
    pub const fn is_empty(self) -> bool {
        self.0 == 0
    }

    /// Iterates over the nodes in order of increasing id.
    #[inline]
    pub const fn iter(self) -> NodeSetIter {
        NodeSetIter(self)
    }

    /// The nodes that are in `self`, in `other`, or in both.
    #[must_use]
    #[inline]
    pub const fn union(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    /// The nodes that are in both `self` and `other`.
    #[must_use]
    #[inline]
    pub const fn intersection(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }

    /// The nodes in `self` that are not in `other`.
    #[must_use]
    #[inline]
    pub const fn difference(self, other: Self) -> Self {
        Self(self.0 & !other.0)
    }

    /// True if every node of `self` is in `other`.
    #[inline]
    pub const fn is_subset(self, other: Self) -> bool {
        self.0 & !other.0 == 0
    }

    /// True if no node of `self` is in `other`.
    #[inline]
    pub const fn is_disjoint(self, other: Self) -> bool {
        self.0 & other.0 == 0
    }

    /// The size of the smallest majority of this set. Any two subsets of that size intersect. For
    /// the empty set the result is 1, which no subset reaches.
    #[inline]
    pub const fn majority(self) -> usize {
        self.len() / 2 + 1
    }
}

impl Display for NodeSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("{")?;
        for (index, node) in self.iter().enumerate() {
            let separator = if index == 0 { "" } else { ", " };
            write!(f, "{separator}{node}")?;
        }
        f.write_str("}")
    }
}

/// Prints the same as [`Display`], so that a set stays on one line even in pretty-printed states.
impl Debug for NodeSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        Display::fmt(self, f)
    }
}

impl Extend<NodeId> for NodeSet {
    fn extend<I: IntoIterator<Item = NodeId>>(&mut self, nodes: I) {
        for node in nodes {
            self.insert(node);
        }
    }
}

impl From<NodeId> for NodeSet {
    fn from(node: NodeId) -> Self {
        Self::from_iter([node])
    }
}

impl From<core::ops::Range<u64>> for NodeSet {
    fn from(ids: core::ops::Range<u64>) -> Self {
        // Every id after the first 64 is at least 64 and would be ignored, so a huge range ends
        // early.
        ids.take(64).map(NodeId).collect()
    }
}

impl FromIterator<NodeId> for NodeSet {
    fn from_iter<I: IntoIterator<Item = NodeId>>(nodes: I) -> Self {
        let mut set = Self::EMPTY;
        set.extend(nodes);
        set
    }
}

impl IntoIterator for NodeSet {
    type Item = NodeId;
    type IntoIter = NodeSetIter;

    #[inline]
    fn into_iter(self) -> NodeSetIter {
        self.iter()
    }
}

/// Iterates over a [`NodeSet`] by increasing id.
#[derive(Clone, Debug)]
pub struct NodeSetIter(NodeSet);

impl Iterator for NodeSetIter {
    type Item = NodeId;

    #[inline]
    fn next(&mut self) -> Option<NodeId> {
        // For the empty set `trailing_zeros` is 64, which is never in a set, so `remove` returns
        // false and the iteration ends.
        let least = NodeId(u64::from(self.0.0.trailing_zeros()));
        self.0.remove(least).then_some(least)
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.0.len(), Some(self.0.len()))
    }
}

impl ExactSizeIterator for NodeSetIter {}
