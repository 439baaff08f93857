//! Finds the mistake that decides a run in which a seeded bug acts more than once.
//!
//! The first mistake may be harmless, and the last one a mere consequence. So the run is taken
//! again with correct nodes from each mistake on, the last one first, until it passes.

use quorate_checker_core::tooling::{DynModel, DynProperty, quietly};
use quorate_drawing::{Counterexample, Step};

use crate::action::Action;
use crate::property::Kind;
use crate::state::ModelState;
use crate::value::variant;

/// The id of that mistake in the `run` of a `path`. Returns `None` unless there are several.
pub(super) fn of(
    run: &Counterexample,
    model: &DynModel,
    property: &DynProperty,
    path: &[Action],
) -> Option<String> {
    let is_mistake = |step: &&Step| step.correct.is_some();
    // One run cannot tell whether a cycle is fair.
    if property.kind == Kind::Eventually || run.all_steps().filter(is_mistake).count() < 2 {
        return None;
    }
    let actions = [&model.begin().1, path].concat();
    let mut states = vec![model.booted()];
    for action in &actions {
        let last = states.last()?;
        states.push(model.apply(last, action).unwrap_or_else(|| last.clone()));
    }
    let correct = model.with_correct_nodes();
    // All mistakes of a fair suffix count as its first one, since it cannot begin halfway.
    let of_suffix = run.all_steps().skip(actions.len()).find(is_mistake);
    let of_path = run.prefix.iter().chain(&run.steps).enumerate();
    let mut mistakes: Vec<_> = of_path.filter(|(_, step)| is_mistake(step)).collect();
    mistakes.extend(of_suffix.map(|step| (actions.len(), step)));
    let (_, cause) = mistakes.into_iter().rfind(|(at, _)| {
        // The correct code may never reach this state by itself, and so may panic in it.
        let mut passes = || passes(&correct, property, &states[*at], &actions[*at..]);
        quietly(&mut passes).unwrap_or(false)
    })?;
    Some(cause.id.clone())
}

/// True if `property` holds along those of the `actions` that are still possible from `start`.
fn passes(
    model: &DynModel,
    property: &DynProperty,
    start: &ModelState,
    actions: &[Action],
) -> bool {
    let mut state = start.clone();
    for action in actions {
        let next = counterpart(model, &state, action).and_then(|same| model.apply(&state, &same));
        state = next.unwrap_or(state);
        if property.kind == Kind::Always && !model.satisfies(property, &state) {
            return false;
        }
    }
    !model.is_refuted_in(property, &state)
}

/// The same action with a disk that does not lie. If a correct node has sent another message than
/// the one to be delivered, then it is the delivery of one of that kind, on the same link.
fn counterpart(model: &DynModel, state: &ModelState, action: &Action) -> Option<Action> {
    if let Action::Restart { node, lost: 1.. } = *action.plain() {
        return Some(Action::Restart { node, lost: 0 });
    }
    if model.is_possible(state, action) {
        return Some(action.clone());
    }
    let Action::Deliver(wanted) = action.plain() else {
        return None;
    };
    let alike = state.network.iter().filter(|sent| {
        (sent.from, sent.to) == (wanted.from, wanted.to)
            && variant(&sent.message) == variant(&wanted.message)
    });
    alike
        .map(|sent| Action::Deliver(sent.clone()))
        .rfind(|delivery| model.is_possible(state, delivery))
}
