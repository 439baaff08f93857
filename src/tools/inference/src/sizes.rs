//! The sizes of the sorts in the instances of a search.

use quorate_prover::toolkit::{AllowedSizes, NODE, System};

/// The sizes that are wanted of an instance. The axioms may force others.
#[derive(Clone, Copy)]
pub(crate) struct Shape {
    nodes: usize,
    /// The size of each other sort without an order.
    values: usize,
    /// The size of each ordered sort.
    numbers: usize,
}

const fn shape(nodes: usize, values: usize, numbers: usize) -> Shape {
    Shape {
        nodes,
        values,
        numbers,
    }
}

/// The invariants must be inductive in this instance before the prover sees them. With only two
/// numbers, "is 0" and "is less than" would be the same.
pub(crate) const FIRST: Shape = shape(2, 2, 3);
/// The first instance of a specification for which [`FIRST`] is too large.
pub(crate) const TINY: Shape = shape(2, 2, 2);

/// These are only run. Their states refute what is true merely because some sort is small.
pub(crate) const SAMPLED: [Shape; 3] = [shape(3, 2, 3), shape(3, 3, 4), shape(2, 2, 5)];

/// If the prover does not accept an invariant at once, a step that breaks it is sought in these.
/// That is far quicker than to wait for the prover's counterexample.
pub(crate) const SUSPECTED: [Shape; 5] = [
    shape(2, 2, 4),
    shape(3, 2, 3),
    shape(2, 2, 5),
    shape(3, 2, 4),
    shape(3, 3, 3),
];

/// No sort is made larger than this. A counterexample that the prover could not shrink can have
/// dozens of nodes, and the cost of quorums doubles with each.
const SIZE_MAX: usize = 6;

/// Chooses sizes that the axioms allow.
pub(crate) struct Sizes<'a> {
    system: &'a System,
    allowed: AllowedSizes<'a>,
}

impl<'a> Sizes<'a> {
    /// Returns `None` if no small cluster satisfies the axioms.
    pub(crate) fn new(system: &'a System) -> Option<Self> {
        let allowed = AllowedSizes::new(system)?;
        Some(Self { system, allowed })
    }

    pub(crate) fn of_shape(&self, shape: Shape) -> Vec<usize> {
        let sorts = self.system.vocabulary.sorts.iter().enumerate();
        self.near(sorts.map(|(id, sort)| match id {
            NODE => shape.nodes,
            _ if sort.is_ordered => shape.numbers,
            _ => shape.values,
        }))
    }

    /// The wanted size for each sort, as far as the axioms and the enumerations allow.
    pub(crate) fn near(&self, wanted: impl Iterator<Item = usize>) -> Vec<usize> {
        let sorts = self.system.vocabulary.sorts.iter().zip(wanted);
        let wanted = sorts.map(|(sort, size)| {
            if sort.is_enumeration() {
                sort.values.len()
            } else {
                size.min(SIZE_MAX)
            }
        });
        self.allowed.near(&wanted.collect::<Vec<_>>())
    }
}
