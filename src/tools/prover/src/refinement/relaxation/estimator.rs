//! Runs the query plans of a [program](crate::refinement::program) on a set of states at once.
//!
//! Sorts are infinite. So all values of an ordered sort that lie between two mentioned ones form
//! one *gap*, for which its least value stands. The values of a sort without an order that nothing
//! mentions form one gap too. Two values of one gap may or may not be equal.

use std::collections::BTreeSet;
use std::rc::Rc;

use quorate_machine::NodeSet;

use super::WORK_OF_COPY;
use super::estimate::{Estimate, Values};
use crate::logic::{self, Comparison, Extent, Kind, SortId, SymbolId, System, Term, VariableId};
use crate::refinement::evaluation::{Change, Evaluator, within};
use crate::refinement::program::{Effect, PlannedUpdate};
use crate::refinement::query::{Cell, Limits, Operation, Test};
use crate::refinement::table::{Table, columns, covers};
use crate::refinement::values::{Argument, UNMENTIONED, Value};

/// The two questions about a set of states. An answer may be wrong only on the safe side.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Certainty {
    /// Is it true in some state? A no is reliable.
    May,
    /// Is it true in every state? A yes is reliable.
    Must,
}

impl Certainty {
    fn under_negation(self) -> Self {
        match self {
            Self::May => Self::Must,
            Self::Must => Self::May,
        }
    }
}

/// True if some row that takes one value from each of the `cells` satisfies a test.
fn any_row(cells: &[Values], test: &mut dyn FnMut(&[Value]) -> bool) -> bool {
    fn extend(
        row: &mut Vec<Value>,
        rest: &[Values],
        test: &mut dyn FnMut(&[Value]) -> bool,
    ) -> bool {
        let Some((values, rest)) = rest.split_first() else {
            return test(row);
        };
        values.iter().any(|value| {
            row.push(*value);
            let is_found = extend(row, rest, test);
            row.pop();
            is_found
        })
    }
    extend(&mut Vec::with_capacity(cells.len()), cells, test)
}

/// As [`any_row`] for [`Certainty::May`]. Otherwise, true if all rows satisfy the test.
fn rows_hold(
    cells: &[Values],
    certainty: Certainty,
    test: &mut dyn FnMut(&[Value]) -> bool,
) -> bool {
    match certainty {
        Certainty::May => any_row(cells, test),
        Certainty::Must => !any_row(cells, &mut |row| !test(row)),
    }
}

/// The counterpart of [`Evaluator`] for an [`Estimate`].
pub(super) struct Estimator<'r, 'a> {
    evaluator: &'r Evaluator<'a>,
    /// For each sort, its mentioned values and one for each gap, in ascending order.
    domains: Vec<Rc<Vec<Value>>>,
    /// The current value of each variable.
    pub(super) values: Vec<Value>,
    /// The variables of ordered sorts for which some query has had to try values.
    pub(super) tried: BTreeSet<VariableId>,
    /// The number of operations so far.
    pub(super) work: u64,
}

impl<'r, 'a> Estimator<'r, 'a> {
    pub(super) fn new(evaluator: &'r Evaluator<'a>) -> Self {
        let sorts = 0..evaluator.system.vocabulary.sorts.len();
        let domains = sorts.map(|sort| Rc::new(evaluator.domain_with_gaps(sort)));
        Self {
            evaluator,
            domains: domains.collect(),
            values: evaluator.values.clone(),
            tried: BTreeSet::new(),
            work: 0,
        }
    }

    fn system(&self) -> &'a System {
        self.evaluator.system
    }

    /// The next value of the domain after `value`, or the one before it.
    fn neighbour(&self, sort: SortId, value: Value, direction: isize) -> Option<Value> {
        let domain = &self.domains[sort];
        let place = domain.partition_point(|member| *member < value);
        domain.get(place.checked_add_signed(direction)?).copied()
    }

    /// True if a value stands for several.
    fn is_gap(&self, sort: SortId, value: Value) -> bool {
        let declared = &self.system().vocabulary.sorts[sort];
        if declared.is_ordered && !declared.is_enumeration() {
            self.neighbour(sort, value, 1) != value.checked_add(1)
        } else {
            value == UNMENTIONED
        }
    }

    /// True if the value of a variable stands for several of an ordered sort.
    pub(super) fn is_in_ordered_gap(&self, variable: VariableId) -> bool {
        let (sort, value) = (
            self.system().vocabulary.sort_of(variable),
            self.values[variable],
        );
        value != UNMENTIONED && self.is_gap(sort, value)
    }

    /// The value of a term, if it is the same single one in every state.
    fn single(&self, term: &Term, estimate: &Estimate) -> Option<Value> {
        let sort = self.system().vocabulary.sort_of_term(term);
        match *self.term(term, estimate) {
            [value] if sort.is_none_or(|sort| !self.is_gap(sort, value)) => Some(value),
            _ => None,
        }
    }

    fn terms<'t>(&self, terms: impl IntoIterator<Item = &'t Term>, of: &Estimate) -> Vec<Values> {
        terms.into_iter().map(|term| self.term(term, of)).collect()
    }

    pub(super) fn term(&self, term: &Term, estimate: &Estimate) -> Values {
        let (id, terms) = match term {
            Term::Variable(variable) => return Values::One(self.values[*variable]),
            Term::Zero => return Values::One(0),
            Term::Value(_, position) => return Values::One(*position as Value),
            Term::Apply(id, terms) => (*id, terms),
        };
        let symbol = &self.system().vocabulary.symbols[id];
        let is_local = symbol.kind == Kind::Local;
        if is_local && terms.len() == 1 {
            return estimate.results(id, &[]);
        }
        let mut results = Vec::new();
        let arguments = self.terms(&terms[usize::from(is_local)..], estimate);
        any_row(&arguments, &mut |row| {
            if is_local {
                results.extend(estimate.results(id, row).iter());
            } else if let Some(result) = self.evaluator.immutables.function(&symbol.name, row) {
                results.push(result);
            } else {
                // A result that has not been given could be any.
                results.extend(self.domains[symbol.columns[terms.len()].sort].iter());
            }
            false
        });
        results.sort_unstable();
        results.dedup();
        Values::Many(Rc::new(results))
    }

    /// True if the row of some terms may satisfy a test, or surely does.
    pub(super) fn has_row(
        &self,
        terms: &[Term],
        estimate: &Estimate,
        certainty: Certainty,
        test: &dyn Fn(&[Value]) -> bool,
    ) -> bool {
        rows_hold(&self.terms(terms, estimate), certainty, &mut |row| {
            test(row)
        })
    }

    fn atom(&self, id: SymbolId, terms: &[Term], of: &Estimate, certainty: Certainty) -> bool {
        let symbol = &self.system().vocabulary.symbols[id];
        let terms = &terms[usize::from(symbol.kind == Kind::Local)..];
        self.has_row(
            terms,
            of,
            certainty,
            &|row| match (symbol.kind, certainty) {
                (Kind::Immutable, _) => {
                    let truth = self.evaluator.immutables.relation(&symbol.name, row);
                    truth.unwrap_or(certainty == Certainty::May)
                }
                (_, Certainty::May) => of.possible[id].implies(columns(symbol), row),
                (_, Certainty::Must) => of.certain[id].implies(columns(symbol), row),
            },
        )
    }

    fn compare(
        &self,
        (comparison, left, right): (Comparison, &Term, &Term),
        estimate: &Estimate,
        certainty: Certainty,
    ) -> bool {
        let vocabulary = &self.system().vocabulary;
        let Some(sort) = vocabulary
            .sort_of_term(left)
            .or(vocabulary.sort_of_term(right))
        else {
            return comparison != Comparison::Next;
        };
        let (lefts, rights) = (self.term(left, estimate), self.term(right, estimate));
        let singles = || {
            self.single(left, estimate)
                .zip(self.single(right, estimate))
        };
        match (comparison, certainty) {
            (Comparison::Equal, Certainty::May) => lefts.iter().any(|left| rights.has(*left)),
            (Comparison::Equal, Certainty::Must) => singles().is_some_and(|(l, r)| l == r),
            (Comparison::AtMost, Certainty::May) => lefts.least() <= rights.greatest(),
            (Comparison::AtMost, Certainty::Must) => {
                let (high, low) = (lefts.greatest(), rights.least());
                high < low || high == low && !self.is_gap(sort, low)
            }
            (Comparison::Next, Certainty::May) => lefts
                .iter()
                .any(|left| self.shifted(sort, *left, 1).any(|next| rights.has(next))),
            (Comparison::Next, Certainty::Must) => {
                singles().is_some_and(|(left, right)| left.checked_add(1) == Some(right))
            }
        }
    }

    /// The values that may be greater than `value` by 1, 0 or -1.
    fn shifted(&self, sort: SortId, value: Value, by: i8) -> impl Iterator<Item = Value> + use<> {
        let same = (by == 0 || self.is_gap(sort, value)).then_some(value);
        let other = self.neighbour(sort, value, by.into()).filter(|_| by != 0);
        same.into_iter().chain(other)
    }

    pub(super) fn holds(&mut self, test: &Test, of: &Estimate, certainty: Certainty) -> bool {
        self.work += 1;
        match test {
            Test::Atom(symbol, terms) => self.atom(*symbol, terms, of, certainty),
            Test::Compare(by, left, right) => self.compare((*by, left, right), of, certainty),
            Test::Not(body) => !self.holds(body, of, certainty.under_negation()),
            Test::And(parts) => parts.iter().all(|part| self.holds(part, of, certainty)),
            Test::Or(parts) => parts.iter().any(|part| self.holds(part, of, certainty)),
            Test::HasSolution(query) => self.has_solution(query, of, certainty),
            Test::Members(quorum, node, body) => {
                let mut satisfying = NodeSet::EMPTY;
                for member in self.evaluator.nodes {
                    self.values[*node] = member.value();
                    if self.holds(body, of, certainty) {
                        satisfying.insert(member);
                    }
                }
                self.is_quorum(quorum, satisfying, of, certainty)
            }
            // Only axioms have this test.
            Test::Shared(..) => certainty == Certainty::May,
        }
    }

    fn is_quorum(
        &self,
        quorum: &logic::Quorum,
        nodes: NodeSet,
        estimate: &Estimate,
        certainty: Certainty,
    ) -> bool {
        let name = &self.system().quorums[quorum.kind].name;
        self.has_row(&quorum.arguments, estimate, certainty, &|arguments| {
            let quorum = self.evaluator.immutables.quorum(name, arguments);
            quorum.map_or(certainty == Certainty::May, |quorum| {
                quorum.is_reached_by(nodes)
            })
        })
    }

    pub(super) fn has_solution(
        &mut self,
        query: &[Operation],
        of: &Estimate,
        certainty: Certainty,
    ) -> bool {
        self.solve(query, of, certainty, &mut |_| true)
    }

    /// Visits the values that may solve a query, or some that surely do, until `visit` returns
    /// true. Returns whether it did.
    pub(super) fn solve(
        &mut self,
        query: &[Operation],
        estimate: &Estimate,
        certainty: Certainty,
        visit: &mut dyn FnMut(&mut Self) -> bool,
    ) -> bool {
        self.work += 1;
        let Some((operation, rest)) = query.split_first() else {
            return visit(self);
        };
        let vocabulary = &self.system().vocabulary;
        let mut go_on = |this: &mut Self| this.solve(rest, estimate, certainty, visit);
        let (variable, candidates, limits) = match operation {
            Operation::Filter(test) => return self.holds(test, estimate, certainty) && go_on(self),
            Operation::Either(branches) => {
                let mut branches = branches.iter();
                return branches.any(|branch| self.solve(branch, estimate, certainty, &mut go_on));
            }
            Operation::Scan { .. } => {
                let tables = match certainty {
                    Certainty::May => &estimate.possible,
                    Certainty::Must => &estimate.certain,
                };
                return self.scan(operation, tables, estimate, certainty, &mut go_on);
            }
            Operation::Try(variable, limits) => {
                let sort = vocabulary.sort_of(*variable);
                if vocabulary.sorts[sort].is_ordered && !vocabulary.sorts[sort].is_enumeration() {
                    self.tried.insert(*variable);
                }
                let domain = Rc::clone(&self.domains[sort]);
                (*variable, domain, self.limits(limits, estimate))
            }
            Operation::Let(variable, term, by) => {
                let sort = vocabulary.sort_of(*variable);
                let sources = match certainty {
                    Certainty::May => self.term(term, estimate).to_vec(),
                    Certainty::Must => Vec::from_iter(self.single(term, estimate)),
                };
                let shifted = sources
                    .iter()
                    .flat_map(|source| self.shifted(sort, *source, *by));
                // An exact value within a gap is not the gap.
                let is_usable =
                    |value: &Value| certainty == Certainty::May || !self.is_gap(sort, *value);
                (
                    *variable,
                    Rc::new(shifted.filter(is_usable).collect()),
                    [None; 2],
                )
            }
        };
        within(&candidates, limits).iter().any(|value| {
            self.values[variable] = *value;
            go_on(self)
        })
    }

    /// Visits the rows of one of the `tables` that fit a scan, until `visit` returns true.
    fn scan(
        &mut self,
        scan: &Operation,
        tables: &[Table],
        estimate: &Estimate,
        certainty: Certainty,
        visit: &mut dyn FnMut(&mut Self) -> bool,
    ) -> bool {
        let Operation::Scan {
            symbol,
            cells,
            prefix,
            limits,
            ..
        } = scan
        else {
            unreachable!("the operation is a scan");
        };
        let known = self.terms(cells[..*prefix].iter().filter_map(Cell::term), estimate);
        let limits = self.limits(limits, estimate);
        any_row(&known, &mut |known| {
            let [first, last] = limits.map(|limit| [known, limit.as_slice()].concat());
            let mut rows = tables[*symbol].between(&first, &last);
            rows.any(|row| self.fit(*symbol, cells, row, estimate, certainty) && visit(self))
        })
    }

    fn limits(&self, limits: &Limits, estimate: &Estimate) -> [Option<Value>; 2] {
        let values = |limit: &Option<Term>| Some(self.term(limit.as_ref()?, estimate));
        [
            values(&limits.least).map(|values| values.least()),
            values(&limits.greatest).map(|values| values.greatest()),
        ]
    }

    /// Gives the variables of a scan their values from a row. Returns whether the row fits.
    fn fit(
        &mut self,
        symbol: SymbolId,
        cells: &[Cell],
        row: &[Value],
        estimate: &Estimate,
        certainty: Certainty,
    ) -> bool {
        self.work += 1;
        for (cell, value) in cells.iter().zip(row) {
            if let Cell::Binds(variable) = cell {
                self.values[*variable] = *value;
            }
        }
        let columns = columns(&self.system().vocabulary.symbols[symbol]);
        let mut cells = cells.iter().zip(row).zip(columns);
        cells.all(|((cell, given), column)| {
            cell.term().is_none_or(|term| {
                let asked = self.term(term, estimate);
                let is_covered = |asked: &Value| covers(*column, *given, *asked);
                match certainty {
                    Certainty::May => asked.iter().any(is_covered),
                    Certainty::Must => asked.iter().all(is_covered),
                }
            })
        })
    }

    /// True if a query may have a solution in a state that has this row of a local relation.
    pub(super) fn may_solve_with(
        &mut self,
        query: &[Operation],
        estimate: &Estimate,
        id: SymbolId,
        row: &[Value],
    ) -> bool {
        let mut cells = columns(&self.system().vocabulary.symbols[id])
            .iter()
            .zip(row);
        if estimate.certain[id].has(row)
            || cells.any(|(column, value)| self.is_gap(column.sort, *value))
        {
            return true;
        }
        let mut with_row = estimate.clone();
        with_row.certain[id].insert(row);
        self.work += WORK_OF_COPY;
        let values = self.values.clone();
        let has_solution = self.has_solution(query, &with_row, Certainty::May);
        self.values = values;
        has_solution
    }

    /// The values that a symbol without arguments may have after an update, if the update surely
    /// replaces the old ones. Those of a relation are 0 and 1.
    pub(super) fn certain_values(
        &mut self,
        update: &PlannedUpdate,
        of: &Estimate,
    ) -> Option<Vec<Value>> {
        if !update.arguments.is_empty() || !self.holds(&update.condition, of, Certainty::Must) {
            return None;
        }
        match &update.effect {
            Effect::Set(_, term) => Some(self.term(term, of).to_vec()),
            Effect::Assign { removes, adds } => {
                let is_true = of.certain[update.symbol].has(&[]);
                let is_known = is_true == of.possible[update.symbol].has(&[]);
                let query = if is_true { removes } else { adds };
                let changes = is_known && self.has_solution(query, of, Certainty::Must);
                changes.then(|| vec![Value::from(!is_true)])
            }
            Effect::Emit(_) | Effect::Reset => None,
        }
    }

    /// Visits the changes that an update may make. It may leave out the removal of a row that is
    /// not among the `removable` ones.
    pub(super) fn changes(
        &mut self,
        update: &PlannedUpdate,
        estimate: &Estimate,
        removable: &[Table],
        visit: &mut dyn FnMut(Change<'_>),
    ) {
        if !self.holds(&update.condition, estimate, Certainty::May) {
            return;
        }
        match &update.effect {
            Effect::Emit(rows) => {
                self.each_row(update, rows, estimate, &mut |_, row| {
                    visit(Change::Add(row));
                });
            }
            Effect::Assign { removes, adds } => {
                let mut remove = |_: &Self, row: &[Value]| visit(Change::Remove(row));
                match removes.split_first() {
                    Some((scan, rest)) if update.is_scanned_by(scan) => {
                        self.scan(scan, removable, estimate, Certainty::May, &mut |this| {
                            this.each_row(update, rest, estimate, &mut remove);
                            false
                        });
                    }
                    Some(_) | None => self.each_row(update, removes, estimate, &mut remove),
                }
                self.each_row(update, adds, estimate, &mut |_, row| {
                    visit(Change::Add(row));
                });
            }
            Effect::Set(rows, term) => {
                self.each_row(update, rows, estimate, &mut |this, arguments| {
                    for &new in this.term(term, estimate).iter() {
                        visit(Change::Set {
                            arguments,
                            old: 0,
                            new,
                        });
                    }
                });
            }
            // To reset too many results is on the safe side.
            Effect::Reset => {
                for arguments in estimate.results[update.symbol].keys() {
                    visit(Change::Set {
                        arguments,
                        old: 0,
                        new: 0,
                    });
                }
            }
        }
    }

    /// Visits the rows that the arguments of an update may form, for the solutions of a query.
    fn each_row(
        &mut self,
        update: &PlannedUpdate,
        query: &[Operation],
        estimate: &Estimate,
        visit: &mut dyn FnMut(&Self, &[Value]),
    ) {
        let columns = columns(&self.system().vocabulary.symbols[update.symbol]);
        self.solve(query, estimate, Certainty::May, &mut |this| {
            let mut cells = this.terms(&update.arguments, estimate);
            // The widest range includes the others.
            for (values, column) in cells.iter_mut().zip(columns) {
                match column.extent {
                    Extent::UpTo => *values = Values::One(values.greatest()),
                    Extent::From => *values = Values::One(values.least()),
                    Extent::Exact => {}
                }
            }
            this.work += cells.iter().map(|cell| cell.len() as u64).product::<u64>();
            any_row(&cells, &mut |row| {
                visit(this, row);
                false
            })
        });
    }
}
