//! The correct code must pass the trace of each seeded bug.
//!
//! A seeded bug is a mistake that somebody might make, and its trace is a run in which that mistake
//! does harm. So the same steps are a directed test of the real code. They often have inputs that
//! no model of the correct code has, such as a message that those models drop as obsolete.
//!
//! This applies to the bugs that change the code. A bug that is a setting or a fault, such as a
//! small quorum or a lying disk, fails with the correct code too.

use std::fs;
use std::sync::Arc;

use libtest_mimic::{Failed, Trial};
use quorate_checker::action::Action;
use quorate_checker::check::{Check, Suite};
use quorate_checker::error::CheckError;
use quorate_checker::property::Kind;
use quorate_checker::saved_trace;
use quorate_checker::tooling::{DynModel, as_correct, guarded};
use quorate_papers_models::counts::name;

use super::progress::trial;
use super::trace_of;

/// This bug changes settings besides the code, and those alone do harm.
const ALSO_SETTINGS: &str = "merkle/three-bugs-together";

/// One test for each protocol.
pub(super) fn tests(registry: &Arc<Vec<Suite>>) -> Vec<Trial> {
    let test = |(at, protocol): (usize, &Suite)| {
        let name = format!("{}::the correct code passes each trace", protocol.name);
        let shared = Arc::clone(registry);
        trial(name, move || pass_all(&shared[at]))
    };
    let protocols = registry.iter().enumerate();
    protocols
        .filter(|(_, suite)| !suite.models.is_empty())
        .map(test)
        .collect()
}

fn pass_all(protocol: &Suite) -> Result<(), Failed> {
    let mut failures = Vec::new();
    for bug in &protocol.bugs {
        if name(protocol.name, bug) != ALSO_SETTINGS
            && let Some(property) = violated_without(protocol, bug)?
        {
            let bug = name(protocol.name, bug);
            failures.push(format!(
                "without its seeded bug, the trace of {bug} still violates {property:?}"
            ));
        }
    }
    if failures.is_empty() {
        Ok(())
    } else {
        Err(failures.join("\n").into())
    }
}

/// The property that the correct code violates on the steps of a bug's trace, if there is one.
fn violated_without(protocol: &Suite, bug: &Check) -> Result<Option<&'static str>, Failed> {
    let model = bug.model();
    let property = model.properties().first().ok_or("a property")?;
    // Only a search can tell that an endless run is fair.
    if !model.has_seeded_code() || property.kind == Kind::Eventually {
        return Ok(None);
    }
    let text = fs::read_to_string(trace_of(protocol, model.name()))?;
    let path =
        saved_trace::follow(&model, property.name, &text).ok_or("the trace of the bug fails")?;
    // A model caches its steps, so the correct code needs one that has never seen the bug.
    let fixed = bug.model().with_set_aside();
    match guarded(|| as_correct(|| violation(&fixed, &path))) {
        Ok(violated) => Ok(violated),
        // The fixed beginning of the model needs the bug, so there is no run without it.
        Err(CheckError::InvalidModel(_)) if model.has_prefix() => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// Takes those steps of `path` that are possible. Returns the first safety property that a step
/// violates, or else the model's first property if the last state refutes that.
fn violation(model: &DynModel, path: &[Action]) -> Option<&'static str> {
    let mut state = model.initial();
    for action in path {
        if model.is_possible(&state, action) {
            state = model.apply(&state, action).unwrap_or(state);
        }
        let mut properties = model.properties().iter();
        let violated = properties
            .find(|property| property.kind == Kind::Always && !model.satisfies(property, &state));
        if let Some(violated) = violated {
            return Some(violated.name);
        }
    }
    let first = model.properties().first()?;
    model.is_refuted_in(first, &state).then_some(first.name)
}
