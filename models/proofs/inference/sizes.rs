//! The sizes of the sorts with which a search begins.

use quorate_proofs::logic::{NODE, System};
use quorate_proofs::runs::axioms::{self, Cluster};

/// The sizes of `node`, of each other sort without an order, and of each ordered sort.
pub(crate) type Shape = [usize; 3];

/// The invariants must be inductive in this before the prover sees them. With only two numbers, "is
/// 0" and "is less than" would be the same.
pub(crate) const FIRST: Shape = [2, 2, 3];
/// The first instance of a specification for which that one is too large.
pub(crate) const TINY: Shape = [2, 2, 2];

/// These are only run. Their states refute what is true merely because some sort is small.
pub(crate) const SAMPLED: [Shape; 3] = [[3, 2, 3], [3, 3, 4], [2, 2, 5]];

/// If the prover does not accept an invariant at once, a step that breaks it is sought in these.
/// That is far quicker than to wait for the prover's counterexample.
pub(crate) const SUSPECTED: [Shape; 5] = [[2, 2, 4], [3, 2, 3], [2, 2, 5], [3, 2, 4], [3, 3, 3]];

/// No sort is made larger than this. A counterexample that the prover had no time to shrink can
/// have dozens of nodes, and the cost of quorums doubles with each.
const SIZE_MAX: usize = 6;

/// Chooses sizes that the axioms allow.
pub(crate) struct Sizes<'a> {
    system: &'a System,
    least: Vec<usize>,
}

impl<'a> Sizes<'a> {
    /// Returns `None` if no small cluster satisfies the axioms.
    pub(crate) fn new(system: &'a System) -> Option<Self> {
        let least = axioms::least(system, Cluster::Any)?;
        Some(Self { system, least })
    }

    pub(crate) fn of_shape(&self, [nodes, values, numbers]: Shape) -> Vec<usize> {
        let sorts = self.system.vocabulary.sorts.iter().enumerate();
        let wanted = sorts.map(|(id, sort)| match (id, sort.is_ordered) {
            (NODE, _) => nodes,
            (_, false) => values,
            (_, true) => numbers,
        });
        self.near(wanted)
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
        axioms::fit(
            self.system,
            &self.least,
            &wanted.collect::<Vec<_>>(),
            Cluster::Any,
        )
    }
}
