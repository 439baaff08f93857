//! Reads the SAT solver's assignment as a finite structure, and finds what is false in it.

use std::collections::BTreeSet;

use super::grounding::{Element, Grounding, Row, Table, UNBOUND, Universal, row};
use super::normal_form::{Normal, Problem, Quantifier};
use super::structure::Structure;
use super::work_limit::Work;
use crate::logic::{SymbolId, VariableId};

/// The structure that an assignment describes. Its members are classes of equal elements, and the
/// first element of a class stands for it. An atom without a literal is false.
pub(super) struct Candidate<'a> {
    problem: &'a Problem<'a>,
    /// For each element, the first element that is equal to it.
    class: Vec<Element>,
    /// For each element of an ordered sort, the number of smaller elements.
    rank: Vec<usize>,
    /// The classes of each sort.
    domains: Vec<Vec<Element>>,
    /// The true atoms over classes, each with an index into [`Grounding::atoms`].
    truths: Table<(SymbolId, Row), usize>,
    /// The same atoms, by symbol.
    tables: Vec<Vec<Row>>,
    work: &'a Work<'a>,
}

impl<'a> Candidate<'a> {
    pub(super) fn new(grounding: &Grounding<'a>) -> Self {
        let vocabulary = grounding.problem.vocabulary;
        grounding.work.add(grounding.atoms.len() as u64);
        let mut candidate = Self {
            problem: grounding.problem,
            class: Vec::new(),
            rank: Vec::new(),
            domains: vec![Vec::new(); vocabulary.sorts.len()],
            truths: Table::default(),
            tables: vec![Vec::new(); vocabulary.symbols.len()],
            work: grounding.work,
        };
        for (&sort, element) in grounding.sorts.iter().zip(0..) {
            let peers = || grounding.elements[sort].iter().copied();
            // The clauses make equality an equivalence, so all elements of a class find the same
            // first one. In a sort without equality, each element finds only itself.
            let class = peers().find(|peer| grounding.are_equal(*peer, element));
            candidate.class.push(class.unwrap_or(element));
            // The clauses make the order total and transitive, so ranks compare as their elements
            // do. They may have gaps, since equal elements are all counted.
            let smaller = peers().filter(|peer| grounding.is_less(*peer, element));
            candidate.rank.push(smaller.count());
            if class == Some(element) {
                candidate.domains[sort].push(element);
            }
        }
        for (index, atom) in grounding.atoms.iter().enumerate() {
            // A row of classes is true if any of its atoms is. If another of them is false,
            // `incongruent` reports the two, and this candidate is dropped.
            if grounding.is_true(atom.literal) {
                let classes = candidate.classes(atom.row);
                candidate
                    .truths
                    .entry((atom.symbol, classes))
                    .or_insert_with(|| {
                        candidate.tables[atom.symbol].push(classes);
                        index
                    });
            }
        }
        candidate
    }

    fn classes(&self, row: Row) -> Row {
        // The element 0 is the first of its class, so the unused places keep their 0.
        row.map(|element| self.class[usize::from(element)])
    }

    /// The pairs of a true and a false atom whose arguments are equal.
    pub(super) fn incongruent(&self, grounding: &Grounding<'_>) -> Vec<(usize, usize)> {
        let atoms = grounding.atoms.iter().enumerate();
        let falsehoods = atoms.filter(|(_, atom)| !grounding.is_true(atom.literal));
        let pairs = falsehoods.filter_map(|(index, atom)| {
            let truth = self.truths.get(&(atom.symbol, self.classes(atom.row)))?;
            Some((*truth, index))
        });
        pairs.collect()
    }

    /// Calls `visit` with the values of each false instance of a "for all", until it returns true.
    pub(super) fn false_instances(
        &self,
        universal: &Universal,
        values: &mut [Element],
        visit: &mut dyn FnMut(Vec<Element>) -> bool,
    ) {
        let quantifier = &self.problem.quantifiers[universal.quantifier];
        for (variable, value) in quantifier.free.iter().zip(&universal.outer) {
            values[*variable] = *value;
        }
        self.find(quantifier, values, &mut |values| {
            visit(
                quantifier
                    .bound
                    .iter()
                    .map(|variable| values[*variable])
                    .collect(),
            )
        });
    }

    /// Visits the counterexamples of a "for all", or the examples of an "exists", until `visit`
    /// returns true. Returns whether it did.
    fn find(
        &self,
        quantifier: &Quantifier,
        values: &mut [Element],
        visit: &mut dyn FnMut(&[Element]) -> bool,
    ) -> bool {
        // A value that an earlier search has left behind would be taken for a choice of this one.
        quantifier
            .bound
            .iter()
            .for_each(|variable| values[*variable] = UNBOUND);
        self.extend(quantifier, &quantifier.bound, values, visit)
    }

    fn extend(
        &self,
        quantifier: &Quantifier,
        unbound: &[VariableId],
        values: &mut [Element],
        visit: &mut dyn FnMut(&[Element]) -> bool,
    ) -> bool {
        // At the limit the answer is "none found", which may be wrong. So the caller must look at
        // the work before it takes the candidate for a model.
        if self.work.is_spent() {
            return false;
        }
        self.work.add(1);
        // If the values so far already make the body of a "for all" true, or that of an "exists"
        // false, no choice of the other variables can give what is sought.
        if self.truth(&quantifier.body, values) == Some(quantifier.is_universal) {
            return false;
        }
        let Some((&variable, unbound)) = unbound.split_first() else {
            return visit(values);
        };
        let domain = &self.domains[self.problem.vocabulary.sort_of(variable)];
        let is_stopped = domain.iter().any(|element| {
            values[variable] = *element;
            self.extend(quantifier, unbound, values, visit)
        });
        values[variable] = UNBOUND;
        is_stopped
    }

    /// The truth of a formula, or `None` if it may depend on a variable without a value.
    fn truth(&self, formula: &Normal, values: &mut [Element]) -> Option<bool> {
        // `UNBOUND` is beyond the end of both lists, so a variable without a value gives `None`.
        let class = |variable: &VariableId| self.class.get(usize::from(values[*variable])).copied();
        let rank = |variable: &VariableId| self.rank.get(usize::from(values[*variable]));
        match formula {
            Normal::Atom(sign, symbol, variables) => {
                let row = row(variables
                    .iter()
                    .map(|variable| class(variable).unwrap_or(UNBOUND)));
                if !row.contains(&UNBOUND) {
                    return Some(self.truths.contains_key(&(*symbol, row)) == *sign);
                }
                // Few atoms are true, so the arguments that have values often rule out all of them.
                let matches = |other: &Row| {
                    let mut pairs = row.iter().zip(other);
                    pairs.all(|(asked, given)| *asked == UNBOUND || asked == given)
                };
                (!self.tables[*symbol].iter().any(matches)).then_some(!sign)
            }
            Normal::Equal(sign, left, right) => Some((class(left)? == class(right)?) == *sign),
            Normal::AtMost(sign, left, right) => Some((rank(left)? <= rank(right)?) == *sign),
            Normal::And(parts) => self.truth_of_parts(parts, false, values),
            Normal::Or(parts) => self.truth_of_parts(parts, true, values),
            Normal::Quantified(id) => {
                let quantifier = &self.problem.quantifiers[*id];
                let is_closed = quantifier
                    .free
                    .iter()
                    .all(|variable| values[*variable] != UNBOUND);
                is_closed.then(|| {
                    // A find makes an "exists" true, and a "for all" false.
                    self.find(quantifier, values, &mut |_| true) != quantifier.is_universal
                })
            }
        }
    }

    /// The truth of a connective that is `decisive` as soon as one of its parts is.
    fn truth_of_parts(
        &self,
        parts: &[Normal],
        decisive: bool,
        values: &mut [Element],
    ) -> Option<bool> {
        let mut result = Some(!decisive);
        for part in parts {
            match self.truth(part, values) {
                Some(truth) if truth == decisive => return Some(decisive),
                Some(_) => {}
                None => result = None,
            }
        }
        result
    }

    /// The candidate with its members numbered from 0, those of an ordered sort in their order.
    pub(super) fn structure(
        &self,
        grounding: &Grounding<'_>,
        constants: &[VariableId],
    ) -> Structure {
        let number = |element: Element| {
            // In a sort without an order all ranks are 0, and the class decides.
            let key = |member: Element| {
                (
                    self.rank[usize::from(member)],
                    self.class[usize::from(member)],
                )
            };
            let domain = &self.domains[grounding.sorts[usize::from(element)]];
            domain
                .iter()
                .filter(|other| key(**other) < key(element))
                .count()
        };
        let symbols = self.problem.vocabulary.symbols.iter();
        let rows = symbols.zip(&self.tables).map(|(symbol, rows)| {
            let numbered = |row: &Row| {
                row[..symbol.columns.len()]
                    .iter()
                    .map(|element| number(*element))
                    .collect()
            };
            rows.iter().map(numbered).collect::<BTreeSet<_>>()
        });
        let constants = constants
            .iter()
            .map(|constant| (*constant, number(grounding.values[*constant])));
        Structure {
            sizes: self.domains.iter().map(Vec::len).collect(),
            rows: rows.collect(),
            constants: constants.collect(),
        }
    }
}
