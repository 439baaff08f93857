//! Small rewritings of formulas, by which the *features* (the formulas from which invariants are
//! built) are derived.

use quorate_prover::toolkit::{Binder, Comparison, Formula, SymbolId, Term, VariableId};

/// Weakens the claim that a formula has the truth `truth`. `weaken` gets each atom and comparison
/// with the truth that the claim asks of it, and returns something that follows from that.
pub(crate) fn weakened(
    formula: &Formula,
    truth: bool,
    weaken: &mut dyn FnMut(&Formula, bool) -> Formula,
) -> Formula {
    match formula {
        Formula::Atom(..) | Formula::Compare(..) => weaken(formula, truth),
        Formula::Not(body) => weakened(body, !truth, weaken),
        Formula::And(parts) | Formula::Or(parts) => {
            let parts = parts.iter().map(|part| weakened(part, truth, weaken));
            let is_conjunction = matches!(formula, Formula::And(_)) == truth;
            if is_conjunction {
                all(parts)
            } else {
                any(parts)
            }
        }
        Formula::Quantified(binder, variables, body) => {
            let binder = match (binder, truth) {
                (_, true) => binder.clone(),
                (Binder::Forall, false) => Binder::Exists,
                (Binder::Exists, false) => Binder::Forall,
                // No binder says "no quorum has only such members".
                (Binder::Members(_) | Binder::Shared(_), false) => return Formula::TRUE,
            };
            let body = weakened(body, truth, weaken);
            let free = body.free_variables();
            let used = variables
                .iter()
                .copied()
                .filter(|variable| free.contains(variable));
            body.quantified(binder, used.collect())
        }
    }
}

/// Weakens a formula by dropping what it says about each atom and comparison that `is_kept`
/// refuses.
pub(crate) fn kept_if(formula: &Formula, is_kept: impl Fn(&Formula, bool) -> bool) -> Formula {
    weakened(formula, true, &mut |leaf, truth| {
        if is_kept(leaf, truth) {
            with_truth(leaf, truth)
        } else {
            Formula::TRUE
        }
    })
}

/// A conjunction, without nesting, constants or repeated parts.
pub(crate) fn all(parts: impl IntoIterator<Item = Formula>) -> Formula {
    let flat = parts.into_iter().flat_map(conjuncts);
    joined(flat, Formula::FALSE, Formula::And)
}

/// A disjunction, without nesting, constants or repeated parts.
pub(crate) fn any(parts: impl IntoIterator<Item = Formula>) -> Formula {
    let flat = parts.into_iter().flat_map(|part| {
        if let Formula::Or(inner) = part {
            inner
        } else {
            vec![part]
        }
    });
    joined(flat, Formula::TRUE, Formula::Or)
}

/// Joins parts, unless one of them is the constant that decides the whole.
fn joined(
    parts: impl Iterator<Item = Formula>,
    decisive: Formula,
    join: fn(Vec<Formula>) -> Formula,
) -> Formula {
    let mut distinct = Vec::new();
    for part in parts {
        if !distinct.contains(&part) {
            distinct.push(part);
        }
    }
    match distinct.len() {
        _ if distinct.contains(&decisive) => decisive,
        1 => distinct.remove(0),
        _ => join(distinct),
    }
}

pub(crate) fn with_truth(formula: &Formula, truth: bool) -> Formula {
    if truth {
        formula.clone()
    } else {
        formula.clone().opposite()
    }
}

pub(crate) fn at_most(left: &Term, right: &Term) -> Formula {
    Formula::Compare(Comparison::AtMost, left.clone(), right.clone())
}

/// An equation, or its truth if both sides are values of an enumeration.
pub(crate) fn equal(left: &Term, right: &Term) -> Formula {
    match (left, right) {
        (Term::Value(..), Term::Value(..)) if left == right => Formula::TRUE,
        (Term::Value(..), Term::Value(..)) => Formula::FALSE,
        _ => Formula::Compare(Comparison::Equal, left.clone(), right.clone()),
    }
}

pub(crate) fn substituted(formula: &Formula, old: &Term, new: &Term) -> Formula {
    formula.map_terms(&mut |term| (term == old).then(|| new.clone()))
}

pub(crate) fn variable_of(term: &Term) -> Option<VariableId> {
    if let Term::Variable(variable) = term {
        Some(*variable)
    } else {
        None
    }
}

/// The variables of a formula, bound or free, in the order in which they first occur.
pub(crate) fn variables_in_order(formula: &Formula) -> Vec<VariableId> {
    let mut order = Vec::new();
    formula.visit(true, &mut |part, _| {
        for term in part.own_terms() {
            term.visit(&mut |inner| {
                order.extend(variable_of(inner).filter(|variable| !order.contains(variable)));
            });
        }
    });
    order
}

/// The symbols that a formula mentions, in the order of the text.
pub(crate) fn symbols_of(formula: &Formula) -> Vec<SymbolId> {
    let mut symbols = Vec::new();
    formula.mentions(&mut |mention| symbols.push(mention.symbol));
    symbols
}

/// True if a formula, or some formula within it, passes a test.
pub(crate) fn has_part(formula: &Formula, is_wanted: impl Fn(&Formula) -> bool) -> bool {
    let mut is_found = false;
    formula.visit(true, &mut |part, _| is_found |= is_wanted(part));
    is_found
}

/// The parts of a conjunction. Any other formula is its only part.
pub(crate) fn conjuncts(formula: Formula) -> Vec<Formula> {
    if let Formula::And(parts) = formula {
        parts
    } else {
        vec![formula]
    }
}

/// Replaces each atom and each comparison for which `change` has a replacement.
pub(crate) fn map_leaves(
    formula: &Formula,
    change: &dyn Fn(&Formula) -> Option<Formula>,
) -> Formula {
    let each = |parts: &[Formula]| parts.iter().map(|part| map_leaves(part, change)).collect();
    match formula {
        Formula::Atom(..) | Formula::Compare(..) => {
            change(formula).unwrap_or_else(|| formula.clone())
        }
        Formula::Not(body) => map_leaves(body, change).opposite(),
        Formula::And(parts) => Formula::And(each(parts)),
        Formula::Or(parts) => Formula::Or(each(parts)),
        Formula::Quantified(binder, variables, body) => {
            map_leaves(body, change).quantified(binder.clone(), variables.clone())
        }
    }
}
