//! Facts about the models and seeded bugs, which the suite `verify` judges, and which
//! `cargo documents` prints as tables.

pub mod chapter;
pub mod partitions;
pub mod raft_features;
pub mod rows;

use std::path::PathBuf;
use std::{fs, io};

use quorate_checker::check::{Check, Depth, Expected, Suite};
use quorate_checker::refinement::REFINES;
use quorate_checker::saved_trace;
use quorate_checker::state::FailureKind;
use quorate_checker::tooling::DynModel;
use quorate_models::specifications;

use crate::repository::root;

/// The record of the runs of deep checks, from the root of the repository.
pub const DEEP_RUNS: &str = "tests/deep/runs.json";

/// Every protocol and the CAP matrix, with their stored counts.
pub fn suites() -> Vec<Suite> {
    let mut suites = quorate_models::registry();
    suites.push(quorate_models::cap_matrix());
    suites
}

/// The protocols that have a specification.
pub fn specified(registry: &[Suite]) -> impl Iterator<Item = &Suite> {
    let all = specifications();
    let is_specified = move |name| {
        all.iter()
            .any(|built_in| built_in.protocols.contains(&name))
    };
    registry
        .iter()
        .filter(move |suite| is_specified(suite.name))
}

/// The models of a protocol that are not deep.
pub fn default_models(protocol: &Suite) -> Vec<DynModel> {
    protocol
        .models
        .iter()
        .filter(|check| check.depth == Depth::Default)
        .map(Check::model)
        .collect()
}

/// The file with the stored trace of a seeded bug.
pub fn trace_of(protocol: &Suite, bug: &str) -> PathBuf {
    let folder = root().join("tests/traces").join(protocol.name);
    folder.join(format!("{bug}.txt"))
}

/// True if refinement refuses a step of a seeded bug's stored trace, with all other properties
/// switched off.
///
/// # Errors
///
/// If the trace cannot be read.
pub fn is_refused(protocol: &Suite, bug: &Check) -> io::Result<bool> {
    let file = trace_of(protocol, &bug.name());
    let trace = fs::read_to_string(&file)
        .map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", file.display())))?;
    let Expected::Violates { property, .. } = bug.expected else {
        return Ok(false);
    };
    let Some(model) = bug.model_with_only(REFINES.name) else {
        return Ok(false);
    };
    let Some(path) = saved_trace::follow(&bug.model(), property, &trace) else {
        return Ok(false);
    };
    let mut state = model.initial();
    for action in &path {
        if state.environment.failure.is_some() {
            break;
        }
        state = model.apply(&state, action).unwrap_or(state);
    }
    let failure = state.environment.failure.as_ref();
    Ok(failure.is_some_and(|failure| matches!(failure.kind, FailureKind::Refinement(_))))
}
