//! Translates formulas into [flat](super::flat_formula) ones, which have no functions and no
//! quorums.
//!
//! A function becomes a relation with at most one result. That a result exists is at first assumed
//! only where an action needs it. This loses no soundness, and keeps most obligations decidable
//! (Padon, Losa, Sagiv and Shoham, *Paxos Made EPR*, OOPSLA 2017, §3). A kind of quorum becomes a
//! sort, with one relation for its members and one for its arguments. Nothing is counted: a proof
//! knows about quorums only what the axioms say.
//!
//! For example, `term(N) <= t` for all `N` becomes "for all `N` and `R`, if `term(N, R)` then
//! `R <= t`". In a real state a function has exactly one result, so there a formula and its
//! translation have the same truth, under a negation too. The translation only has further models,
//! in which results are missing. Those can prevent a proof, but cannot cause one.

use std::rc::Rc;

use super::flat_formula::Flat;
use crate::logic::{
    Assigned, Binder, Column, Comparison, Extent, Formula, Kind, NODE, Quorum, Sort, SortId,
    Symbol, SymbolId, System, Term, Update, VariableId, Vocabulary,
};

/// The vocabulary of flat formulas, and the built-in axioms that the translation adds.
#[derive(Clone)]
pub(super) struct Theory {
    /// The vocabulary of the specification, with further sorts, symbols and variables at the end.
    pub(super) vocabulary: Vocabulary,
    /// For each sort, the constant 0, if the sort is ordered.
    pub(super) zeros: Vec<Option<VariableId>>,
    /// For each sort, a constant for each of its values, if the sort is an enumeration.
    values: Vec<Vec<VariableId>>,
    pub(super) quorums: Vec<QuorumSymbols>,
    /// A function has at most one result, a fact with `..` holds for its whole range, and an
    /// enumeration has exactly its values.
    pub(super) axioms: Vec<Rc<Flat>>,
    /// A function has at least one result.
    pub(super) totality: Vec<Rc<Flat>>,
}

#[derive(Clone, Copy)]
pub(super) struct QuorumSymbols {
    pub(super) sort: SortId,
    /// `member(node, set)`.
    pub(super) member: SymbolId,
    /// `of(set, arguments..)`: the set is a quorum for these arguments.
    pub(super) of: SymbolId,
}

impl Theory {
    pub(super) fn new(system: &System) -> Self {
        let mut theory = Self {
            vocabulary: system.vocabulary.clone(),
            zeros: Vec::new(),
            values: Vec::new(),
            quorums: Vec::new(),
            axioms: Vec::new(),
            totality: Vec::new(),
        };
        for kind in &system.quorums {
            theory.add_quorum(&kind.name, &kind.parameters);
        }
        for sort in 0..theory.vocabulary.sorts.len() {
            let is_ordered = theory.vocabulary.sorts[sort].is_ordered;
            let zero = is_ordered.then(|| theory.vocabulary.new_variable("zero", sort));
            theory.zeros.push(zero);
            theory.add_values(sort);
        }
        for (id, symbol) in system.vocabulary.symbols.iter().enumerate() {
            theory.add_axioms(id, symbol);
        }
        theory
    }

    /// Names the values of a sort. To the solver, an enumeration is an ordered sort whose members
    /// are some ascending constants. So a model numbers these members by their positions.
    fn add_values(&mut self, sort: SortId) {
        let names = self.vocabulary.sorts[sort].values.clone();
        let (Some(zero), [_, others @ ..]) = (self.zeros[sort], names.as_slice()) else {
            self.values.push(Vec::new());
            return;
        };
        let mut values = vec![zero];
        values.extend(
            others
                .iter()
                .map(|name| self.vocabulary.new_variable(name, sort)),
        );
        for pair in values.windows(2) {
            let is_ascending = Flat::AtMost(pair[1], pair[0]).negated();
            self.axioms.push(Rc::new(is_ascending));
        }
        let any = self.vocabulary.new_variable("any", sort);
        let choices = values.iter().map(|value| Flat::Equal(any, *value));
        let is_complete = Flat::Or(choices.collect()).for_all(vec![any]);
        self.axioms.push(Rc::new(is_complete));
        self.values.push(values);
    }

    fn add_quorum(&mut self, name: &str, parameters: &[SortId]) {
        let Vocabulary { sorts, symbols, .. } = &mut self.vocabulary;
        // Read the new sort as all sets of nodes, of which `of` picks the quorums. No built-in
        // axiom says that two sets with the same members are equal, or that any set is a quorum.
        let sort = sorts.len();
        sorts.push(Sort {
            name: name.into(),
            is_ordered: false,
            values: Vec::new(),
        });
        let mut relation = |suffix: &str, sorts: &[SortId]| {
            let extent = Extent::Exact;
            symbols.push(Symbol {
                name: format!("{name}.{suffix}"),
                kind: Kind::Immutable,
                columns: sorts.iter().map(|&sort| Column { sort, extent }).collect(),
                is_function: false,
            });
            symbols.len() - 1
        };
        self.quorums.push(QuorumSymbols {
            sort,
            member: relation("member", &[NODE, sort]),
            of: relation("of", &[&[sort], parameters].concat()),
        });
    }

    /// A new variable for each column of a symbol.
    pub(super) fn new_row(&mut self, symbol: SymbolId) -> Vec<VariableId> {
        let columns = self.vocabulary.symbols[symbol].columns.clone();
        let variables = columns
            .iter()
            .map(|column| self.vocabulary.new_variable("x", column.sort));
        variables.collect()
    }

    fn add_axioms(&mut self, id: SymbolId, symbol: &Symbol) {
        for (place, column) in symbol.columns.iter().enumerate() {
            let is_result = symbol.is_function && place + 1 == symbol.columns.len();
            if column.extent == Extent::Exact && !is_result {
                continue;
            }
            // Two rows that differ only in this column.
            let row = self.new_row(id);
            let one = row[place];
            let other = self.vocabulary.new_variable("y", column.sort);
            let atom = Flat::Atom(id, row.clone());
            let second = atom.renamed(&[(one, other)]);
            // Every obligation assumes these built-in axioms, and none proves them, so they must
            // hold in all reachable states by construction. A function begins with one result, and
            // an assignment replaces it by one. A fact begins false, and only `emit` changes it,
            // for a whole range at once.
            let axiom = if is_result {
                // This "for all, exists" asks for a result for each element, and the result may be
                // a new element that needs results in turn. So it is kept apart from the built-in
                // axioms.
                let has_result = atom.clone().for_some(vec![one]);
                self.totality
                    .push(Rc::new(has_result.for_all(row[..place].to_vec())));
                atom.and(second).implies(Flat::Equal(one, other))
            } else {
                atom.and(covers(column.extent, one, other)).implies(second)
            };
            self.axioms
                .push(Rc::new(axiom.for_all([row, vec![other]].concat())));
        }
    }
}

/// The formula that an argument `given` of an update stands for the value `asked` too.
pub(super) fn covers(extent: Extent, given: VariableId, asked: VariableId) -> Flat {
    match extent {
        Extent::Exact => Flat::Equal(asked, given),
        Extent::UpTo => Flat::AtMost(asked, given),
        Extent::From => Flat::AtMost(given, asked),
    }
}

/// An update of a relation. The result of a function is a pattern in its last column.
pub(super) struct FlatUpdate {
    pub(super) symbol: SymbolId,
    pub(super) arguments: Vec<VariableId>,
    pub(super) patterns: Vec<VariableId>,
    pub(super) condition: Flat,
    pub(super) value: Flat,
}

/// The variables of one quantifier, and the results of functions that depend on them.
#[derive(Default)]
struct Scope {
    variables: Vec<VariableId>,
    /// For each application of a function, its row. The last variable is the result.
    results: Vec<(SymbolId, Vec<VariableId>)>,
}

impl Scope {
    /// All variables of the scope, and the formula that says what the results are.
    fn close(self) -> (Vec<VariableId>, Flat) {
        let results = self.results.into_iter();
        let atoms = results.map(|(symbol, row)| Flat::Atom(symbol, row));
        (self.variables, Flat::And(atoms.collect()))
    }
}

/// The translation of formulas that share their constants.
pub(super) struct Lowering<'a> {
    theory: &'a mut Theory,
    /// The enclosing quantifiers, the innermost last. The first scope is that of the constants.
    scopes: Vec<Scope>,
}

impl<'a> Lowering<'a> {
    pub(super) fn new(theory: &'a mut Theory) -> Self {
        let scopes = vec![Scope::default()];
        Self { theory, scopes }
    }

    /// Returns the variables for the results that depend on constants alone, and their meaning.
    pub(super) fn finish(mut self) -> (Vec<VariableId>, Flat) {
        self.scopes.swap_remove(0).close()
    }

    /// Returns a variable for the result of a function. The innermost quantifier that binds one of
    /// the arguments binds the result too, so that no quantifiers begin to alternate.
    pub(super) fn result(&mut self, function: SymbolId, mut row: Vec<VariableId>) -> VariableId {
        let binds = |scope: &Scope| {
            row.iter()
                .any(|variable| scope.variables.contains(variable))
        };
        // Further out, an argument would have no value yet. A result is itself a variable of its
        // scope, so in `f(g(X))` the result of `f` is bound with `X` too. If all arguments are
        // constants, so is the result.
        let depth = self.scopes.iter().rposition(binds).unwrap_or(0);
        let scope = &mut self.scopes[depth];
        // All formulas of one translation read the same state, so equal applications can share
        // their result. A known row is longer than `row` only by that result.
        let mut known = scope.results.iter();
        let found = known.find(|(symbol, cells)| *symbol == function && cells.starts_with(&row));
        if let Some((_, known)) = found {
            return known[row.len()];
        }
        let symbol = &self.theory.vocabulary.symbols[function];
        let name = symbol.name.clone();
        let sort = symbol.columns[row.len()].sort;
        let result = self.theory.vocabulary.new_variable(&name, sort);
        row.push(result);
        scope.variables.push(result);
        scope.results.push((function, row));
        result
    }

    fn term(&mut self, term: &Term, sort: SortId) -> VariableId {
        match term {
            Term::Variable(variable) => *variable,
            Term::Zero => {
                self.theory.zeros[sort].expect("the language has 0 only in ordered sorts")
            }
            Term::Value(sort, position) => self.theory.values[*sort][*position],
            Term::Apply(function, arguments) => {
                let row = self.terms(*function, 0, arguments);
                self.result(*function, row)
            }
        }
    }

    /// Translates the arguments of a symbol, which begin at its column `first`.
    fn terms(&mut self, symbol: SymbolId, first: usize, terms: &[Term]) -> Vec<VariableId> {
        let columns = self.theory.vocabulary.symbols[symbol].columns.clone();
        let pairs = terms.iter().zip(&columns[first..]);
        pairs
            .map(|(term, column)| self.term(term, column.sort))
            .collect()
    }

    /// Translates `body` under a quantifier of `variables`. Returns all variables that the
    /// quantifier has to bind, the meaning of the results among them, and the body.
    fn scoped(
        &mut self,
        variables: &[VariableId],
        body: impl FnOnce(&mut Self) -> Flat,
    ) -> (Vec<VariableId>, Flat, Flat) {
        self.scopes.push(Scope {
            variables: variables.to_vec(),
            results: Vec::new(),
        });
        let body = body(self);
        let (variables, results) = self.scopes.pop().unwrap_or_default().close();
        (variables, results, body)
    }

    /// Translates "for all `variables`, `body`". Returns the quantifier's variables and its body.
    pub(super) fn universal(
        &mut self,
        variables: &[VariableId],
        body: &Formula,
    ) -> (Vec<VariableId>, Flat) {
        let (variables, results, body) = self.scoped(variables, |this| this.formula(body));
        (variables, results.implies(body))
    }

    pub(super) fn formula(&mut self, formula: &Formula) -> Flat {
        match formula {
            Formula::Atom(symbol, terms) => Flat::Atom(*symbol, self.terms(*symbol, 0, terms)),
            Formula::Compare(comparison, left, right) => self.compare(*comparison, [left, right]),
            Formula::Not(body) => self.formula(body).negated(),
            Formula::And(parts) => Flat::And(parts.iter().map(|part| self.formula(part)).collect()),
            Formula::Or(parts) => Flat::Or(parts.iter().map(|part| self.formula(part)).collect()),
            Formula::Quantified(binder, variables, body) => {
                self.quantified(binder, variables, body)
            }
        }
    }

    fn compare(&mut self, comparison: Comparison, terms: [&Term; 2]) -> Flat {
        let vocabulary = &self.theory.vocabulary;
        let sort = terms.iter().find_map(|term| vocabulary.sort_of_term(term));
        // The arguments of a definition can make both sides 0.
        let Some(sort) = sort else {
            return match comparison {
                Comparison::Equal | Comparison::AtMost => Flat::TRUE,
                Comparison::Next => Flat::FALSE,
            };
        };
        let [left, right] = terms.map(|term| self.term(term, sort));
        match comparison {
            Comparison::Equal => Flat::Equal(left, right),
            Comparison::AtMost => Flat::AtMost(left, right),
            Comparison::Next => {
                // There is no arithmetic: the successor is a larger value with nothing in between.
                // Nothing says that a value has a successor, so a model can be finite.
                let other = self.theory.vocabulary.new_variable("between", sort);
                let is_outside = Flat::AtMost(other, left).or(Flat::AtMost(right, other));
                let is_larger = Flat::AtMost(right, left).negated();
                is_larger.and(is_outside.for_all(vec![other]))
            }
        }
    }

    fn quantified(&mut self, binder: &Binder, bound: &[VariableId], body: &Formula) -> Flat {
        let mut sets = Vec::new();
        let mut are_quorums = Vec::new();
        let mut is_member = Vec::new();
        // A plain quantifier has no quorums. Then `sets` stays empty, the two conjunctions are
        // true, and the formulas at the end are an ordinary "for all" and "exists".
        for Quorum { kind, arguments } in binder.quorums() {
            let QuorumSymbols { sort, member, of } = self.theory.quorums[*kind];
            let set = self.theory.vocabulary.new_variable("set", sort);
            sets.push(set);
            are_quorums.push(Flat::Atom(
                of,
                [vec![set], self.terms(of, 1, arguments)].concat(),
            ));
            is_member.push(Flat::Atom(member, vec![bound[0], set]));
        }
        let (variables, results, body) = self.scoped(bound, |this| this.formula(body));
        let are_quorums = Flat::And(are_quorums);
        // Since a function has exactly one result, "for all results" and "for some result" mean the
        // same. So the results can join either kind of quantifier.
        let range = Flat::And(is_member).and(results);
        match binder {
            Binder::Forall | Binder::Members(_) => {
                // Some set is a quorum, and all its members satisfy the body.
                let all_satisfy = range.implies(body).for_all(variables);
                are_quorums.and(all_satisfy).for_some(sets)
            }
            Binder::Exists | Binder::Shared(_) => {
                // Any quorums of these kinds have a common member that satisfies the body. An axiom
                // of this form is how a proof learns that quorums intersect.
                let one_satisfies = range.and(body).for_some(variables);
                are_quorums.implies(one_satisfies).for_all(sets)
            }
        }
    }

    /// Replaces each pattern in a column with `..` by a new one, which stands for any value in the
    /// range of the old one. Returns the formulas that say so. With `fact has(..index)`,
    /// `emit has(I) where F` thus makes `has(J)` true if some `I` satisfies `F` and `J <= I`.
    fn widen(
        &mut self,
        symbol: SymbolId,
        arguments: &mut [VariableId],
        patterns: &mut [VariableId],
    ) -> Vec<Flat> {
        let columns = self.theory.vocabulary.symbols[symbol].columns.clone();
        let mut ranges = Vec::new();
        for (argument, column) in arguments.iter_mut().zip(columns) {
            let pattern = patterns.iter_mut().find(|pattern| *pattern == argument);
            if let Some(pattern) = pattern.filter(|_| column.extent != Extent::Exact) {
                let asked = self.theory.vocabulary.new_variable("asked", column.sort);
                ranges.push(covers(column.extent, *argument, asked));
                *argument = asked;
                *pattern = asked;
            }
        }
        ranges
    }

    pub(super) fn update(&mut self, update: &Update) -> FlatUpdate {
        let mut arguments = self.terms(update.symbol, 0, &update.arguments);
        let mut patterns = update.patterns.clone();
        let (mut inner, results, value) = match &update.value {
            Assigned::Formula(formula) => {
                let ranges = self.widen(update.symbol, &mut arguments, &mut patterns);
                let variables = [update.patterns.as_slice(), &patterns].concat();
                self.scoped(&variables, |this| {
                    let value = this.formula(formula);
                    ranges.into_iter().fold(value, Flat::and)
                })
            }
            // `f(a) := t` becomes `f(a, R) := (R = t)` for all `R`, which clears the old result and
            // sets the new one in a single update.
            Assigned::Term(term) => {
                let sort =
                    self.theory.vocabulary.symbols[update.symbol].columns[arguments.len()].sort;
                let result = self.theory.vocabulary.new_variable("result", sort);
                arguments.push(result);
                patterns.push(result);
                self.scoped(&patterns, |this| Flat::Equal(result, this.term(term, sort)))
            }
        };
        // The variables that remain are results that depend on a pattern, as in `r(X) := f(X) = 0`.
        // They differ from row to row, so the value has to bind them itself, like the patterns
        // that `widen` has replaced.
        inner.retain(|variable| !patterns.contains(variable));
        FlatUpdate {
            symbol: update.symbol,
            arguments,
            patterns,
            condition: self.formula(&update.condition),
            value: if inner.is_empty() {
                value
            } else {
                results.and(value).for_some(inner)
            },
        }
    }
}
