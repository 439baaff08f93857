//! Writes an obligation in SMT-LIB 2, so that another solver can give a second opinion.
//!
//! Orders are given by axioms and not as integers, which keeps an obligation decidable if it was.

use std::rc::Rc;

use super::flat_formula::{Flat, constants};
use super::lowering::Theory;
use crate::logic::{SortId, VariableId};

/// Returns a script that prints its title, and then `unsat` if the formulas have no model.
pub(super) fn script(theory: &Theory, title: &str, formulas: &[Rc<Flat>]) -> String {
    let vocabulary = &theory.vocabulary;
    let mut lines = vec![format!("(reset)\n(echo \"{title}\")\n(set-logic UF)")];
    for sort in 0..vocabulary.sorts.len() {
        lines.push(format!("(declare-sort {} 0)", sort_name(theory, sort)));
    }
    for symbol in &vocabulary.symbols {
        let sorts = symbol
            .columns
            .iter()
            .map(|column| sort_name(theory, column.sort))
            .collect::<Vec<_>>()
            .join(" ");
        lines.push(format!("(declare-fun is.{} ({sorts}) Bool)", symbol.name));
    }
    let mut constants = constants(formulas);
    // The axioms of an order mention its 0, even if the formulas do not.
    constants.extend(theory.zeros.iter().flatten());
    for constant in constants {
        lines.push(format!("(declare-const {})", declaration(theory, constant)));
    }
    lines.extend(
        theory
            .zeros
            .iter()
            .flatten()
            .map(|zero| order(theory, *zero)),
    );
    lines.extend(
        formulas
            .iter()
            .map(|assertion| format!("(assert {})", formula(theory, assertion))),
    );
    lines.push("(check-sat)\n\n".into());
    lines.join("\n")
}

// The prefixes and the numbers keep all names apart from each other and from those of SMT-LIB.
fn sort_name(theory: &Theory, sort: SortId) -> String {
    format!("{}.{sort}", theory.vocabulary.sorts[sort].name)
}

fn name(theory: &Theory, variable: VariableId) -> String {
    format!("{}.{variable}", theory.vocabulary.variables[variable].name)
}

fn declaration(theory: &Theory, variable: VariableId) -> String {
    let sort = sort_name(theory, theory.vocabulary.sort_of(variable));
    format!("{} {sort}", name(theory, variable))
}

/// Declares a total order whose least element is `zero`.
fn order(theory: &Theory, zero: VariableId) -> String {
    let sort = sort_name(theory, theory.vocabulary.sort_of(zero));
    let le = format!("le.{sort}");
    let zero = name(theory, zero);
    format!(
        "(declare-fun {le} ({sort} {sort}) Bool)\n\
         (assert (forall ((a {sort})) ({le} {zero} a)))\n\
         (assert (forall ((a {sort}) (b {sort})) (or ({le} a b) ({le} b a))))\n\
         (assert (forall ((a {sort}) (b {sort})) (=> (and ({le} a b) ({le} b a)) (= a b))))\n\
         (assert (forall ((a {sort}) (b {sort}) (c {sort})) \
         (=> (and ({le} a b) ({le} b c)) ({le} a c))))"
    )
}

fn formula(theory: &Theory, flat: &Flat) -> String {
    let names = |variables: &[VariableId]| {
        variables
            .iter()
            .map(|variable| name(theory, *variable))
            .collect()
    };
    let parts = |parts: &[Flat]| parts.iter().map(|part| formula(theory, part)).collect();
    let quantified = |word: &str, bound: &[VariableId], body: &Flat| {
        let bound = bound
            .iter()
            .map(|variable| format!("({})", declaration(theory, *variable)));
        format!(
            "({word} ({}) {})",
            bound.collect::<String>(),
            formula(theory, body)
        )
    };
    match flat {
        Flat::Atom(symbol, row) => apply(
            &format!("is.{}", theory.vocabulary.symbols[*symbol].name),
            names(row),
        ),
        Flat::Equal(left, right) => apply("=", names(&[*left, *right])),
        Flat::AtMost(left, right) => {
            let sort = sort_name(theory, theory.vocabulary.sort_of(*left));
            apply(&format!("le.{sort}"), names(&[*left, *right]))
        }
        Flat::Not(body) => format!("(not {})", formula(theory, body)),
        Flat::And(all) => connect("and", "true", parts(all)),
        Flat::Or(all) => connect("or", "false", parts(all)),
        Flat::Forall(bound, body) => quantified("forall", bound, body),
        Flat::Exists(bound, body) => quantified("exists", bound, body),
    }
}

fn apply(function: &str, arguments: Vec<String>) -> String {
    if arguments.is_empty() {
        return function.into();
    }
    format!("({function} {})", arguments.join(" "))
}

/// The standard wants at least two arguments for `and` and `or`.
fn connect(connective: &str, if_empty: &str, mut parts: Vec<String>) -> String {
    match parts.len() {
        0 => if_empty.into(),
        1 => parts.remove(0),
        _ => apply(connective, parts),
    }
}
