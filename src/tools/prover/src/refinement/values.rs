//! The values by which an abstraction (a refinement mapping) represents the members of sorts, which
//! are the types of a specification.

use std::fmt::Debug;
use std::hash::Hash;

use quorate_checker_core::value::fingerprint;
use quorate_machine::{NodeId, NodeSet};

use super::legend;
use crate::logic::{NODE, Sort, SortId, Vocabulary};

/// A member of any sort. A node is its id. In an ordered sort, values compare as numbers, and
/// `next(a, b)` means `b = a + 1`. In any other sort, only equality matters.
///
/// A value of an enumeration is its position, from 0 on. An abstraction may also give its name, as
/// in `view.local("phase", "voting")`, or `hashed("voting")` for the result of a function.
pub type Value = u128;

/// Stands for a value of a sort without an order that nothing has mentioned yet.
pub(super) const UNMENTIONED: Value = Value::MAX;

/// The value of a pair, such as a round and a node. Pairs compare by `high` first. A
/// counterexample prints it as `high.low`, unless [`encoded`] names its original.
///
/// ```
/// use quorate_prover::pair;
///
/// assert!(pair(1, 9) < pair(2, 0));
/// assert_eq!(pair(0, 0), 0);
/// ```
pub const fn pair(high: u64, low: u64) -> Value {
    (high as Value) << 64 | low as Value
}

/// A value for anything that can be hashed, such as a command, in a sort without an order. Two
/// different things get the same value with a probability of about 2^-64. A counterexample prints
/// the content, and not its hash.
pub fn hashed(content: &(impl Hash + Debug + ?Sized)) -> Value {
    let hash = pair(u64::MAX, fingerprint(content));
    legend::note_hash(hash, &content);
    hash
}

/// Returns `value`, and notes that it stands for `original` in the specification's sort with this
/// name. A counterexample then prints `original`, as its diagram does, and not the number.
///
/// Use this wherever you compute an encoding by hand. [`hashed`] needs no such help.
/// Once a sort is encoded, its values without an original are left out, except 0. A search never
/// formats `original`.
///
/// ```
/// use quorate_prover::{Value, encoded, pair};
///
/// #[derive(Debug)]
/// struct Ballot {
///     round: u64,
///     leader: u64,
/// }
///
/// // A false guard is reported "for b = Ballot(round=2, leader=1)", and not "for b = 2.1".
/// fn rank(ballot: &Ballot) -> Value {
///     encoded("ballot", pair(ballot.round, ballot.leader), ballot)
/// }
///
/// assert_eq!(rank(&Ballot { round: 2, leader: 1 }), pair(2, 1));
/// ```
#[inline]
pub fn encoded(sort: &'static str, value: Value, original: &(impl Debug + ?Sized)) -> Value {
    legend::note(sort, value, &original);
    value
}

/// Returns `value`, and notes that the sort with this name is [`encoded`], although this value may
/// stand for nothing in the run. An example is a bound above all ids that a node has used. A
/// counterexample leaves such a value out.
#[inline]
pub fn auxiliary(sort: &'static str, value: Value) -> Value {
    legend::note_sort(sort);
    value
}

/// The member of a sort that an abstraction means by a value, which it gives to the symbol or the
/// action `user`. This differs from the value only for a name in an enumeration.
pub(super) fn member(sort: &Sort, value: Value, user: &str) -> Result<Value, String> {
    if !sort.is_enumeration() || value < sort.values.len() as Value {
        return Ok(value);
    }
    let position = sort.values.iter().position(|name| hashed(name) == value);
    position.map(|position| position as Value).ok_or_else(|| {
        format!(
            "gives `{user}` a value that `{}` lacks: give one of the names {:?}, or its position \
             from 0 on",
            sort.name, sort.values
        )
    })
}

/// Prints a value: a node, a name, a number, a hash or a pair.
pub(super) fn show(vocabulary: &Vocabulary, sort: SortId, value: Value) -> String {
    match (value >> 64, value & Value::from(u64::MAX)) {
        _ if sort == NODE => format!("n{value}"),
        _ if vocabulary.sorts[sort].is_enumeration() => {
            vocabulary.sorts[sort].values[value as usize].clone()
        }
        (0, number) if number == Value::from(u64::MAX) => "u64::MAX".to_owned(),
        (0, number) => number.to_string(),
        (_, hash) if is_hash(value) => format!("#{:04x}", hash >> 48),
        (high, low) => format!("{high}.{low}"),
    }
}

/// True if a value stands for another one by its hash.
pub(super) fn is_hash(value: Value) -> bool {
    value >> 64 == Value::from(u64::MAX)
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

macro_rules! numbers {
    ($($type:ty)*) => {$(
        impl Argument for $type {
            fn value(self) -> Value {
                Value::try_from(self).expect("a specification has no negative numbers")
            }
        }
    )*};
}

// A literal without a suffix is an `i32`.
numbers!(u8 u16 u32 u64 usize i32);

/// The name of a value of an enumeration, or any text in a sort without an order.
impl Argument for &str {
    fn value(self) -> Value {
        hashed(self)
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
/// use quorate_prover::Quorum;
///
/// // Joint consensus needs a majority of the old voters, and one of the new voters.
/// let old = NodeSet::from(0..3);
/// let new = NodeSet::from(2..5);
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

    pub(super) fn describe(&self) -> String {
        self.thresholds
            .iter()
            .map(|(count, nodes)| format!("{count} of {nodes}"))
            .collect::<Vec<_>>()
            .join(" and ")
    }

    /// All nodes that count towards the quorum.
    pub(super) fn voters(&self) -> NodeSet {
        let sets = self.thresholds.iter().map(|(_, nodes)| *nodes);
        sets.fold(NodeSet::EMPTY, NodeSet::union)
    }

    /// True if, by one threshold of each, any such quorums all share one of the nodes `good`.
    pub(super) fn meet(quorums: &[Self], good: NodeSet) -> bool {
        Self::leave_a_node(quorums, good, 0)
    }

    /// True if some of the nodes `common` is in all `quorums`, even after `spared` are removed.
    fn leave_a_node(quorums: &[Self], common: NodeSet, spared: usize) -> bool {
        let Some((first, rest)) = quorums.split_first() else {
            return common.len() > spared;
        };
        // To share no node, the quorums must between them leave out each node that counts for all.
        // Each can spare only as many as it has beyond its threshold. If a threshold cannot be
        // reached, there is no such quorum, and the claim about all of them is true.
        first.thresholds.iter().any(|&(count, of)| {
            count > of.len()
                || Self::leave_a_node(rest, common.intersection(of), spared + of.len() - count)
        })
    }
}
