//! Each seeded bug names the function that it changes, and each property says why it is false.

use std::fs;
use std::sync::Arc;

use libtest_mimic::{Failed, Trial};
use quorate_checker::check::Suite;
use quorate_checker::counterexample::NO_EVIDENCE;
use quorate_checker::drawing::code::Sources;
use quorate_papers_models::counts::name;

use super::progress::trial;
use super::{root, trace_of};

pub(super) fn tests(registry: &Arc<Vec<Suite>>) -> [Trial; 2] {
    let (one, other) = (Arc::clone(registry), Arc::clone(registry));
    [
        trial(
            "registry::every seeded bug names the function that it changes",
            move || bugs_name_their_functions(&one),
        ),
        trial(
            "registry::every violated property gives evidence",
            move || properties_give_evidence(&other),
        ),
    ]
}

/// Only a bug that breaks an assumption, and so changes neither code nor settings, names none.
fn bugs_name_their_functions(registry: &[Suite]) -> Result<(), Failed> {
    let sources = Sources::within([root()]);
    let mut wrong = Vec::new();
    for protocol in registry {
        for bug in &protocol.bugs {
            let name = name(protocol.name, bug);
            match protocol.function_changed_by(bug) {
                Some(function) if function.exists(&sources) => {}
                Some(function) => wrong.push(format!("{name}: not exactly one {function:?}")),
                None => {
                    let model = bug.model();
                    if model.has_seeded_code() || !model.changed_settings().is_empty() {
                        wrong.push(format!("{name}: add `.changes(..)`"));
                    }
                }
            }
        }
    }
    fail_with(&wrong)
}

fn properties_give_evidence(registry: &[Suite]) -> Result<(), Failed> {
    let mut wrong = Vec::new();
    for protocol in registry {
        for bug in &protocol.bugs {
            if fs::read_to_string(trace_of(protocol, &bug.name()))?.contains(NO_EVIDENCE) {
                let name = name(protocol.name, bug);
                wrong.push(format!("{name}: let the property return `require!(..)`"));
            }
        }
    }
    fail_with(&wrong)
}

fn fail_with(wrong: &[String]) -> Result<(), Failed> {
    if wrong.is_empty() {
        Ok(())
    } else {
        Err(wrong.join("\n").into())
    }
}
