//! The collections of states and messages: [`Seq`], [`Map`] and [`NodeSet`].
//!
//! A state is cloned at every step and the checker keeps millions of them, so versions that differ little
//! should share memory. The crate `im` provides that, and its vector is the fastest that we measured. But
//! **only this module imports `im`**, and no type of it appears in the public interface. Version 15.1.0 is
//! the last: the repository was archived in May 2026, with RUSTSEC-2026-0248 (unmaintained) and
//! RUSTSEC-2023-0126 (an aliasing violation) open. It has these defects:
//!
//! - **Hashes omit the length**, so `([7], [])` and `([], [7])` hash alike. A checker that stores
//!   fingerprints would take them for one state and drop the other with all its successors. Here every hash
//!   begins with the length, as a `u64`, so that it is prefix-free and the same on every platform.
//! - **The `serde` feature does not bound its memory by its input**, so it is unfit for messages from the
//!   network. The feature stays off. The decoders here reserve nothing in advance, so their memory is
//!   proportional to the input. That requires elements that occupy bytes: do not decode collections of
//!   zero-sized elements, such as `()`, from untrusted input.
//! - **`union` keeps the wrong values** when `self` is the smaller map. [`Map::merge_left`] is our own.
//! - **Iterating an ordered map backwards skips entries**, whole nodes of them, from about two thousand
//!   entries on. `get_next` and `get_prev` find nothing at the border of a node, and ranges report a wrong
//!   length. [`MapIter`] uses none of these.
//! - `sort` is undefined behaviour even under the laxer of Miri's models. Hash maps and sets iterate at
//!   random, so equal ones differ in hash, order and encoding. We use neither.
//!
//! # Representations
//!
//! An `im::OrdMap` copies 1.6 kB for each new version, however small the map, and doubled the memory of a
//! whole search; a sorted vector of three entries copies 48 bytes. So a [`Map`] of at most 16 entries, as in
//! all models, is a sorted vector, shared until a version changes it. A larger one is an `im::OrdMap`, which
//! makes snapshots of a deployed store free. A [`Seq`] is an `im::Vector`: it keeps a few elements inline,
//! and versions of a long log share all but a chunk. A [`NodeSet`] is one word.
//!
//! # Guarantees of all three
//!
//! Equality, order, hash and encoding depend on content alone, not on history or representation. The
//! encodings are those of `Vec`, `BTreeMap` and `u64`; each content has exactly one, and a map whose keys do
//! not strictly increase is refused. Nothing here panics on any input, as long as the `Ord` of the keys is a
//! total order. Values that share their representation compare equal without a look at their content, so a
//! large store that a step did not change costs nothing to compare.

use core::fmt::{self, Debug, Display};

use serde::{Deserialize, Serialize};

use crate::NodeId;

mod erased;
mod map;
mod seq;

pub use erased::Element;
pub use map::{Map, MapIter};
pub use seq::{Seq, SeqIter};
/// A set of members of a cluster, one bit for each of the nodes 0 to 63: votes, acknowledgements, quorums.
///
/// Larger ids belong to outsiders. They come from the network, so nothing here fails on one: an outsider is
/// never in a set, and inserting one changes nothing.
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
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct NodeSet(u64);

impl NodeSet {
    /// The empty set.
    pub const EMPTY: Self = Self(0);

    /// The nodes 0 to `count - 1`: the members of a cluster of that size, at most 64.
    #[inline]
    pub const fn first(count: usize) -> Self {
        if count < 64 {
            Self((1 << count) - 1)
        } else {
            Self(u64::MAX)
        }
    }

    /// The bit of a node; 0 for an outsider.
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

    /// The nodes by increasing id.
    #[inline]
    pub const fn iter(self) -> NodeSetIter {
        NodeSetIter(self)
    }

    /// The nodes in either.
    #[must_use]
    #[inline]
    pub const fn union(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    /// The nodes in both.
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

    /// The size of the smallest majority: any two majorities intersect. For the empty set it is 1, which no
    /// subset reaches.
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

/// As [`Display`], on one line even in pretty-printed states.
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
        let least = NodeId(u64::from(self.0.0.trailing_zeros()));
        self.0.remove(least).then_some(least)
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.0.len(), Some(self.0.len()))
    }
}

impl ExactSizeIterator for NodeSetIter {}
