//! The form in which the search holds an invariant: the situation that it forbids.
//!
//! The invariant `vote(N, V) -> voted(N)` forbids the cube `vote(N, V) & !voted(N)`. That has two
//! variables, numbered 0 and 1, and two literals: the feature `vote` is true for the arguments
//! `[0, 1]`, and the feature `voted` is false for `[0]`.

use quorate_prover::toolkit::SortId;

use crate::features::{Feature, FeatureId, Hazard, Traits};

/// A variable of a cube, as an index into [`Cube::sorts`].
pub(crate) type Variable = usize;

/// The claim that a feature has some truth for some variables.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Literal {
    pub(crate) feature: FeatureId,
    pub(crate) truth: bool,
    pub(crate) arguments: Vec<Variable>,
}

impl Literal {
    pub(crate) fn mentions(&self, variable: Variable) -> bool {
        self.arguments.contains(&variable)
    }

    pub(crate) fn traits<'f>(&self, features: &'f [Feature]) -> &'f Traits {
        features[self.feature].traits(self.truth)
    }
}

/// "For some values of the variables, all literals hold". The true literals are the premises of the
/// invariant, and the false ones are its conclusions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Cube {
    /// The sort of each variable.
    pub(crate) sorts: Vec<SortId>,
    pub(crate) literals: Vec<Literal>,
}

impl Cube {
    /// True if the invariant has one of these hazards.
    pub(crate) fn has_any(&self, features: &[Feature], hazards: &[Hazard]) -> bool {
        let mut traits = self.literals.iter().map(|literal| literal.traits(features));
        traits.any(|traits| traits.has_any(hazards))
    }

    /// True if the invariant says that something exists.
    pub(crate) fn is_existential(&self, features: &[Feature]) -> bool {
        let mut traits = self.literals.iter().map(|literal| literal.traits(features));
        traits.any(|traits| traits.is_existential)
    }

    pub(crate) fn features(&self) -> impl Iterator<Item = FeatureId> {
        self.literals.iter().map(|literal| literal.feature)
    }

    /// Each argument of each literal.
    fn uses_mut(&mut self) -> impl Iterator<Item = &mut Variable> {
        self.literals
            .iter_mut()
            .flat_map(|literal| &mut literal.arguments)
    }

    /// The cubes in which some of the uses of one variable are a new variable. One split of
    /// `vote(N, V) & decided(V)` is `vote(N, W) & decided(V)`, which forbids more.
    pub(crate) fn splits(&self) -> Vec<Self> {
        let new_variable = self.sorts.len();
        let mut splits = Vec::new();
        for (variable, sort) in self.sorts.iter().enumerate() {
            let arguments = self.literals.iter().flat_map(|literal| &literal.arguments);
            let count = arguments.filter(|used| **used == variable).count();
            // The last use keeps the old variable, so that no split is made twice.
            for subset in 1..1_usize << count.saturating_sub(1) {
                let mut split = self.clone();
                let uses = split.uses_mut().filter(|used| **used == variable);
                for (place, used) in uses.enumerate() {
                    if subset >> place & 1 == 1 {
                        *used = new_variable;
                    }
                }
                split.sorts.push(*sort);
                splits.push(split);
            }
        }
        splits
    }

    /// Drops the unused variables, and numbers the others in the order of their first use. Cubes
    /// that differ only in their variables then are equal.
    pub(crate) fn renumber(&mut self) {
        let mut old_numbers: Vec<Variable> = Vec::new();
        for variable in self.uses_mut() {
            let known = old_numbers.iter().position(|old| old == variable);
            let new_number = known.unwrap_or(old_numbers.len());
            if known.is_none() {
                old_numbers.push(*variable);
            }
            *variable = new_number;
        }
        self.sorts = old_numbers.iter().map(|old| self.sorts[*old]).collect();
    }
}
