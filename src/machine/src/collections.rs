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
//! - **`Vector` can panic** in operations that [`Seq`] does not offer. So test any new operation of
//!   `Seq` against a `Vec`.
//! - `sort` has undefined behaviour even under the more permissive of Miri's aliasing models. Hash
//!   maps and hash sets iterate in random order, so equal ones differ in hash, order and encoding.
//!   We use neither `sort` nor the hashed collections.
//!
//! # Representations
//!
//! An `im::OrdMap` copies kilobytes for each new version, however small the map is, which doubled
//! the memory of a whole search. A sorted vector of three entries copies 48 bytes. So a [`Map`] of
//! at most 16 entries, as in all models, is a sorted vector that is copied on write. A larger map
//! is an `im::OrdMap`, which lets a deployed store take a snapshot without copying. A [`Seq`] is an
//! `im::Vector`: it keeps a few elements inline, and versions of a long log share all but one
//! chunk. A [`NodeSet`] is a 64-bit mask.
//!
//! A large map is quickest if its keys are standard integers, or strings that differ within their
//! first 23 bytes, since the tree's nodes hold that much of a key. Any other comparison follows a
//! pointer.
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
mod head;
mod map;
mod seq;
#[cfg(test)]
pub(crate) mod testing;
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

/// Tests the guarantees that the collections share, and `NodeSet`.
#[cfg(test)]
mod tests {
    use alloc::collections::BTreeSet;
    use alloc::string::{String, ToString};
    use alloc::vec::Vec;
    use core::cell::Cell;
    use core::cmp::Ordering;
    use core::fmt::Debug;
    use core::ops::Range;

    use proptest::collection::vec;
    use proptest::prelude::*;
    use serde::de::DeserializeOwned;
    use serde::de::value::{Error as ValueError, MapDeserializer, SeqDeserializer};
    use serde::{Deserialize, Serialize};

    use super::{Map, NodeSet, Seq};
    use crate::collections::testing::{
        Subject, Version, assert_bytes_as, assert_json_as, cases, compare_with_standard, decode,
        fed,
    };
    use crate::{NodeId, Value};

    // Hashes.

    #[test]
    fn the_boundary_between_two_collections_is_hashed() {
        let seq = |values: &[u64]| values.iter().copied().collect::<Seq<u64>>();
        assert_ne!(fed(&(seq(&[7]), seq(&[]))), fed(&(seq(&[]), seq(&[7]))));
        let map = |keys: &[u64]| {
            keys.iter()
                .map(|key| (*key, *key))
                .collect::<Map<u64, u64>>()
        };
        assert_ne!(fed(&(map(&[7]), map(&[]))), fed(&(map(&[]), map(&[7]))));
        let nested = |left: &[u64], right: &[u64]| [seq(left), seq(right)].into_iter().collect();
        let left: Seq<_> = nested(&[7], &[]);
        let right: Seq<_> = nested(&[], &[7]);
        assert_ne!(fed(&left), fed(&right));
        let nested =
            |left: &[u64], right: &[u64]| [(1, map(left)), (2, map(right))].into_iter().collect();
        let left: Map<_, _> = nested(&[7], &[]);
        let right: Map<_, _> = nested(&[], &[7]);
        assert_ne!(fed(&left), fed(&right));
    }

    #[test]
    fn a_hash_begins_with_the_length_as_a_u64() {
        for len in [0_u64, 1, 16, 17, 65] {
            let seq: Seq<u64> = (0..len).collect();
            assert_eq!(fed(&seq)[..8], len.to_ne_bytes());
            let map: Map<u64, u8> = (0..len).map(|key| (key, 0)).collect();
            assert_eq!(fed(&map)[..8], len.to_ne_bytes());
        }
    }

    // Structural sharing.

    thread_local! {
        static COMPARISONS: Cell<usize> = const { Cell::new(0) };
    }

    /// A value that counts its comparisons.
    #[derive(Clone, Debug)]
    struct Counting(u64);

    impl PartialEq for Counting {
        fn eq(&self, other: &Self) -> bool {
            COMPARISONS.set(COMPARISONS.get() + 1);
            self.0 == other.0
        }
    }

    impl Eq for Counting {}

    /// True if two equal collections share their structure, so that no element is compared.
    fn shares<T: PartialEq + Debug>(left: &T, right: &T) -> bool {
        COMPARISONS.set(0);
        assert_eq!(left, right);
        COMPARISONS.get() == 0
    }

    #[test]
    fn operations_without_effect_keep_a_large_collection_shared() {
        let map: Map<u8, Counting> = (0..100).map(|key| (key, Counting(0))).collect();
        let mut same = map.clone();
        assert_eq!(same.remove(&200), None);
        assert_eq!(same.get_mut(&200), None);
        same.retain(|_, _| true);
        same.merge_left(&map);
        same.merge_with(&map, |_, theirs| theirs.clone());
        assert!(shares(&map, &same));
        same.insert(0, Counting(0));
        assert!(!shares(&map, &same));

        let map: Map<u16, Counting> = (0..9_000).map(|key| (key, Counting(0))).collect();
        let mut newer = map.clone();
        newer.insert(4_000, Counting(1));
        COMPARISONS.set(0);
        assert!(newer.changed_since(&map).map(|(key, _)| *key).eq([4_000]));
        assert!(
            COMPARISONS.get() < 300,
            "only the nodes on the path to the key are compared"
        );

        for len in [60, 300] {
            let seq: Seq<Counting> = (0..len).map(|_| Counting(0)).collect();
            let mut same = seq.clone();
            same.truncate(len);
            same.retain(|_| true);
            assert!(shares(&seq, &same));
            same.pop_back();
            same.push(Counting(0));
            assert!(!shares(&seq, &same));
        }
    }

    #[test]
    fn the_difference_of_two_large_versions_is_found_without_comparing_the_shared_rest() {
        let map: Map<u16, Counting> = (0..9_000).map(|key| (key, Counting(0))).collect();
        let mut newer = map.clone();
        newer.remove(&4_000);
        COMPARISONS.set(0);
        assert!(newer.removed_since(&map).eq([&4_000]));
        assert!(COMPARISONS.get() < 300);

        let mut log: Seq<Counting> = (0..9_000).map(|_| Counting(0)).collect();
        for _ in 0..100 {
            log.pop_front();
            let mut longer = log.clone();
            longer.push(Counting(0));
            let mut other = log.clone();
            other.truncate(log.len() - 150);
            other.extend((0..300).map(|_| Counting(1)));
            COMPARISONS.set(0);
            assert_eq!(longer.shared_prefix(&log), log.len());
            assert_eq!(other.shared_prefix(&longer), log.len() - 150);
            assert!(COMPARISONS.get() < 500, "{}", COMPARISONS.get());
            log = longer;
        }
    }

    // Decoding.

    /// The length 2,000 in the encoding of postcard: more elements than any input here has.
    const CLAIMED_LENGTH: [u8; 2] = [0xd0, 0x0f];

    #[test]
    fn a_length_beyond_the_input_is_refused() {
        fn refuses<T: DeserializeOwned>(before: &[u8]) {
            for after in [&[] as &[u8], &[1, 2, 3], &[0; 999]] {
                let bytes = [before, &CLAIMED_LENGTH, after].concat();
                assert!(postcard::from_bytes::<T>(&bytes).is_err());
            }
        }
        refuses::<Seq<u64>>(&[]);
        refuses::<Map<u64, u64>>(&[]);
        refuses::<Seq<Seq<u64>>>(&[1]);
        refuses::<Seq<Map<u64, u64>>>(&[1]);
        refuses::<Map<u64, Seq<u64>>>(&[1, 7]);
        refuses::<Map<u64, Map<u64, u64>>>(&[1, 7]);
    }

    /// An iterator that fails the test if its length is asked for: code that never asks cannot
    /// reserve by it.
    struct NoHint(Range<u8>);

    impl Iterator for NoHint {
        type Item = u8;

        fn next(&mut self) -> Option<u8> {
            self.0.next()
        }

        fn size_hint(&self) -> (usize, Option<usize>) {
            panic!("a claimed length must not be trusted")
        }
    }

    #[test]
    fn a_claimed_length_is_never_read() {
        let seq: Seq<u8> = (0..3).collect();
        assert_eq!(NoHint(0..3).collect::<Seq<_>>(), seq);
        let source = SeqDeserializer::<_, ValueError>::new(NoHint(0..3));
        assert_eq!(Seq::deserialize(source).unwrap(), seq);
        let map: Map<u8, u8> = (0..3).map(|key| (key, key)).collect();
        let entries = || NoHint(0..3).map(|key| (key, key));
        assert_eq!(entries().collect::<Map<_, _>>(), map);
        let source = MapDeserializer::<_, ValueError>::new(entries());
        assert_eq!(Map::deserialize(source).unwrap(), map);
    }

    #[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
    enum Message {
        Log(Seq<u16>),
        Logs(Map<NodeId, Seq<String>>),
        Votes {
            votes: NodeSet,
            table: Map<u8, Map<u8, bool>>,
        },
    }

    proptest! {
        #![proptest_config(cases(4_000))]

        #[test]
        fn arbitrary_bytes_are_decoded_or_refused(
            mut bytes in vec(0_u8..6, 0..40),
            noise: [u8; 4],
        ) {
            decode::<Message>(&bytes);
            for (index, byte) in noise.into_iter().enumerate() {
                let at = bytes.len() * index / noise.len();
                bytes.insert(at, byte);
            }
            decode::<Message>(&bytes);
            decode::<Seq<Map<u8, u8>>>(&bytes);
            decode::<Map<u16, NodeSet>>(&bytes);
            let _ = serde_json::from_slice::<Message>(&bytes);
        }
    }

    #[test]
    fn all_three_are_allowed_in_states_and_messages() {
        fn is_a_value<T: Value>() {}
        is_a_value::<Message>();
        is_a_value::<Seq<Map<NodeId, Seq<NodeSet>>>>();
    }

    // NodeSet.

    /// Ids below 64, which a set can hold, and larger ones.
    fn any_id() -> impl Strategy<Value = u64> {
        prop_oneof![
            2 => 0_u64..4,
            2 => 0_u64..64,
            2 => 62_u64..67,
            1 => any::<u64>(),
            1 => Just(u64::MAX),
        ]
    }

    /// The nodes that a set can hold.
    fn members(is_member: impl Fn(NodeId) -> bool) -> BTreeSet<NodeId> {
        (0..64)
            .map(NodeId)
            .filter(|node| is_member(*node))
            .collect()
    }

    #[derive(Clone, Debug)]
    pub(crate) enum NodeSetOp {
        Insert(NodeId),
        Remove(NodeId),
        Extend(Vec<NodeId>),
        FromNode(NodeId),
        FromRange(Range<u64>),
    }

    impl Subject for NodeSet {
        type Standard = BTreeSet<NodeId>;
        type Op = NodeSetOp;

        fn any_op(size: usize) -> BoxedStrategy<NodeSetOp> {
            let node = || any_id().prop_map(NodeId);
            prop_oneof![
                4 => node().prop_map(NodeSetOp::Insert),
                4 => node().prop_map(NodeSetOp::Remove),
                2 => vec(node(), 0..size).prop_map(NodeSetOp::Extend),
                1 => node().prop_map(NodeSetOp::FromNode),
                1 => (any_id(), any_id()).prop_map(|(start, end)| NodeSetOp::FromRange(start..end)),
            ]
            .boxed()
        }

        fn fill(len: usize) -> Vec<NodeSetOp> {
            vec![NodeSetOp::FromRange(0..len as u64)]
        }

        fn run(&mut self, standard: &mut BTreeSet<NodeId>, op: &NodeSetOp) -> usize {
            match op {
                NodeSetOp::Insert(node) => {
                    assert_eq!(self.insert(*node), node.0 < 64 && standard.insert(*node));
                }
                NodeSetOp::Remove(node) => assert_eq!(self.remove(*node), standard.remove(node)),
                NodeSetOp::Extend(nodes) => {
                    self.extend(nodes.iter().copied());
                    standard.extend(members(|member| nodes.contains(&member)));
                }
                NodeSetOp::FromNode(node) => {
                    *self = Self::from(*node);
                    *standard = members(|member| member == *node);
                }
                NodeSetOp::FromRange(ids) => {
                    *self = Self::from(ids.clone());
                    *standard = members(|member| ids.contains(&member.0));
                }
            }
            1
        }

        fn assert_reads(&self, standard: &BTreeSet<NodeId>) {
            assert_eq!(self.len(), standard.len());
            assert_eq!(self.iter().len(), standard.len());
            assert_eq!(self.is_empty(), standard.is_empty());
            assert!(self.into_iter().eq(standard.iter().copied()));
            for node in (0..70).map(NodeId) {
                assert_eq!(self.contains(node), standard.contains(&node));
            }
            let word = standard.iter().map(|node| 1_u64 << node.0).sum::<u64>();
            // A word on the wire, and a list where people read it.
            assert_bytes_as(self, &word);
            assert_json_as(self, standard);
            let names: Vec<String> = standard.iter().map(NodeId::to_string).collect();
            let expected = format!("{{{0}}} {{{0}}}", names.join(", "));
            assert_eq!(format!("{self:?} {self}"), expected);
        }

        fn assert_pair(one: &Version<Self>, other: &Version<Self>) {
            let (left, right) = (&one.standard, &other.standard);
            let (one, other) = (one.ours, other.ours);
            assert!(one.union(other).iter().eq(left | right));
            assert!(one.intersection(other).iter().eq(left & right));
            assert!(one.difference(other).iter().eq(left - right));
            assert_eq!(one.is_subset(other), left.is_subset(right));
            assert_eq!(one.is_disjoint(other), left.is_disjoint(right));
        }

        /// Sets are ordered as their masks are, so the greatest id counts most.
        fn order(one: &BTreeSet<NodeId>, other: &BTreeSet<NodeId>) -> Ordering {
            one.iter().rev().cmp(other.iter().rev())
        }
    }

    #[test]
    fn a_node_set_and_its_journal_agree_with_a_btree_set_of_ids_below_64() {
        compare_with_standard::<NodeSet>(&[(0..6, 200), (60..68, 200)]);
    }

    #[test]
    fn an_id_from_64_on_is_never_in_a_node_set() {
        let mut set = NodeSet::first(64);
        for node in [64, 65, 127, 128, 1 << 32, u64::MAX].map(NodeId) {
            assert!(!set.contains(node) && !set.insert(node) && !set.remove(node));
        }
        assert_eq!(set, NodeSet::first(usize::MAX));
        assert_eq!((set.len(), set.iter().last()), (64, Some(NodeId(63))));
    }

    #[test]
    fn any_two_majorities_intersect() {
        for count in 0..70 {
            let set = NodeSet::first(count);
            assert!(set.iter().eq((0..count.min(64) as u64).map(NodeId)));
            assert!(2 * set.majority() > set.len() && 2 * (set.majority() - 1) <= set.len());
        }
        assert_eq!(NodeSet::EMPTY.majority(), 1);
        assert_eq!(
            format!("{:#?} {}", NodeSet::first(3), NodeSet::EMPTY),
            "{n0, n1, n2} {}"
        );
    }
}
