//! Says where the bug lies if a correct node would take every step of a counterexample too.

use quorate_checker_core::tooling::{DynModel, NodeInput, sentence_in};
use quorate_drawing::without_the_bug;

use crate::state::ModelState;
use crate::traces::counterexample::step::{correct_outcome, outcome};

/// A sentence about the first of these that differs from a correct model: a setting, a first boot,
/// or an input that leaves the `last` state as it is. No run lists the last two as steps.
pub(super) fn cause(model: &DynModel, last: &ModelState) -> Option<String> {
    let instead = |state: &ModelState, node, input: &NodeInput<'_>, outcomes: &[usize]| {
        let correct = correct_outcome(model, state, node, input, outcomes)?;
        let actual = outcome(model, node, &model.recompute(state, node, input, outcomes)?);
        let clauses = without_the_bug(&actual, &correct).join("; ");
        (actual != correct).then(|| format!("Without it there would be {clauses}."))
    };
    let of_boot = || {
        model.correct_nodes().iter().find_map(|node| {
            let instead = instead(&model.unbooted(), node, &NodeInput::Boot { lost: 0 }, &[])?;
            Some(format!("The bug acts when {node} first starts. {instead}"))
        })
    };
    let of_idle_input = || {
        let actions = model.actions(last);
        let mut idle = actions
            .iter()
            .filter(|action| model.apply(last, action).is_none());
        idle.find_map(|action| {
            let (node, input) = model.input(last, action)?;
            let instead = instead(last, node, &input, action.outcomes())?;
            let step = sentence_in(model, last, action);
            Some(format!(
                "The bug acts in a further step, which changes no state: {step}. {instead}"
            ))
        })
    };
    of_settings(model).or_else(of_boot).or_else(of_idle_input)
}

fn of_settings(model: &DynModel) -> Option<String> {
    let settings: Vec<String> = model
        .changed_settings()
        .iter()
        .map(ToString::to_string)
        .collect();
    let changes = settings.join("; ");
    (!changes.is_empty())
        .then(|| format!("No step is wrong by itself. These settings are changed: {changes}."))
}
