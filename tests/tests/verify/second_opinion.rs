//! `cargo test stateright`: stateright's own search verifies the safety properties.
//!
//! - Each model within a [limit of transitions](super::transitions) is searched by stateright with
//!   all its `always` and `sometimes` properties. All must hold, and the number of transitions
//!   must equal that of quorate's engine.
//! - Each seeded bug that violates an `always` property, deep or not, is found by stateright's
//!   search if that is quick. Otherwise stateright replays the kept trace, and evaluates the
//!   property.

use std::collections::BTreeSet;
use std::fs;
use std::sync::Arc;

use libtest_mimic::{Failed, Trial};
use quorate_checker::check::{Check, Expected, Suite};
use quorate_checker::engine::{Verdict, ignore_progress};
use quorate_checker::model::FaultBudget;
use quorate_checker::property::Kind;
use quorate_checker::tooling::guarded;
use quorate_checker::{reference, saved_trace};

use super::progress::trial;
use super::transitions::Transitions;
use super::{long_if, selection, trace_of};

/// The transitions that stateright spends on finding a seeded bug by its own search.
const TRANSITIONS_PER_BUG_MAX: usize = 10_000;

/// `searched` has, for each protocol, the checks that a plain `cargo test` searches.
pub(super) fn tests(
    registry: &Arc<Vec<Suite>>,
    searched: &[BTreeSet<String>],
    transitions: &Transitions,
) -> Vec<Trial> {
    let shared = Arc::clone(registry);
    let name = "stateright::every protocol and every kind of fault is among the verified models";
    let mut tests = vec![trial(name, move || covers_everything(&shared))];
    for (at, protocol) in registry.iter().enumerate() {
        for (place, check) in protocol.checks().enumerate() {
            let count = transitions.of(protocol, check);
            if count.is_none() && !violates_safety(check) {
                continue;
            }
            let name = format!("stateright::{}::{}", protocol.name, check.name());
            let shared = Arc::clone(registry);
            let test = trial(name, move || {
                let protocol = &shared[at];
                let check = protocol.checks().nth(place).ok_or("a check")?;
                match count {
                    Some(count) => verify(check, count),
                    None => confirm(protocol, check),
                }
            });
            tests.push(long_if(!searched[at].contains(&check.name()), test));
        }
    }
    tests
}

/// True for a seeded bug that violates an `always` property.
pub(super) fn violates_safety(check: &Check) -> bool {
    // The model of a seeded bug has only the property that the bug violates.
    matches!(check.expected, Expected::Violates { .. })
        && check
            .model()
            .properties()
            .iter()
            .all(|property| property.kind == Kind::Always)
}

/// `transitions` is the engine's count for the same search. The engine's verdict on the model is a
/// test of its own, which also prints a counterexample.
fn verify(check: &Check, transitions: usize) -> Result<(), Failed> {
    let model = check.model().without_liveness();
    let unreduced = model.without_symmetry().without_fusion();
    // A change of the code may have made the model much larger, or endless.
    let limit = Some(2 * transitions + TRANSITIONS_PER_BUG_MAX);
    let found = guarded(|| reference::search(unreduced, 1, limit, &mut ignore_progress))?;
    match found.verdict {
        Verdict::Violation { property } => Err(format!("stateright refutes {property:?}").into()),
        Verdict::Pass if found.generated == transitions => Ok(()),
        Verdict::Pass | Verdict::Inconclusive { .. } | Verdict::PassRandomRuns { .. } => {
            Err(format!(
                "stateright's verdict is {} after {} transitions, but the engine has counted \
             {transitions}; if the model has changed, BLESS=1 counts them again",
                found.verdict, found.generated
            )
            .into())
        }
    }
}

fn confirm(protocol: &Suite, check: &Check) -> Result<(), Failed> {
    let model = check.model();
    let text = fs::read_to_string(trace_of(protocol, model.name()))?;
    let property = model.properties().first().ok_or("a property")?.name;
    let path = saved_trace::parse(protocol.name, &model, property, &text)
        .ok_or("the kept trace is no path of this model")?;
    let confirmation = check.confirm_by_stateright(TRANSITIONS_PER_BUG_MAX, &path);
    confirmation.ok_or("stateright finds no violation")?;
    Ok(())
}

/// Only the models of a plain `cargo test` count. Raft does not tolerate Byzantine members, so
/// there stateright confirms the violation instead.
fn covers_everything(registry: &[Suite]) -> Result<(), Failed> {
    let transitions = Transitions::read()?;
    let mut missing = Vec::new();
    for protocol in registry.iter().filter(|suite| !suite.models.is_empty()) {
        let searched = selection::searched(protocol);
        let verified = protocol.models.iter().filter(|check| {
            transitions.is_verified(protocol, check) && searched.contains(&check.name())
        });
        let faults: Vec<FaultBudget> = verified.map(|check| check.model().fault_budget()).collect();
        let mut require = |is_there: bool, what: &str| {
            missing.extend((!is_there).then(|| format!("{} lacks {what}", protocol.name)));
        };
        require(!faults.is_empty(), "a model that is small enough");
        if ["raft", "pbft"].contains(&protocol.name) {
            require(faults.iter().any(|budget| budget.crashes > 0), "a crash");
            require(
                faults.iter().any(|budget| budget.partitions > 0),
                "a partition",
            );
        }
        if protocol.name == "pbft" {
            require(
                faults.iter().any(|budget| budget.byzantine > 0),
                "a Byzantine node",
            );
        }
        if protocol.name == "raft" {
            let mut confirmed = protocol.bugs.iter().filter(|bug| violates_safety(bug));
            let has_byzantine = confirmed.any(|bug| bug.model().fault_budget().byzantine > 0);
            require(has_byzantine, "a seeded bug with a Byzantine node");
        }
    }
    if missing.is_empty() {
        Ok(())
    } else {
        Err(missing.join("\n").into())
    }
}
