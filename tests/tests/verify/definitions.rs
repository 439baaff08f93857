//! `cargo test plain`: the two definitions of a step check each other.
//!
//! Every check searches the compiled form of its model. The Explorer, random runs and the replay of
//! counterexamples take their steps by the plain definition. These tests search each model in both
//! ways, and compare the numbers of states and transitions, and the step at which each safety and
//! `sometimes` property is decided.

use std::sync::Arc;

use libtest_mimic::{Failed, Trial};
use quorate_checker::brute_force;
use quorate_checker::check::{Check, Depth, Expected, Size, Suite};
use quorate_checker::tooling::guarded;

use super::progress::trial;
use super::{PLAIN, long_if};

/// A plain `cargo test` compares the models that have at most so many states.
const SMALLEST_STATES_MAX: usize = 2_000;
/// Of a model that has more states without subsumption, only the first levels are compared.
const STATES_MAX: usize = 150_000;

pub(super) fn tests(registry: &Arc<Vec<Suite>>) -> Vec<Trial> {
    let mut tests = Vec::new();
    for (at, protocol) in registry.iter().enumerate() {
        for (place, check) in protocol.models.iter().enumerate() {
            if check.depth == Depth::Default {
                let name = format!("{}::{}{PLAIN}", protocol.name, check.name());
                let shared = Arc::clone(registry);
                let test = trial(name, move || compare(&shared[at].models[place]));
                tests.push(long_if(!is_among_smallest(check), test));
            }
        }
    }
    tests
}

fn is_among_smallest(check: &Check) -> bool {
    matches!(check.expected, Expected::Holds(Size::States { unique, .. })
        if unique <= SMALLEST_STATES_MAX)
        && !check.model().is_fused()
}

fn compare(check: &Check) -> Result<(), Failed> {
    let model = check.model().without_liveness();
    guarded(|| brute_force::compare(model, STATES_MAX))??;
    Ok(())
}
