//! Negation normal form, and the test whether a search in it must end.
//!
//! With the negations at the leaves, making a part true never makes the whole false. So
//! `grounding.rs` needs only clauses by which a literal implies its part, and none for the reverse.
//! It is also settled for each quantifier whether it needs instances or witnesses.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use super::flat_formula::Flat;
use crate::logic::{SortId, SymbolId, VariableId, Vocabulary};

/// A formula whose negations are at its leaves. The flag of a negated leaf is false.
pub(super) enum Normal {
    Atom(bool, SymbolId, Vec<VariableId>),
    Equal(bool, VariableId, VariableId),
    AtMost(bool, VariableId, VariableId),
    And(Vec<Normal>),
    Or(Vec<Normal>),
    /// An index into [`Problem::quantifiers`].
    Quantified(usize),
}

pub(super) struct Quantifier {
    pub(super) is_universal: bool,
    /// In the order of their first use, so that an evaluation fails early.
    pub(super) bound: Vec<VariableId>,
    pub(super) free: Vec<VariableId>,
    pub(super) body: Normal,
    /// True if the body contains an "exists", so that an instance can need new elements.
    pub(super) has_exists: bool,
}

/// Formulas in normal form, all of which are to be satisfied.
pub(super) struct Problem<'a> {
    pub(super) vocabulary: &'a Vocabulary,
    pub(super) formulas: Vec<Normal>,
    pub(super) quantifiers: Vec<Quantifier>,
    /// For each sort, whether some formula asks if two of its elements are equal.
    pub(super) has_equality: Vec<bool>,
}

impl<'a> Problem<'a> {
    pub(super) fn new(vocabulary: &'a Vocabulary, formulas: &[Rc<Flat>]) -> Self {
        let mut problem = Self {
            vocabulary,
            formulas: Vec::new(),
            quantifiers: Vec::new(),
            // An order needs equality even if no formula does: two elements that are each at most
            // the other are the same member.
            has_equality: vocabulary
                .sorts
                .iter()
                .map(|sort| sort.is_ordered)
                .collect(),
        };
        problem.formulas = formulas
            .iter()
            .map(|formula| problem.convert(formula, true))
            .collect();
        problem
    }

    /// Converts a formula or, if `sign` is false, its negation.
    fn convert(&mut self, formula: &Flat, sign: bool) -> Normal {
        match formula {
            Flat::Atom(symbol, row) => Normal::Atom(sign, *symbol, row.clone()),
            Flat::Equal(left, right) => {
                self.has_equality[self.vocabulary.sort_of(*left)] = true;
                Normal::Equal(sign, *left, *right)
            }
            Flat::AtMost(left, right) => Normal::AtMost(sign, *left, *right),
            Flat::Not(body) => self.convert(body, !sign),
            // A negation turns "and" into "or", "for all" into "exists", and the reverse.
            Flat::And(parts) => self.join(parts, sign, sign),
            Flat::Or(parts) => self.join(parts, sign, !sign),
            Flat::Forall(bound, body) => self.quantify(bound, body, sign, sign),
            Flat::Exists(bound, body) => self.quantify(bound, body, sign, !sign),
        }
    }

    fn join(&mut self, parts: &[Flat], sign: bool, is_and: bool) -> Normal {
        let mut joined = Vec::new();
        for part in parts {
            match (self.convert(part, sign), is_and) {
                (Normal::And(inner), true) | (Normal::Or(inner), false) => joined.extend(inner),
                (other, _) => joined.push(other),
            }
        }
        match joined.len() {
            1 => joined.remove(0),
            _ if is_and => Normal::And(joined),
            _ => Normal::Or(joined),
        }
    }

    fn quantify(
        &mut self,
        variables: &[VariableId],
        body: &Flat,
        sign: bool,
        is_universal: bool,
    ) -> Normal {
        // A variable that the body does not use can be dropped, since no sort is empty.
        let used = body.free_variables().into_iter();
        let (bound, free) = used.partition(|variable| variables.contains(variable));
        // A quantifier is numbered after its body, so those that are added from here on are exactly
        // the ones inside it. They already have the kind that the negations give them.
        let first_inner = self.quantifiers.len();
        let body = self.convert(body, sign);
        let inner = &self.quantifiers[first_inner..];
        let has_exists = inner.iter().any(|quantifier| !quantifier.is_universal);
        self.quantifiers.push(Quantifier {
            is_universal,
            bound,
            free,
            body,
            has_exists,
        });
        Normal::Quantified(self.quantifiers.len() - 1)
    }

    /// Describes how an "exists" depends on a "for all" of its own sort, if one does, even through
    /// other sorts. Without such a cycle, only finitely many elements can be needed.
    pub(super) fn cycle(&self) -> Option<String> {
        // Without a cycle, the sorts can be ordered so that witnesses depend only on earlier sorts.
        // Finitely many elements of those have finitely many witnesses, and so on through all
        // sorts. This test only words the advice after a search has given up: no verdict rests on
        // it.
        let mut edges = BTreeSet::new();
        for formula in &self.formulas {
            self.add_edges(formula, &mut BTreeMap::new(), &mut edges);
        }
        // Removing the edges at the ends of paths, again and again, leaves only those near cycles.
        for _ in &self.vocabulary.sorts {
            let (from, to): (Vec<_>, Vec<_>) = edges.iter().copied().unzip();
            edges.retain(|(start, end)| to.contains(start) && from.contains(end));
        }
        let name = |sort: SortId| &self.vocabulary.sorts[sort].name;
        let words = |&(from, to)| format!("each `{}` asks for some `{}`", name(from), name(to));
        let clauses: Vec<String> = edges.iter().map(words).collect();
        (!clauses.is_empty()).then(|| clauses.join(", and "))
    }

    /// Adds an edge to the sort of each "exists", from the sort of each "for all" on which it
    /// depends. `varying` gives those sorts for each enclosing variable.
    fn add_edges(
        &self,
        formula: &Normal,
        varying: &mut BTreeMap<VariableId, BTreeSet<SortId>>,
        edges: &mut BTreeSet<(SortId, SortId)>,
    ) {
        match formula {
            Normal::Atom(..) | Normal::Equal(..) | Normal::AtMost(..) => {}
            Normal::And(parts) | Normal::Or(parts) => {
                parts
                    .iter()
                    .for_each(|part| self.add_edges(part, varying, edges));
            }
            Normal::Quantified(id) => {
                let quantifier = &self.quantifiers[*id];
                // A witness is made for each choice of the free variables, so only they count, and
                // not every enclosing "for all". A constant is not in `varying`, and adds no edge.
                let outer: BTreeSet<SortId> = quantifier
                    .free
                    .iter()
                    .filter_map(|variable| varying.get(variable))
                    .flatten()
                    .copied()
                    .collect();
                for variable in &quantifier.bound {
                    let sort = self.vocabulary.sort_of(*variable);
                    if quantifier.is_universal {
                        // An enumeration never grows, so it asks for finitely many witnesses.
                        let may_grow = !self.vocabulary.sorts[sort].is_enumeration();
                        varying.insert(*variable, may_grow.then_some(sort).into_iter().collect());
                    } else {
                        edges.extend(outer.iter().map(|from| (*from, sort)));
                        // Whatever depends on this witness depends on all that it depends on.
                        varying.insert(*variable, outer.clone());
                    }
                }
                self.add_edges(&quantifier.body, varying, edges);
            }
        }
    }
}
