//! A finite structure: one state of a specification, with sorts of some sizes.

use std::collections::{BTreeMap, BTreeSet};

use super::flat_formula::Flat;
use crate::logic::{VariableId, Vocabulary};

/// The members of each sort are the numbers from 0 on.
pub(super) struct Structure {
    pub(super) sizes: Vec<usize>,
    /// The true atoms of each symbol.
    pub(super) rows: Vec<BTreeSet<Vec<usize>>>,
    pub(super) constants: Values,
}

pub(super) type Values = BTreeMap<VariableId, usize>;

impl Structure {
    /// The truth of a formula. A variable without a value is one that the formulas of the structure
    /// did not mention, so any value will do for it.
    pub(super) fn holds(&self, vocabulary: &Vocabulary, formula: &Flat, values: &Values) -> bool {
        let value = |variable: &VariableId| values.get(variable).copied().unwrap_or(0);
        let holds = |part: &Flat| self.holds(vocabulary, part, values);
        match formula {
            Flat::Atom(symbol, row) => {
                self.rows[*symbol].contains(&row.iter().map(value).collect::<Vec<_>>())
            }
            Flat::Equal(left, right) => value(left) == value(right),
            Flat::AtMost(left, right) => value(left) <= value(right),
            Flat::Not(body) => !holds(body),
            Flat::And(parts) => parts.iter().all(holds),
            Flat::Or(parts) => parts.iter().any(holds),
            Flat::Forall(bound, body) => self
                .extensions(vocabulary, values, bound)
                .all(|values| self.holds(vocabulary, body, &values)),
            Flat::Exists(bound, body) => self
                .extensions(vocabulary, values, bound)
                .any(|values| self.holds(vocabulary, body, &values)),
        }
    }

    /// All ways to give values to further variables.
    pub(super) fn extensions(
        &self,
        vocabulary: &Vocabulary,
        values: &Values,
        variables: &[VariableId],
    ) -> impl Iterator<Item = Values> {
        let size = |variable: &VariableId| self.sizes[vocabulary.sort_of(*variable)];
        let count = variables.iter().map(size).fold(1, usize::saturating_mul);
        // The digits of each number, in mixed bases, are one choice of values.
        (0..count).map(move |mut number| {
            let mut values = values.clone();
            for variable in variables {
                values.insert(*variable, number % size(variable));
                number /= size(variable);
            }
            values
        })
    }
}
