//! Shows that each safety property depends on the guards, by a run that breaks it without
//! them.
//!
//! A property that holds whatever the nodes do says nothing about the protocol. That is so if it is
//! always true, if it speaks of a value that no action assigns, or if a ghost that it reads is
//! never set. This test finds all of those, however they are spelt.

use std::collections::BTreeSet;

use super::goals::{Alarm, Goal};
use super::search::{GaveUp, Purpose, Search};
use super::{FOR_BUGS, not_found, shape, shapes};
use crate::logic::{
    Action, Assigned, Formula, Invariant, Kind, NamedFormula, SymbolId, System, Term, Update,
};
use crate::report::Failure;
use crate::source::Source;

/// A failure for each safety property of which no run breaks some part, even without the guards.
pub(crate) fn failures(source: &Source, system: &System, alarms: &[Alarm]) -> Vec<Failure> {
    let unguarded = without_guards(system, alarms);
    let goals: Vec<Goal> = (0..unguarded.invariants.len()).map(Goal::Broken).collect();
    let mut search = Search::new(&unguarded, Purpose::Refutation);
    search.add_goals(goals.iter().cloned());
    // Without guards, most safety properties break within three steps of the smallest cluster.
    let smallest_first = [&[shape(2, 2, 2, false)], FOR_BUGS.as_slice()].concat();
    search.explore(&shapes(system, &smallest_first), &|search| {
        goals.iter().all(|goal| search.has_reached(goal))
    });
    let demands = unguarded.invariants.iter().zip(&goals);
    let mut unbroken: Vec<&NamedFormula> = demands
        .filter(|(_, goal)| !search.has_reached(goal))
        .map(|(invariant, _)| &invariant.formula)
        .collect();
    unbroken.dedup_by_key(|formula| &formula.name);
    let failures = unbroken
        .iter()
        .map(|demand| failure(source, system, demand, search.gave_up()));
    failures.collect()
}

fn failure(
    source: &Source,
    system: &System,
    demand: &NamedFormula,
    gave_up: Option<GaveUp>,
) -> Failure {
    let name = &demand.name;
    let mut wholes = system.invariants.iter().map(|invariant| &invariant.formula);
    let is_whole = wholes.any(|whole| whole.name == *name && whole.body == demand.body);
    let (what, remedy) = if is_whole {
        ("", "write `by construction` after the property")
    } else {
        (
            "a part of ",
            "make this part a property of its own, and write `by construction` after it",
        )
    };
    let headline = format!("no run breaks {what}`{name}`, even without the guards");
    let advice = format!(
        "`{name}` ({}) forbids this:\n    {}\n\
         No run was found that gets there, even with every `require` and `if` of the actions \
         gone.\nSo the property says nothing about them. Look for a variable in the place of \
         another, or\nfor a value, a fact or a ghost that is never set.\n\
         If it is meant, {remedy}.\n\
         If the run is only too deep, name its steps in the proof: \
         `run [NAME] ACTION, ACTION, ..`.",
        source.place(demand.span),
        system.text(&demand.body.violation())
    );
    let cause = not_found(system, gave_up, headline, advice);
    Failure::new("properties", name, cause)
}

/// The system in which each action is always possible, and may take any branch of its `if`s. Its
/// invariants are the demands of the safety properties. It keeps only the updates that those depend
/// on, which makes it small, and keeps random runs from wasting their steps.
fn without_guards(system: &System, alarms: &[Alarm]) -> System {
    let mut demands = Vec::new();
    let properties = system.invariants.iter().enumerate();
    for (index, property) in
        properties.filter(|(_, invariant)| invariant.is_safety && !invariant.is_by_construction)
    {
        let own = alarms.iter().filter(|alarm| alarm.property == index);
        let of_alarms = own.flat_map(|alarm| demands_of_ghost(system, alarm.symbol));
        for body in property.formula.body.demands().into_iter().chain(of_alarms) {
            let mut demand = property.clone();
            demand.formula.variables = body.free_variables().into_iter().collect();
            demand.formula.body = body;
            demands.push(demand);
        }
    }
    let relevant = relevant_symbols(system, &demands);
    let mut actions = Vec::new();
    let mut branches = Vec::new();
    for action in &system.actions {
        let mut updates = action.updates.clone();
        updates.retain(|update| relevant.contains(&update.symbol));
        branches.extend(each_branch(system, &updates).map(|branch| unguarded(action, branch)));
        actions.push(unguarded(action, updates));
    }
    // The branches come last, since written runs name the actions by their indices.
    actions.append(&mut branches);
    System {
        actions,
        invariants: demands,
        ..system.clone()
    }
}

/// If several conditions raise a ghost that must stay false, returns the demands that none of
/// them holds. Each is a part of the safety property, and must be breakable by itself.
fn demands_of_ghost(system: &System, alarm: SymbolId) -> Vec<Formula> {
    let mut demands = Vec::new();
    let updates = system.actions.iter().flat_map(|action| &action.updates);
    for update in updates.filter(|update| update.symbol == alarm) {
        if let Assigned::Formula(value) = &update.value {
            let raises = Formula::And(vec![update.condition.clone(), value.clone()]);
            demands.extend(raises.negated().demands());
        }
    }
    // In `twice := twice | F`, the first side only keeps the alarm raised.
    demands.retain(|demand| {
        let mut reads_alarm = false;
        demand.mentions(&mut |mention| reads_alarm |= mention.symbol == alarm);
        !reads_alarm
    });
    if demands.len() < 2 || system.vocabulary.symbols[alarm].kind != Kind::Ghost {
        return Vec::new();
    }
    demands
}

/// The symbols that some formulas read, and those that the updates of these read in turn.
fn relevant_symbols(system: &System, demands: &[Invariant]) -> BTreeSet<SymbolId> {
    let mut pending = Vec::new();
    for demand in demands {
        let body = &demand.formula.body;
        body.mentions(&mut |mention| pending.push(mention.symbol));
    }
    let mut relevant = BTreeSet::new();
    while let Some(symbol) = pending.pop() {
        if relevant.insert(symbol) {
            let updates = system.actions.iter().flat_map(|action| &action.updates);
            for update in updates.filter(|update| update.symbol == symbol) {
                update.mentions(&mut |mention| pending.push(mention.symbol));
            }
        }
    }
    relevant
}

/// For each branch of an action's `if`s, and for none, the updates that apply there, without their
/// conditions. `if F { S }` is only another way to write `require F  S`. The `if`s of ghosts stay:
/// they belong to the safety property, and not to the protocol.
fn each_branch(system: &System, updates: &[Update]) -> impl Iterator<Item = Vec<Update>> {
    let is_ghost = |update: &Update| system.vocabulary.symbols[update.symbol].kind == Kind::Ghost;
    let mut paths: Vec<&[Formula]> = Vec::new();
    for update in updates.iter().filter(|update| !is_ghost(update)) {
        if !update.path().is_empty() && !paths.contains(&update.path()) {
            paths.push(update.path());
        }
    }
    if !paths.is_empty() {
        paths.push(&[]);
    }
    paths.into_iter().map(move |path| {
        let mut taken = updates.to_vec();
        taken.retain(|update| is_ghost(update) || path.starts_with(update.path()));
        for update in taken.iter_mut().filter(|update| !is_ghost(update)) {
            update.condition = Formula::TRUE;
        }
        taken
    })
}

/// An action with these updates, no guards, and only the parameters that the updates use.
fn unguarded(action: &Action, updates: Vec<Update>) -> Action {
    let mut used = BTreeSet::from([action.parameters[0]]);
    for update in &updates {
        used.extend(update.arguments.iter().flat_map(Term::variables));
        used.extend(update.condition.free_variables());
        used.extend(match &update.value {
            Assigned::Term(term) => term.variables(),
            Assigned::Formula(formula) => formula.free_variables(),
        });
    }
    let parameters = action.parameters.iter().copied();
    Action {
        name: action.name.clone(),
        parameters: parameters
            .filter(|parameter| used.contains(parameter))
            .collect(),
        guards: Vec::new(),
        updates,
        lemmas: Vec::new(),
    }
}
