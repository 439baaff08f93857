//! Takes the actions of a specification that a caller names, without any search.

use std::collections::BTreeMap;
use std::rc::Rc;

use quorate_machine::{NodeId, NodeSet};

use super::immutables::Given;
use super::{Atom, LogError, blank};
use crate::logic::{Kind, SymbolId, System};
use crate::refinement::evaluation::{Change, Evaluator};
use crate::refinement::program::{PlannedUpdate, Program};
use crate::refinement::table::Table;
use crate::refinement::values::{Argument, Quorum, Value};
use crate::source::SpecificationError;
use crate::specification::Specification;

/// One run of a specification, whose actions and arguments the caller chooses. Unlike with a
/// [`Judge`](super::Judge), every node knows each fact as soon as it is emitted.
///
/// The axioms are not tested, so the caller must give constants and quorums that satisfy them.
pub struct Interpreter<'a> {
    specification: &'a Specification,
    system: &'a System,
    program: &'a Program,
    given: Given,
    /// The facts. While a node takes an action, its local state is here too.
    tables: Vec<Rc<Table>>,
    /// The local symbols.
    locals: Vec<SymbolId>,
    /// For each node, a table for each of `locals`.
    states: BTreeMap<NodeId, Vec<Rc<Table>>>,
}

/// A guard that has kept an action from being taken.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FalseGuard {
    /// Its file and line, as in `raft.spec:60`.
    pub place: String,
    /// Its text.
    pub text: String,
}

/// A [`Change`] that owns its row.
enum Edit {
    Add(Vec<Value>),
    Remove(Vec<Value>),
    Set(Vec<Value>, Value),
}

impl<'a> Interpreter<'a> {
    /// Begins a run of so many nodes, each in the initial state. There may be at most 64. `init`
    /// must not read an immutable symbol, since none is given yet.
    ///
    /// # Errors
    ///
    /// If the specification has a mistake.
    pub fn new(
        specification: &'a Specification,
        node_count: usize,
    ) -> Result<Self, SpecificationError> {
        let system = specification.system()?;
        let program = specification.program()?;
        let symbols = &system.vocabulary.symbols;
        let locals: Vec<SymbolId> = (0..symbols.len())
            .filter(|id| symbols[*id].kind == Kind::Local)
            .collect();
        let tables: Vec<Rc<Table>> = blank(system).into_iter().map(Rc::new).collect();
        let state = || locals.iter().map(|id| Rc::clone(&tables[*id])).collect();
        let nodes = NodeSet::first(node_count);
        let mut interpreter = Self {
            specification,
            system,
            program,
            given: Given::new(system, nodes),
            states: nodes.iter().map(|node| (node, state())).collect(),
            tables,
            locals,
        };
        for node in nodes {
            interpreter.swap_state(node);
            interpreter.update(node, &program.init, &[]);
            interpreter.swap_state(node);
        }
        Ok(interpreter)
    }

    /// The sorts, the symbols and the actions of the specification.
    pub fn system(&self) -> &'a System {
        self.system
    }

    /// As [`Judge::give`](super::Judge::give).
    ///
    /// # Errors
    ///
    /// If that contradicts what was given before.
    pub fn give(&mut self, atom: &Atom) -> Result<(), LogError> {
        self.given.add(self.system, atom)
    }

    /// As [`Judge::give_quorum`](super::Judge::give_quorum).
    ///
    /// # Errors
    ///
    /// If that contradicts what was given before.
    pub fn give_quorum(
        &mut self,
        kind: usize,
        arguments: &[Value],
        quorum: Quorum,
    ) -> Result<(), LogError> {
        self.given.add_quorum(self.system, kind, arguments, quorum)
    }

    /// Lets `node` take the action with this index. `arguments` has the values of its other
    /// parameters.
    ///
    /// # Errors
    ///
    /// With the first guard that is false. The state is then unchanged.
    ///
    /// # Panics
    ///
    /// If the node or the number of arguments is wrong, or the action needs a value that was not
    /// given.
    pub fn take(
        &mut self,
        node: NodeId,
        action: usize,
        arguments: &[Value],
    ) -> Result<(), FalseGuard> {
        let declared = &self.system.actions[action];
        let planned = &self.program.actions[action];
        assert_eq!(1 + arguments.len(), declared.parameters.len());
        let values = [node.value()].into_iter().chain(arguments.iter().copied());
        let bindings: Vec<_> = declared.parameters.iter().copied().zip(values).collect();
        self.swap_state(node);
        let false_guard = self.evaluate(&bindings, |evaluator, tables| {
            let mut guards = planned.guards.iter();
            guards.position(|guard| !evaluator.holds(guard, tables))
        });
        if false_guard.is_none() {
            self.update(node, &planned.updates, &bindings);
        }
        self.swap_state(node);
        false_guard.map_or(Ok(()), |place| {
            let span = declared.guards[place].span;
            Err(FalseGuard {
                place: self.specification.source.place(span),
                text: self.specification.source.quote(span),
            })
        })
    }

    /// Moves the local state of a node into `tables`, or back.
    fn swap_state(&mut self, node: NodeId) {
        let state = self.states.get_mut(&node).expect("the node is of this run");
        for (id, table) in self.locals.iter().zip(state) {
            std::mem::swap(&mut self.tables[*id], table);
        }
    }

    /// Calls `work` with an evaluator in which some variables have these values.
    fn evaluate<T>(
        &self,
        bindings: &[(usize, Value)],
        work: impl FnOnce(&mut Evaluator<'_>, &[Rc<Table>]) -> T,
    ) -> T {
        let immutables = self.given.named(self.system, &|_, _| None);
        let mut evaluator = Evaluator::new(self.system, &immutables, self.given.nodes, Vec::new());
        for (variable, value) in bindings {
            evaluator.values[*variable] = *value;
        }
        let result = work(&mut evaluator, &self.tables);
        if let Err(missing) = self.given.check_complete(&evaluator) {
            panic!("{missing}");
        }
        result
    }

    /// Makes some updates, each of which reads the state before all of them.
    fn update(&mut self, node: NodeId, updates: &[PlannedUpdate], bindings: &[(usize, Value)]) {
        let mut edits = Vec::new();
        self.evaluate(bindings, |evaluator, tables| {
            for update in updates {
                evaluator.changes(update, node, tables, &mut |change| {
                    let edit = match change {
                        Change::Add(row) => Edit::Add(row.to_vec()),
                        Change::Remove(row) => Edit::Remove(row.to_vec()),
                        Change::Set { arguments, new, .. } => Edit::Set(arguments.to_vec(), new),
                    };
                    edits.push((update.symbol, edit));
                    false
                });
            }
        });
        for (symbol, edit) in edits {
            let table = Rc::make_mut(&mut self.tables[symbol]);
            match edit {
                Edit::Add(row) => table.insert(&row),
                Edit::Remove(row) => table.remove(&row),
                Edit::Set(arguments, result) => table.set(&arguments, result),
            }
        }
    }
}
