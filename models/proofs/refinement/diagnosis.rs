//! Says why a step does not refine: what no actions achieve, and which guard stands in the way.

use super::evaluation::Evaluator;
use super::program::{Program, plan_calls};
use super::search::{DeadEnd, Point, Score, Search};
use super::values::Value;
use super::view::Call;
use crate::logic::VariableId;
use crate::source::Source;

/// The most differences that a message lists.
const CLAUSES_MAX: usize = 4;
/// The most calls that a message names, if several come equally near.
const NEAREST_MAX: usize = 2;
/// The number of states, from the end of the descent, at which other calls are tried.
const STATES_MAX: usize = 8;

/// Tests the axioms on the values that the evaluator knows.
pub(super) fn check_axioms(
    source: &Source,
    program: &Program,
    evaluator: &mut Evaluator<'_>,
) -> Result<(), String> {
    for (axiom, query) in evaluator.system.axioms.iter().zip(&program.refutations) {
        let is_refuted = query
            .as_ref()
            .is_some_and(|it| evaluator.solve(it, &[], &mut |_| true));
        evaluator.finish()?;
        if is_refuted {
            let values = axiom.variables.iter().map(|it| evaluator.values[*it]);
            let values = bindings(evaluator, &axiom.variables, values);
            let joint = if values.is_empty() { "" } else { " for " };
            return Err(format!(
                "the axiom `{}` ({}) is false here{joint}{values}: `{}`",
                axiom.name,
                source.place(axiom.span),
                source.quote(axiom.span)
            ));
        }
    }
    evaluator.finish()
}

fn bindings(
    evaluator: &Evaluator<'_>,
    variables: &[VariableId],
    values: impl Iterator<Item = Value>,
) -> String {
    let bindings = variables.iter().zip(values).map(|(variable, value)| {
        let variable = &evaluator.system.vocabulary.variables[*variable];
        format!(
            "{} = {}",
            variable.name,
            evaluator.show(variable.sort, value)
        )
    });
    Vec::from_iter(bindings).join(", ")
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
}

pub(super) fn describe(source: &Source, search: &mut Search<'_, '_>, dead_end: &DeadEnd) -> String {
    let nearest = dead_end
        .trail
        .last()
        .expect("a descent that fails leaves its last state");
    let differences = list(&search.differences(nearest));
    let mut lines = vec![format!("no actions of {}.spec {differences}.", source.name)];
    let system = search.evaluator.system;
    if !nearest.calls.is_empty() {
        let mut names: Vec<&str> = nearest
            .calls
            .iter()
            .map(|it| &*system.actions[it.action].name)
            .collect();
        names.dedup();
        lines.push(format!(
            "The rest of the step is explained by: {}.",
            names.join(", ")
        ));
    }
    let misses = near_misses(search, &dead_end.trail, nearest.distance);
    for (miss, opening) in misses.iter().zip(["The nearest action is", "As near is"]) {
        let action = &system.actions[miss.call.action];
        let arguments = miss.call.arguments.iter().copied();
        let arguments = bindings(search.evaluator, &action.parameters, arguments);
        lines.push(format!("{opening} {}({arguments}),", action.name));
        for (guard, joint) in miss.guards.iter().zip(["but", "and"]) {
            let span = action.guards[*guard].span;
            let (text, place) = (source.quote(span), source.place(span));
            lines.push(format!("  {joint} its guard `{text}` ({place}) is false."));
        }
    }
    if misses.is_empty() {
        lines.push("No action comes near, even without two of its guards.".into());
    }
    if !dead_end.is_exhausted {
        lines.push("The search was cut short. If the step is right, `suggest` its actions.".into());
    }
    lines.join("\n")
}

/// The calls that come nearest to the goal without one guard or, failing that, without two.
fn near_misses(search: &mut Search<'_, '_>, trail: &[Point], distance: usize) -> Vec<NearMiss> {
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
    let rank = |miss: &NearMiss| (miss.distance, miss.guards.len());
    let best = misses
        .iter()
        .map(rank)
        .min()
        .filter(|best| best.0 < distance);
    misses.retain(|miss| Some(rank(miss)) == best);
    misses.sort_by_key(|miss| miss.call.action);
    misses.dedup_by_key(|miss| miss.call.action);
    misses.truncate(NEAREST_MAX);
    misses
}

/// The subsets of `0..size` that have one member or, if `count` is not 1, two.
fn subsets(size: usize, count: usize) -> Vec<Vec<usize>> {
    let with = |last: usize| match count {
        1 => vec![vec![last]],
        _ => (0..last).map(|first| vec![first, last]).collect(),
    };
    (0..size).flat_map(with).collect()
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
    Some(NearMiss {
        distance: search.descend(after, &[], &mut Vec::new()).distance,
        call,
        guards: waived,
    })
}
