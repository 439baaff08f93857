//! The immutable symbols and the quorums of one run, as far as its log has given them.

use std::cell::RefCell;
use std::collections::BTreeMap;

use quorate_machine::NodeSet;

use super::{Atom, LogError, Names, blank};
use crate::logic::{SortId, System};
use crate::refinement::evaluation::{Evaluator, Immutables};
use crate::refinement::table::Table;
use crate::refinement::values::{Quorum, UNMENTIONED, Value};

/// A log need not give the quorum with this name. It is then more than half of the nodes.
const MAJORITY: &str = "majority";

pub(super) struct Given {
    pub(super) nodes: NodeSet,
    /// For each immutable symbol, its rows. Here a function has a row for the result 0 too.
    pub(super) tables: Vec<Table>,
    /// The quorums, by the index of their kind and by their arguments.
    quorums: RefCell<BTreeMap<(usize, Vec<Value>), Quorum>>,
    /// The rows of relations that have been taken to be false. They must stay so.
    denied: RefCell<Vec<Table>>,
    /// The first row that was needed and not given since the last check, up to its result.
    lacking: RefCell<Option<String>>,
}

impl Given {
    pub(super) fn new(system: &System, nodes: NodeSet) -> Self {
        Self {
            nodes,
            tables: blank(system),
            quorums: RefCell::default(),
            denied: RefCell::new(blank(system)),
            lacking: RefCell::default(),
        }
    }

    pub(super) fn add(
        &mut self,
        system: &System,
        Atom { symbol, values }: &Atom,
    ) -> Result<(), LogError> {
        let declared = &system.vocabulary.symbols[*symbol];
        let name = &declared.name;
        let table = &mut self.tables[*symbol];
        if declared.is_function && table.has(&values[..values.len() - 1]) && !table.has(values) {
            return Err(LogError(format!(
                "`{name}` is immutable, and has already been given another result for these \
                 arguments"
            )));
        }
        if self.denied.get_mut()[*symbol].has(values) {
            return Err(LogError(format!(
                "an earlier step has taken this row of `{name}` to be false: give it sooner"
            )));
        }
        table.insert(values);
        Ok(())
    }

    pub(super) fn add_quorum(
        &mut self,
        system: &System,
        kind: usize,
        arguments: &[Value],
        quorum: Quorum,
    ) -> Result<(), LogError> {
        let entry = self.quorums.get_mut().entry((kind, arguments.to_vec()));
        if *entry.or_insert_with(|| quorum.clone()) == quorum {
            return Ok(());
        }
        Err(LogError(format!(
            "the quorum `{}` cannot change within a run: give it in the run's first line",
            system.quorums[kind].name
        )))
    }

    /// The arguments for which quorums are given. No table has them.
    pub(super) fn arguments_of_quorums(&self, system: &System) -> Vec<(SortId, Value)> {
        let mut values = Vec::new();
        for (kind, arguments) in self.quorums.borrow().keys() {
            let sorts = system.quorums[*kind].parameters.iter();
            values.extend(sorts.copied().zip(arguments.iter().copied()));
        }
        values
    }

    pub(super) fn named<'a>(&'a self, system: &'a System, names: Names<'a>) -> Named<'a> {
        self.lacking.take();
        Named {
            given: self,
            system,
            names,
        }
    }

    /// Fails if an evaluator has needed a value that the log has not given.
    pub(super) fn check_complete(&self, evaluator: &Evaluator<'_>) -> Result<(), LogError> {
        evaluator.finish().map_err(|_| {
            let lacking = self.lacking.take().unwrap_or_default();
            LogError(format!(
                "the step depends on {lacking}, which the log has not given: add its row to \
                 `given`, in this line or an earlier one"
            ))
        })
    }
}

/// The immutable symbols, together with the log's names for values.
pub(super) struct Named<'a> {
    given: &'a Given,
    system: &'a System,
    names: Names<'a>,
}

impl Named<'_> {
    fn symbol(&self, name: &str) -> Option<usize> {
        let mut symbols = self.system.vocabulary.symbols.iter();
        symbols.position(|symbol| symbol.name == name)
    }

    /// Remembers a question that has no answer.
    fn lacks<T>(&self, name: &str, sorts: &[SortId], arguments: &[Value]) -> Option<T> {
        self.given.lacking.borrow_mut().get_or_insert_with(|| {
            let evaluator = Evaluator::new(self.system, self, self.given.nodes, Vec::new());
            let arguments: Vec<String> = sorts
                .iter()
                .zip(arguments)
                .map(|(sort, argument)| evaluator.show(*sort, *argument))
                .collect();
            match arguments.as_slice() {
                [] => format!("`{name}`"),
                _ => format!("`{name}({})`", arguments.join(", ")),
            }
        });
        None
    }
}

impl Immutables for Named<'_> {
    fn quorum(&self, name: &str, arguments: &[Value]) -> Option<Quorum> {
        let kind = self
            .system
            .quorums
            .iter()
            .position(|quorum| quorum.name == name)?;
        let nodes = self.given.nodes;
        let key = (kind, arguments.to_vec());
        let mut quorums = self.given.quorums.borrow_mut();
        if name == MAJORITY && arguments.is_empty() {
            let majority = || Quorum::at_least(nodes.majority(), nodes);
            return Some(quorums.entry(key).or_insert_with(majority).clone());
        }
        let sorts = &self.system.quorums[kind].parameters;
        quorums
            .get(&key)
            .cloned()
            .or_else(|| self.lacks(name, sorts, arguments))
    }

    fn relation(&self, name: &str, arguments: &[Value]) -> Option<bool> {
        let symbol = self.symbol(name)?;
        let is_true = self.given.tables[symbol].has(arguments);
        if !is_true {
            self.given.denied.borrow_mut()[symbol].insert(arguments);
        }
        Some(is_true)
    }

    fn function(&self, name: &str, arguments: &[Value]) -> Option<Value> {
        let symbol = self.symbol(name)?;
        let row = self.given.tables[symbol].starting_with(arguments).next();
        row.map(|row| row[arguments.len()]).or_else(|| {
            let columns = self.system.vocabulary.symbols[symbol].columns.iter();
            let sorts: Vec<SortId> = columns.map(|column| column.sort).collect();
            self.lacks(name, &sorts, arguments)
        })
    }

    fn name(&self, sort: SortId, value: Value) -> Option<String> {
        if value == UNMENTIONED {
            Some("?".to_owned())
        } else {
            (self.names)(sort, value)
        }
    }
}
