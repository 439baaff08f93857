//! The meaning of declarations.

use std::collections::BTreeSet;
use std::mem::take;

use super::context::{Context, Meaning, unknown};
use super::read_rules::{Reader, check_meets, check_reads};
use super::statements::{Block, Place};
use super::syntax::{self, At, Declaration, Name, Parameter, Statement};
use super::syntax_hints::SHARED_STATE;
use crate::logic::{
    Action, COLUMNS_MAX, Column, Definition, Extent, Invariant, Kind, NODE, QuorumKind, Sort,
    Symbol, System, VariableId, WrittenRun,
};
use crate::source::{File, Mistake, Span};

/// The most values of an enumeration. The prover's clauses grow with the cube of their number.
const VALUES_MAX: usize = 16;

impl Context<'_> {
    pub(super) fn declare(&mut self, declaration: &At<Declaration<'_>>) -> Result<(), Mistake> {
        self.check_place(declaration)?;
        self.scope.clear();
        self.add_meaning(declaration)?;
        // Each list of places catches up with its list of declarations.
        let (system, span) = (&mut self.system, declaration.span);
        let places = &mut system.places;
        places.sorts.resize(system.vocabulary.sorts.len(), span);
        places.symbols.resize(system.vocabulary.symbols.len(), span);
        places.quorums.resize(system.quorums.len(), span);
        places.actions.resize(system.actions.len(), span);
        Ok(())
    }

    fn add_meaning(&mut self, declaration: &At<Declaration<'_>>) -> Result<(), Mistake> {
        match &declaration.value {
            Declaration::Include(_) => Ok(()),
            Declaration::Sort {
                name,
                is_ordered,
                values,
            } => self.declare_sort(name, *is_ordered, values),
            Declaration::Symbol {
                kind,
                name,
                columns,
                result,
            } => self.declare_symbol(*kind, name, columns, result.as_ref()),
            Declaration::Quorum { name, parameters } => self.declare_quorum(name, parameters),
            Declaration::Definition {
                name,
                parameters,
                body,
            } => {
                let parameters = self.parameters(parameters)?;
                let body = self.closed_formula(body)?;
                self.system.definitions.push(Definition {
                    name: name.value.into(),
                    parameters,
                    body,
                });
                self.define(name, Meaning::Definition(self.system.definitions.len() - 1))
            }
            Declaration::Axiom(formula) => self.declare_axiom(formula),
            Declaration::Safety {
                formula,
                is_by_construction,
                uses,
            } => self.declare_property(formula, *is_by_construction, uses),
            Declaration::FurtherUses(name, uses) => self.declare_further_uses(name, uses),
            Declaration::Invariant {
                formula,
                is_hidden,
                uses,
            } => {
                let invariant = Invariant {
                    is_hidden: *is_hidden,
                    ..self.invariant(formula, uses)?
                };
                self.system.invariants.push(invariant);
                Ok(())
            }
            Declaration::Init(body) => {
                let updates = take(&mut self.system.init);
                let mut block = Block::new(self, Place::Init, Vec::new(), updates);
                self.statements(body, &mut block)?;
                self.system.init = block.updates;
                Ok(())
            }
            Declaration::Action {
                name,
                parameters,
                body,
            } => self.declare_action(name, parameters, body),
            Declaration::Before { action, body } => self.extend_action(action, body),
            Declaration::Run { name, actions } => self.declare_run(name, actions),
        }
    }

    /// Checks that `sort node` comes first, and that a proof adds nothing which has to be trusted.
    fn check_place(&self, declaration: &At<Declaration<'_>>) -> Result<(), Mistake> {
        let At { span, value } = declaration;
        let is_node = matches!(value, Declaration::Sort { name, .. } if name.value == "node");
        if self.system.vocabulary.sorts.is_empty() && !is_node {
            return Err(span.mistake("begin the specification with `sort node`"));
        }
        let is_trusted = match value {
            Declaration::Symbol { kind, .. } => *kind != Kind::Ghost,
            Declaration::Include(_)
            | Declaration::Sort { .. }
            | Declaration::Quorum { .. }
            | Declaration::Axiom(_)
            | Declaration::Safety { .. }
            | Declaration::Action { .. } => true,
            Declaration::Definition { .. }
            | Declaration::FurtherUses(..)
            | Declaration::Invariant { .. }
            | Declaration::Init(_)
            | Declaration::Before { .. }
            | Declaration::Run { .. } => false,
        };
        if is_trusted && span.file.is_proof() {
            return Err(span.mistake(
                "a proof adds only ghosts, definitions, lemmas, invariants and runs: move this to \
                 the specification",
            ));
        }
        Ok(())
    }

    fn declare_sort(
        &mut self,
        name: &Name<'_>,
        is_ordered: bool,
        values: &[Name<'_>],
    ) -> Result<(), Mistake> {
        let sorts = &mut self.system.vocabulary.sorts;
        require_new(name, "a sort", sorts.iter().map(|sort| &sort.name))?;
        let sort = sorts.len();
        if sort == NODE && !values.is_empty() {
            return Err(name.span.mistake(
                "a proof is for any number of nodes: write `sort node`, and name a special one by \
                 `immutable constant leader: node`",
            ));
        }
        if let Some(excess) = values.get(VALUES_MAX) {
            return Err(excess.span.mistake(format!(
                "an enumeration has at most {VALUES_MAX} values: use a plain sort, with an \
                 `immutable constant` for each value that matters"
            )));
        }
        sorts.push(Sort {
            name: name.value.into(),
            is_ordered: is_ordered || !values.is_empty(),
            values: values.iter().map(|value| value.value.into()).collect(),
        });
        for (position, value) in values.iter().enumerate() {
            self.define(value, Meaning::Value(sort, position))?;
        }
        Ok(())
    }

    fn declare_symbol(
        &mut self,
        kind: Kind,
        name: &Name<'_>,
        arguments: &[(Name<'_>, Extent)],
        result: Option<&Name<'_>>,
    ) -> Result<(), Mistake> {
        let mut columns = Vec::new();
        for (written, extent) in arguments {
            let sort = self.sort(written)?;
            let extent = *extent;
            if extent != Extent::Exact {
                self.expect_order(sort, written.span)?;
                if kind != Kind::Fact {
                    return Err(written.span.mistake("only a fact can have `..`: remove it"));
                }
            }
            columns.push(Column { sort, extent });
        }
        if kind == Kind::Local && columns.first().is_none_or(|first| first.sort != NODE) {
            let message = "local state belongs to one node: make `node` its first argument";
            return Err(name.span.mistake(format!("{message}. {SHARED_STATE}")));
        }
        if let Some(result) = result {
            let sort = self.sort(result)?;
            if kind != Kind::Immutable && !self.system.vocabulary.sorts[sort].is_ordered {
                return Err(result.span.mistake(
                    "a function that changes begins as 0, which this sort lacks: use a relation, \
                     an enumeration or an `ordered sort`",
                ));
            }
            let extent = Extent::Exact;
            columns.push(Column { sort, extent });
        }
        require_few(name, columns.len())?;
        self.define(name, Meaning::Symbol(self.system.vocabulary.symbols.len()))?;
        self.system.vocabulary.symbols.push(Symbol {
            name: name.value.into(),
            kind,
            columns,
            is_function: result.is_some(),
        });
        if !name.span.file.is_proof() {
            self.system.symbols_of_specification += 1;
        }
        Ok(())
    }

    fn declare_quorum(&mut self, name: &Name<'_>, parameters: &[Name<'_>]) -> Result<(), Mistake> {
        // The prover adds the quorum itself as an argument.
        require_few(name, parameters.len() + 1)?;
        let parameters = parameters
            .iter()
            .map(|sort| self.sort(sort))
            .collect::<Result<_, _>>()?;
        self.define(name, Meaning::Quorum(self.system.quorums.len()))?;
        let name = name.value.into();
        self.system.quorums.push(QuorumKind { name, parameters });
        Ok(())
    }

    fn declare_axiom(&mut self, formula: &syntax::NamedFormula<'_>) -> Result<(), Mistake> {
        let known = self.system.axioms.iter().map(|axiom| &axiom.name);
        require_new(&formula.name, "an axiom", known)?;
        let axiom = self.named_formula(formula)?;
        check_meets(&axiom.body, true, axiom.span)?;
        let vocabulary = &self.system.vocabulary;
        check_reads(
            vocabulary,
            Reader::Timeless,
            &BTreeSet::new(),
            axiom.span,
            |visit| {
                axiom.body.mentions(visit);
            },
        )?;
        self.system.axioms.push(axiom);
        Ok(())
    }

    fn declare_property(
        &mut self,
        formula: &syntax::NamedFormula<'_>,
        is_by_construction: bool,
        uses: &syntax::Uses<'_>,
    ) -> Result<(), Mistake> {
        let property = Invariant {
            is_safety: true,
            is_by_construction,
            ..self.invariant(formula, uses)?
        };
        self.system.invariants.push(property);
        Ok(())
    }

    fn invariant(
        &mut self,
        formula: &syntax::NamedFormula<'_>,
        uses: &syntax::Uses<'_>,
    ) -> Result<Invariant, Mistake> {
        let known = self
            .system
            .invariants
            .iter()
            .map(|invariant| &invariant.formula.name);
        require_new(&formula.name, "an invariant", known)?;
        let formula = self.named_formula(formula)?;
        check_meets(&formula.body, false, formula.span)?;
        Ok(Invariant {
            formula,
            is_safety: false,
            is_by_construction: false,
            is_hidden: false,
            uses: self.uses(uses),
        })
    }

    fn declare_further_uses(
        &mut self,
        name: &Name<'_>,
        uses: &syntax::Uses<'_>,
    ) -> Result<(), Mistake> {
        let uses = self.uses(uses);
        let invariants = &mut self.system.invariants;
        let Some(place) = invariants
            .iter()
            .position(|invariant| invariant.formula.name == name.value)
        else {
            let names = invariants
                .iter()
                .map(|invariant| invariant.formula.name.as_str());
            return Err(unknown(
                name,
                names,
                "name a `safety` or an `invariant` above this line",
            ));
        };
        invariants[place].uses.is_exclusive |= uses.is_exclusive;
        invariants[place].uses.names.extend(uses.names);
        Ok(())
    }

    /// Brings parameters into scope.
    fn parameters(&mut self, parameters: &[Parameter<'_>]) -> Result<Vec<VariableId>, Mistake> {
        for Parameter { name, sort } in parameters {
            if self.variable(name.value).is_some() || self.is_defined(name.value) {
                let message = format!("`{}` means something else already: rename it", name.value);
                return Err(name.span.mistake(message));
            }
            let variable = self.new_variable(name, Some(self.sort(sort)?));
            self.scope.push(variable);
        }
        Ok(self.scope.clone())
    }

    fn declare_action(
        &mut self,
        name: &Name<'_>,
        parameters: &[Parameter<'_>],
        body: &[At<Statement<'_>>],
    ) -> Result<(), Mistake> {
        let known = self.system.actions.iter().map(|action| &action.name);
        require_new(name, "an action", known)?;
        let parameters = self.parameters(parameters)?;
        let actor = parameters.first().copied();
        let Some(actor) =
            actor.filter(|variable| self.system.vocabulary.sort_of(*variable) == NODE)
        else {
            let message = "some node takes this action: make `n: node` its first parameter";
            return Err(name.span.mistake(format!("{message}. {SHARED_STATE}")));
        };
        let mut block = Block::new(self, Place::Action(actor), Vec::new(), Vec::new());
        self.statements(body, &mut block)?;
        self.system.actions.push(Action {
            name: name.value.into(),
            parameters,
            guards: block.guards,
            updates: block.updates,
            lemmas: Vec::new(),
        });
        Ok(())
    }

    fn action(&self, name: &Name<'_>) -> Result<usize, Mistake> {
        let names = || {
            self.system
                .actions
                .iter()
                .map(|action| action.name.as_str())
        };
        let index = names().position(|known| known == name.value);
        index.ok_or_else(|| unknown(name, names(), "name an action above this line"))
    }

    fn declare_run(&mut self, name: &Name<'_>, actions: &[Name<'_>]) -> Result<(), Mistake> {
        require_new(name, "a run", self.system.runs.iter().map(|run| &run.name))?;
        let steps = actions
            .iter()
            .map(|action| Ok((self.action(action)?, action.span)))
            .collect::<Result<_, _>>()?;
        let name = name.value.into();
        self.system.runs.push(WrittenRun { name, steps });
        Ok(())
    }

    fn extend_action(
        &mut self,
        name: &Name<'_>,
        body: &[At<Statement<'_>>],
    ) -> Result<(), Mistake> {
        let index = self.action(name)?;
        let action = &mut self.system.actions[index];
        self.scope.clone_from(&action.parameters);
        let guards = take(&mut action.guards);
        let updates = take(&mut action.updates);
        let mut block = Block::new(self, Place::Before, guards, updates);
        self.statements(body, &mut block)?;
        let action = &mut self.system.actions[index];
        action.guards = block.guards;
        action.updates = block.updates;
        action.lemmas.extend(block.lemmas);
        Ok(())
    }

    /// Checks what can be checked only once both files are read.
    pub(super) fn finish(self) -> Result<System, Mistake> {
        let invariants = &self.system.invariants;
        let names = || {
            invariants
                .iter()
                .map(|invariant| invariant.formula.name.as_str())
        };
        for (name, span) in &self.used {
            if !names().any(|known| known == name) {
                let name = At {
                    span: *span,
                    value: name.as_str(),
                };
                return Err(unknown(&name, names(), "name an invariant"));
            }
        }
        if !invariants.iter().any(|invariant| invariant.is_safety) {
            let file = File::Specification(0);
            let end = self.source.text(file).trim_end().len();
            let message = "there is nothing to prove: add `safety [NAME] FORMULA`";
            return Err(Span {
                file,
                start: end,
                end,
            }
            .mistake(message));
        }
        Ok(self.system)
    }
}

fn require_new<'a>(
    name: &Name<'_>,
    what: &str,
    mut known: impl Iterator<Item = &'a String>,
) -> Result<(), Mistake> {
    if known.any(|known| known == name.value) {
        let message = format!("{what} called `{}` exists already: rename one", name.value);
        return Err(name.span.mistake(message));
    }
    Ok(())
}

fn require_few(name: &Name<'_>, columns: usize) -> Result<(), Mistake> {
    if columns > COLUMNS_MAX {
        let excess = columns - COLUMNS_MAX;
        let message = format!("`{}` has too many arguments: remove {excess}", name.value);
        return Err(name.span.mistake(message));
    }
    Ok(())
}
