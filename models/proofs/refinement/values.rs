//! The values that an abstraction gives to the members of sorts.

use std::hash::Hash;

use quorate_checker_core::value::fingerprint;
use quorate_machine::{NodeId, NodeSet};

use crate::logic::{NODE, SortId};

/// A member of any sort. A node is its id. In an ordered sort, values compare as numbers, and
/// `next(a, b)` means `b = a + 1`. In any other sort, only equality matters.
pub type Value = u128;

/// The value of a pair, such as a round and a node. Pairs compare by `high` first.
///
/// ```
/// use quorate_proofs::pair;
///
/// assert!(pair(1, 9) < pair(2, 0));
/// assert_eq!(pair(0, 0), 0);
/// ```
pub const fn pair(high: u64, low: u64) -> Value {
    (high as Value) << 64 | low as Value
}

/// A value for anything that can be hashed, such as a command, in a sort without an order. Two
/// different things get the same value with a probability of about 2^-64.
pub fn hashed(content: &(impl Hash + ?Sized)) -> Value {
    pair(u64::MAX, fingerprint(content))
}

/// Prints a value: a node, a number, a hash or a pair.
pub(super) fn show(sort: SortId, value: Value) -> String {
    match (value >> 64, value & Value::from(u64::MAX)) {
        _ if sort == NODE => format!("n{value}"),
        (0, number) => number.to_string(),
        (high, hash) if high == u64::MAX.into() => format!("#{:04x}", hash >> 48),
        (high, low) => format!("{high}.{low}"),
    }
}

/// Something that stands for one [`Value`].
pub trait Argument {
    /// The value.
    fn value(self) -> Value;
}

impl Argument for NodeId {
    fn value(self) -> Value {
        self.0.into()
    }
}

impl Argument for u64 {
    fn value(self) -> Value {
        self.into()
    }
}

impl Argument for Value {
    fn value(self) -> Value {
        self
    }
}

/// The arguments of a symbol or of an action: one [`Argument`], or a tuple of any other number.
pub trait Arguments {
    /// Calls `take` with the values.
    fn with_values(self, take: impl FnOnce(&[Value]));
}

impl<A: Argument> Arguments for A {
    fn with_values(self, take: impl FnOnce(&[Value])) {
        take(&[self.value()]);
    }
}

macro_rules! tuples {
    ($(($($name:ident $place:tt),*))*) => {$(
        impl<$($name: Argument),*> Arguments for ($($name,)*) {
            fn with_values(self, take: impl FnOnce(&[Value])) {
                take(&[$(self.$place.value()),*]);
            }
        }
    )*};
}

tuples! {
    ()
    (A 0, B 1)
    (A 0, B 1, C 2)
    (A 0, B 1, C 2, D 3)
    (A 0, B 1, C 2, D 3, E 4)
    (A 0, B 1, C 2, D 3, E 4, F 5)
    (A 0, B 1, C 2, D 3, E 4, F 5, G 6)
}

/// The sets of nodes that count as a quorum: those that reach each of some thresholds.
///
/// ```
/// use quorate_machine::NodeSet;
/// use quorate_proofs::Quorum;
///
/// // Joint consensus needs a majority of the old voters, and one of the new voters.
/// let (old, new) = (NodeSet::from(0..3), NodeSet::from(2..5));
/// let joint = Quorum::at_least(2, old).and(Quorum::at_least(2, new));
/// assert!(joint.is_reached_by(NodeSet::from(1..4)));
/// assert!(!joint.is_reached_by(old));
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Quorum {
    thresholds: Vec<(usize, NodeSet)>,
}

impl Quorum {
    /// The sets that contain at least `count` of `nodes`.
    pub fn at_least(count: usize, nodes: NodeSet) -> Self {
        let thresholds = vec![(count, nodes)];
        Self { thresholds }
    }

    /// The sets that are quorums of both kinds.
    #[must_use]
    pub fn and(mut self, other: Self) -> Self {
        self.thresholds.extend(other.thresholds);
        self
    }

    /// True if `nodes` are a quorum.
    pub fn is_reached_by(&self, nodes: NodeSet) -> bool {
        let is_reached = |&(count, of): &(usize, NodeSet)| nodes.intersection(of).len() >= count;
        self.thresholds.iter().all(is_reached)
    }

    /// All nodes that count towards the quorum.
    pub(super) fn voters(&self) -> NodeSet {
        let sets = self.thresholds.iter().map(|threshold| threshold.1);
        sets.fold(NodeSet::EMPTY, NodeSet::union)
    }

    /// True if, by one threshold of each, any two quorums share one of the nodes `good`.
    pub(super) fn meets(&self, other: &Self, good: NodeSet) -> bool {
        let is_forced = |(count, of): (usize, NodeSet),
                         (other_count, other_of): (usize, NodeSet)| {
            // To avoid each other, the two quorums can use a good node once, and any other twice.
            let seats =
                of.len() + other_of.len() - of.intersection(other_of).intersection(good).len();
            count > of.len() || other_count > other_of.len() || count + other_count > seats
        };
        let mut thresholds = self.thresholds.iter();
        thresholds.any(|one| other.thresholds.iter().any(|other| is_forced(*one, *other)))
    }
}
