//! `cargo test stateright`: stateright's own search verifies the safety properties.
//!
//! - Each small world is searched by stateright with all its `always` and `sometimes` properties.
//!   The verdict, the states and the transitions must equal those of quorate's engine.
//! - Each seeded bug that violates an `always` property, deep or not, is found by stateright's
//!   search if that is quick. Otherwise stateright replays the kept trace, and evaluates the
//!   property.

use std::collections::BTreeSet;
use std::fs;
use std::sync::Arc;

use libtest_mimic::{Failed, Trial};
use quorate_checker::check::{Check, Depth, Engine, Expected, Suite};
use quorate_checker::property::Kind;
use quorate_checker::stored;
use quorate_checker::world::FaultBudget;

use super::progress::trial;
use super::{long_if, trace_of};

/// The size of a world that is small enough. With the next constant, it is chosen so that these
/// tests take about 90 CPU seconds.
const TRANSITIONS_MAX: usize = 200_000;
/// The transitions that stateright spends on finding a seeded bug by its own search.
const TRANSITIONS_PER_BUG_MAX: usize = 10_000;

/// True for a world that stateright verifies: a small one, or one that brute force can count.
pub(super) fn is_verified(check: &Check) -> bool {
    let transitions = check.transitions_for_stateright();
    let is_small = transitions.is_some_and(|count| count <= TRANSITIONS_MAX);
    check.depth == Depth::Default && (is_small || check.is_cross_checked)
}

/// `repeated` has, for each protocol, the checks that stateright repeats in a plain `cargo test`.
pub(super) fn tests(registry: &Arc<Vec<Suite>>, repeated: &[BTreeSet<String>]) -> Vec<Trial> {
    let shared = Arc::clone(registry);
    let plain = repeated.to_vec();
    let name = "stateright::every protocol and every kind of fault is among the verified worlds";
    let mut tests = vec![trial(name, move || covers_everything(&shared, &plain))];
    for (at, protocol) in registry.iter().enumerate() {
        for (place, check) in protocol.checks().enumerate() {
            let test = if is_verified(check) {
                verify
            } else if violates_safety(check) {
                confirm
            } else {
                continue;
            };
            let name = format!("stateright::{}::{}", protocol.name, check.name());
            let shared = Arc::clone(registry);
            let test = trial(name, move || {
                let protocol = &shared[at];
                test(protocol, protocol.checks().nth(place).ok_or("a check")?)
            });
            tests.push(long_if(!repeated[at].contains(&check.name()), test));
        }
    }
    tests
}

/// True for a seeded bug that violates an `always` property.
pub(super) fn violates_safety(check: &Check) -> bool {
    // The world of a seeded bug has only the property that the bug violates.
    matches!(check.expected, Expected::Violates { .. })
        && check
            .world()
            .properties()
            .iter()
            .all(|property| property.kind == Kind::Always)
}

fn verify(protocol: &Suite, check: &Check) -> Result<(), Failed> {
    let report = check.verify_safety_by_stateright(protocol.name)?;
    if let Some(mismatch) = report.mismatch {
        return Err(format!("{mismatch}\n{}", report.trace.unwrap_or_default()).into());
    }
    assert_eq!(report.engine, Engine::Stateright);
    Ok(())
}

fn confirm(protocol: &Suite, check: &Check) -> Result<(), Failed> {
    let world = check.world();
    let text = fs::read_to_string(trace_of(protocol, world.name()))?;
    let property = world.properties().first().ok_or("a property")?.name;
    let path = stored::parse(protocol.name, &world, property, &text);
    let path = path.ok_or("the kept trace is no path of this world")?;
    let confirmation = check.confirm_by_stateright(TRANSITIONS_PER_BUG_MAX, &path);
    confirmation.ok_or("stateright finds no violation")?;
    Ok(())
}

/// Only the worlds of a plain `cargo test` count. Raft does not tolerate Byzantine members, so
/// there stateright confirms the violation instead.
fn covers_everything(registry: &[Suite], repeated: &[BTreeSet<String>]) -> Result<(), Failed> {
    let mut missing = Vec::new();
    for (protocol, repeated) in registry.iter().zip(repeated) {
        if protocol.worlds.is_empty() {
            continue;
        }
        let is_repeated = |it: &&Check| is_verified(it) && repeated.contains(&it.name());
        let verified = protocol.worlds.iter().filter(is_repeated);
        let faults: Vec<FaultBudget> = verified.map(|it| it.world().fault_budget()).collect();
        let mut require = |is_there: bool, what: &str| {
            missing.extend((!is_there).then(|| format!("{} lacks {what}", protocol.name)));
        };
        require(!faults.is_empty(), "a world that is small enough");
        if ["raft", "pbft"].contains(&protocol.name) {
            require(faults.iter().any(|it| it.crashes > 0), "a crash");
            require(faults.iter().any(|it| it.cuts > 0), "a partition");
        }
        if protocol.name == "pbft" {
            require(faults.iter().any(|it| it.byzantine > 0), "a Byzantine node");
        }
        if protocol.name == "raft" {
            let mut confirmed = protocol.bugs.iter().filter(|it| violates_safety(it));
            let has_byzantine = confirmed.any(|it| it.world().fault_budget().byzantine > 0);
            require(has_byzantine, "a seeded bug with a Byzantine node");
        }
    }
    if missing.is_empty() {
        Ok(())
    } else {
        Err(missing.join("\n").into())
    }
}
