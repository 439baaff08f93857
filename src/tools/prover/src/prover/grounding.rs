//! Turns instances of formulas into clauses for the SAT solver.
//!
//! Every clause that this file adds is true in every model of the formulas, however large, if its
//! elements and literals are read in the right way. So a contradiction among the clauses is a proof
//! that there is no model. No other file adds a clause.
//!
//! An *element* is a name for some member of a sort. Two elements may name the same member.
//!
//! The right reading, given a model, is this. The element of a constant names the constant's value.
//! The elements of an "exists" name some witnesses if it is true, and any members if it is false. A
//! literal is true exactly if the atom, comparison or formula for which it was made is true.
//!
//! Leaving out a clause is always sound. So instances, and the axiom that equal arguments give
//! equal atoms, are left out until the SAT solver proposes a structure that violates them.

use std::collections::HashMap;

use batsat::{Callbacks, ClauseKind, Lit, Solver, SolverInterface, SolverOpts, lbool};
use foldhash::fast::FixedState;

use super::normal_form::{Normal, Problem};
use super::work_limit::Work;
use crate::logic::{COLUMNS_MAX, SortId, SymbolId, VariableId};

pub(super) type Element = u16;
/// The arguments of an atom. The places after the last argument hold 0.
pub(super) type Row = [Element; COLUMNS_MAX];
pub(super) type Table<K, V> = HashMap<K, V, FixedState>;

/// The value of a variable that has none.
pub(super) const UNBOUND: Element = Element::MAX;

// Rough costs of the SAT solver's operations, in steps of work.
const STEPS_PER_CLAUSE: u64 = 3;
const STEPS_PER_CONFLICT: u64 = 100;

pub(super) fn row(elements: impl Iterator<Item = Element>) -> Row {
    let mut row = Row::default();
    row.iter_mut()
        .zip(elements)
        .for_each(|(place, element)| *place = element);
    row
}

pub(super) struct Atom {
    pub(super) symbol: SymbolId,
    pub(super) row: Row,
    pub(super) literal: Lit,
}

/// A "for all" with values for its free variables.
pub(super) struct Universal {
    /// An index into [`Problem::quantifiers`].
    pub(super) quantifier: usize,
    pub(super) outer: Vec<Element>,
    /// A literal that implies every instance.
    pub(super) literal: Lit,
}

/// A record of the clauses that the solver was given, from which `dependencies.rs` learns
/// afterwards which formulas a contradiction rests on.
#[derive(Default)]
pub(super) struct Clauses {
    /// The number of the solver's variables. The first is always true.
    pub(super) variables: u32,
    literals: Vec<Lit>,
    /// The end of each clause in `literals`.
    ends: Vec<usize>,
    /// For each clause that asserts a formula of the problem, the index of that formula. All other
    /// clauses only say what literals mean, and hold without any formula.
    formulas: Table<usize, usize>,
}

impl Clauses {
    /// Each clause, with the index of the formula that it asserts.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&[Lit], Option<usize>)> {
        let starts = [0].into_iter().chain(self.ends.iter().copied());
        let ranges = starts.zip(&self.ends).enumerate();
        ranges.map(|(index, (start, end))| {
            (
                &self.literals[start..*end],
                self.formulas.get(&index).copied(),
            )
        })
    }
}

/// Counts the conflicts of the SAT solver as work, and stops it at the limit.
struct Conflicts<'a>(&'a Work<'a>);

impl Callbacks for Conflicts<'_> {
    fn on_new_clause(&mut self, _: &[Lit], kind: ClauseKind) {
        if matches!(kind, ClauseKind::Learnt) {
            self.0.add(STEPS_PER_CONFLICT);
        }
    }

    fn stop(&self) -> bool {
        self.0.is_spent()
    }
}

pub(super) struct Grounding<'a> {
    pub(super) problem: &'a Problem<'a>,
    pub(super) work: &'a Work<'a>,
    solver: Solver<Conflicts<'a>>,
    clauses: Clauses,
    truth: Lit,
    /// The current value of each variable.
    pub(super) values: Vec<Element>,
    /// The sort of each element.
    pub(super) sorts: Vec<SortId>,
    /// For each element, the length of the chain of "exists" that has created it.
    pub(super) depths: Vec<usize>,
    /// The elements of each sort. The first of an ordered sort is its 0.
    pub(super) elements: Vec<Vec<Element>>,
    equal: Table<(Element, Element), Lit>,
    at_most: Table<(Element, Element), Lit>,
    pub(super) atoms: Vec<Atom>,
    atom_literals: Table<(SymbolId, Row), Lit>,
    /// The literal of each quantifier, for the values of its free variables.
    quantified: Table<(usize, Vec<Element>), Lit>,
    pub(super) universals: Vec<Universal>,
}

impl<'a> Grounding<'a> {
    /// Asserts the formulas of a problem, without any instance of a "for all". In `constants`, the
    /// 0 of each ordered sort must come before the other constants of that sort.
    pub(super) fn new(
        problem: &'a Problem<'a>,
        constants: &[VariableId],
        work: &'a Work<'a>,
    ) -> Self {
        let vocabulary = problem.vocabulary;
        let mut solver = Solver::new(SolverOpts::default(), Conflicts(work));
        let mut grounding = Self {
            problem,
            work,
            truth: Lit::new(solver.new_var_default(), true),
            solver,
            clauses: Clauses::default(),
            values: vec![UNBOUND; vocabulary.variables.len()],
            sorts: Vec::new(),
            depths: Vec::new(),
            elements: vec![Vec::new(); vocabulary.sorts.len()],
            equal: Table::default(),
            at_most: Table::default(),
            atoms: Vec::new(),
            atom_literals: Table::default(),
            quantified: Table::default(),
            universals: Vec::new(),
        };
        grounding.add_clause(&[grounding.truth]);
        // Each constant gets an element of its own. That does not make them differ: the solver
        // chooses which elements are equal.
        for constant in constants {
            grounding.values[*constant] = grounding.new_element(vocabulary.sort_of(*constant), 0);
        }
        for (index, formula) in problem.formulas.iter().enumerate() {
            grounding.assert(index, formula);
        }
        for sort in 0..vocabulary.sorts.len() {
            // No sort is empty. Without an element, a "for all" over it would have no instance, and
            // would seem true even if its body is false.
            if grounding.elements[sort].is_empty() {
                grounding.new_element(sort, 0);
            }
        }
        grounding
    }

    /// Returns whether the clauses are satisfiable, or `None` if the SAT solver gives up.
    pub(super) fn solve(&mut self) -> Option<bool> {
        let before = self.solver.num_propagations();
        let answer = self.solver.solve_limited(&[]);
        self.work.add(self.solver.num_propagations() - before);
        (answer != lbool::UNDEF).then(|| answer == lbool::TRUE)
    }

    pub(super) fn into_clauses(self) -> Clauses {
        Clauses {
            variables: self.solver.num_vars(),
            ..self.clauses
        }
    }

    pub(super) fn clause_count(&self) -> u64 {
        self.solver.num_clauses()
    }

    /// The value of a literal in the solver's last assignment.
    pub(super) fn is_true(&self, literal: Lit) -> bool {
        self.solver.value_lit(literal) == lbool::TRUE
    }

    pub(super) fn are_equal(&self, one: Element, other: Element) -> bool {
        self.equal
            .get(&(one, other))
            .is_some_and(|literal| self.is_true(*literal))
    }

    pub(super) fn is_less(&self, one: Element, other: Element) -> bool {
        self.at_most
            .get(&(other, one))
            .is_some_and(|literal| !self.is_true(*literal))
    }

    /// Adds one instance of the "for all" at this index.
    pub(super) fn instantiate(&mut self, universal: usize, inner: &[Element]) {
        let Universal {
            quantifier,
            outer,
            literal,
        } = &self.universals[universal];
        let quantifier = &self.problem.quantifiers[*quantifier];
        // `values` is shared by all formulas, and other instances have overwritten it since this
        // "for all" was met. So the free variables are restored too.
        let variables = quantifier.free.iter().chain(&quantifier.bound);
        for (variable, value) in variables.zip(outer.iter().chain(inner)) {
            self.values[*variable] = *value;
        }
        // The instance is not asserted outright: the "for all" may stand in an "or", and be false.
        self.imply(*literal, &quantifier.body);
    }

    /// Adds that one atom implies another of the same symbol if their arguments are equal.
    pub(super) fn add_congruence(&mut self, from: usize, to: usize) {
        let from = &self.atoms[from];
        let to = &self.atoms[to];
        assert_eq!(from.symbol, to.symbol);
        // Either some pair of arguments differs, or the first atom implies the second. This holds
        // for any two atoms of a symbol, so the caller cannot choose a wrong pair. To add it for
        // all pairs in advance would take a number of clauses quadratic in the atoms.
        let pairs = from
            .row
            .into_iter()
            .zip(to.row)
            .filter(|(one, other)| one != other);
        let mut clause: Vec<Lit> = pairs.map(|pair| !self.equal[&pair]).collect();
        clause.extend([!from.literal, to.literal]);
        self.add_clause(&clause);
    }

    fn new_literal(&mut self) -> Lit {
        Lit::new(self.solver.new_var_default(), true)
    }

    fn add_clause(&mut self, literals: &[Lit]) {
        self.work.add(STEPS_PER_CLAUSE);
        self.clauses.literals.extend(literals);
        self.clauses.ends.push(self.clauses.literals.len());
        self.solver.add_clause_reuse(&mut literals.to_vec());
    }

    /// Adds an element, with the axioms of equality and of order that relate it to the others.
    fn new_element(&mut self, sort: SortId, depth: usize) -> Element {
        let new = Element::try_from(self.sorts.len()).expect("the search gives up long before");
        let old = self.elements[sort].clone();
        self.sorts.push(sort);
        self.depths.push(depth);
        self.elements[sort].push(new);
        self.equal.insert((new, new), self.truth);
        self.at_most.insert((new, new), self.truth);
        // Where no formula asks for equality, the elements may as well all differ.
        if !self.problem.has_equality[sort] {
            return new;
        }
        let is_ordered = self.problem.vocabulary.sorts[sort].is_ordered;
        for (place, &other) in old.iter().enumerate() {
            // One literal serves both directions, which makes equality symmetric.
            let equal = self.new_literal();
            self.equal
                .extend([((new, other), equal), ((other, new), equal)]);
            if is_ordered {
                let below = self.new_literal();
                // The first element of an ordered sort is its 0, which is at most any other. The
                // new element may still be equal to it.
                let above = if place == 0 {
                    self.truth
                } else {
                    self.new_literal()
                };
                self.at_most
                    .extend([((new, other), below), ((other, new), above)]);
                // The order is total, and two elements are equal exactly if each is at most the
                // other. So where the order is transitive, equality is too.
                self.add_clause(&[below, above]);
                self.add_clause(&[!equal, below]);
                self.add_clause(&[!equal, above]);
                self.add_clause(&[!below, !above, equal]);
            }
            // Each set of three elements is met once, when its newest is added. These clauses grow
            // with the cube of the elements, which is why new elements are expensive.
            for &third in &old[..place] {
                self.add_transitivity([new, other, third], is_ordered);
            }
        }
        new
    }

    /// Adds that the order, or else equality, is transitive among three elements.
    fn add_transitivity(&mut self, mut three: [Element; 3], is_ordered: bool) {
        // Each of the three is the middle of a chain in turn. For equality, which is symmetric, the
        // backward chain would be the same clause as the forward one.
        for _ in 0..3 {
            three.rotate_left(1);
            let [first, middle, last] = three;
            let relation = if is_ordered {
                &self.at_most
            } else {
                &self.equal
            };
            let chain = |from, to| {
                [
                    !relation[&(from, middle)],
                    !relation[&(middle, to)],
                    relation[&(from, to)],
                ]
            };
            let forward = chain(first, last);
            let backward = chain(last, first);
            self.add_clause(&forward);
            if is_ordered {
                self.add_clause(&backward);
            }
        }
    }

    /// Adds the formula of the problem that has this index, or a conjunct of it.
    fn assert(&mut self, index: usize, formula: &Normal) {
        if let Normal::And(parts) = formula {
            return parts.iter().for_each(|part| self.assert(index, part));
        }
        self.imply(self.truth, formula);
        // The clauses before the last are those of the formula's parts.
        let last = self.clauses.ends.len() - 1;
        self.clauses.formulas.insert(last, index);
    }

    /// Adds that a literal implies a formula.
    fn imply(&mut self, premise: Lit, formula: &Normal) {
        let parts = match formula {
            Normal::And(parts) => return parts.iter().for_each(|part| self.imply(premise, part)),
            Normal::Or(parts) => parts,
            Normal::Atom(..) | Normal::Equal(..) | Normal::AtMost(..) | Normal::Quantified(_) => {
                std::slice::from_ref(formula)
            }
        };
        let mut clause: Vec<Lit> = parts.iter().map(|part| self.literal(part)).collect();
        clause.push(!premise);
        self.add_clause(&clause);
    }

    /// Returns a literal that implies a formula.
    fn literal(&mut self, formula: &Normal) -> Lit {
        let pair =
            |left: &VariableId, right: &VariableId| (self.values[*left], self.values[*right]);
        match formula {
            Normal::Atom(sign, symbol, variables) => self.atom(*symbol, variables) ^ !sign,
            Normal::Equal(sign, left, right) => self.equal[&pair(left, right)] ^ !sign,
            Normal::AtMost(sign, left, right) => self.at_most[&pair(left, right)] ^ !sign,
            Normal::And(_) | Normal::Or(_) => {
                // The reverse implication is not needed, since no "and" or "or" stands under a
                // negation (the encoding of Plaisted and Greenbaum).
                let literal = self.new_literal();
                self.imply(literal, formula);
                literal
            }
            Normal::Quantified(id) => self.quantifier(*id),
        }
    }

    fn atom(&mut self, symbol: SymbolId, variables: &[VariableId]) -> Lit {
        let row = row(variables.iter().map(|variable| self.values[*variable]));
        if let Some(known) = self.atom_literals.get(&(symbol, row)) {
            return *known;
        }
        let literal = self.new_literal();
        self.atom_literals.insert((symbol, row), literal);
        self.atoms.push(Atom {
            symbol,
            row,
            literal,
        });
        literal
    }

    /// A "for all" waits for its instances. An "exists" gets new elements as its witnesses, one set
    /// for each choice of values for its free variables.
    fn quantifier(&mut self, id: usize) -> Lit {
        let quantifier = &self.problem.quantifiers[id];
        let outer: Vec<Element> = quantifier
            .free
            .iter()
            .map(|variable| self.values[*variable])
            .collect();
        // The key must contain the values. In "each node has some vote", one witness for all nodes
        // would say that they have the same vote, and could prove something false. With the
        // values, the witnesses are the terms of a Skolem function, made when first needed.
        let key = (id, outer.clone());
        if let Some(known) = self.quantified.get(&key) {
            return *known;
        }
        let literal = self.new_literal();
        self.quantified.insert(key, literal);
        if quantifier.is_universal {
            self.universals.push(Universal {
                quantifier: id,
                outer,
                literal,
            });
            return literal;
        }
        let depths = outer
            .iter()
            .map(|element| self.depths[usize::from(*element)] + 1);
        let depth = depths.max().unwrap_or(0);
        // A witness is a new name, but need not be a new member: the solver may make it equal to an
        // older element. So nothing is assumed of it except the body, and that only if the literal
        // is true.
        for variable in &quantifier.bound {
            let sort = self.problem.vocabulary.sort_of(*variable);
            self.values[*variable] = self.new_element(sort, depth);
        }
        self.imply(literal, &quantifier.body);
        literal
    }
}
