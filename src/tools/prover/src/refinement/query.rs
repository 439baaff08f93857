//! Plans how to find the values that satisfy a formula, as a database plans a join.
//!
//! Sorts are infinite, so a plan cannot try all values. Where a formula says "for all", the plan
//! must find every counterexample, and so takes values only from tables and from equations. Where a
//! formula says "exists", the plan may also try the values that the step mentions: if it misses a
//! witness, a correct step fails, but no wrong step passes.

use std::collections::BTreeSet;

use crate::logic::{
    Binder, Comparison, Extent, Formula, Kind, NODE, Quorum, SymbolId, Term, VariableId, Vocabulary,
};

/// A formula, or its negation if the flag is false.
pub(super) type Literal<'a> = (bool, &'a Formula);

/// Operations that run as nested loops. Each passes on the values that it finds to the next.
pub(super) type Query = Vec<Operation>;

#[derive(Debug)]
pub(super) enum Operation {
    Filter(Test),
    /// Takes each row of a table that fits. The values of the first `prefix` cells are known.
    Scan {
        symbol: SymbolId,
        cells: Vec<Cell>,
        prefix: usize,
        /// The limits of the cell after those.
        limits: Limits,
        /// True if the scan only chooses among calls, so that it may leave out rows.
        is_choice: bool,
    },
    /// Gives a variable the value of a term, plus 1, 0 or -1.
    Let(VariableId, Term, i8),
    /// Tries each node or value of an enumeration or, for another sort, each value that the step
    /// mentions.
    Try(VariableId, Limits),
    Either(Vec<Query>),
}

/// Terms between which a variable must lie, by comparisons that later operations test. They only
/// save work: `commit(n) < i` lets the search for `i` begin near the end of a long log.
#[derive(Debug, Default)]
pub(super) struct Limits {
    pub(super) least: Option<Term>,
    pub(super) greatest: Option<Term>,
}

#[derive(Debug)]
pub(super) enum Cell {
    Binds(VariableId),
    Fits(Term),
}

impl Cell {
    pub(super) fn term(&self) -> Option<&Term> {
        match self {
            Self::Fits(term) => Some(term),
            Self::Binds(_) => None,
        }
    }
}

/// A formula all of whose free variables have values.
#[derive(Debug)]
pub(super) enum Test {
    Atom(SymbolId, Vec<Term>),
    Compare(Comparison, Term, Term),
    Not(Box<Test>),
    And(Vec<Test>),
    Or(Vec<Test>),
    HasSolution(Query),
    Members(Quorum, VariableId, Box<Test>),
    Shared(Vec<Quorum>, VariableId, Box<Test>),
}

/// The errors that a query or a test may make.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Accuracy {
    MayMiss,
    MayAdd,
    Exact,
}

impl Accuracy {
    fn under_negation(self) -> Self {
        match self {
            Self::MayMiss => Self::MayAdd,
            Self::MayAdd => Self::MayMiss,
            Self::Exact => Self::Exact,
        }
    }
}

/// A variable all of whose values a query would have to try.
pub(super) struct Unbounded(pub(super) VariableId);

/// The variables that have values at some point of a plan.
#[derive(Clone)]
pub(super) struct Planner<'a> {
    vocabulary: &'a Vocabulary,
    bound: BTreeSet<VariableId>,
}

impl<'a> Planner<'a> {
    pub(super) fn new(vocabulary: &'a Vocabulary, bound: &[VariableId]) -> Self {
        let bound = bound.iter().copied().collect();
        Self { vocabulary, bound }
    }

    fn with(&self, variables: &[VariableId]) -> Self {
        let mut inner = self.clone();
        inner.bound.extend(variables);
        inner
    }

    pub(super) fn test(&self, formula: &Formula, accuracy: Accuracy) -> Result<Test, Unbounded> {
        let tests = |parts: &[Formula]| -> Result<Vec<Test>, Unbounded> {
            parts.iter().map(|part| self.test(part, accuracy)).collect()
        };
        Ok(match formula {
            Formula::Atom(symbol, terms) => Test::Atom(*symbol, terms.clone()),
            Formula::Compare(comparison, left, right) => {
                Test::Compare(*comparison, left.clone(), right.clone())
            }
            Formula::Not(body) => self.test_literal((false, body), accuracy)?,
            Formula::And(parts) => Test::And(tests(parts)?),
            Formula::Or(parts) => Test::Or(tests(parts)?),
            Formula::Quantified(Binder::Exists, _, body) => {
                // The query gives values to the variables that the body uses. The others need none,
                // since no sort is empty.
                Test::HasSolution(self.query(&[(true, body)], &[], accuracy)?)
            }
            Formula::Quantified(Binder::Forall, _, body) => {
                // To miss a counterexample would make the "for all" true by mistake, so the
                // permitted error is the opposite one.
                let counterexamples =
                    self.query(&[(false, body)], &[], accuracy.under_negation())?;
                Test::Not(Box::new(Test::HasSolution(counterexamples)))
            }
            Formula::Quantified(Binder::Members(quorum), node, body) => {
                let body = self.with(node).test(body, accuracy)?;
                Test::Members(quorum.clone(), node[0], Box::new(body))
            }
            Formula::Quantified(Binder::Shared(quorums), node, body) => {
                let body = self.with(node).test(body, accuracy)?;
                Test::Shared(quorums.clone(), node[0], Box::new(body))
            }
        })
    }

    fn test_literal(&self, literal: Literal<'_>, accuracy: Accuracy) -> Result<Test, Unbounded> {
        match literal {
            (true, formula) => self.test(formula, accuracy),
            (false, formula) => Ok(Test::Not(Box::new(
                self.test(formula, accuracy.under_negation())?,
            ))),
        }
    }

    /// Plans the search for values that satisfy all `literals`. The query gives values to their
    /// free variables, and to the variables `wanted`.
    pub(super) fn query(
        &self,
        literals: &[Literal<'_>],
        wanted: &[VariableId],
        accuracy: Accuracy,
    ) -> Result<Query, Unbounded> {
        let mut planner = self.clone();
        let mut open = Vec::new();
        literals
            .iter()
            .for_each(|literal| split(*literal, true, &mut open));
        let mut query = Vec::new();
        while !open.is_empty() {
            query.push(planner.next(&mut open, accuracy)?);
        }
        for variable in wanted {
            if !planner.bound.contains(variable) {
                query.push(planner.try_one(&[*variable], &[], accuracy)?);
            }
        }
        Ok(query)
    }

    fn unbound(&self, (_, formula): Literal<'_>) -> Vec<VariableId> {
        formula
            .free_variables()
            .difference(&self.bound)
            .copied()
            .collect()
    }

    /// Chooses the cheapest operation, and removes the literal that it settles from `open`.
    fn next(
        &mut self,
        open: &mut Vec<Literal<'_>>,
        accuracy: Accuracy,
    ) -> Result<Operation, Unbounded> {
        if let Some(place) = open
            .iter()
            .position(|literal| self.unbound(*literal).is_empty())
        {
            return Ok(Operation::Filter(
                self.test_literal(open.remove(place), accuracy)?,
            ));
        }
        let choices = open.iter().enumerate().filter_map(|(place, literal)| {
            let operation = self
                .equation(*literal)
                .or_else(|| self.scan(*literal, open));
            Some((
                place,
                operation.or_else(|| self.either(*literal, accuracy))?,
            ))
        });
        let cheapest = choices.min_by_key(|(_, operation)| match operation {
            Operation::Let(..) => (0, 0),
            Operation::Scan { prefix, .. } => (1, usize::MAX - prefix),
            Operation::Filter(_) | Operation::Try(..) | Operation::Either(_) => (2, 0),
        });
        if let Some((place, operation)) = cheapest {
            self.bound.extend(self.unbound(open.remove(place)));
            return Ok(operation);
        }
        let unbound: Vec<VariableId> = open
            .iter()
            .flat_map(|literal| self.unbound(*literal))
            .collect();
        self.try_one(&unbound, open, accuracy)
    }

    fn try_one(
        &mut self,
        variables: &[VariableId],
        open: &[Literal<'_>],
        accuracy: Accuracy,
    ) -> Result<Operation, Unbounded> {
        // All nodes and all values of an enumeration are known, so trying each misses nothing.
        let may_try = |variable: &&VariableId| {
            let sort = self.vocabulary.sort_of(**variable);
            let is_finite = sort == NODE || self.vocabulary.sorts[sort].is_enumeration();
            accuracy == Accuracy::MayMiss || is_finite
        };
        let variable = *variables
            .iter()
            .find(may_try)
            .ok_or(Unbounded(variables[0]))?;
        let limits = self.limits(variable, open);
        self.bound.insert(variable);
        Ok(Operation::Try(variable, limits))
    }

    /// The limits that some of the `open` literals set to a variable.
    fn limits(&self, variable: VariableId, open: &[Literal<'_>]) -> Limits {
        let mut limits = Limits::default();
        for (sign, formula) in open {
            if let Formula::Compare(Comparison::AtMost, left, right) = formula {
                let (low, high) = if *sign { (left, right) } else { (right, left) };
                if *high == Term::Variable(variable) && self.is_known(low) {
                    limits.least = Some(low.clone());
                } else if *low == Term::Variable(variable) && self.is_known(high) {
                    limits.greatest = Some(high.clone());
                }
            }
        }
        limits
    }

    fn is_known(&self, term: &Term) -> bool {
        term.variables().is_subset(&self.bound)
    }

    fn equation(&self, literal: Literal<'_>) -> Option<Operation> {
        let (true, Formula::Compare(comparison, left, right)) = literal else {
            return None;
        };
        let difference = match comparison {
            Comparison::Equal => 0,
            Comparison::Next => 1,
            Comparison::AtMost => return None,
        };
        // `next` has found a variable without a value in this literal. So if one side is known, the
        // variable on the other side is that one, and no value is overwritten.
        match (left, right) {
            (known, Term::Variable(variable)) if self.is_known(known) => {
                Some(Operation::Let(*variable, known.clone(), difference))
            }
            (Term::Variable(variable), known) if self.is_known(known) => {
                Some(Operation::Let(*variable, known.clone(), -difference))
            }
            _ => None,
        }
    }

    fn scan(&self, literal: Literal<'_>, open: &[Literal<'_>]) -> Option<Operation> {
        let (true, Formula::Atom(id, terms)) = literal else {
            return None;
        };
        let symbol = &self.vocabulary.symbols[*id];
        // An immutable relation has no table: the abstraction only answers for given arguments.
        if symbol.kind == Kind::Immutable {
            return None;
        }
        let columns = terms
            .iter()
            .zip(&symbol.columns)
            .skip(usize::from(symbol.kind == Kind::Local));
        let mut inner = self.clone();
        let cells: Vec<Cell> = columns
            .clone()
            .map(|(term, column)| match term {
                // A cell with `..` stands for many values, so it cannot give a variable its value.
                Term::Variable(variable)
                    if column.extent == Extent::Exact && inner.bound.insert(*variable) =>
                {
                    Cell::Binds(*variable)
                }
                Term::Variable(_) | Term::Zero | Term::Value(..) | Term::Apply(..) => {
                    Cell::Fits(term.clone())
                }
            })
            .collect();
        let prefix = columns
            .take_while(|(term, column)| column.extent == Extent::Exact && self.is_known(term))
            .count();
        let limits = match cells.get(prefix) {
            Some(Cell::Binds(variable)) => self.limits(*variable, open),
            Some(Cell::Fits(_)) | None => Limits::default(),
        };
        inner
            .unbound(literal)
            .is_empty()
            .then_some(Operation::Scan {
                symbol: *id,
                cells,
                prefix,
                limits,
                is_choice: false,
            })
    }

    /// Plans a disjunction, if each of its parts can find all values without trying any.
    fn either(&self, literal: Literal<'_>, accuracy: Accuracy) -> Option<Operation> {
        let mut parts = Vec::new();
        split(literal, false, &mut parts);
        let wanted = self.unbound(literal);
        let plan = |part: &Literal<'_>| {
            let query = self.query(&[*part], &wanted, accuracy).ok()?;
            let tries = query
                .iter()
                .any(|operation| matches!(operation, Operation::Try(..)));
            (!tries || accuracy != Accuracy::MayMiss).then_some(query)
        };
        // A literal that is no disjunction would be planned by this function again, without end.
        let (_, whole) = literal;
        if matches!(parts[..], [(_, only)] if std::ptr::eq(only, whole)) {
            return None;
        }
        parts
            .iter()
            .map(plan)
            .collect::<Option<_>>()
            .map(Operation::Either)
    }
}

/// Splits a literal into its conjuncts or, without `is_and`, into its disjuncts.
fn split<'a>((sign, formula): Literal<'a>, is_and: bool, parts: &mut Vec<Literal<'a>>) {
    match formula {
        Formula::Not(body) => split((!sign, body), is_and, parts),
        Formula::And(inner) if sign == is_and => {
            inner
                .iter()
                .for_each(|part| split((sign, part), is_and, parts));
        }
        Formula::Or(inner) if sign != is_and => {
            inner
                .iter()
                .for_each(|part| split((sign, part), is_and, parts));
        }
        Formula::Atom(..)
        | Formula::Compare(..)
        | Formula::And(_)
        | Formula::Or(_)
        | Formula::Quantified(..) => parts.push((sign, formula)),
    }
}
