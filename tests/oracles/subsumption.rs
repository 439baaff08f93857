//! The search by subsumption against the search of every state.
//!
//! - In each small world both must reach the same cores and decide the same properties, and the
//!   maximal states must be those of the definition.
//! - A search by subsumption must not be exhausted without finding a seeded bug. It gets a small
//!   budget; with `DEEP=1` it must find every bug. The pinned traces come from the search of every
//!   state, which is breadth first.

use std::sync::Arc;

use libtest_mimic::{Failed, Trial};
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
            trials.push(Trial::test(name, move || {
                test(shared[at].checks().nth(place).ok_or("a check")?)
            }));
        }
    }
    trials
}

fn agrees(check: &Check) -> Result<(), Failed> {
    compare(&check.world(), Subsumption::Always, 1)?;
    Ok(())
}

/// The search is not breadth first, so it may use up its budget before it meets the bug.
fn finds_bug(check: &Check) -> Result<(), Failed> {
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
        Verdict::Refuted { .. } => Ok(()),
        Verdict::Bounded { waiting: 1.., .. } if !is_deep() => Ok(()),
        Verdict::Exhausted | Verdict::Bounded { .. } => Err("the bug is not found".into()),
    }
}
