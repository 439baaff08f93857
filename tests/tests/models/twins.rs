//! The correct code must pass the trace of each seeded bug.
//!
//! A seeded bug is a mistake that somebody might make, and its trace is a run in which that mistake
//! does harm. So the same steps are a directed test of the real code. They often have inputs that
//! no world of the correct code has, such as a message that those worlds drop as obsolete.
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
use quorate_checker::tooling::{AnyWorld, as_correct, guarded};
use quorate_papers_models::counts::name;

use super::progress::trial;
use super::trace_of;

/// One test for each protocol.
pub(super) fn tests(registry: &Arc<Vec<Suite>>) -> Vec<Trial> {
    let test = |(at, protocol): (usize, &Suite)| {
        let name = format!("{}::the correct code passes each trace", protocol.name);
        let shared = Arc::clone(registry);
        trial(name, move || pass_all(&shared[at]))
    };
    let protocols = registry.iter().enumerate();
    protocols
        .filter(|(_, it)| !it.worlds.is_empty())
        .map(test)
        .collect()
}

fn pass_all(protocol: &Suite) -> Result<(), Failed> {
    let mut failures = Vec::new();
    for bug in &protocol.bugs {
        if let Some(property) = violated_without(protocol, bug)? {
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
    let world = bug.world();
    let property = world.properties().first().ok_or("a property")?;
    // Only a search can tell that an endless run is fair.
    if !world.has_seeded_code() || property.kind == Kind::Eventually {
        return Ok(None);
    }
    let text = fs::read_to_string(trace_of(protocol, world.name()))?;
    let path =
        saved_trace::follow(&world, property.name, &text).ok_or("the trace of the bug fails")?;
    // A world caches its steps, so the correct code needs one that has never seen the bug.
    let mended = bug.world().with_set_aside();
    match guarded(|| as_correct(|| violation(&mended, &path))) {
        Ok(violated) => Ok(violated),
        // The fixed beginning of the world needs the bug, so there is no run without it.
        Err(CheckError::InvalidWorld(_)) if world.has_prefix() => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// Takes those steps of `path` that are possible. Returns the first safety property that a step
/// violates, or else the world's first property if the last state refutes that.
fn violation(world: &AnyWorld, path: &[Action]) -> Option<&'static str> {
    let mut state = world.initial();
    for action in path {
        if world.is_possible(&state, action) {
            state = world.apply(&state, action).unwrap_or(state);
        }
        let mut properties = world.properties().iter();
        let violated =
            properties.find(|it| it.kind == Kind::Always && !world.satisfies(it, &state));
        if let Some(violated) = violated {
            return Some(violated.name);
        }
    }
    let first = world.properties().first()?;
    world.is_refuted_in(first, &state).then_some(first.name)
}
