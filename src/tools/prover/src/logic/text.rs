//! Writes formulas in the language of specifications, for those that stand nowhere in its text.

use std::collections::BTreeMap;

use super::{Binder, Comparison, Formula, Quorum, System, Term, VariableId};

/// The precedence of a formula, from the loosest to the tightest.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Level {
    Quantifier,
    Implication,
    Disjunction,
    Conjunction,
    Comparison,
    Atom,
}

impl System {
    /// The text of a formula, with its definitions expanded.
    pub fn text(&self, formula: &Formula) -> String {
        let names = self.names_in(formula);
        self.text_with(formula, &|variable| names[&variable].clone())
    }

    /// The names that [`System::text`] gives to the variables of a formula.
    ///
    /// Two variables of one name can clash if a definition is expanded, or a quantifier is taken
    /// off. The later one then gets a number: `(exists T. a(T)) & (exists T. b(T))` holds where
    /// `a(T) & b(T2)` does.
    pub(crate) fn names_in(&self, formula: &Formula) -> BTreeMap<VariableId, String> {
        let mut names: BTreeMap<VariableId, String> = BTreeMap::new();
        let mut introduce = |variables: &[VariableId], mut in_scope: Vec<VariableId>| {
            for &variable in variables {
                let written = &self.vocabulary.variables[variable].name;
                let mut name = written.clone();
                let mut number = 1;
                while in_scope.iter().any(|other| names.get(other) == Some(&name)) {
                    number += 1;
                    name = format!("{written}{number}");
                }
                names.insert(variable, name);
                in_scope.push(variable);
            }
        };
        introduce(&Vec::from_iter(formula.free_variables()), Vec::new());
        formula.visit(true, &mut |part, _| {
            if let Formula::Quantified(_, variables, _) = part {
                introduce(variables, Vec::from_iter(part.free_variables()));
            }
        });
        names
    }

    /// As [`System::text`], with other names for the variables.
    pub fn text_with(&self, formula: &Formula, name: &dyn Fn(VariableId) -> String) -> String {
        Writer { system: self, name }.text_and_level(formula).0
    }
}

struct Writer<'a> {
    system: &'a System,
    name: &'a dyn Fn(VariableId) -> String,
}

impl Writer<'_> {
    /// The text of a formula, in parentheses if it binds less tightly than its place demands.
    fn operand(&self, formula: &Formula, demanded: Level) -> String {
        match self.text_and_level(formula) {
            (text, level) if level < demanded => format!("({text})"),
            (text, _) => text,
        }
    }

    fn text_and_level(&self, formula: &Formula) -> (String, Level) {
        let join = |parts: &[Formula], sign: &str, level: Level| {
            let parts: Vec<String> = parts.iter().map(|part| self.operand(part, level)).collect();
            (parts.join(sign), level)
        };
        let compare = |left: &Term, sign: &str, right: &Term| {
            let left = self.term(left);
            let right = self.term(right);
            (format!("{left} {sign} {right}"), Level::Comparison)
        };
        if let Some((premise, conclusion)) = formula.as_implication() {
            let premise = self.operand(premise, Level::Disjunction);
            let conclusion = self.operand(conclusion, Level::Implication);
            return (format!("{premise} -> {conclusion}"), Level::Implication);
        }
        match formula {
            Formula::Atom(symbol, terms) => {
                let name = &self.system.vocabulary.symbols[*symbol].name;
                (self.application(name, terms), Level::Atom)
            }
            Formula::Compare(Comparison::Equal, left, right) => compare(left, "=", right),
            Formula::Compare(Comparison::AtMost, left, right) => compare(left, "<=", right),
            Formula::Compare(Comparison::Next, left, right) => {
                let terms = [left.clone(), right.clone()];
                (self.application("next", &terms), Level::Atom)
            }
            Formula::Not(body) => match &**body {
                Formula::Compare(Comparison::Equal, left, right) => compare(left, "!=", right),
                Formula::Compare(Comparison::AtMost, left, right) => compare(right, "<", left),
                Formula::Atom(..)
                | Formula::Compare(..)
                | Formula::Not(_)
                | Formula::And(_)
                | Formula::Or(_)
                | Formula::Quantified(..) => {
                    (format!("!{}", self.operand(body, Level::Atom)), Level::Atom)
                }
            },
            Formula::And(parts) | Formula::Or(parts) if parts.len() == 1 => {
                self.text_and_level(&parts[0])
            }
            Formula::And(parts) if parts.is_empty() => ("true".into(), Level::Atom),
            Formula::Or(parts) if parts.is_empty() => ("false".into(), Level::Atom),
            Formula::And(parts) => join(parts, " & ", Level::Conjunction),
            Formula::Or(parts) => join(parts, " | ", Level::Disjunction),
            Formula::Quantified(binder, variables, body) => {
                let names = variables
                    .iter()
                    .map(|variable| (self.name)(*variable))
                    .collect::<Vec<_>>()
                    .join(", ");
                let body = if needs_brackets(binder, variables, body) {
                    self.operand(body, Level::Comparison)
                } else {
                    self.text_and_level(body).0
                };
                let text = format!("{} {names}. {body}", self.binder(binder));
                (text, Level::Quantifier)
            }
        }
    }

    fn binder(&self, binder: &Binder) -> String {
        let quorum = |quorum: &Quorum| {
            self.application(&self.system.quorums[quorum.kind].name, &quorum.arguments)
        };
        match binder {
            Binder::Forall => "forall".into(),
            Binder::Exists => "exists".into(),
            Binder::Members(of) => quorum(of),
            Binder::Shared(quorums) => {
                let quorums: Vec<String> = quorums.iter().map(quorum).collect();
                format!("any {} in", quorums.join(" meets any "))
            }
        }
    }

    fn term(&self, term: &Term) -> String {
        match term {
            Term::Variable(variable) => (self.name)(*variable),
            Term::Zero => "0".into(),
            Term::Value(sort, position) => self.system.vocabulary.member(*sort, *position),
            Term::Apply(symbol, terms) => {
                self.application(&self.system.vocabulary.symbols[*symbol].name, terms)
            }
        }
    }

    fn application(&self, name: &str, terms: &[Term]) -> String {
        if terms.is_empty() {
            return name.into();
        }
        let terms: Vec<String> = terms.iter().map(|term| self.term(term)).collect();
        format!("{name}({})", terms.join(", "))
    }
}

/// True if the language could refuse the body of a quantifier unless it stands in brackets: see
/// `language/quantifier_scope.rs`.
fn needs_brackets(binder: &Binder, variables: &[VariableId], body: &Formula) -> bool {
    let is_exists = matches!(binder, Binder::Exists | Binder::Shared(_));
    let mut last = body;
    while let Formula::And(parts) | Formula::Or(parts) = last
        && let Some(part) = parts.last()
    {
        if is_exists && last.as_implication().is_some() {
            return true;
        }
        last = part;
    }
    let used = last.free_variables();
    !variables.iter().any(|variable| used.contains(variable))
}
