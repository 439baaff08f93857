//! Formulas without functions and quorums: relations, equality and total orders over variables.

use std::collections::BTreeSet;

use crate::logic::{SymbolId, VariableId};

/// A variable that no quantifier binds is a constant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Flat {
    Atom(SymbolId, Vec<VariableId>),
    Equal(VariableId, VariableId),
    AtMost(VariableId, VariableId),
    Not(Box<Flat>),
    /// True if empty.
    And(Vec<Flat>),
    /// False if empty.
    Or(Vec<Flat>),
    Forall(Vec<VariableId>, Box<Flat>),
    Exists(Vec<VariableId>, Box<Flat>),
}

impl Flat {
    pub(super) const TRUE: Self = Self::And(Vec::new());
    pub(super) const FALSE: Self = Self::Or(Vec::new());

    pub(super) fn negated(self) -> Self {
        Self::Not(Box::new(self))
    }

    pub(super) fn and(self, other: Self) -> Self {
        Self::And(vec![self, other])
    }

    pub(super) fn or(self, other: Self) -> Self {
        Self::Or(vec![self, other])
    }

    pub(super) fn implies(self, conclusion: Self) -> Self {
        self.negated().or(conclusion)
    }

    pub(super) fn for_all(self, variables: Vec<VariableId>) -> Self {
        if variables.is_empty() {
            return self;
        }
        Self::Forall(variables, Box::new(self))
    }

    pub(super) fn for_some(self, variables: Vec<VariableId>) -> Self {
        if variables.is_empty() {
            return self;
        }
        Self::Exists(variables, Box::new(self))
    }

    /// Replaces each atom and each comparison by the result of `change`.
    pub(super) fn map_leaves(&self, change: &mut dyn FnMut(&Self) -> Self) -> Self {
        match self {
            Self::Atom(..) | Self::Equal(..) | Self::AtMost(..) => change(self),
            Self::Not(body) => body.map_leaves(change).negated(),
            Self::And(parts) => {
                Self::And(parts.iter().map(|part| part.map_leaves(change)).collect())
            }
            Self::Or(parts) => Self::Or(parts.iter().map(|part| part.map_leaves(change)).collect()),
            Self::Forall(bound, body) => body.map_leaves(change).for_all(bound.clone()),
            Self::Exists(bound, body) => body.map_leaves(change).for_some(bound.clone()),
        }
    }

    /// Replaces the first variable of each pair by the second. The formula must bind neither.
    pub(super) fn renamed(&self, pairs: &[(VariableId, VariableId)]) -> Self {
        let rename = |variable: &VariableId| {
            // A variable is replaced once, so the result of one pair is never renamed by another.
            let pair = pairs.iter().find(|(old, _)| old == variable);
            pair.map_or(*variable, |(_, new)| *new)
        };
        self.map_leaves(&mut |leaf| match leaf {
            Self::Atom(symbol, arguments) => {
                Self::Atom(*symbol, arguments.iter().map(rename).collect())
            }
            Self::Equal(left, right) => Self::Equal(rename(left), rename(right)),
            Self::AtMost(left, right) => Self::AtMost(rename(left), rename(right)),
            Self::Not(_) | Self::And(_) | Self::Or(_) | Self::Forall(..) | Self::Exists(..) => {
                leaf.clone()
            }
        })
    }

    /// The variables that no quantifier binds, in the order of their first use.
    pub(super) fn free_variables(&self) -> Vec<VariableId> {
        let mut free = Vec::new();
        self.collect_free(&mut Vec::new(), &mut free);
        free
    }

    fn collect_free(&self, bound: &mut Vec<VariableId>, free: &mut Vec<VariableId>) {
        let mut add = |variables: &[VariableId]| {
            for variable in variables {
                if !bound.contains(variable) && !free.contains(variable) {
                    free.push(*variable);
                }
            }
        };
        match self {
            Self::Atom(_, arguments) => add(arguments),
            Self::Equal(left, right) | Self::AtMost(left, right) => add(&[*left, *right]),
            Self::Not(body) => body.collect_free(bound, free),
            Self::And(parts) | Self::Or(parts) => {
                parts.iter().for_each(|part| part.collect_free(bound, free));
            }
            Self::Forall(variables, body) | Self::Exists(variables, body) => {
                bound.extend(variables);
                body.collect_free(bound, free);
                bound.truncate(bound.len() - variables.len());
            }
        }
    }
}

/// The constants of some formulas.
pub(super) fn constants(formulas: &[impl AsRef<Flat>]) -> BTreeSet<VariableId> {
    let formulas = formulas.iter();
    formulas
        .flat_map(|formula| formula.as_ref().free_variables())
        .collect()
}
