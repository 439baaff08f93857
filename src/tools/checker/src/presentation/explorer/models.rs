//! Chooses the model that stands for a protocol, and the one in which a seeded bug is switched off.

use std::cmp::Reverse;

use quorate_checker_core::tooling::{DynModel, Run, Switches, guarded};

use crate::Network;
use crate::check::{Check, Suite};
use crate::model::DiskModel;
use crate::presentation::explorer::recording::Recording;
use crate::presentation::explorer::script::{Code, Script};

/// The correct model that is marked for the playground, or else the first one of those that are
/// most like a deployment.
pub(crate) fn usual_model(protocol: &Suite) -> Option<&Check> {
    let merits = |model: DynModel| {
        [
            model.shown_len() > 1,
            !model.scripts.is_empty(),
            model.assumption.is_none(),
            !model.has_prefix(),
            model.shown_len() >= 3,
            model.faults.disk == DiskModel::Honest,
            model.chosen_network() == Network::Repeating,
        ]
    };
    let models = protocol.models.iter();
    let marked = models.clone().find(|check| check.is_for_playground);
    marked.or_else(|| models.min_by_key(|check| Reverse(merits(check.model()))))
}

/// The switches with which the playground of a seeded `bug` follows its counterexample furthest.
pub(super) fn switches_for(bug: &DynModel, recording: &Recording) -> Switches {
    let script = |switches| {
        let mut run = Run::new(bug.clone().playground_with(switches));
        Script::new(recording, &mut run, Code::Recorded)
    };
    let own = Switches {
        has_own_machines: true,
        is_fixed: false,
    };
    let usual = script(Switches::default());
    if usual.obstacle.is_some() && usual.steps.positions.len() < script(own).steps.positions.len() {
        own
    } else {
        Switches::default()
    }
}

/// The playground of the correct code, on the cluster of a seeded `bug`. If that takes another
/// model, a sentence says so. Returns `None` if the protocol has no correct model.
pub(super) fn without_bug(
    protocol: &Suite,
    bug: &DynModel,
    switches: Switches,
) -> Option<(DynModel, Option<String>)> {
    let reason = if bug.has_seeded_code() {
        let switches = Switches {
            is_fixed: true,
            ..switches
        };
        let fixed = bug.clone().playground_with(switches);
        if guarded(|| fixed.initial()).is_ok() {
            return Some((fixed, None));
        }
        "The given beginning of this bug's model needs the bug"
    } else {
        "This bug lies in a setting or an assumption, and has no switch in the code"
    };
    let calls = |model: &DynModel| format!("{:?}", model.scripts);
    let likeness = |model: &DynModel| {
        [
            model.shown_len() == bug.shown_len(),
            model.has_nodes_like(bug),
            model.has_prefix() == bug.has_prefix(),
            calls(model) == calls(bug),
            model.faults.byzantine == bug.faults.byzantine,
        ]
    };
    let models = protocol.models.iter().map(Check::model);
    let nearest = models.min_by_key(|model| Reverse(likeness(model)))?;
    let size = if nearest.shown_len() == bug.shown_len() {
        ""
    } else {
        ", which has another number of nodes"
    };
    let note = format!(
        "{reason}. This is the nearest correct model, `{}`{size}.",
        nearest.name()
    );
    Some((nearest.playground_with(switches), Some(note)))
}
