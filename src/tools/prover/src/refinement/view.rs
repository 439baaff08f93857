//! The two outputs of an abstraction (a refinement mapping): *views*, which are a node's state in
//! the terms of the specification, and suggested actions.

use quorate_machine::NodeId;

use super::table::{Table, columns};
use super::values::{Argument, Arguments, Value, member};
use crate::logic::{COLUMNS_MAX, Kind, System};

/// The local state of a node, and the facts that the node knows or claims.
///
/// A name that the specification lacks, or a wrong number of arguments, fails the step with a
/// message that says so.
#[derive(Debug)]
pub struct View<'a> {
    system: &'a System,
    tables: Vec<Table>,
    /// False once the node's state has been added.
    takes_state: bool,
    mistake: Option<String>,
}

impl<'a> View<'a> {
    pub(super) fn new(system: &'a System) -> Self {
        Self {
            system,
            tables: system.vocabulary.symbols.iter().map(Table::new).collect(),
            takes_state: true,
            mistake: None,
        }
    }

    /// Makes a local relation true, or gives a local function its result as the last argument.
    /// The first argument, which is the node itself, is left out:
    /// `view.local("leader", ())`, `view.local("term", 3_u64)`, `view.local("log", (index, term))`.
    pub fn local(&mut self, name: &str, arguments: impl Arguments) {
        arguments.with_values(|row| self.add(Kind::Local, name, row));
    }

    /// Adds a fact, such as `view.fact("vote", (from, term, to))`. A fact is a relation of the
    /// specification that all nodes share, and that never becomes false again.
    pub fn fact(&mut self, name: &str, arguments: impl Arguments) {
        arguments.with_values(|row| self.add(Kind::Fact, name, row));
    }

    fn add(&mut self, kind: Kind, name: &str, row: &[Value]) {
        if let Err(mistake) = self.try_add(kind, name, row) {
            self.mistake.get_or_insert(mistake);
        }
    }

    fn try_add(&mut self, kind: Kind, name: &str, row: &[Value]) -> Result<(), String> {
        let vocabulary = &self.system.vocabulary;
        let mut symbols = vocabulary.symbols.iter().zip(&mut self.tables);
        let found = symbols.find(|(symbol, _)| symbol.kind == kind && symbol.name == name);
        let Some((symbol, table)) = found else {
            let word = if kind == Kind::Local { "local" } else { "fact" };
            return Err(format!(
                "adds `{name}`, which the specification does not declare as `{word}`"
            ));
        };
        let columns = columns(symbol);
        if columns.len() != row.len() {
            let sorts = columns
                .iter()
                .map(|column| &*vocabulary.sorts[column.sort].name)
                .collect::<Vec<_>>();
            let count = row.len();
            let sorts = sorts.join(", ");
            return Err(format!(
                "gives `{name}` {count} arguments, but must give it ({sorts})"
            ));
        }
        if kind == Kind::Local && !self.takes_state {
            return Err(format!(
                "adds the local `{name}` for a message or an event: use a fact"
            ));
        }
        let mut members = [0; COLUMNS_MAX];
        for (place, (column, value)) in columns.iter().zip(row).enumerate() {
            members[place] = member(&vocabulary.sorts[column.sort], *value, name)?;
        }
        let row = &members[..row.len()];
        match row.split_last().filter(|_| symbol.is_function) {
            Some((result, key)) if table.has(key) && table.result(key) != *result => {
                return Err(format!("gives the function `{name}` two results"));
            }
            // A result of 0 gets no row, so that equal functions have equal tables.
            Some((0, _)) => {}
            Some(_) | None => table.insert(row),
        }
        Ok(())
    }

    pub(super) fn end_state(&mut self) {
        self.takes_state = false;
    }

    /// Fails with the abstraction's first mistake.
    pub(super) fn finish(&self) -> Result<(), String> {
        let mistake = self.mistake.as_ref();
        mistake.map_or(Ok(()), |mistake| Err(format!("its abstraction {mistake}")))
    }

    /// One table for each symbol of the specification.
    pub(super) fn tables(&self) -> &[Table] {
        &self.tables
    }

    /// True if the other view has the same local state, and no further facts.
    pub(super) fn includes(&self, other: &View<'_>) -> bool {
        let tables = self.tables.iter().zip(&other.tables);
        let mut pairs = self.system.vocabulary.symbols.iter().zip(tables);
        pairs.all(|(symbol, (ours, theirs))| {
            let is_known = |row| ours.implies(columns(symbol), row);
            ours == theirs || (symbol.kind == Kind::Fact && theirs.rows().all(is_known))
        })
    }
}

/// An action with values for its parameters.
#[derive(Clone, Debug)]
pub(super) struct Call {
    /// An index into [`System::actions`].
    pub(super) action: usize,
    pub(super) arguments: Vec<Value>,
}

/// Actions that an abstraction suggests for one step, in their order.
#[derive(Debug)]
pub struct Suggestions<'a> {
    system: &'a System,
    node: NodeId,
    calls: Vec<Call>,
    mistake: Option<String>,
}

impl<'a> Suggestions<'a> {
    pub(super) fn new(system: &'a System, node: NodeId) -> Self {
        Self {
            system,
            node,
            calls: Vec::new(),
            mistake: None,
        }
    }

    /// Suggests an action, such as `suggestions.action("advance", term)`. The first parameter,
    /// which is the node itself, is left out.
    pub fn action(&mut self, name: &str, arguments: impl Arguments) {
        arguments.with_values(|arguments| self.add(name, arguments));
    }

    fn add(&mut self, name: &str, arguments: &[Value]) {
        let arguments = [&[self.node.value()], arguments].concat();
        let mut actions = self.system.actions.iter();
        match actions
            .position(|action| action.name == name && action.parameters.len() == arguments.len())
        {
            Some(action) => {
                let vocabulary = &self.system.vocabulary;
                let parameters = self.system.actions[action].parameters.iter();
                let sorts =
                    parameters.map(|parameter| &vocabulary.sorts[vocabulary.sort_of(*parameter)]);
                let members = sorts
                    .zip(arguments)
                    .map(|(sort, argument)| member(sort, argument, name));
                match members.collect() {
                    Ok(arguments) => self.calls.push(Call { action, arguments }),
                    Err(mistake) => self.mistake = Some(format!("its abstraction {mistake}")),
                }
            }
            None => {
                self.mistake = Some(format!(
                    "its abstraction suggests `{name}` with {} arguments after the node, but the \
                     specification has no such action",
                    arguments.len() - 1
                ));
            }
        }
    }

    pub(super) fn finish(self) -> Result<Vec<Call>, String> {
        self.mistake.map_or(Ok(self.calls), Err)
    }
}
