//! Finds a proved invariant that the new state of a node breaks by itself.
//!
//! The estimates of `relaxation.rs` let each symbol vary independently. So they cannot see that
//! `done` never exceeds `commit`, or that a log has no holes. The proof knows such things.

use std::rc::Rc;

use super::explanation::{Rule, results_in};
use crate::logic::{Binder, Formula, Kind, NODE, NamedFormula, System, Term, VariableId};
use crate::refinement::diagnosis::bindings;
use crate::refinement::query::{Accuracy, Planner};
use crate::refinement::search::Search;
use crate::refinement::table::Table;
use crate::refinement::values::Argument;
use crate::report::Verdict;
use crate::specification::Specification;

/// Finds an invariant that the node's new state breaks by itself. That state is the search's goal.
///
/// Only a proved invariant shows that the state cannot be reached. A proof takes time, so it is
/// made only after a broken invariant is found. Returns `None` if the proof fails.
pub(super) fn broken(specification: &Specification, search: &mut Search<'_, '_>) -> Option<Rule> {
    let system = search.evaluator.system;
    let tables: Vec<Rc<Table>> = search.goal.iter().cloned().map(Rc::new).collect();
    let mut invariants = system.invariants.iter();
    let rule = invariants
        .find_map(|invariant| test(specification, search, &invariant.formula, &tables))?;
    let report = specification.prove_once().ok()?;
    (report.verdict() == Verdict::Proved).then_some(rule)
}

fn test(
    specification: &Specification,
    search: &mut Search<'_, '_>,
    invariant: &NamedFormula,
    tables: &[Rc<Table>],
) -> Option<Rule> {
    let system = search.evaluator.system;
    // The invariant holds for all nodes, and so for the case that each of them is this one.
    let is_node = |variable: &VariableId| system.vocabulary.sort_of(*variable) == NODE;
    let nodes: Vec<VariableId> = invariant
        .variables
        .iter()
        .copied()
        .filter(is_node)
        .collect();
    for node in &nodes {
        search.evaluator.values[*node] = search.node.value();
    }
    let local = weakened(system, &invariant.body, &nodes, true).assuming(&Formula::TRUE, true);
    let planner = Planner::new(&system.vocabulary, &nodes);
    let refutation = planner
        .query(&[(false, &local)], &[], Accuracy::MayMiss)
        .ok()?;
    if !search.evaluator.solve(&refutation, tables, &mut |_| true) {
        return None;
    }
    let variables: Vec<VariableId> = local.free_variables().into_iter().collect();
    let assigned = variables
        .iter()
        .map(|variable| search.evaluator.values[*variable]);
    let mut values = bindings(search.evaluator, &variables, assigned);
    values.extend(results_in(search, &local, tables));
    let (name, formula) = (&invariant.name, system.text(&local));
    Some(Rule {
        cause: format!("the invariant `{name}` is false"),
        text: format!(
            "No node can have this state. The invariant `{name}` ({}) proves\n  {formula}\n\
             which is false here: {}.\n",
            specification.source.place(invariant.span),
            values.join(", ")
        ),
    })
}

/// Replaces each part of a formula that reads more than the local state of `nodes` by a constant.
/// The result follows from the formula. Under a negation, where `is_positive` is false, the formula
/// follows from the result.
fn weakened(
    system: &System,
    formula: &Formula,
    nodes: &[VariableId],
    is_positive: bool,
) -> Formula {
    let each = |parts: &[Formula]| {
        let parts = parts
            .iter()
            .map(|part| weakened(system, part, nodes, is_positive));
        parts.collect()
    };
    let mut is_local = true;
    formula.mentions(&mut |mention| {
        is_local &= system.vocabulary.symbols[mention.symbol].kind == Kind::Local
            && matches!(mention.arguments[0], Term::Variable(owner) if nodes.contains(&owner));
    });
    match formula {
        Formula::And(parts) => Formula::And(each(parts)),
        Formula::Or(parts) => Formula::Or(each(parts)),
        Formula::Not(body) => weakened(system, body, nodes, !is_positive).negated(),
        Formula::Quantified(binder @ (Binder::Forall | Binder::Exists), variables, body) => {
            weakened(system, body, nodes, is_positive).quantified(binder.clone(), variables.clone())
        }
        Formula::Atom(..) | Formula::Compare(..) if is_local => formula.clone(),
        Formula::Atom(..) | Formula::Compare(..) | Formula::Quantified(..) => {
            if is_positive {
                Formula::TRUE
            } else {
                Formula::FALSE
            }
        }
    }
}
