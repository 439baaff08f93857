//! Vector clocks and version vectors: one count per node.

use core::cmp::{Ordering, Reverse};
use core::fmt;

use serde::{Deserialize, Serialize};

use super::Exhausted;
use super::dotted::Dot;
use quorate_machine::{Map, NodeId};

/// The number of known events of each node. A node without an entry has the count 0.
///
/// The type has two uses. A *vector clock* advances at every event: call [`tick`](Self::tick) for a
/// local event or a send, and [`receive`](Self::receive) for a receipt. Two vectors then
/// [compare](Self::compare) as their events do. A *version vector* counts only updates: call
/// [`tick`](Self::tick) when a replica writes, and [`merge`](Self::merge) when it merges the state
/// of another replica. The set of nodes need not be known in advance.
///
/// **`a < b` does not mean that `a` happened before `b`.** Use
/// [`happens_before`](Self::happens_before) or [`compare`](Self::compare) for that. The operators
/// are a total order, since vectors are kept in sorted collections. That order puts each cause
/// before its effects, but it also orders concurrent vectors.
///
/// ```
/// use quorate::machine::NodeId;
/// use quorate::protocols::values::clock::{Relation, Vector};
///
/// let (mut alice, mut bob) = (Vector::new(), Vector::new());
/// alice.tick(NodeId(0))?;
/// bob.tick(NodeId(1))?;
/// assert_eq!(bob.compare(&alice), Relation::Concurrent);
/// assert!(!bob.happens_before(&alice));
/// assert!(bob < alice); // This is only their order in a sorted list.
///
/// bob.receive(NodeId(1), &alice)?; // Bob gets a message that carries Alice's clock.
/// assert!(alice.happens_before(&bob));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[doc(alias = "VectorClock")]
#[derive(Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(try_from = "Map<NodeId, u64>", into = "Map<NodeId, u64>")]
pub struct Vector(Map<NodeId, u64>);

/// Causal order of two events, versions or stamps.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Relation {
    /// The two are equal.
    Equal,
    /// The first happens before the second.
    Before,
    /// The second happens before the first.
    After,
    /// Neither happens before the other.
    Concurrent,
}

/// Compares the counts of n0 first, then those of n1, and so on. No count of a cause is greater
/// than that of its effect, so the cause comes first.
impl Ord for Vector {
    fn cmp(&self, other: &Self) -> Ordering {
        // If only one vector lists a node, then that vector has the greater count for it.
        let key = |(node, count)| (Reverse(node), count);
        self.iter().map(key).cmp(other.iter().map(key))
    }
}

impl PartialOrd for Vector {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl fmt::Debug for Vector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.0, f)
    }
}

impl Vector {
    /// The empty vector.
    pub const fn new() -> Self {
        Self(Map::new())
    }

    /// Number of known events of `node`.
    pub fn get(&self, node: NodeId) -> u64 {
        self.0.get(&node).copied().unwrap_or(0)
    }

    /// Nodes with known events, in increasing order, and their counts.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = (NodeId, u64)> {
        self.0.iter().map(|(node, count)| (*node, *count))
    }

    /// True if no event is known.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// True if this vector includes the event that `dot` identifies.
    pub fn covers(&self, dot: Dot) -> bool {
        dot.counter <= self.get(dot.node)
    }

    /// True if each count of this vector is at least the corresponding count of `other`.
    pub fn dominates(&self, other: &Self) -> bool {
        other.iter().all(|(node, count)| count <= self.get(node))
    }

    /// True if the event with this vector is a cause of the event with the `other` one.
    pub fn happens_before(&self, other: &Self) -> bool {
        self.compare(other) == Relation::Before
    }

    /// Compares two vectors causally.
    pub fn compare(&self, other: &Self) -> Relation {
        match (other.dominates(self), self.dominates(other)) {
            (true, true) => Relation::Equal,
            (true, false) => Relation::Before,
            (false, true) => Relation::After,
            (false, false) => Relation::Concurrent,
        }
    }

    /// Counts a local event or a send at `me`, and returns the new count.
    ///
    /// # Errors
    ///
    /// Fails, and changes nothing, if the count of `me` would overflow.
    pub fn tick(&mut self, me: NodeId) -> Result<u64, Exhausted> {
        let count = self.get(me).checked_add(1).ok_or(Exhausted)?;
        self.0.insert(me, count);
        Ok(count)
    }

    /// Raises each count to at least the count in `other`. Unlike [`receive`](Self::receive), this
    /// does not count as an event.
    pub fn merge(&mut self, other: &Self) {
        for (node, count) in other.iter() {
            self.raise(node, count);
        }
    }

    /// Merges the vector of a received message, counts the receipt as an event at `me`, and returns
    /// the new count.
    ///
    /// # Errors
    ///
    /// Fails, and changes nothing, if the count of `me` would overflow.
    pub fn receive(&mut self, me: NodeId, sent: &Self) -> Result<u64, Exhausted> {
        let mut later = self.clone();
        later.merge(sent);
        let count = later.tick(me)?;
        *self = later;
        Ok(count)
    }

    /// Raises the count of `node` to at least `count`.
    pub fn raise(&mut self, node: NodeId, count: u64) {
        if self.get(node) < count {
            self.0.insert(node, count);
        }
    }
}

/// Takes the largest count of each node.
impl FromIterator<(NodeId, u64)> for Vector {
    fn from_iter<I: IntoIterator<Item = (NodeId, u64)>>(counts: I) -> Self {
        let mut vector = Self::new();
        for (node, count) in counts {
            vector.raise(node, count);
        }
        vector
    }
}

impl From<Vector> for Map<NodeId, u64> {
    fn from(vector: Vector) -> Self {
        vector.0
    }
}

/// The error for a map that is not a valid [`Vector`], because one of its counts is 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a vector lists a node of which no event is known")]
pub struct ZeroCount;

/// Rejects counts of zero, so that equal vectors have one encoding.
impl TryFrom<Map<NodeId, u64>> for Vector {
    type Error = ZeroCount;

    fn try_from(counts: Map<NodeId, u64>) -> Result<Self, Self::Error> {
        if counts.values().any(|count| *count == 0) {
            return Err(ZeroCount);
        }
        Ok(Self(counts))
    }
}

#[cfg(test)]
mod tests {
    use alloc::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_vector_that_lists_a_zero_is_not_decoded() {
        let decode = |counts: &[(u64, u64)]| {
            let counts: BTreeMap<u64, u64> = counts.iter().copied().collect();
            let bytes = postcard::to_vec(&counts).expect("counts can be written");
            postcard::from_bytes::<Vector>(&bytes).ok()
        };
        let expected = Vector::from_iter([(NodeId(0), 1), (NodeId(3), 2)]);
        assert_eq!(decode(&[(0, 1), (3, 2)]), Some(expected));
        assert_eq!(decode(&[]), Some(Vector::new()));
        assert_eq!(decode(&[(0, 1), (3, 0)]), None);
    }

    /// The plain model of a vector: a count for each of three nodes.
    fn counts() -> impl Strategy<Value = [u64; 3]> {
        [0..4_u64, 0..4_u64, 0..4_u64]
    }

    fn of(counts: [u64; 3]) -> Vector {
        (0..).map(NodeId).zip(counts).collect()
    }

    fn largest(one: [u64; 3], other: [u64; 3]) -> [u64; 3] {
        [0, 1, 2].map(|node| one[node].max(other[node]))
    }

    fn merged(one: &Vector, other: &Vector) -> Vector {
        let mut merged = one.clone();
        merged.merge(other);
        merged
    }

    proptest! {
        #[test]
        fn vectors_sort_with_each_cause_before_its_effects(one in counts(), other in counts()) {
            prop_assert_eq!(of(one).cmp(&of(other)), one.cmp(&other));
            prop_assert!(!of(one).happens_before(&of(other)) || of(one) < of(other));
        }

        #[test]
        fn vectors_are_merged_and_compared_count_by_count(
            one in counts(),
            other in counts(),
            third in counts(),
        ) {
            let a = of(one);
            let b = of(other);
            let c = of(third);
            prop_assert_eq!(merged(&a, &b), of(largest(one, other)));
            prop_assert_eq!(merged(&a, &b), merged(&b, &a));
            prop_assert_eq!(merged(&a, &merged(&b, &c)), merged(&merged(&a, &b), &c));
            prop_assert_eq!(merged(&a, &a), a.clone());
            let at_most =
                |one: [u64; 3], other: [u64; 3]| (0..3).all(|node| one[node] <= other[node]);
            let expected = match (at_most(one, other), at_most(other, one)) {
                (true, true) => Relation::Equal,
                (true, false) => Relation::Before,
                (false, true) => Relation::After,
                (false, false) => Relation::Concurrent,
            };
            prop_assert_eq!(a.compare(&b), expected);
            prop_assert_eq!(a.compare(&b) == Relation::Equal, a == b);
            prop_assert_eq!(a.is_empty(), one == [0; 3]);
            for (node, count) in (0..).map(NodeId).zip(one) {
                prop_assert_eq!(a.get(node), count);
                for counter in 1..9 {
                    let dot = Dot { node, counter };
                    prop_assert_eq!(a.covers(dot), counter <= count);
                }
            }
        }

        #[test]
        fn a_receipt_is_a_merge_and_one_more(own in counts(), sent in counts(), me in 0..3_usize) {
            let mut vector = of(own);
            let mut expected = largest(own, sent);
            expected[me] += 1;
            prop_assert_eq!(vector.receive(NodeId(me as u64), &of(sent)), Ok(expected[me]));
            prop_assert_eq!(vector.clone(), of(expected));
            expected[me] += 1;
            prop_assert_eq!(vector.tick(NodeId(me as u64)), Ok(expected[me]));
            prop_assert_eq!(vector, of(expected));
        }

        #[test]
        fn a_vector_comes_back_from_its_bytes(own in counts()) {
            let bytes = postcard::to_vec(&of(own)).expect("a vector can be written");
            prop_assert_eq!(postcard::from_bytes::<Vector>(&bytes), Ok(of(own)));
        }
    }
}
