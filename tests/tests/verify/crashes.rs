//! A crash must not erase the evidence of a violation.
//!
//! Each stored counterexample is replayed with one more crash, of each node before each step. The
//! node stays down, or restarts at once. If all later steps have the same effects as before, the
//! same harm is done, so some safety property must still be false. Refinement does not count, since
//! it judges single steps.

use std::collections::BTreeMap;
use std::fs;
use std::sync::Arc;

use libtest_mimic::{Failed, Trial};
use quorate_checker::action::Action;
use quorate_checker::check::{Check, Suite};
use quorate_checker::property::Kind;
use quorate_checker::refinement::REFINES;
use quorate_checker::saved_trace;
use quorate_checker::state::ModelState;
use quorate_checker::tooling::{DynModel, DynProperty};
use quorate_machine::{NodeId, NodeSet};

use super::progress::trial;
use super::trace_of;

/// The properties whose harm a crash really ends, each as `protocol: property` below its reason.
const OF_ONE_MOMENT: &str = include_str!("of_one_moment.txt");

/// One test for each protocol.
pub(super) fn tests(registry: &Arc<Vec<Suite>>) -> Vec<Trial> {
    let test = |(at, protocol): (usize, &Suite)| {
        let name = format!("{}::no crash hides a violation", protocol.name);
        let shared = Arc::clone(registry);
        trial(name, move || no_crash_hides(&shared[at]))
    };
    registry.iter().enumerate().map(test).collect()
}

fn no_crash_hides(protocol: &Suite) -> Result<(), Failed> {
    let mut hidden = BTreeMap::new();
    for bug in &protocol.bugs {
        if let Some((property, crash)) = hiding_crash(protocol, bug)? {
            hidden.insert(property, format!("{}: {crash}", bug.name()));
        }
    }
    let prefix = format!("{}: ", protocol.name);
    let mut failures = Vec::new();
    for exempt in OF_ONE_MOMENT.lines() {
        if let Some(property) = exempt.strip_prefix(&prefix)
            && hidden.remove(property).is_none()
        {
            failures.push(format!("remove `{exempt}` from of_one_moment.txt"));
        }
    }
    failures.extend(hidden.iter().map(|(property, crash)| {
        format!(
            "{crash} hides the violation of {property:?}: state that with `always_between`, or of \
             the history"
        )
    }));
    if failures.is_empty() {
        return Ok(());
    }
    Err(failures.join("\n").into())
}

/// The property of a seeded bug, and a crash after which its trace violates nothing.
fn hiding_crash(protocol: &Suite, bug: &Check) -> Result<Option<(&'static str, String)>, Failed> {
    let model = bug.model();
    let property = model.properties().first().ok_or("a property")?.clone();
    if property.kind != Kind::Always {
        return Ok(None);
    }
    let text = fs::read_to_string(trace_of(protocol, model.name()))?;
    let path = saved_trace::follow(&model, property.name, &text).ok_or("the trace fails")?;
    let mut states = vec![model.initial()];
    for action in &path {
        let next = model.apply(&states[states.len() - 1], action);
        states.push(next.ok_or("each step of a trace has an effect")?);
    }
    // Some violations come only in the fair run that follows the steps.
    if model.satisfies(&property, &states[path.len()]) {
        return Ok(None);
    }
    let others = model.set_aside.iter().filter(|other| {
        other.kind == Kind::Always
            && other.name != REFINES.name
            && !model.only_within_bounds.contains(&other.name)
    });
    let safety: Vec<&DynProperty> = [&property].into_iter().chain(others).collect();
    for step in 0..path.len() {
        for (node, restarts) in NodeSet::first(model.len())
            .iter()
            .flat_map(|node| [(node, false), (node, true)])
        {
            let start = after_crash(&model, &states[step], node, restarts);
            let run = start.and_then(|start| alike(&model, start, &states[step..], &path[step..]));
            let is_safe = |run: Vec<ModelState>| {
                let holds = |one| run.iter().rev().all(|state| model.satisfies(one, state));
                safety.iter().copied().all(holds)
            };
            if run.is_some_and(is_safe) {
                let crash = format!("a crash of {node} before step {}", step + 1);
                return Ok(Some((property.name, crash)));
            }
        }
    }
    Ok(None)
}

fn after_crash(
    model: &DynModel,
    state: &ModelState,
    node: NodeId,
    restarts: bool,
) -> Option<ModelState> {
    let mut state = state.clone();
    state.environment.adversary.crashes += 1;
    let crashed = model.apply(&state, &Action::Crash(node))?;
    if !restarts {
        return Some(crashed);
    }
    let boots = model.branches(&crashed, Action::Restart { node, lost: 0 });
    model.apply(&crashed, boots.first()?)
}

/// The states of `path` from `start` on, if each step has the effect that it has in `original`.
fn alike(
    model: &DynModel,
    start: ModelState,
    original: &[ModelState],
    path: &[Action],
) -> Option<Vec<ModelState>> {
    let mut run = vec![start];
    for (original, action) in original.iter().zip(path) {
        let state = run.last().filter(|last| model.is_possible(last, action))?;
        let [old, new] = [original, state].map(|state| {
            let (_, effect) = model.effect(state, action)?;
            Some((
                effect.after.clone(),
                effect.sent.clone(),
                effect.events.clone(),
            ))
        });
        run.push(model.apply(state, action).filter(|_| old == new)?);
    }
    Some(run)
}
