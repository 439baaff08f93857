//! Says where the mistake lies if a correct node would take every step of a counterexample too.

use quorate_checker_core::tooling::{AnyWorld, NodeInput, sentence_in};
use quorate_drawing::without_the_bug;

use crate::state::WorldState;
use crate::traces::counterexample::step::{correct_outcome, outcome};

/// A sentence about the first of these that differs from a correct world: a setting, a first boot,
/// or an input that leaves the `last` state as it is. No run lists the last two as steps.
pub(super) fn cause(world: &AnyWorld, last: &WorldState) -> Option<String> {
    let instead = |state: &WorldState, node, input: &NodeInput<'_>, outcomes: &[usize]| {
        let correct = correct_outcome(world, state, node, input, outcomes)?;
        let actual = outcome(world, node, &world.recompute(state, node, input, outcomes)?);
        let clauses = without_the_bug(&actual, &correct).join("; ");
        (actual != correct).then(|| format!("Without it there would be {clauses}."))
    };
    let of_boot = || {
        world.correct_nodes().iter().find_map(|node| {
            let instead = instead(&world.unbooted(), node, &NodeInput::Boot { lost: 0 }, &[])?;
            Some(format!("The bug acts when {node} first starts. {instead}"))
        })
    };
    let of_idle_input = || {
        let actions = world.actions(last);
        let mut idle = actions.iter().filter(|it| world.apply(last, it).is_none());
        idle.find_map(|action| {
            let (node, input) = world.input(last, action)?;
            let instead = instead(last, node, &input, action.outcomes())?;
            let step = sentence_in(world, last, action);
            Some(format!(
                "The bug acts in a further step, which changes no state: {step}. {instead}"
            ))
        })
    };
    of_settings(world).or_else(of_boot).or_else(of_idle_input)
}

fn of_settings(world: &AnyWorld) -> Option<String> {
    let changes: Vec<String> = world
        .changed_settings()
        .iter()
        .map(ToString::to_string)
        .collect();
    let changes = changes.join("; ");
    (!changes.is_empty())
        .then(|| format!("No step is wrong by itself. These settings are changed: {changes}."))
}
