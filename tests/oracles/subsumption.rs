//! The search by subsumption against the search of every state.
//!
//! - In each small world both must reach the same cores and decide the same properties, and the
//!   maximal states must be those of the definition.
//! - A search by subsumption must find each seeded bug of the default checks, that is, refute some
//!   property. It gets a small budget of states. If the budget ends first, the test has shown
//!   nothing, and is reported as ignored. With `DEEP=1` the budget is large, and the test fails
//!   instead. The pinned traces come from the search of every state, which is breadth first.
//!
//! The engine cannot use subsumption in some worlds, such as those with fused steps. There, the
//! comparison is reported as ignored, and a seeded bug is found by the search of every state.

use std::sync::Arc;

use libtest_mimic::{Completion, Failed, Trial};
use quorate_checker::check::{Check, Depth, Expected, Suite};
use quorate_checker::engine::{
    Options, Stop, Subsumption, Verdict, Workers, ignore_progress, search_with,
};
use quorate_checker::subsumption::compare;

fn is_deep() -> bool {
    std::env::var_os("DEEP").is_some()
}

pub(super) fn trials(registry: &Arc<Vec<Suite>>) -> Vec<Trial> {
    // A bound on the transitions of a world without its symmetry.
    let transitions_max = if is_deep() { 3_000_000 } else { 200_000 };
    let mut trials = Vec::new();
    for (at, protocol) in registry.iter().enumerate() {
        for (place, check) in protocol.checks().enumerate() {
            let transitions = check.transitions_for_stateright();
            let is_bug = matches!(check.expected, Expected::Violates { .. });
            let (kind, test): (_, fn(&Check) -> _) = if is_bug && check.depth == Depth::Default {
                ("finds", finds_bug)
            } else if transitions.is_some_and(|count| count <= transitions_max) {
                ("agrees", agrees)
            } else {
                continue;
            };
            let name = format!("subsumption::{kind}::{}::{}", protocol.name, check.name());
            let shared = Arc::clone(registry);
            trials.push(Trial::ignorable_test(name, move || {
                test(shared[at].checks().nth(place).ok_or("a check")?)
            }));
        }
    }
    trials
}

fn agrees(check: &Check) -> Result<Completion, Failed> {
    match compare(&check.world(), Subsumption::Always, 1)? {
        Some(_) => Ok(Completion::Completed),
        None => Ok(Completion::ignored_with("subsumption does not apply")),
    }
}

/// The search is not breadth first, so it may use up its budget before it meets the bug.
fn finds_bug(check: &Check) -> Result<Completion, Failed> {
    let options = Options {
        subsumption: Subsumption::Always,
        stop: Stop::AtViolation,
        states_max: Some(if is_deep() { 20_000_000 } else { 3_000 }),
        without_trace: true,
        ..Options::default()
    };
    let workers = Workers::default();
    let outcome = search_with(&check.world(), options, &workers, &mut ignore_progress)?;
    match outcome.verdict {
        Verdict::Refuted { .. } => Ok(Completion::Completed),
        Verdict::Bounded { waiting: 1.., .. } if !is_deep() => {
            Ok(Completion::ignored_with("needs the budget of DEEP=1"))
        }
        Verdict::Exhausted | Verdict::Bounded { .. } => Err("the bug is not found".into()),
    }
}
