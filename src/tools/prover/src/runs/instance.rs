//! A specification whose sorts have fixed sizes. Each of its formulas is then a bit of a circuit.
//!
//! A state is a list of atoms. A relation has one atom for each row of arguments, and a function
//! one for each row of arguments and each result. A kind of quorum has one atom for each set of
//! nodes, so an instance includes every system of quorums that the axioms allow.

use std::ops::Range;

use super::circuit::{Bit, Circuit};
use crate::logic::{
    Binder, Comparison, Extent, Formula, Kind, NODE, NamedFormula, Quorum, Symbol, SymbolId,
    System, Term, VariableId,
};

/// The most atoms of a state.
const ATOMS_MAX: usize = 50_000;
/// The most parts of formulas that are translated for one instance. That takes about half a second.
const WORK_MAX: usize = 6_000_000;

/// The instance has too many atoms, or its formulas have too many variables.
#[derive(Debug)]
pub struct TooLarge;

/// The atoms of a symbol, or of a kind of quorum.
#[derive(Clone)]
pub(crate) struct Table {
    first: usize,
    /// The size of each column. The last column of a quorum is a set of nodes, as a mask of bits.
    pub shape: Vec<usize>,
}

impl Table {
    pub(crate) fn atoms(&self) -> Range<usize> {
        self.first..self.first + self.shape.iter().product::<usize>()
    }

    pub(crate) fn atom(&self, row: &[usize]) -> usize {
        let columns = self.shape.iter().zip(row);
        self.first + columns.fold(0, |sum, (size, value)| sum * size + value)
    }

    /// Each row with its atom. The atoms of one function's results are adjacent.
    pub(crate) fn rows(&self) -> impl Iterator<Item = (Vec<usize>, usize)> + use<> {
        rows(self.shape.clone()).zip(self.atoms())
    }
}

/// All rows of numbers below these sizes, in lexicographic order.
pub fn rows(sizes: Vec<usize>) -> impl Iterator<Item = Vec<usize>> {
    std::iter::successors(Some(vec![0; sizes.len()]), move |row| {
        let column = (0..row.len()).rfind(|column| row[*column] + 1 < sizes[*column])?;
        let mut next = row.clone();
        next[column] += 1;
        next[column + 1..].fill(0);
        Some(next)
    })
}

/// The members of a set of nodes.
pub(crate) fn members(set: usize) -> impl Iterator<Item = usize> {
    super::circuit::each_lane(set as u64)
}

/// The rows that some terms may have as their values, each with the condition for that.
pub(crate) type Cases = Vec<(Vec<usize>, Bit)>;

pub(crate) struct Instance<'a> {
    pub system: &'a System,
    /// The size of each sort.
    pub sizes: Vec<usize>,
    pub circuit: Circuit,
    pub symbols: Vec<Table>,
    pub quorums: Vec<Table>,
    pub atoms: usize,
    /// The present value of each variable.
    values: Vec<usize>,
    work: usize,
}

impl<'a> Instance<'a> {
    pub(crate) fn new(system: &'a System, sizes: &[usize]) -> Result<Self, TooLarge> {
        let mut atoms = 0_usize;
        let mut table = |shape: Vec<usize>| {
            let first = atoms;
            atoms = atoms.saturating_add(shape.iter().copied().fold(1, usize::saturating_mul));
            Table { first, shape }
        };
        let symbols = system
            .vocabulary
            .symbols
            .iter()
            .map(|symbol| {
                table(
                    symbol
                        .columns
                        .iter()
                        .map(|column| sizes[column.sort])
                        .collect(),
                )
            })
            .collect();
        let sets = (0..sizes[NODE]).fold(1_usize, |sets, _| sets.saturating_mul(2));
        let quorums = system
            .quorums
            .iter()
            .map(|kind| {
                let parameters = kind.parameters.iter().map(|sort| sizes[*sort]);
                table(parameters.chain([sets]).collect())
            })
            .collect();
        if atoms > ATOMS_MAX {
            return Err(TooLarge);
        }
        Ok(Self {
            system,
            sizes: sizes.to_vec(),
            circuit: Circuit::new(atoms),
            symbols,
            quorums,
            atoms,
            values: vec![0; system.vocabulary.variables.len()],
            work: 0,
        })
    }

    /// Each symbol with its table. The tables are copies, so the caller may extend the circuit.
    pub(crate) fn tables(&self) -> impl Iterator<Item = (&'a Symbol, Table)> + use<'a> {
        let symbols = &self.system.vocabulary.symbols;
        symbols.iter().zip(self.symbols.clone())
    }

    pub(crate) fn spend(&mut self, work: usize) -> Result<(), TooLarge> {
        self.work += work;
        if self.work > WORK_MAX {
            return Err(TooLarge);
        }
        Ok(())
    }

    /// Allows as much work again, to print a run that has been found.
    pub(crate) fn renew_budget(&mut self) {
        self.work = 0;
    }

    /// True in the states that satisfy the axioms, and have a quorum of each kind and a result for
    /// each immutable function.
    pub(crate) fn assumptions(&mut self) -> Result<Bit, TooLarge> {
        self.assumptions_with(&self.quorums.clone())
    }

    /// As [`Instance::assumptions`], but only some kinds must have a quorum.
    pub(crate) fn assumptions_with(&mut self, quorums: &[Table]) -> Result<Bit, TooLarge> {
        let mut parts = vec![self.functions_have_results(|kind| kind == Kind::Immutable)];
        for table in quorums {
            parts.push(self.circuit.any(table.atoms().map(Bit::input)));
        }
        for axiom in &self.system.axioms {
            parts.push(self.holds(axiom)?);
        }
        Ok(self.circuit.all(parts))
    }

    /// True if each immutable function has exactly one result. The others begin with one, and every
    /// update keeps that so.
    pub(crate) fn functions_have_results(&mut self, is_included: impl Fn(Kind) -> bool) -> Bit {
        let tables = self.tables();
        let circuit = &mut self.circuit;
        let mut rules = Vec::new();
        for (_, table) in
            tables.filter(|(symbol, _)| symbol.is_function && is_included(symbol.kind))
        {
            let results = table.shape[table.shape.len() - 1];
            for first in table.atoms().step_by(results) {
                let mut has_result = Bit::FALSE;
                for is_result in (first..first + results).map(Bit::input) {
                    rules.push(!circuit.and(has_result, is_result));
                    has_result = circuit.or(has_result, is_result);
                }
                rules.push(has_result);
            }
        }
        circuit.all(rules)
    }

    /// All rows of values for some variables.
    pub(crate) fn rows(&self, of: &[VariableId]) -> impl Iterator<Item = Vec<usize>> + use<> {
        let size = |variable: &VariableId| self.sizes[self.system.vocabulary.sort_of(*variable)];
        rows(of.iter().map(size).collect())
    }

    pub(crate) fn bind(&mut self, variables: &[VariableId], row: &[usize]) {
        for (variable, value) in variables.iter().zip(row) {
            self.values[*variable] = *value;
        }
    }

    pub(crate) fn holds(&mut self, formula: &NamedFormula) -> Result<Bit, TooLarge> {
        let truths = self.truths(&formula.variables, &formula.body)?;
        Ok(self.circuit.all(truths))
    }

    /// The truth of a formula for each of the [`Instance::rows`] of some variables.
    pub(crate) fn truths(
        &mut self,
        variables: &[VariableId],
        formula: &Formula,
    ) -> Result<Vec<Bit>, TooLarge> {
        let rows = self.rows(variables);
        let truth = |row: Vec<usize>| {
            self.bind(variables, &row);
            self.truth(formula)
        };
        rows.map(truth).collect()
    }

    /// The truth of a formula whose free variables are bound.
    pub(crate) fn truth(&mut self, formula: &Formula) -> Result<Bit, TooLarge> {
        self.spend(1)?;
        Ok(match formula {
            Formula::Atom(symbol, terms) => self.atom(*symbol, terms)?,
            Formula::Compare(comparison, left, right) => self.compare(*comparison, left, right)?,
            Formula::Not(body) => !self.truth(body)?,
            Formula::And(parts) => self.have_truth(parts, true)?,
            Formula::Or(parts) => !self.have_truth(parts, false)?,
            Formula::Quantified(binder, variables, body) => {
                let truths = self.truths(variables, body)?;
                match binder {
                    Binder::Forall => self.circuit.all(truths),
                    Binder::Exists => self.circuit.any(truths),
                    Binder::Members(quorum) => self.some_quorum(quorum, &truths)?,
                    Binder::Shared(quorums) => self.meet(quorums, &truths)?,
                }
            }
        })
    }

    /// True if all these formulas have the truth `wanted`.
    pub(crate) fn have_truth<'f>(
        &mut self,
        formulas: impl IntoIterator<Item = &'f Formula>,
        wanted: bool,
    ) -> Result<Bit, TooLarge> {
        let mut all = Bit::TRUE;
        for formula in formulas {
            let truth = self.truth(formula)?;
            all = self.circuit.and(all, if wanted { truth } else { !truth });
            if all == Bit::FALSE {
                break;
            }
        }
        Ok(all)
    }

    fn atom(&mut self, symbol: SymbolId, terms: &[Term]) -> Result<Bit, TooLarge> {
        let cases = self.cases(terms)?;
        Ok(look_up(&mut self.circuit, &self.symbols[symbol], &cases, 0))
    }

    fn compare(&mut self, by: Comparison, left: &Term, right: &Term) -> Result<Bit, TooLarge> {
        let cases = self.cases([left, right])?.into_iter();
        let true_cases = cases.filter(|(row, _)| match by {
            Comparison::Equal => row[0] == row[1],
            Comparison::AtMost => row[0] <= row[1],
            Comparison::Next => row[0] + 1 == row[1],
        });
        let conditions = true_cases.map(|(_, condition)| condition);
        Ok(self.circuit.any(conditions))
    }

    /// True if some quorum consists of nodes for which the `truths` hold.
    fn some_quorum(&mut self, quorum: &Quorum, truths: &[Bit]) -> Result<Bit, TooLarge> {
        let mut found = Bit::FALSE;
        for (set, is_quorum) in self.sets(quorum)?.into_iter().enumerate() {
            let all = self.circuit.all(members(set).map(|node| truths[node]));
            let suits = self.circuit.and(is_quorum, all);
            found = self.circuit.or(found, suits);
        }
        Ok(found)
    }

    /// True if any quorums of these kinds share a node for which the `truths` hold.
    fn meet(&mut self, quorums: &[Quorum], truths: &[Bit]) -> Result<Bit, TooLarge> {
        // For each set of nodes, whether it is the intersection of some quorums of the kinds so
        // far.
        let mut is_common = self.sets(&quorums[0])?;
        for quorum in &quorums[1..] {
            let is_quorum = self.sets(quorum)?;
            self.spend(is_quorum.len() * is_common.len())?;
            let mut narrowed = vec![Bit::FALSE; is_common.len()];
            for (common, is_common) in is_common.into_iter().enumerate() {
                for (set, is_quorum) in is_quorum.iter().enumerate() {
                    let both = self.circuit.and(is_common, *is_quorum);
                    narrowed[common & set] = self.circuit.or(narrowed[common & set], both);
                }
            }
            is_common = narrowed;
        }
        let mut all = Bit::TRUE;
        for (set, is_common) in is_common.into_iter().enumerate() {
            let has_witness = self.circuit.any(members(set).map(|node| truths[node]));
            let suits = self.circuit.or(!is_common, has_witness);
            all = self.circuit.and(all, suits);
        }
        Ok(all)
    }

    /// For each set of nodes, whether it is such a quorum.
    fn sets(&mut self, quorum: &Quorum) -> Result<Vec<Bit>, TooLarge> {
        let cases = self.cases(&quorum.arguments)?;
        let sets = 1 << self.sizes[NODE];
        self.spend(sets)?;
        let circuit = &mut self.circuit;
        let table = &self.quorums[quorum.kind];
        Ok((0..sets)
            .map(|set| look_up(circuit, table, &cases, set))
            .collect())
    }

    pub(crate) fn cases<'t>(
        &mut self,
        terms: impl IntoIterator<Item = &'t Term>,
    ) -> Result<Cases, TooLarge> {
        let mut cases = vec![(Vec::new(), Bit::TRUE)];
        for term in terms {
            let value = match term {
                Term::Zero => 0,
                Term::Value(_, position) => *position,
                Term::Variable(variable) => self.values[*variable],
                Term::Apply(function, arguments) => {
                    cases = self.extend_by_results(&cases, *function, arguments)?;
                    continue;
                }
            };
            cases.iter_mut().for_each(|(row, _)| row.push(value));
        }
        Ok(cases)
    }

    /// Splits each case by the results that a function may have.
    fn extend_by_results(
        &mut self,
        cases: &Cases,
        function: SymbolId,
        arguments: &[Term],
    ) -> Result<Cases, TooLarge> {
        let arguments_cases = self.cases(arguments)?;
        let results = self.symbols[function].shape[arguments.len()];
        self.spend(results * (cases.len() + arguments_cases.len()))?;
        let circuit = &mut self.circuit;
        let table = &self.symbols[function];
        let mut extended = Vec::new();
        for result in 0..results {
            let is_result = look_up(circuit, table, &arguments_cases, result);
            for (row, condition) in cases {
                let row = [row.as_slice(), &[result]].concat();
                extended.push((row, circuit.and(*condition, is_result)));
            }
        }
        Ok(extended)
    }
}

/// The truth of the atom that some cases select. If their rows lack the last column of the table,
/// then `last` is its value. Otherwise `last` is 0.
fn look_up(circuit: &mut Circuit, table: &Table, cases: &Cases, last: usize) -> Bit {
    let mut truth = Bit::FALSE;
    for (row, condition) in cases {
        let width: usize = table.shape[row.len()..].iter().product();
        let atom = table.first + (table.atom(row) - table.first) * width + last;
        let selected = circuit.and(*condition, Bit::input(atom));
        truth = circuit.or(truth, selected);
    }
    truth
}

/// The neighbours of a fact's row that are true whenever it is, because a column has `..`.
pub(crate) fn implied_atoms(symbol: &Symbol, table: &Table, row: &[usize]) -> Vec<usize> {
    let columns = symbol.columns.iter().enumerate();
    let implied = columns.filter_map(|(place, column)| {
        let value = match column.extent {
            Extent::Exact => None,
            Extent::UpTo => row[place].checked_sub(1),
            Extent::From => Some(row[place] + 1).filter(|next| *next < table.shape[place]),
        };
        Some(table.atom(&[&row[..place], &[value?], &row[place + 1..]].concat()))
    });
    implied.collect()
}
