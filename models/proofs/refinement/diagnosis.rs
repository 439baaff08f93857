//! Says why a step does not refine: what no actions achieve, and which guard stands in the way.

use std::cmp::Reverse;

use super::evaluation::Evaluator;
use super::program::{Program, plan_calls};
use super::search::{DeadEnd, Point, Score, Search};
use super::values::{Value, show};
use super::view::Call;
use crate::logic::{Formula, System, VariableId};
use crate::source::Source;

/// The most differences that a message lists.
const CLAUSES_MAX: usize = 4;
/// The number of states, from the end of the descent, at which other calls are tried.
const STATES_MAX: usize = 8;

/// Tests the axioms on the values that the evaluator knows.
pub(super) fn check_axioms(
    source: &Source,
    program: &Program,
    evaluator: &mut Evaluator<'_>,
) -> Result<(), String> {
    (0..program.axioms.len()).try_for_each(|it| check_axiom(source, program, it, evaluator))
}

/// Tests one axiom. An axiom without a plan passes: see [`check_testable`].
pub(super) fn check_axiom(
    source: &Source,
    program: &Program,
    index: usize,
    evaluator: &mut Evaluator<'_>,
) -> Result<(), String> {
    let query = program.axioms[index].refutation.as_ref();
    let is_refuted = query.is_ok_and(|it| evaluator.solve(it, &[], &mut |_| true));
    evaluator.finish()?;
    if !is_refuted {
        return Ok(());
    }
    let axiom = &evaluator.system.axioms[index];
    let values = axiom.variables.iter().map(|it| evaluator.values[*it]);
    let values = bindings(evaluator, &axiom.variables, values);
    let joint = if values.is_empty() { "" } else { " for " };
    Err(format!(
        "the axiom `{}` ({}) is false here{joint}{values}: `{}`",
        axiom.name,
        source.place(axiom.span),
        source.quote(axiom.span)
    ))
}

/// Fails if no finite set of values could refute some axiom, unless that one `is_excused`.
pub(super) fn check_testable(
    source: &Source,
    system: &System,
    program: &Program,
    is_excused: impl Fn(&str) -> bool,
) -> Result<(), String> {
    for (axiom, planned) in system.axioms.iter().zip(&program.axioms) {
        if let Err(variable) = planned.refutation
            && !is_excused(&axiom.name)
        {
            return Err(format!(
                "the axiom `{}` ({}) cannot be tested, since `{}` may be any of infinitely many \
                 values: name that value by an immutable function or constant, or list the axiom \
                 in `Abstraction::TRUSTED`",
                axiom.name,
                source.place(axiom.span),
                system.vocabulary.variables[variable].name
            ));
        }
    }
    Ok(())
}

fn bindings(
    evaluator: &Evaluator<'_>,
    variables: &[VariableId],
    values: impl Iterator<Item = Value>,
) -> String {
    let bindings = variables.iter().zip(values).map(|(variable, value)| {
        let variable = &evaluator.system.vocabulary.variables[*variable];
        let value = show(&evaluator.system.vocabulary, variable.sort, value);
        format!("{} = {value}", variable.name)
    });
    bindings.collect::<Vec<_>>().join(", ")
}

fn list(clauses: &[String]) -> String {
    let shown = clauses[..clauses.len().min(CLAUSES_MAX)].join(" and ");
    match clauses.len().saturating_sub(CLAUSES_MAX) {
        0 => shown,
        rest => format!("{shown}, and make {rest} more changes"),
    }
}

pub(super) fn wrong_start(source: &Source, differences: &[String]) -> String {
    format!(
        "with an empty disk, it must be in the initial state of {}.spec, but `init` does not {}",
        source.name,
        list(differences)
    )
}

/// A call that would bring a step nearer to its goal, if not for some guards.
struct NearMiss {
    call: Call,
    /// The indices of the guards that are false.
    guards: Vec<usize>,
    /// The distance from the goal that remains after the call and a descent.
    distance: usize,
    /// The number of false guards that only look up values, so that the call makes those up.
    inventions: usize,
    /// The number of calls from the old state to the end of that descent.
    length: usize,
}

pub(super) fn describe(source: &Source, search: &mut Search<'_, '_>, dead_end: &DeadEnd) -> String {
    let nearest = dead_end
        .trail
        .last()
        .expect("a descent that fails leaves its last state");
    let differences = list(&search.differences(nearest));
    let mut lines = vec![format!("no actions of {}.spec {differences}.", source.name)];
    match nearest_miss(search, &dead_end.trail, nearest.distance) {
        Some(miss) => {
            let action = &search.evaluator.system.actions[miss.call.action];
            let arguments = miss.call.arguments.iter().copied();
            let arguments = bindings(search.evaluator, &action.parameters, arguments);
            lines.push(format!(
                "The nearest action is {}({arguments}),",
                action.name
            ));
            for (guard, joint) in miss.guards.iter().zip(["but", "and"]) {
                let span = action.guards[*guard].span;
                let (text, place) = (source.quote(span), source.place(span));
                lines.push(format!("  {joint} its guard `{text}` ({place}) is false."));
            }
        }
        None => lines.push("No action comes near, even without two of its guards.".into()),
    }
    if let Some(known) = search.most_similar_fact(nearest) {
        lines.push(format!(
            "The most similar fact that the node knows is {known}."
        ));
    }
    if !dead_end.is_exhausted {
        lines.push("The search was cut short. If the step is right, `suggest` its actions.".into());
    }
    lines.join("\n")
}

/// The call that comes nearest to the goal without one guard or, failing that, without two. The
/// call must come nearer than `distance`.
fn nearest_miss(search: &mut Search<'_, '_>, trail: &[Point], distance: usize) -> Option<NearMiss> {
    let actions = &search.evaluator.system.actions;
    let mut misses = Vec::new();
    for count in 1..=2 {
        for point in trail.iter().rev().take(STATES_MAX) {
            for (index, action) in actions.iter().enumerate() {
                for waived in subsets(action.guards.len(), count) {
                    misses.extend(near_miss(search, point, index, waived));
                }
            }
        }
        if misses.iter().any(|miss| miss.distance == 0) {
            break;
        }
    }
    misses.retain(|miss| miss.distance < distance);
    misses.into_iter().min_by_key(|miss| {
        let faults = (miss.distance, miss.guards.len(), miss.inventions);
        // An action with more guards that hold is less likely to fit by chance.
        let guards = actions[miss.call.action].guards.len();
        (faults, miss.length, Reverse(guards))
    })
}

/// The subsets of `0..size` that have one member or, if `count` is not 1, two.
fn subsets(size: usize, count: usize) -> Vec<Vec<usize>> {
    let with = |last: usize| match count {
        1 => vec![vec![last]],
        _ => (0..last).map(|first| vec![first, last]).collect(),
    };
    (0..size).flat_map(with).collect()
}

/// True if a guard consists of atoms alone, and so is where parameters get their values.
fn is_lookup(guard: &Formula) -> bool {
    match guard {
        Formula::Atom(..) => true,
        Formula::And(parts) => parts.iter().all(is_lookup),
        Formula::Compare(..) | Formula::Not(_) | Formula::Or(_) | Formula::Quantified(..) => false,
    }
}

/// The best call of an action for which exactly the `waived` guards are false.
fn near_miss(
    search: &mut Search<'_, '_>,
    point: &Point,
    action: usize,
    waived: Vec<usize>,
) -> Option<NearMiss> {
    if !search.is_relevant(point, action) {
        return None;
    }
    let system = search.evaluator.system;
    let query = plan_calls(system, &system.actions[action], &waived);
    let mut best: Vec<(Score, Call)> = Vec::new();
    search.score_calls(point, (action, &query), i64::MAX, &mut |score, call| {
        if score.is_progress() && best.first().is_none_or(|it| it.0 <= score) {
            best.retain(|it| it.0 == score);
            best.truncate(STATES_MAX);
            best.push((score, call()));
        }
    });
    let mut calls = best.into_iter().map(|(_, call)| call);
    let call = calls.find(|call| search.false_guards(point, call) == waived)?;
    let after = search.force(point, &call);
    let end = search.descend(after, &[], &mut Vec::new());
    let guards = waived
        .iter()
        .map(|it| &system.actions[action].guards[*it].formula);
    Some(NearMiss {
        distance: end.distance,
        inventions: guards.filter(|it| is_lookup(it)).count(),
        length: end.calls.len(),
        call,
        guards: waived,
    })
}
