//! Takes formulas apart at their `&`, so that joining two invariants costs nothing.
//!
//! The induction trusts this file, so it does not use [`Formula::demands`]. That splits premises
//! too, and its parts overlap: they suit the search for runs, but would repeat work in the solver.

use crate::logic::{Binder, Formula, Term};

/// The invariants that a formula joins: `A & B` gives `A` and `B`.
pub(super) fn joined(formula: &Formula) -> Vec<Formula> {
    split(formula, false)
}

/// Formulas that together say the same as `formula`, and are quicker to reason from.
///
/// A translated formula says nothing until each function in it is known to have a result. In
/// `vote(N, B) -> proposal(B) & B <= voted(N)`, even `proposal(B)` would wait for `voted(N)`, and
/// so for the slow search with total functions. Apart, it does not.
pub(super) fn to_assume(formula: &Formula) -> Vec<Formula> {
    let parts = split(formula, true);
    let all = count_applications(formula);
    if parts.iter().any(|part| count_applications(part) < all) {
        return parts;
    }
    // No part waits for another. Then one instance of the whole is cheaper than one of each part.
    vec![formula.clone()]
}

/// With `splits_conclusions`, `A -> B & C` gives `A -> B` and `A -> C`.
fn split(formula: &Formula, splits_conclusions: bool) -> Vec<Formula> {
    let parts_of = |inner: &Formula| split(inner, splits_conclusions).into_iter();
    match formula {
        Formula::And(parts) if !parts.is_empty() => parts.iter().flat_map(parts_of).collect(),
        // To split the premises too would multiply the numbers of their parts.
        Formula::Or(parts) if splits_conclusions && !parts.is_empty() => {
            let (premises, conclusion) = parts.split_at(parts.len() - 1);
            let with_premises = |part| Formula::Or([premises, &[part]].concat());
            parts_of(&conclusion[0]).map(with_premises).collect()
        }
        Formula::Quantified(Binder::Forall, variables, body) => {
            let for_all = |part: Formula| part.quantified(Binder::Forall, variables.clone());
            parts_of(body).map(for_all).collect()
        }
        Formula::Atom(..)
        | Formula::Compare(..)
        | Formula::Not(_)
        | Formula::And(_)
        | Formula::Or(_)
        | Formula::Quantified(..) => vec![formula.clone()],
    }
}

/// The number of different applications of functions in a formula.
fn count_applications(formula: &Formula) -> usize {
    let mut found = Vec::new();
    formula.visit(true, &mut |part, _| {
        for term in part.own_terms() {
            term.visit(&mut |inner| {
                if matches!(inner, Term::Apply(..)) && !found.contains(inner) {
                    found.push(inner.clone());
                }
            });
        }
    });
    found.len()
}
