//! Each algorithm of the textbook chapter is checked in a model where it can go wrong.
//!
//! The chapter's page names those models, each in one line with seeded bugs that go wrong in it.
//! It has a line for each protocol of the chapter. `cargo test` runs every model that it names.

use std::collections::BTreeSet;
use std::fs;
use std::sync::Arc;

use libtest_mimic::{Failed, Trial};
use quorate_checker::check::{Check, Depth, Suite};
use quorate_papers_models::counts::name;

use super::graft::Bug;
use super::progress::trial;
use super::root;

pub(super) const PAGE: &str = "src/book/protocols/textbook-chapter.md";

/// The protocols that extend or combine others, and that the chapter does not describe.
const BEYOND_CHAPTER: [&str; 3] = ["rebalance", "singleton", "membership"];

fn read() -> String {
    fs::read_to_string(root().join(PAGE)).unwrap_or_default()
}

/// Those of a protocol's `checks` whose full names stand in the text.
fn cited<'a>(text: &str, protocol: &Suite, checks: &'a [Check]) -> Vec<&'a Check> {
    let words = words(text);
    let is_cited = |check: &&Check| words.contains(name(protocol.name, check).as_str());
    checks.iter().filter(is_cited).collect()
}

/// The names of the protocol's models that the page cites.
pub(super) fn models(protocol: &Suite) -> BTreeSet<String> {
    let models = cited(&read(), protocol, &protocol.models);
    models.into_iter().map(Check::name).collect()
}

pub(super) fn test(registry: &Arc<Vec<Suite>>) -> Trial {
    let shared = Arc::clone(registry);
    let name = "registry::the chapter's algorithms are checked where they can go wrong";
    trial(name, move || models_can_go_wrong(&shared))
}

/// Requires that no cited model is deep, and that the bugs beside each one fail in it.
fn models_can_go_wrong(registry: &[Suite]) -> Result<(), Failed> {
    let page = read();
    for protocol in registry {
        let models = cited(&page, protocol, &protocol.models);
        let needs_model = !protocol.models.is_empty() && !BEYOND_CHAPTER.contains(&protocol.name);
        if models.is_empty() && needs_model {
            return Err(format!("{PAGE} cites no model of {}", protocol.name).into());
        }
        for model in models {
            let name = name(protocol.name, model);
            if model.depth == Depth::Deep {
                return Err(format!("{PAGE} cites {name}, which `cargo test` leaves out").into());
            }
            let lines = page
                .lines()
                .filter(|line| words(line).contains(name.as_str()));
            let bugs = cited(&lines.collect::<String>(), protocol, &protocol.bugs);
            if bugs.is_empty() {
                return Err(format!("{PAGE} cites {name} without a bug that fails in it").into());
            }
            for bug in bugs {
                require_break(protocol, bug, model)?;
            }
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

/// The words of a text, where a name such as `raft/late-vote` is one word.
pub(super) fn words(text: &str) -> BTreeSet<&str> {
    let is_of_name = |letter: char| letter.is_alphanumeric() || "_-/".contains(letter);
    text.split(|letter| !is_of_name(letter)).collect()
}
