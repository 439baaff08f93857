//! Each claim in the book's table rests on a proof, or on a property that some model checks.

use libtest_mimic::Failed;
use quorate_checker::check::{Check, Expected, Suite};
use quorate_checker::tooling::DynModel;
use quorate_models::specifications;
use quorate_workspace_tests::registry::default_models;
use quorate_workspace_tests::registry::rows::{ROWS, Row, Theorem};

/// The file that has the claims.
const FILE: &str = "tests/src/registry/rows.rs";

/// The protocols without a specification. Either their properties are about time and liveness, and
/// a specification knows only safety, or they only combine protocols that have one.
const UNPROVED: [&str; 4] = ["failure_detector", "backoff", "singleton", "membership"];

/// The words by which a verdict names the network that the page states above its table.
const NETWORK: &str = "any message may be lost, repeated or late";

/// The protocols whose models have a common clock, and with it their own network and crashes.
const TIMED: [&str; 2] = ["failure_detector", "split_brain"];

/// Requires a row for each protocol, and the evidence that each row cites.
pub(super) fn have_evidence(registry: &[Suite]) -> Result<(), Failed> {
    for protocol in super::in_book(registry).filter(|suite| !suite.models.is_empty()) {
        if !ROWS.iter().any(|row| row.protocol == protocol.name) {
            return Err(format!("add {} to {FILE}", protocol.name).into());
        }
    }
    for row in ROWS {
        let name = row.protocol;
        let protocol = registry
            .iter()
            .find(|suite| suite.name == name)
            .ok_or(format!("{FILE}: {name} is no protocol"))?;
        confirm(row, protocol).map_err(|what| format!("{FILE}: the row of {name} needs {what}"))?;
    }
    Ok(())
}

/// Requires that the default models bear out a row, and the paragraph above the table. The error is
/// the thing that the row lacks.
fn confirm(row: &Row, protocol: &Suite) -> Result<(), String> {
    if row.proved.is_empty() && !UNPROVED.contains(&row.protocol) {
        return Err("a theorem".to_owned());
    }
    let models = default_models(protocol);
    for theorem in row.proved {
        require_safety_lines(theorem)?;
        if !models.iter().any(|model| ties_to_code(model, theorem)) {
            return Err(format!(
                "a model that refines {}.spec and checks {:?}",
                theorem.specification, theorem.properties
            ));
        }
    }
    let of_theorems = row.proved.iter().flat_map(|theorem| theorem.properties);
    for name in of_theorems.chain(row.checked.properties) {
        if !models.iter().any(|model| checks(model, name)) {
            return Err(format!("a model that checks {name:?}"));
        }
        if !protocol.bugs.iter().any(|bug| violates(bug, name)) {
            return Err(format!("a seeded bug that violates {name:?}"));
        }
    }
    if TIMED.contains(&row.protocol) {
        return Ok(());
    }
    if models.iter().all(|model| model.fault_budget().crashes == 0) {
        return Err("a model with a crash".to_owned());
    }
    for model in &models {
        if !model.bounds().iter().any(|bound| bound.contains(NETWORK)) {
            return Err(format!("that in {}, {NETWORK}", model.name()));
        }
    }
    Ok(())
}

/// Requires that the specification of a theorem exists, and has its `safety` lines.
fn require_safety_lines(theorem: &Theorem) -> Result<(), String> {
    let name = theorem.specification;
    let specification = specifications()
        .into_iter()
        .map(|built_in| built_in.specification)
        .find(|specification| specification.name() == name)
        .ok_or(format!("{name}.spec, which does not exist"))?;
    let properties = specification
        .properties()
        .map_err(|error| format!("a valid {name}.spec: {error}"))?;
    match theorem
        .safety
        .iter()
        .find(|line| !properties.contains(line))
    {
        Some(line) => Err(format!("`safety [{line}]` in {name}.spec")),
        None => Ok(()),
    }
}

/// True if a model refines the specification, and also checks the property of the code. A model of
/// another mode of the protocol would do only the first.
fn ties_to_code(model: &DynModel, theorem: &Theorem) -> bool {
    let refined = model.refined_specification().unwrap_or_default();
    refined
        .split(" and ")
        .any(|name| name == theorem.specification)
        && theorem.properties.iter().all(|name| checks(model, name))
}

/// True if a model has the property with this name.
fn checks(model: &DynModel, name: &str) -> bool {
    model
        .properties()
        .iter()
        .any(|property| property.name == name)
}

/// True if a seeded bug violates the property with this name.
fn violates(bug: &Check, name: &str) -> bool {
    matches!(bug.expected, Expected::Violates { property, .. } if property == name)
}
