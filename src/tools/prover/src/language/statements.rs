//! The meaning of the statements in `init`, `action` and `before`.

use std::collections::{BTreeMap, BTreeSet};

use super::context::{Context, Meaning};
use super::read_rules::{Reader, check_meets, check_reads};
use super::syntax::{self, Application, At, Bound, Connective, Name, Statement};
use super::syntax_hints::SHARED_STATE;
use crate::logic::{
    Assigned, Binder, Comparison, Formula, Guard, Kind, Lemma, NamedFormula, SymbolId, Term,
    Update, Uses, VariableId,
};
use crate::source::{Mistake, Span};

/// The most statements that change something in one block.
const UPDATES_MAX: usize = 100;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Place {
    Init,
    /// The action whose first parameter is this variable.
    Action(VariableId),
    /// The statements of a proof that run before an action, once its guards are known to hold.
    Before,
}

/// The statements of a block, as far as they have been read.
pub(super) struct Block {
    place: Place,
    pub(super) guards: Vec<Guard>,
    pub(super) updates: Vec<Update>,
    pub(super) lemmas: Vec<Lemma>,
    /// The conditions of the enclosing `if`s.
    conditions: Vec<Formula>,
    /// The symbols that may have changed before the current statement.
    written: BTreeSet<SymbolId>,
}

impl Block {
    /// A block that continues one with these guards and updates.
    pub(super) fn new(
        context: &Context<'_>,
        place: Place,
        guards: Vec<Guard>,
        updates: Vec<Update>,
    ) -> Self {
        // The ghosts of `before` are updated first, so they see none of the action's own updates.
        let symbols = &context.system.vocabulary.symbols;
        let written = updates
            .iter()
            .map(|update| update.symbol)
            .filter(|symbol| place == Place::Init || symbols[*symbol].kind == Kind::Ghost);
        Self {
            place,
            guards,
            written: written.collect(),
            updates,
            lemmas: Vec::new(),
            conditions: Vec::new(),
        }
    }

    fn reader_of_effects(&self) -> Reader {
        match self.place {
            Place::Init => Reader::Timeless,
            Place::Action(actor) => Reader::Effect(actor),
            Place::Before => Reader::Observer,
        }
    }
}

impl Context<'_> {
    pub(super) fn statements(
        &mut self,
        statements: &[At<Statement<'_>>],
        block: &mut Block,
    ) -> Result<(), Mistake> {
        for At {
            span,
            value: statement,
        } in statements
        {
            let is_outermost = block.conditions.is_empty();
            match (statement, block.place) {
                (Statement::Assign(target, value), _) => {
                    let update = self.assignment(target, value, *span, block)?;
                    self.add_update(update, block)?;
                }
                (Statement::Emit(fact, filter), _) => {
                    let update = self.emission(fact, filter.as_ref(), *span, block)?;
                    self.add_update(update, block)?;
                }
                (
                    Statement::If {
                        condition,
                        then,
                        otherwise,
                    },
                    _,
                ) => {
                    self.branches(condition, [then, otherwise], block)?;
                }
                (Statement::Require(formula), Place::Action(actor)) if is_outermost => {
                    self.require(formula, actor, block)?;
                }
                (Statement::Require(_), _) => {
                    return Err(span.mistake("put `require` into an action, outside of any `if`"));
                }
                (
                    Statement::Lemma {
                        formula,
                        least,
                        uses,
                    },
                    Place::Before,
                ) if is_outermost => {
                    let lemma = self.lemma(formula, least.as_ref(), uses, block)?;
                    block.lemmas.push(lemma);
                }
                (Statement::Unneeded { guard, reason }, Place::Before) if is_outermost => {
                    self.excuse(guard, reason, block)?;
                }
                (Statement::Lemma { .. } | Statement::Unneeded { .. }, _) => {
                    return Err(span.mistake("put this into `before ACTION`, outside of any `if`"));
                }
            }
        }
        Ok(())
    }

    /// Checks what a formula reads.
    pub(super) fn check(
        &self,
        formula: &Formula,
        reader: Reader,
        written: &BTreeSet<SymbolId>,
        span: Span,
    ) -> Result<(), Mistake> {
        check_meets(formula, false, span)?;
        let vocabulary = &self.system.vocabulary;
        check_reads(vocabulary, reader, written, span, |visit| {
            formula.mentions(visit);
        })
    }

    /// Adds each conjunct as a guard of its own, so that a report can name the one that matters.
    fn require(
        &mut self,
        formula: &syntax::Formula<'_>,
        actor: VariableId,
        block: &mut Block,
    ) -> Result<(), Mistake> {
        if let Connective::And(parts) = formula.connective() {
            return parts
                .iter()
                .try_for_each(|part| self.require(part, actor, block));
        }
        let span = formula.span;
        let (variables, body) = self.open_formula(formula)?;
        let formula = body.quantified(Binder::Forall, variables);
        self.check(&formula, Reader::Guard(actor), &block.written, span)?;
        block.guards.push(Guard {
            span,
            formula,
            excuse: None,
        });
        Ok(())
    }

    fn branches(
        &mut self,
        condition: &syntax::Formula<'_>,
        branches: [&Vec<At<Statement<'_>>>; 2],
        block: &mut Block,
    ) -> Result<(), Mistake> {
        let span = condition.span;
        let (unbound, condition) = self.open_formula(condition)?;
        if let Some(variable) = unbound.first() {
            return Err(span.mistake(format!(
                "`{0}` is not bound, and an `if` decides only once: add `forall` or `exists`. To \
                 decide for each `{0}`, drop the `if`, and write its condition after `:=`, or as \
                 in `emit FACT where CONDITION`",
                self.system.vocabulary.variables[*variable].name
            )));
        }
        self.check(&condition, block.reader_of_effects(), &block.written, span)?;
        let before = block.written.clone();
        let mut after = BTreeSet::new();
        let conditions = [condition.clone(), condition.negated()];
        for (statements, condition) in branches.into_iter().zip(conditions) {
            block.written.clone_from(&before);
            block.conditions.push(condition);
            self.statements(statements, block)?;
            block.conditions.pop();
            after.append(&mut block.written);
        }
        block.written = after;
        Ok(())
    }

    /// Reads the arguments of a statement's target. Returns them with their variables.
    fn row(
        &mut self,
        symbol: SymbolId,
        target: &Application<'_>,
    ) -> Result<(Vec<Term>, Vec<VariableId>), Mistake> {
        self.implicit = Some(Vec::new());
        let arguments = self.arguments_of(symbol, target)?;
        Ok((arguments, self.implicit.take().unwrap_or_default()))
    }

    fn assignment(
        &mut self,
        target: &Application<'_>,
        value: &syntax::Formula<'_>,
        span: Span,
        block: &Block,
    ) -> Result<Update, Mistake> {
        let symbol = self.target(&target.name, false, block)?;
        let (arguments, patterns) = self.row(symbol, target)?;
        for pattern in &patterns {
            let mut places = arguments
                .iter()
                .filter(|argument| argument.variables().contains(pattern));
            if places.next() != Some(&Term::Variable(*pattern)) || places.next().is_some() {
                return Err(span.mistake(
                    "on the left of `:=`, a variable must be a whole argument, and only one: use \
                     another variable, and compare the two on the right",
                ));
            }
        }
        let outer = self.scope.len();
        self.scope.extend(&patterns);
        let value = self.assigned(symbol, value)?;
        self.scope.truncate(outer);
        self.settle_sorts()?;
        Ok(Update {
            span,
            symbol,
            arguments,
            patterns,
            value,
            condition: Formula::TRUE,
        })
    }

    /// Reads an `emit`, and gives it the form of an assignment, in which each argument is a pattern
    /// or contains none. `emit needs(n, Q, seen(n, Q))` becomes
    /// `emit needs(n, Q, X) where X = seen(n, Q)`.
    fn emission(
        &mut self,
        fact: &Application<'_>,
        filter: Option<&syntax::Formula<'_>>,
        span: Span,
        block: &Block,
    ) -> Result<Update, Mistake> {
        let symbol = self.target(&fact.name, true, block)?;
        let (mut arguments, variables) = self.row(symbol, fact)?;
        let mut conditions = Vec::new();
        if let Some(filter) = filter {
            let outer = self.scope.len();
            self.scope.extend(&variables);
            conditions.push(self.closed_formula(filter)?);
            self.scope.truncate(outer);
            check_meets(&conditions[0], false, filter.span)?;
        }
        self.settle_sorts()?;
        let vocabulary = &mut self.system.vocabulary;

        // Otherwise `D` in the place of the parameter `d` would silently send every value.
        let indexes_vector = |variable: &VariableId| {
            let mut results = arguments
                .iter()
                .filter(|argument| matches!(argument, Term::Apply(..)));
            results.any(|result| result.variables().contains(variable))
        };
        if let (None, Some(bare)) = (
            filter,
            variables.iter().find(|variable| !indexes_vector(variable)),
        ) {
            return Err(span.mistake(format!(
                "`{}` stands for many values: say which are sent, as in `{} where FORMULA`, or add \
                 `where true` to send all. To send one, make it a parameter of the action",
                vocabulary.variables[*bare].name,
                self.source.quote(span)
            )));
        }

        let mut patterns = Vec::new();
        let columns = vocabulary.symbols[symbol].columns.clone();
        for (argument, column) in arguments.iter_mut().zip(columns) {
            match argument {
                _ if !variables
                    .iter()
                    .any(|variable| argument.variables().contains(variable)) => {}
                Term::Variable(variable) if !patterns.contains(variable) => {
                    patterns.push(*variable);
                }
                Term::Variable(_) | Term::Zero | Term::Value(..) | Term::Apply(..) => {
                    let pattern = vocabulary.new_variable("X", column.sort);
                    let term = std::mem::replace(argument, Term::Variable(pattern));
                    conditions.push(Formula::Compare(Comparison::Equal, argument.clone(), term));
                    patterns.push(pattern);
                }
            }
        }
        let inner = variables
            .into_iter()
            .filter(|variable| !patterns.contains(variable));
        let value = Formula::And(conditions).quantified(Binder::Exists, inner.collect());
        Ok(Update {
            span,
            symbol,
            arguments,
            patterns,
            value: Assigned::Formula(value),
            condition: Formula::TRUE,
        })
    }

    /// Checks what an update reads and writes, and adds it under the conditions of the enclosing
    /// `if`s. Those were checked where they stand.
    fn add_update(&self, mut update: Update, block: &mut Block) -> Result<(), Mistake> {
        let vocabulary = &self.system.vocabulary;
        let span = update.span;
        if let Place::Action(actor) = block.place
            && vocabulary.symbols[update.symbol].kind == Kind::Local
            && update.arguments[0] != Term::Variable(actor)
        {
            return Err(span.mistake(format!(
                "an action can change only its own node: make `{}` the first argument. \
                 {SHARED_STATE}",
                vocabulary.variables[actor].name
            )));
        }
        let reader = block.reader_of_effects();
        check_reads(vocabulary, reader, &block.written, span, |visit| {
            update.mentions(visit);
        })?;
        if block.updates.len() == UPDATES_MAX {
            return Err(span.mistake("this block has too many statements: split the action"));
        }
        update.condition = Formula::And(block.conditions.clone());
        block.written.insert(update.symbol);
        block.updates.push(update);
        Ok(())
    }

    /// The symbol that an assignment or an `emit` changes, if the block may change it.
    fn target(&self, name: &Name<'_>, is_emit: bool, block: &Block) -> Result<SymbolId, Mistake> {
        let refuse = |reason: &str| Err(name.span.mistake(format!("`{}` {reason}", name.value)));
        let remedy = if is_emit {
            "declare it above this line, as a `fact`"
        } else {
            "declare it above this line, as a relation or a function"
        };
        let Meaning::Symbol(symbol) = self.meaning(name, remedy)? else {
            return refuse("is no part of the state: name a relation, a function or a fact");
        };
        match (self.system.vocabulary.symbols[symbol].kind, block.place) {
            (Kind::Immutable, _) => refuse("is immutable: state what is true of it as an `axiom`"),
            (Kind::Local | Kind::Fact, Place::Before) => {
                refuse("is no ghost: change it in the action itself")
            }
            (Kind::Ghost, Place::Action(_)) => refuse("is a ghost: change it in `before ACTION`"),
            // Otherwise a proof could change what its specification means.
            _ if self.file_of(symbol) != Some(name.span.file) => {
                refuse(if name.span.file.is_proof() {
                    "belongs to the specification: change it there, and not in the proof"
                } else {
                    "belongs to another specification: only that one may change it"
                })
            }
            (Kind::Fact, _) if is_emit => Ok(symbol),
            (Kind::Fact, _) => refuse(&format!(
                "is a fact, which never becomes false: write `emit FACT`, or \
                 `emit FACT where FORMULA` to send a set. {SHARED_STATE}"
            )),
            _ if is_emit => refuse("is no fact: assign it with `:=`"),
            _ if block.written.contains(&symbol) => {
                refuse("has been assigned already: join both assignments into one")
            }
            _ => Ok(symbol),
        }
    }

    fn assigned(
        &mut self,
        symbol: SymbolId,
        value: &syntax::Formula<'_>,
    ) -> Result<Assigned, Mistake> {
        let symbol = &self.system.vocabulary.symbols[symbol];
        let result = symbol.columns.last().filter(|_| symbol.is_function);
        let Some(sort) = result.map(|column| column.sort) else {
            let formula = self.formula(value)?;
            check_meets(&formula, false, value.span)?;
            return Ok(Assigned::Formula(formula));
        };
        let Connective::Atom(application) = value.connective() else {
            return Err(value
                .span
                .mistake("a function needs a value here, not a formula"));
        };
        let term = self.term(application)?;
        self.expect(&term, sort, value.span)?;
        Ok(Assigned::Term(term))
    }

    pub(super) fn named_formula(
        &mut self,
        formula: &syntax::NamedFormula<'_>,
    ) -> Result<NamedFormula, Mistake> {
        let (mut variables, mut body) = self.open_formula(&formula.body)?;
        while let Formula::Quantified(Binder::Forall, bound, inner) = body {
            variables.extend(bound);
            body = *inner;
        }
        Ok(NamedFormula {
            name: formula.name.value.into(),
            span: formula.body.span,
            variables,
            body,
        })
    }

    pub(super) fn uses(&mut self, uses: &syntax::Uses<'_>) -> Uses {
        let names = || uses.names.iter();
        self.used
            .extend(names().map(|name| (name.value.into(), name.span)));
        Uses {
            is_exclusive: uses.is_exclusive,
            names: names().map(|name| name.value.into()).collect(),
        }
    }

    fn lemma(
        &mut self,
        formula: &syntax::NamedFormula<'_>,
        least: Option<&(Bound<'_>, syntax::Formula<'_>)>,
        uses: &syntax::Uses<'_>,
        block: &Block,
    ) -> Result<Lemma, Mistake> {
        let formula = self.named_formula(formula)?;
        self.check(
            &formula.body,
            Reader::Observer,
            &block.written,
            formula.span,
        )?;
        let mut induction = Formula::TRUE;
        if let Some((variable, formula)) = least {
            induction = self.least(variable, formula)?;
            self.check(&induction, Reader::Observer, &block.written, formula.span)?;
        }
        Ok(Lemma {
            formula,
            induction,
            uses: self.uses(uses),
        })
    }

    /// The axiom that, if some value satisfies the formula, a least one does.
    fn least(
        &mut self,
        bound: &Bound<'_>,
        formula: &syntax::Formula<'_>,
    ) -> Result<Formula, Mistake> {
        let (variables, body) = self.binding(std::slice::from_ref(bound), formula)?;
        self.settle_sorts()?;
        let some = variables[0];
        let sort = self.system.vocabulary.sort_of(some);
        self.expect_order(sort, bound.name.span)?;
        let [(least, of_least), (other, of_other)] = [(); 2].map(|()| {
            let copy = self.new_variable(&bound.name, Some(sort));
            let mut replacements = BTreeMap::from([(some, Term::Variable(copy))]);
            (copy, self.substitute(&body, &mut replacements))
        });
        let [lower, upper] = [least, other].map(Term::Variable);
        let is_minimal = of_other
            .implies(Formula::Compare(Comparison::AtMost, lower, upper))
            .quantified(Binder::Forall, vec![other]);
        let has_least = Formula::And(vec![of_least, is_minimal]);
        let has_some = body.quantified(Binder::Exists, variables);
        Ok(has_some.implies(has_least.quantified(Binder::Exists, vec![least])))
    }

    fn excuse(
        &self,
        guard: &Name<'_>,
        reason: &Name<'_>,
        block: &mut Block,
    ) -> Result<(), Mistake> {
        let one_line = |text: &str| text.split_whitespace().collect::<Vec<_>>().join(" ");
        let texts: Vec<String> = block
            .guards
            .iter()
            .map(|guard| self.source.quote(guard.span))
            .collect();
        let Some(place) = texts.iter().position(|text| *text == one_line(guard.value)) else {
            let message = format!("the action has no such guard: quote one of {texts:?}");
            return Err(guard.span.mistake(message));
        };
        block.guards[place].excuse = Some(one_line(reason.value));
        Ok(())
    }
}
