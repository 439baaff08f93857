//! The facts that a logged step must say.
//!
//! A node need not send all that it could claim, so most facts are optional. But if Raft's `done`
//! could pass over an entry in silence, a follower that skips a command would look like one that
//! applies it. So an action that changes the state has *outputs*: the facts that it emits, that a
//! safety property has in a premise, and that the new state does not show.

use std::collections::BTreeSet;

use crate::logic::{Action, Assigned, Kind, SymbolId, System, Term, Update, VariableId};

/// The outputs of an action, among the facts that safety properties have in their premises.
pub(super) fn of(
    system: &System,
    action: &Action,
    safety_facts: &BTreeSet<SymbolId>,
) -> BTreeSet<SymbolId> {
    // An action that only emits leaves no sign in the log, so nothing says that it was taken.
    if assignments(system, action).next().is_none() {
        return BTreeSet::new();
    }
    let recorded: BTreeSet<VariableId> =
        assignments(system, action).flat_map(variables_of).collect();
    // The command of `applied(i, x)` is in no assignment.
    let has_unrecorded_argument = |emit: &Update| {
        let mut parameters = variables_of(emit);
        parameters.retain(|variable| action.parameters.contains(variable));
        !parameters.is_subset(&recorded)
    };
    // In two-phase commit, `commit` and `abort` differ only in what they emit.
    let has_silent_twin = |emit: &Update| {
        system.actions.iter().any(|other| {
            changes_alike(system, action, other)
                && other
                    .updates
                    .iter()
                    .all(|update| update.symbol != emit.symbol)
        })
    };
    action
        .updates
        .iter()
        .filter(|update| safety_facts.contains(&update.symbol))
        .filter(|emit| has_unrecorded_argument(emit) || has_silent_twin(emit))
        .map(|emit| emit.symbol)
        .collect()
}

/// The updates of an action that change the node's state.
fn assignments<'a>(system: &'a System, action: &'a Action) -> impl Iterator<Item = &'a Update> {
    let symbols = &system.vocabulary.symbols;
    action
        .updates
        .iter()
        .filter(|update| symbols[update.symbol].kind == Kind::Local)
}

/// True if two actions assign the same symbols, and no different constants tell them apart.
fn changes_alike(system: &System, first: &Action, second: &Action) -> bool {
    let covers = |action, other| {
        assignments(system, action).all(|update| {
            assignments(system, other).any(|twin| {
                twin.symbol == update.symbol && may_be_equal(&update.value, &twin.value)
            })
        })
    };
    covers(first, second) && covers(second, first)
}

fn may_be_equal(first: &Assigned, second: &Assigned) -> bool {
    match (first, second) {
        (Assigned::Term(first), Assigned::Term(second)) => {
            first == second || !first.variables().is_empty() || !second.variables().is_empty()
        }
        (Assigned::Formula(first), Assigned::Formula(second)) => {
            first == second
                || !first.free_variables().is_empty()
                || !second.free_variables().is_empty()
        }
        (Assigned::Term(_), Assigned::Formula(_)) | (Assigned::Formula(_), Assigned::Term(_)) => {
            false
        }
    }
}

pub(super) fn variables_of(update: &Update) -> BTreeSet<VariableId> {
    let mut read = match &update.value {
        Assigned::Term(term) => term.variables(),
        Assigned::Formula(formula) => formula.free_variables(),
    };
    read.extend(update.arguments.iter().flat_map(Term::variables));
    read.extend(update.condition.free_variables());
    read
}
