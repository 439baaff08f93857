//! Each algorithm of the textbook chapter is checked in a model where it can go wrong.

use std::sync::Arc;

use libtest_mimic::{Failed, Trial};
use quorate_checker::check::{Check, Depth, Suite};
use quorate_papers_models::counts::name;
use quorate_workspace_tests::registry::chapter::ROWS;

use super::graft::Bug;
use super::progress::trial;

/// The protocols that extend or combine others, and that the chapter does not describe.
const BEYOND_CHAPTER: [&str; 3] = ["rebalance", "singleton", "membership"];

pub(super) fn test(registry: &Arc<Vec<Suite>>) -> Trial {
    let shared = Arc::clone(registry);
    let name = "registry::the chapter's algorithms are checked where they can go wrong";
    trial(name, move || models_can_go_wrong(&shared))
}

/// Requires a row for each protocol of the chapter, whose model `cargo test` runs, and whose bugs
/// fail in that model.
fn models_can_go_wrong(registry: &[Suite]) -> Result<(), Failed> {
    for protocol in super::in_book(registry) {
        let needs_row = !protocol.models.is_empty() && !BEYOND_CHAPTER.contains(&protocol.name);
        if needs_row && ROWS.iter().all(|row| row.protocol != protocol.name) {
            return Err(format!("tests/src/registry/chapter.rs lacks {}", protocol.name).into());
        }
    }
    for row in ROWS {
        let protocol = registry.iter().find(|suite| suite.name == row.protocol);
        let protocol = protocol.ok_or(format!("{} is no protocol", row.protocol))?;
        let find = |name| {
            let missing = format!("{} has no check {name}", row.protocol);
            protocol.check(name).ok_or(missing)
        };
        let model = find(row.model)?;
        if model.is_long || model.depth == Depth::Deep || row.bugs.is_empty() {
            let name = name(protocol.name, model);
            return Err(format!("{name} must have a bug, and be neither long nor deep").into());
        }
        for bug in row.bugs {
            require_break(protocol, find(bug)?, model)?;
        }
    }
    Ok(())
}

/// Fails unless the seeded bug breaks its property in this model.
fn require_break(protocol: &Suite, bug: &Check, model: &Check) -> Result<(), Failed> {
    if Bug::new(protocol, bug)?.breaks(model) {
        return Ok(());
    }
    let bug = name(protocol.name, bug);
    let model = name(protocol.name, model);
    Err(format!("{bug} no longer fails in {model}, so that model may have become too weak").into())
}
