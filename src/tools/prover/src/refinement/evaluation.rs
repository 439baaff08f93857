//! Evaluates guards and updates on the state of one node, by running the query plans of a
//! [program](super::program). The state has one table for each symbol of the specification.

use std::cell::OnceCell;
use std::rc::Rc;

use quorate_machine::{NodeId, NodeSet};

use super::legend::{self, Entry};
use super::program::{Effect, PlannedUpdate};
use super::query::{Cell, Limits, Operation, Test};
use super::table::{Table, columns, covers};
use super::values::{Argument, Quorum, UNMENTIONED, Value, is_hash, member, show};
use crate::logic::{self, COLUMNS_MAX, Comparison, Kind, NODE, SortId, SymbolId, System, Term};

/// The state of a node: one table for each symbol. States share the tables in which they agree.
pub(super) type Tables = [Rc<Table>];

/// Even with `is_narrow`, a scan of at most this many rows visits them all.
pub(super) const FEW_ROWS: usize = 8;

/// Stands in a row for a value that the run does not show.
const LEFT_OUT: &str = "_";

/// The meaning of the immutable symbols: the part of an abstraction that knows no machine.
pub(super) trait Immutables {
    fn quorum(&self, name: &str, arguments: &[Value]) -> Option<Quorum>;
    fn relation(&self, name: &str, arguments: &[Value]) -> Option<bool>;
    fn function(&self, name: &str, arguments: &[Value]) -> Option<Value>;

    /// The name by which an external implementation knows a value, if it has one.
    fn name(&self, _: SortId, _: Value) -> Option<String> {
        None
    }
}

/// One difference that an update makes.
#[derive(Clone, Copy)]
pub(super) enum Change<'a> {
    /// A row of a local relation or of a fact that was not true becomes true.
    Add(&'a [Value]),
    Remove(&'a [Value]),
    /// A function gets another result.
    Set {
        arguments: &'a [Value],
        old: Value,
        new: Value,
    },
}

/// A function that is called for each solution, until it returns true.
pub(super) type Visit<'v, 'a> = &'v mut dyn FnMut(&mut Evaluator<'a>) -> bool;

/// The values of up to [`COLUMNS_MAX`] terms.
#[derive(Clone, Copy)]
struct Row {
    values: [Value; COLUMNS_MAX],
    len: usize,
}

impl Row {
    fn cells(&self) -> &[Value] {
        &self.values[..self.len]
    }

    /// The row with one more value, if there is one.
    fn and(mut self, value: Option<Value>) -> Self {
        if let Some(value) = value {
            self.values[self.len] = value;
            self.len += 1;
        }
        self
    }
}

pub(super) struct Evaluator<'a> {
    pub(super) system: &'a System,
    pub(super) immutables: &'a dyn Immutables,
    pub(super) nodes: NodeSet,
    /// True if the search for calls looks only at those rows of a long table whose first unknown
    /// value is in its [domain](Self::domain). Its cost then depends on the size of the domains.
    pub(super) is_narrow: bool,
    /// The views whose values a query may try.
    mentioned: Vec<&'a [Table]>,
    samples: &'a [(SortId, Value)],
    domains: Vec<OnceCell<Rc<[Value]>>>,
    /// The current value of each variable.
    pub(super) values: Vec<Value>,
    /// The number of operations so far, as a measure of time that is the same on every machine.
    pub(super) work: u64,
    /// The first immutable symbol that the abstraction does not know, or gives a wrong result.
    unknown: OnceCell<String>,
}

impl<'a> Evaluator<'a> {
    pub(super) fn new(
        system: &'a System,
        immutables: &'a dyn Immutables,
        nodes: NodeSet,
        mentioned: Vec<&'a [Table]>,
    ) -> Self {
        Self {
            system,
            immutables,
            nodes,
            is_narrow: false,
            mentioned,
            samples: &[],
            domains: vec![OnceCell::new(); system.vocabulary.sorts.len()],
            values: vec![0; system.vocabulary.variables.len()],
            work: 0,
            unknown: OnceCell::new(),
        }
    }

    /// Lets queries try these values too, each in its sort. The nodes stay the same.
    pub(super) fn add_to_domains(&mut self, samples: &'a [(SortId, Value)]) {
        self.samples = samples;
    }

    /// Fails if the abstraction did not know an immutable symbol.
    pub(super) fn finish(&self) -> Result<(), String> {
        self.unknown.get().cloned().map_or(Ok(()), Err)
    }

    /// Prints a value as the run or the program's log shows it. Returns `None` for an encoding of
    /// nothing that the run shows.
    pub(super) fn try_show(&self, sort: SortId, value: Value) -> Option<String> {
        let vocabulary = &self.system.vocabulary;
        match legend::look_up(&vocabulary.sorts[sort].name, value, is_hash(value)) {
            Entry::Original(text) => Some(text),
            Entry::Auxiliary => None,
            Entry::Literal => {
                let name = self.immutables.name(sort, value);
                Some(name.unwrap_or_else(|| show(vocabulary, sort, value)))
            }
        }
    }

    /// As [`Self::try_show`], with `_` for a value that is left out.
    pub(super) fn show(&self, sort: SortId, value: Value) -> String {
        self.try_show(sort, value)
            .unwrap_or_else(|| LEFT_OUT.to_owned())
    }

    /// Prints a row of a table of `node`, as in `vote(n1, 2, n0)` or `term(n1) = 2`.
    pub(super) fn show_row(&self, node: NodeId, symbol: SymbolId, row: &[Value]) -> String {
        let symbol = &self.system.vocabulary.symbols[symbol];
        let owner = (symbol.kind == Kind::Local).then(|| node.value());
        let values = owner.iter().chain(row).zip(&symbol.columns);
        let mut cells: Vec<String> = values
            .map(|(value, column)| self.show(column.sort, *value))
            .collect();
        let result = cells
            .pop_if(|_| symbol.is_function)
            .filter(|result| result != LEFT_OUT)
            .map_or_default(|result| format!(" = {result}"));
        format!("{}({}){result}", symbol.name, cells.join(", "))
    }

    fn known<T>(&self, answer: Option<T>, method: &str, name: &str) -> Option<T> {
        if answer.is_none() {
            let words = || format!("its abstraction does not know `{name}`: add it to `{method}`");
            self.unknown.get_or_init(words);
        }
        answer
    }

    /// The values of a sort that a query tries, in ascending order.
    pub(super) fn domain(&self, sort: SortId) -> Rc<[Value]> {
        let collect = || {
            if sort == NODE {
                return self.nodes.iter().map(Argument::value).collect();
            }
            let vocabulary = &self.system.vocabulary;
            if vocabulary.sorts[sort].is_enumeration() {
                return (0..vocabulary.sorts[sort].values.len() as Value).collect();
            }
            let samples = self.samples.iter().filter(|(of, _)| *of == sort);
            let mut values: Vec<Value> = samples.map(|(_, value)| *value).collect();
            values.extend(vocabulary.sorts[sort].is_ordered.then_some(0));
            for (id, symbol) in vocabulary.symbols.iter().enumerate() {
                let places = columns(symbol).iter().enumerate();
                for (place, _) in places.filter(|(_, column)| column.sort == sort) {
                    let rows = self.mentioned.iter().flat_map(|tables| tables[id].rows());
                    values.extend(rows.map(|row| row[place]));
                }
                if let ([result], Kind::Immutable) = (columns(symbol), symbol.kind)
                    && symbol.is_function
                    && result.sort == sort
                {
                    values.extend(self.immutables.function(&symbol.name, &[]));
                }
            }
            values.sort_unstable();
            values.dedup();
            values.into()
        };
        Rc::clone(self.domains[sort].get_or_init(collect))
    }

    /// The [domain](Self::domain) of a sort, and one value for each gap in it.
    pub(super) fn domain_with_gaps(&self, sort: SortId) -> Vec<Value> {
        let declared = &self.system.vocabulary.sorts[sort];
        let mut values = self.domain(sort).to_vec();
        if sort == NODE || declared.is_enumeration() {
            return values;
        }
        if declared.is_ordered {
            values.extend(
                self.domain(sort)
                    .iter()
                    .map(|value| value.saturating_add(1)),
            );
        } else {
            values.push(UNMENTIONED);
        }
        values.sort_unstable();
        values.dedup();
        values
    }

    fn row<'t>(&self, terms: impl IntoIterator<Item = &'t Term>, tables: &Tables) -> Row {
        let mut row = Row {
            values: [0; COLUMNS_MAX],
            len: 0,
        };
        for term in terms {
            row.values[row.len] = self.term(term, tables);
            row.len += 1;
        }
        row
    }

    pub(super) fn term(&self, term: &Term, tables: &Tables) -> Value {
        let (id, terms) = match term {
            Term::Variable(variable) => return self.values[*variable],
            Term::Zero => return 0,
            Term::Value(_, position) => return *position as Value,
            Term::Apply(id, terms) => (*id, terms),
        };
        let symbol = &self.system.vocabulary.symbols[id];
        if symbol.kind == Kind::Local {
            return tables[id].result(self.row(&terms[1..], tables).cells());
        }
        let answer = self
            .immutables
            .function(&symbol.name, self.row(terms, tables).cells());
        let result = self.known(answer, "function", &symbol.name).unwrap_or(0);
        let sort = &self.system.vocabulary.sorts[symbol.columns[terms.len()].sort];
        member(sort, result, &symbol.name).unwrap_or_else(|mistake| {
            self.unknown
                .get_or_init(|| format!("its abstraction {mistake}"));
            0
        })
    }

    fn atom(&self, id: SymbolId, terms: &[Term], tables: &Tables) -> bool {
        let symbol = &self.system.vocabulary.symbols[id];
        let row = self.row(&terms[usize::from(symbol.kind == Kind::Local)..], tables);
        if symbol.kind != Kind::Immutable {
            return tables[id].implies(columns(symbol), row.cells());
        }
        let truth = self.immutables.relation(&symbol.name, row.cells());
        self.known(truth, "relation", &symbol.name).unwrap_or(false)
    }

    pub(super) fn quorum(&self, quorum: &logic::Quorum, tables: &Tables) -> Option<Quorum> {
        let name = &self.system.quorums[quorum.kind].name;
        let arguments = self.row(&quorum.arguments, tables);
        self.known(
            self.immutables.quorum(name, arguments.cells()),
            "quorum",
            name,
        )
    }

    /// Those of `nodes` that satisfy a test as the value of `variable`.
    pub(super) fn satisfying(
        &mut self,
        nodes: NodeSet,
        variable: usize,
        test: &Test,
        tables: &Tables,
    ) -> NodeSet {
        let satisfies = |node: &NodeId| {
            self.values[variable] = node.value();
            self.holds(test, tables)
        };
        nodes.iter().filter(satisfies).collect()
    }

    pub(super) fn holds(&mut self, test: &Test, tables: &Tables) -> bool {
        self.work += 1;
        match test {
            Test::Atom(symbol, terms) => self.atom(*symbol, terms, tables),
            Test::Compare(comparison, left, right) => {
                let left = self.term(left, tables);
                let right = self.term(right, tables);
                match comparison {
                    Comparison::Equal => left == right,
                    Comparison::AtMost => left <= right,
                    Comparison::Next => left.checked_add(1) == Some(right),
                }
            }
            Test::Not(body) => !self.holds(body, tables),
            Test::And(parts) => parts.iter().all(|part| self.holds(part, tables)),
            Test::Or(parts) => parts.iter().any(|part| self.holds(part, tables)),
            Test::HasSolution(query) => self.solve(query, tables, &mut |_| true),
            Test::Members(quorum, node, body) => self.quorum(quorum, tables).is_some_and(|rule| {
                // A superset of a quorum is a quorum. So some quorum satisfies the body exactly if
                // all the nodes that satisfy it form one.
                rule.is_reached_by(self.satisfying(rule.voters(), *node, body, tables))
            }),
            Test::Shared(quorums, node, body) => {
                let quorums = quorums.iter().map(|quorum| self.quorum(quorum, tables));
                quorums.collect::<Option<Vec<_>>>().is_some_and(|quorums| {
                    let good = self.satisfying(quorums[0].voters(), *node, body, tables);
                    Quorum::meet(&quorums, good)
                })
            }
        }
    }

    /// Visits the solutions of a query, until `visit` returns true. Returns whether it did.
    pub(super) fn solve(
        &mut self,
        query: &[Operation],
        tables: &Tables,
        visit: Visit<'_, 'a>,
    ) -> bool {
        self.work += 1;
        let Some((operation, rest)) = query.split_first() else {
            return visit(self);
        };
        match operation {
            Operation::Filter(test) => self.holds(test, tables) && self.solve(rest, tables, visit),
            Operation::Let(variable, term, difference) => {
                let value = self
                    .term(term, tables)
                    .checked_add_signed((*difference).into());
                // The last value of an enumeration has no successor.
                let vocabulary = &self.system.vocabulary;
                let sort = &vocabulary.sorts[vocabulary.sort_of(*variable)];
                let exists =
                    |value: &Value| !sort.is_enumeration() || *value < sort.values.len() as Value;
                value.filter(exists).is_some_and(|value| {
                    self.values[*variable] = value;
                    self.solve(rest, tables, visit)
                })
            }
            Operation::Try(variable, limits) => {
                let domain = self.domain(self.system.vocabulary.sort_of(*variable));
                within(&domain, self.limits(limits, tables))
                    .iter()
                    .any(|value| {
                        self.values[*variable] = *value;
                        self.solve(rest, tables, visit)
                    })
            }
            Operation::Either(branches) => branches.iter().any(|branch| {
                self.solve(branch, tables, &mut |this| this.solve(rest, tables, visit))
            }),
            Operation::Scan {
                symbol,
                cells,
                prefix,
                limits,
                is_choice,
            } => {
                let known = self.row(cells[..*prefix].iter().filter_map(Cell::term), tables);
                let limits = self.limits(limits, tables);
                let [first, last] = limits.map(|limit| known.and(limit));
                let mut rows = tables[*symbol].between(first.cells(), last.cells());
                let values = match cells.get(*prefix) {
                    Some(Cell::Binds(variable)) if *is_choice && self.is_narrow => {
                        let domain = self.domain(self.system.vocabulary.sort_of(*variable));
                        let first_omitted = rows.clone().nth(domain.len().max(FEW_ROWS));
                        first_omitted.map(|_| domain)
                    }
                    Some(_) | None => None,
                };
                let mut take = |row: &[Value]| {
                    self.fit(*symbol, cells, row, tables) && self.solve(rest, tables, visit)
                };
                let Some(values) = values else {
                    return rows.any(take);
                };
                within(&values, limits).iter().any(|value| {
                    let beginning = known.and(Some(*value));
                    let mut rows = tables[*symbol].starting_with(beginning.cells());
                    rows.any(&mut take)
                })
            }
        }
    }

    fn limits(&self, limits: &Limits, tables: &Tables) -> [Option<Value>; 2] {
        [&limits.least, &limits.greatest].map(|limit| Some(self.term(limit.as_ref()?, tables)))
    }

    /// Gives the variables of a scan their values from a row. Returns whether the row fits.
    fn fit(&mut self, symbol: SymbolId, cells: &[Cell], row: &[Value], tables: &Tables) -> bool {
        // The variables get their values first, since a term in any cell may use them.
        for (cell, value) in cells.iter().zip(row) {
            if let Cell::Binds(variable) = cell {
                self.values[*variable] = *value;
            }
        }
        let columns = columns(&self.system.vocabulary.symbols[symbol]);
        cells
            .iter()
            .zip(row)
            .zip(columns)
            .all(|((cell, value), column)| match cell {
                Cell::Binds(_) => true,
                Cell::Fits(term) => covers(*column, *value, self.term(term, tables)),
            })
    }

    /// Visits the changes that an update makes at `node`, until `visit` returns true. Returns
    /// whether it did. The same row may be added more than once.
    pub(super) fn changes(
        &mut self,
        update: &PlannedUpdate,
        node: NodeId,
        tables: &Tables,
        visit: &mut dyn FnMut(Change<'_>) -> bool,
    ) -> bool {
        match &update.node {
            Some(Term::Variable(variable)) => self.values[*variable] = node.value(),
            Some(other) if self.term(other, tables) != node.value() => return false,
            Some(_) | None => {}
        }
        if !self.holds(&update.condition, tables) {
            return false;
        }
        let table = &tables[update.symbol];
        match &update.effect {
            Effect::Emit(rows) => self.solve(rows, tables, &mut |this| {
                let row = this.row(&update.arguments, tables);
                let columns = columns(&this.system.vocabulary.symbols[update.symbol]);
                !table.implies(columns, row.cells()) && visit(Change::Add(row.cells()))
            }),
            Effect::Set(rows, term) => self.solve(rows, tables, &mut |this| {
                let row = this.row(&update.arguments, tables);
                let arguments = row.cells();
                let old = table.result(arguments);
                let new = this.term(term, tables);
                old != new
                    && visit(Change::Set {
                        arguments,
                        old,
                        new,
                    })
            }),
            Effect::Reset => table.rows().any(|row| {
                let arguments = &row[..row.len() - 1];
                let old = row[row.len() - 1];
                self.matches(update, row, tables)
                    && visit(Change::Set {
                        arguments,
                        old,
                        new: 0,
                    })
            }),
            Effect::Assign { removes, adds } => {
                let is_stopped = self.solve(removes, tables, &mut |this| {
                    visit(Change::Remove(this.row(&update.arguments, tables).cells()))
                });
                is_stopped
                    || self.solve(adds, tables, &mut |this| {
                        let row = this.row(&update.arguments, tables);
                        !table.has(row.cells()) && visit(Change::Add(row.cells()))
                    })
            }
        }
    }

    /// Gives the patterns of an update their values from a row. Returns whether the update concerns
    /// that row.
    fn matches(&mut self, update: &PlannedUpdate, row: &[Value], tables: &Tables) -> bool {
        self.work += 1;
        update
            .arguments
            .iter()
            .zip(row)
            .all(|(term, value)| match term {
                Term::Variable(variable) if update.patterns.contains(variable) => {
                    self.values[*variable] = *value;
                    true
                }
                Term::Variable(_) | Term::Zero | Term::Value(..) | Term::Apply(..) => {
                    self.term(term, tables) == *value
                }
            })
    }
}

/// Those of some ascending values that lie between two limits, each of which is included.
pub(super) fn within(values: &[Value], [least, greatest]: [Option<Value>; 2]) -> &[Value] {
    let values = &values[values.partition_point(|value| Some(*value) < least)..];
    &values[..values.partition_point(|value| greatest.is_none_or(|greatest| *value <= greatest))]
}
