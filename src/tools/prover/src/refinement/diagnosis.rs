//! Explains a refinement violation: which effects of a step no actions produce, and which guard is
//! in the way. As in `search.rs`, the *goal* is the node's abstract state after the step, a *call*
//! is an action with its arguments, and a *descent* is a greedy search towards the goal.

use std::cmp::Reverse;

use quorate_checker_core::refinement::{BrokenRule, Refusal};

use super::evaluation::Evaluator;
use super::program::{Program, plan_calls};
use super::search::{DeadEnd, Point, STATES_MAX, Score, Search};
use super::values::Value;
use super::view::Call;
use crate::logic::{Action, Formula, Kind, SymbolId, System, VariableId};
use crate::source::Source;

/// The most differences that a message lists.
const CLAUSES_MAX: usize = 4;

/// Tests the axioms on the values that the evaluator knows.
pub(super) fn check_axioms(
    source: &Source,
    program: &Program,
    evaluator: &mut Evaluator<'_>,
) -> Result<(), Refusal> {
    (0..program.axioms.len()).try_for_each(|axiom| check_axiom(source, program, axiom, evaluator))
}

/// Tests one axiom. An axiom without a plan passes: see [`check_testable`].
pub(super) fn check_axiom(
    source: &Source,
    program: &Program,
    index: usize,
    evaluator: &mut Evaluator<'_>,
) -> Result<(), Refusal> {
    let query = program.axioms[index].refutation.as_ref();
    let is_refuted = query.is_ok_and(|query| evaluator.solve(query, &[], &mut |_| true));
    evaluator.finish()?;
    if !is_refuted {
        return Ok(());
    }
    let axiom = &evaluator.system.axioms[index];
    let values = axiom
        .variables
        .iter()
        .map(|variable| evaluator.values[*variable]);
    let values = bindings(evaluator, &axiom.variables, values);
    let joint = if values.is_empty() { "" } else { " for " };
    let formula = source.quote(axiom.span);
    Err(Refusal {
        diagnosis: format!(
            "the axiom `{}` ({}) is false here{joint}{}: `{formula}`",
            axiom.name,
            source.place(axiom.span),
            values.join(", ")
        ),
        rule: Some(BrokenRule::Axiom { formula, values }),
    })
}

/// Fails if no finite set of values could refute some axiom, unless that one `is_exempt`.
pub(super) fn check_testable(
    source: &Source,
    system: &System,
    program: &Program,
    is_exempt: impl Fn(&str) -> bool,
) -> Result<(), String> {
    for (axiom, planned) in system.axioms.iter().zip(&program.axioms) {
        if let Err(variable) = planned.refutation
            && !is_exempt(&axiom.name)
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

/// The values of some variables, such as `t = 2`, without those that the run does not show.
pub(super) fn bindings(
    evaluator: &Evaluator<'_>,
    variables: &[VariableId],
    values: impl Iterator<Item = Value>,
) -> Vec<String> {
    let bindings = variables
        .iter()
        .zip(values)
        .filter_map(|(variable, value)| {
            let variable = &evaluator.system.vocabulary.variables[*variable];
            let text = evaluator.try_show(variable.sort, value)?;
            Some(format!("{} = {text}", variable.name))
        });
    bindings.collect()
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
pub(super) struct NearMiss {
    pub(super) call: Call,
    /// The indices of the guards that are false.
    pub(super) guards: Vec<usize>,
    /// The state in which they are false.
    pub(super) point: Point,
    /// The distance from the goal that remains after the call and a descent.
    distance: usize,
    /// True if the step shows no sign of the call itself: see [`is_pretext`].
    is_pretext: bool,
    /// The number of false guards by which the call makes up a value, or acts for another node.
    inventions: usize,
    /// The number of calls from the old state to the end of that descent.
    length: usize,
}

impl NearMiss {
    /// The ways in which the call fails to be the step, the worst first.
    pub(super) fn faults(&self) -> impl Ord + use<> {
        (
            self.is_pretext,
            self.distance,
            self.guards.len(),
            self.inventions,
        )
    }

    /// The lower this is, the likelier the step was meant to be the call.
    fn rank(&self, system: &System) -> impl Ord + use<> {
        // An action with more guards that hold is less likely to fit by chance.
        let guards = system.actions[self.call.action].guards.len();
        (self.faults(), self.length, Reverse(guards))
    }
}

pub(super) fn describe(
    source: &Source,
    search: &mut Search<'_, '_>,
    dead_end: &DeadEnd,
) -> Refusal {
    let nearest = dead_end
        .trail
        .last()
        .expect("a descent that fails leaves its last state");
    let differences = list(&search.differences(nearest));
    let mut lines = vec![format!("no actions of {}.spec {differences}.", source.name)];
    let misses = near_misses(search, &dead_end.trail, nearest);
    match misses.first() {
        Some(miss) => {
            let action = &search.evaluator.system.actions[miss.call.action];
            let values = miss.call.arguments.iter().copied();
            let arguments = bindings(search.evaluator, &action.parameters, values);
            lines.push(format!(
                "The nearest action is {}({}),",
                action.name,
                arguments.join(", ")
            ));
            for (guard, joint) in miss.guards.iter().zip(["but", "and"]) {
                let end = if miss.guards.last() == Some(guard) {
                    '.'
                } else {
                    ','
                };
                let span = action.guards[*guard].span;
                let text = source.quote(span);
                let place = source.place(span);
                lines.push(format!(
                    "  {joint} its guard `{text}` ({place}) is false{end}"
                ));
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
    let forgotten = search
        .forgotten(nearest)
        .map(|facts| BrokenRule::Forgotten {
            facts,
            is_by_later_crash: false,
        });
    Refusal {
        diagnosis: lines.join("\n"),
        rule: forgotten.or_else(|| broken_guard(source, search, &dead_end.trail[0], &misses)),
    }
}

/// The false guard of the action that the step was meant to be. That is taken to be known only if
/// the action would explain the whole step but for one guard, and no other action is as likely.
fn broken_guard(
    source: &Source,
    search: &mut Search<'_, '_>,
    start: &Point,
    misses: &[NearMiss],
) -> Option<BrokenRule> {
    let best = misses
        .first()
        .filter(|miss| miss.distance == 0 && !miss.is_pretext)?;
    let system = search.evaluator.system;
    let mut rivals = misses
        .iter()
        .take_while(|miss| miss.rank(system) == best.rank(system));
    let is_alone = rivals.all(|rival| rival.call.action == best.call.action);
    let ([guard], true) = (best.guards.as_slice(), is_alone) else {
        return None;
    };
    if !is_evident(search, start, &best.call, *guard) {
        return None;
    }
    let action = &system.actions[best.call.action];
    let guard = &action.guards[*guard];
    let mentioned = guard.formula.free_variables();
    let (parameters, values): (Vec<VariableId>, Vec<Value>) = action
        .parameters
        .iter()
        .zip(&best.call.arguments)
        .filter(|(parameter, _)| mentioned.contains(parameter))
        .unzip();
    Some(BrokenRule::Guard {
        action: action.name.clone(),
        guard: source.quote(guard.span),
        values: bindings(search.evaluator, &parameters, values.into_iter()),
    })
}

/// True if a reader, who sees only the `start` of a step and its end, can recognise both the call
/// and its false guard.
fn is_evident(search: &mut Search<'_, '_>, start: &Point, call: &Call, guard: usize) -> bool {
    let system = search.evaluator.system;
    let action = &system.actions[call.action];
    let formula = &action.guards[guard].formula;
    // An action that is allowed only once, such as a vote, is not repeated without all its facts.
    let updates = &search.program.actions[call.action].updates;
    let mut is_repeated = false;
    if let Formula::Not(done) = formula {
        done.mentions(&mut |read| {
            is_repeated |= updates.iter().any(|update| update.symbol == read.symbol);
        });
    }
    let is_unclaimed = |symbol: SymbolId| {
        system.vocabulary.symbols[symbol].kind == Kind::Fact
            && start.missing.iter().all(|(missing, _)| *missing != symbol)
    };
    let lacks_fact = is_repeated && updates.iter().any(|update| is_unclaimed(update.symbol));
    !lacks_fact
        && !is_about_actor(system, action, formula)
        && search.is_relevant(start, call.action)
        && search.false_guards(start, call).contains(&guard)
}

/// True if a guard says whose action this is, as `owner(u) = n` does.
fn is_about_actor(system: &System, action: &Action, guard: &Formula) -> bool {
    is_fixed(system, guard) && guard.free_variables().contains(&action.parameters[0])
}

/// The calls that come nearer to the goal than `nearest` without one guard or, if none of those
/// reaches it, without two. The likeliest comes first.
pub(super) fn near_misses(
    search: &mut Search<'_, '_>,
    trail: &[Point],
    nearest: &Point,
) -> Vec<NearMiss> {
    let actions = &search.evaluator.system.actions;
    let mut misses = Vec::new();
    for count in 1..=2 {
        for point in trail.iter().rev().take(STATES_MAX) {
            for (index, action) in actions.iter().enumerate() {
                for waived in subsets(action.guards.len(), count) {
                    let system = search.evaluator.system;
                    if !waived
                        .iter()
                        .any(|guard| is_about_kind(system, action, *guard))
                    {
                        misses.extend(near_miss(search, point, nearest, index, waived));
                    }
                }
            }
        }
        if misses.iter().any(|miss| miss.distance == 0) {
            break;
        }
    }
    misses.retain(|miss| miss.distance < nearest.distance);
    misses.sort_by_key(|miss| miss.rank(search.evaluator.system));
    misses
}

/// True if a guard only says which kind of node takes the action, as `!honest(n)` does. A node of
/// another kind has not meant to take it, although a Byzantine action explains any message.
fn is_about_kind(system: &System, action: &Action, guard: usize) -> bool {
    let formula = &action.guards[guard].formula;
    let variables = formula.free_variables();
    is_fixed(system, formula) && variables.iter().eq(action.parameters.first())
}

/// True if no action can change whether a formula holds.
fn is_fixed(system: &System, formula: &Formula) -> bool {
    let mut is_fixed = true;
    formula.mentions(&mut |mention| {
        is_fixed &= system.vocabulary.symbols[mention.symbol].kind == Kind::Immutable;
    });
    is_fixed
}

/// True if a call, which leads from `before` to `after`, helps only by a side effect.
///
/// Suppose that a replica accepts a second request in view 0. To `advance` to view 0 would erase
/// the first one, and only `view(n) < v` forbids that. But the view stays as it is, so the step was
/// not meant to advance. Nor was it meant to be an action that writes nothing which the `nearest`
/// state lacks. A call whose own fact the step claims is never a pretext.
fn is_pretext(
    search: &Search<'_, '_>,
    action: usize,
    waived: &[usize],
    [before, after, nearest]: [&Point; 3],
) -> bool {
    let system = search.evaluator.system;
    let planned = &search.program.actions[action];
    let writes = |symbol| planned.updates.iter().any(|update| update.symbol == symbol);
    let mut supplied = nearest
        .missing
        .iter()
        .filter(|row| !after.missing.contains(row));
    if planned.only_emits || supplied.any(|(symbol, _)| writes(*symbol)) {
        return false;
    }
    let mut stands_still = false;
    for guard in waived {
        let formula = &system.actions[action].guards[*guard].formula;
        formula.mentions(&mut |mention| {
            stands_still |= system.vocabulary.symbols[mention.symbol].is_function
                && writes(mention.symbol)
                && before.tables[mention.symbol] == after.tables[mention.symbol];
        });
    }
    stands_still || !search.is_relevant(nearest, action)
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
    nearest: &Point,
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
        if score.is_liveness() && best.first().is_none_or(|(top, _)| *top <= score) {
            best.retain(|(top, _)| *top == score);
            best.truncate(STATES_MAX);
            best.push((score, call()));
        }
    });
    let mut calls = best.into_iter().map(|(_, call)| call);
    let call = calls.find(|call| search.false_guards(point, call) == waived)?;
    let after = search.force(point, &call);
    let is_pretext = is_pretext(search, action, &waived, [point, &after, nearest]);
    let end = search.descend(after, &[], &mut Vec::new());
    let guards = waived
        .iter()
        .map(|guard| &system.actions[action].guards[*guard].formula);
    let is_invention = |guard: &&Formula| {
        is_lookup(guard) || is_about_actor(system, &system.actions[action], guard)
    };
    Some(NearMiss {
        distance: end.distance,
        is_pretext,
        inventions: guards.filter(is_invention).count(),
        length: end.calls.len(),
        call,
        guards: waived,
        point: point.clone(),
    })
}
