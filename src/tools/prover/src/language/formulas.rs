//! The meaning of terms and formulas.

use std::collections::BTreeMap;

use super::context::{Context, Meaning};
use super::syntax::{self, Application, Bound, Connective, Operator, Quantifier};
use super::syntax_hints;
use crate::logic::{Binder, Comparison, Formula, NODE, Quorum, SortId, SymbolId, Term, VariableId};
use crate::source::{Mistake, Span};

/// The most connectives, atoms and terms in one formula. Definitions and `<->` copy formulas, so a
/// short text could otherwise mean one that fills the memory.
const SIZE_MAX: usize = 1_500;

impl Context<'_> {
    /// Reads a whole formula. Returns the variables that no quantifier binds, and the formula.
    pub(super) fn open_formula(
        &mut self,
        formula: &syntax::Formula<'_>,
    ) -> Result<(Vec<VariableId>, Formula), Mistake> {
        self.implicit = Some(Vec::new());
        let body = self.formula(formula)?;
        self.settle_sorts()?;
        Ok((self.implicit.take().unwrap_or_default(), body))
    }

    /// Reads a whole formula in which every variable must be bound.
    pub(super) fn closed_formula(
        &mut self,
        formula: &syntax::Formula<'_>,
    ) -> Result<Formula, Mistake> {
        let formula = self.formula(formula)?;
        self.settle_sorts()?;
        Ok(formula)
    }

    pub(super) fn formula(&mut self, formula: &syntax::Formula<'_>) -> Result<Formula, Mistake> {
        let meaning = match &*formula.value {
            Connective::Bracketed(inner) => self.formula(inner)?,
            Connective::Constant(true) => Formula::TRUE,
            Connective::Constant(false) => Formula::FALSE,
            Connective::Atom(application) => self.atom(application)?,
            Connective::Compare(operator, left, right) => {
                self.comparison(*operator, [left, right], formula.span)?
            }
            Connective::Not(body) => self.formula(body)?.negated(),
            Connective::And(parts) => Formula::And(self.formulas(parts)?),
            Connective::Or(parts) => Formula::Or(self.formulas(parts)?),
            Connective::Implies(premise, conclusion) => {
                self.formula(premise)?.implies(self.formula(conclusion)?)
            }
            Connective::Equivalent(left, right) => {
                let left = self.formula(left)?;
                let right = self.formula(right)?;
                let forward = left.clone().implies(right.clone());
                Formula::And(vec![forward, right.implies(left)])
            }
            Connective::Quantified(quantifier, bound, body) => {
                let binder = self.binder(quantifier)?;
                let (variables, body) = self.binding(bound, body)?;
                if !binder.quorums().is_empty() {
                    self.expect(&Term::Variable(variables[0]), NODE, bound[0].name.span)?;
                }
                body.quantified(binder, variables)
            }
        };
        if size(&meaning) > SIZE_MAX {
            return Err(too_large(formula.span));
        }
        Ok(meaning)
    }

    fn formulas(&mut self, parts: &[syntax::Formula<'_>]) -> Result<Vec<Formula>, Mistake> {
        parts.iter().map(|part| self.formula(part)).collect()
    }

    /// Reads a formula with further variables in scope, and returns those too.
    pub(super) fn binding(
        &mut self,
        bound: &[Bound<'_>],
        body: &syntax::Formula<'_>,
    ) -> Result<(Vec<VariableId>, Formula), Mistake> {
        let outer = self.scope.len();
        for Bound { name, sort } in bound {
            if self.variable(name.value).is_some() {
                let message = format!("`{}` is a variable here already: rename one", name.value);
                return Err(name.span.mistake(message));
            }
            let sort = sort.as_ref().map(|sort| self.sort(sort)).transpose()?;
            let variable = self.new_variable(name, sort);
            self.scope.push(variable);
        }
        let body = self.formula(body)?;
        Ok((self.scope.split_off(outer), body))
    }

    fn binder(&mut self, quantifier: &Quantifier<'_>) -> Result<Binder, Mistake> {
        Ok(match quantifier {
            Quantifier::Forall => Binder::Forall,
            Quantifier::Exists => Binder::Exists,
            Quantifier::Members(quorum) => Binder::Members(self.quorum(quorum)?),
            Quantifier::Shared(quorums) => {
                let quorums = quorums.iter().map(|quorum| self.quorum(quorum));
                Binder::Shared(quorums.collect::<Result<_, _>>()?)
            }
        })
    }

    fn quorum(&mut self, application: &Application<'_>) -> Result<Quorum, Mistake> {
        let name = &application.name;
        let remedy = format!(
            "declare it above this line by `quorum {0}`, and say which quorums share a node, as in \
             `axiom [meet] any {0} meets any {0}`",
            name.value
        );
        let Meaning::Quorum(kind) = self.meaning(name, &remedy)? else {
            let message = format!(
                "`{}` is no quorum: name one that `quorum` declares",
                name.value
            );
            return Err(name.span.mistake(message));
        };
        let sorts = self.system.quorums[kind].parameters.clone();
        let arguments = self.arguments(application, &sorts)?;
        Ok(Quorum { kind, arguments })
    }

    fn comparison(
        &mut self,
        operator: Operator,
        [left, right]: [&Application<'_>; 2],
        span: Span,
    ) -> Result<Formula, Mistake> {
        let left = self.term(left)?;
        let right = self.term(right)?;
        let needs_order = !matches!(operator, Operator::Equal | Operator::Unequal);
        self.expect_same([left.clone(), right.clone()], needs_order, span);
        Ok(match operator {
            Operator::Equal => Formula::Compare(Comparison::Equal, left, right),
            Operator::Unequal => Formula::Compare(Comparison::Equal, left, right).negated(),
            Operator::AtMost => Formula::Compare(Comparison::AtMost, left, right),
            Operator::AtLeast => Formula::Compare(Comparison::AtMost, right, left),
            Operator::Less => Formula::Compare(Comparison::AtMost, right, left).negated(),
            Operator::Greater => Formula::Compare(Comparison::AtMost, left, right).negated(),
            Operator::Next => Formula::Compare(Comparison::Next, left, right),
        })
    }

    fn atom(&mut self, application: &Application<'_>) -> Result<Formula, Mistake> {
        let name = &application.name;
        let is_value =
            !name.value.starts_with(char::is_lowercase) || self.variable(name.value).is_some();
        let value = || {
            let message = format!("`{}` is a value, not a formula: compare it", name.value);
            Err(name.span.mistake(message))
        };
        // A word such as `TRUE` looks like a variable.
        if name.value.starts_with(char::is_uppercase)
            && let Some(remedy) = syntax_hints::remedy(name.value)
        {
            return Err(name
                .span
                .mistake(format!("found `{}`: {remedy}", name.value)));
        }
        if is_value {
            return value();
        }
        let remedy = "declare it above this line, as a relation, a `fact` or a `definition`";
        match self.meaning(name, remedy)? {
            Meaning::Symbol(symbol) if self.system.vocabulary.symbols[symbol].is_function => {
                value()
            }
            Meaning::Value(..) => value(),
            Meaning::Symbol(symbol) => {
                let arguments = self.arguments_of(symbol, application)?;
                Ok(Formula::Atom(symbol, arguments))
            }
            Meaning::Definition(index) => {
                let parameters = self.system.definitions[index].parameters.clone();
                let sorts = parameters
                    .iter()
                    .map(|parameter| self.system.vocabulary.sort_of(*parameter));
                let arguments = self.arguments(application, &sorts.collect::<Vec<_>>())?;
                let body = self.system.definitions[index].body.clone();
                Ok(self.substitute(&body, &mut parameters.into_iter().zip(arguments).collect()))
            }
            Meaning::Quorum(_) => Err(name.span.mistake(format!(
                "`{0}` is a quorum: say what its members satisfy, as in `{0} M. voted(M)`",
                name.value
            ))),
        }
    }

    pub(super) fn term(&mut self, application: &Application<'_>) -> Result<Term, Mistake> {
        let name = &application.name;
        if name.value == "0" {
            return Ok(Term::Zero);
        }
        if name.value.starts_with(char::is_numeric) {
            let remedy = syntax_hints::remedy(syntax_hints::NUMERAL).unwrap_or_default();
            return Err(name
                .span
                .mistake(format!("found `{}`: {remedy}", name.value)));
        }
        if let Some(variable) = self.variable(name.value) {
            self.arguments(application, &[])?;
            return Ok(Term::Variable(variable));
        }
        if name.value.starts_with(char::is_uppercase) {
            let variable = self.new_variable(name, None);
            let Some(implicit) = &mut self.implicit else {
                let message = format!("`{}` is not bound: add `forall` or `exists`", name.value);
                return Err(name.span.mistake(message));
            };
            implicit.push(variable);
            return Ok(Term::Variable(variable));
        }
        let remedy = if application.arguments.is_empty() {
            "declare it above this line, make it a parameter, or write it in upper case to mean \
             \"for all\""
        } else {
            "declare it above this line, as a function"
        };
        match self.meaning(name, remedy)? {
            Meaning::Symbol(symbol) if self.system.vocabulary.symbols[symbol].is_function => {
                Ok(Term::Apply(symbol, self.arguments_of(symbol, application)?))
            }
            Meaning::Value(sort, position) => {
                self.arguments(application, &[])?;
                Ok(Term::Value(sort, position))
            }
            Meaning::Symbol(_) | Meaning::Quorum(_) | Meaning::Definition(_) => {
                let message = format!(
                    "`{}` is no value: name a function or a variable, or join formulas by `<->`",
                    name.value
                );
                Err(name.span.mistake(message))
            }
        }
    }

    pub(super) fn arguments_of(
        &mut self,
        symbol: SymbolId,
        application: &Application<'_>,
    ) -> Result<Vec<Term>, Mistake> {
        let symbol = &self.system.vocabulary.symbols[symbol];
        let count = symbol.columns.len() - usize::from(symbol.is_function);
        let sorts: Vec<SortId> = symbol.columns[..count]
            .iter()
            .map(|column| column.sort)
            .collect();
        self.arguments(application, &sorts)
    }

    fn arguments(
        &mut self,
        Application { name, arguments }: &Application<'_>,
        sorts: &[SortId],
    ) -> Result<Vec<Term>, Mistake> {
        if arguments.len() != sorts.len() {
            let names = sorts
                .iter()
                .map(|sort| &*self.system.vocabulary.sorts[*sort].name);
            return Err(name
                .span
                .mistake(match names.collect::<Vec<_>>().join(", ").as_str() {
                    "" => format!("`{}` takes no arguments: remove them", name.value),
                    names => format!("`{}` takes these arguments: ({names})", name.value),
                }));
        }
        let mut terms = Vec::new();
        for (argument, sort) in arguments.iter().zip(sorts) {
            let term = self.term(argument)?;
            self.expect(&term, *sort, argument.name.span)?;
            terms.push(term);
        }
        Ok(terms)
    }

    /// Copies a formula with some variables replaced. Each quantifier of the copy binds new
    /// variables, which are added to `replacements`.
    pub(super) fn substitute(
        &mut self,
        formula: &Formula,
        replacements: &mut BTreeMap<VariableId, Term>,
    ) -> Formula {
        let mut each = |parts: &[Formula]| {
            let parts = parts.iter();
            parts
                .map(|part| self.substitute(part, replacements))
                .collect()
        };
        match formula {
            Formula::And(parts) => Formula::And(each(parts)),
            Formula::Or(parts) => Formula::Or(each(parts)),
            Formula::Not(body) => self.substitute(body, replacements).negated(),
            Formula::Atom(..) | Formula::Compare(..) => {
                formula.map_terms(&mut |term| replacement(term, replacements))
            }
            Formula::Quantified(binder, variables, body) => {
                let binder = binder.map_terms(&mut |term| replacement(term, replacements));
                let mut copies = Vec::new();
                for variable in variables {
                    let all = &mut self.system.vocabulary.variables;
                    copies.push(all.len());
                    replacements.insert(*variable, Term::Variable(all.len()));
                    all.push(all[*variable].clone());
                }
                self.substitute(body, replacements)
                    .quantified(binder, copies)
            }
        }
    }
}

fn replacement(term: &Term, replacements: &BTreeMap<VariableId, Term>) -> Option<Term> {
    match term {
        Term::Variable(variable) => replacements.get(variable).cloned(),
        Term::Zero | Term::Value(..) | Term::Apply(..) => None,
    }
}

fn size(formula: &Formula) -> usize {
    let mut size = 0;
    formula.visit(true, &mut |part, _| {
        size += 1;
        for term in part.own_terms() {
            term.visit(&mut |_| size += 1);
        }
    });
    size
}

fn too_large(span: Span) -> Mistake {
    span.mistake(format!(
        "with its definitions expanded, this has over {SIZE_MAX} parts: split it into several"
    ))
}
