//! Puts the independent steps of a counterexample into an order that shows its cause.
//!
//! Of all orders of independent steps, a search returns any one. In Figure 8 of the Raft paper, it
//! may let the old leader commit its entry last, when the entry has already been overwritten. That
//! is a real run, but the paper's point is that the entry is committed and *then* lost.

use quorate_checker_core::tooling::DynModel;

use crate::action::Action;
use crate::property::Kind;
use crate::state::ModelState;

/// In a shortest counterexample to safety, lets each message to which the seeded bug reacts arrive
/// as early as leads to the same last state. Returns any other path as it is.
pub fn with_mistakes_early(model: &DynModel, mut path: Vec<Action>) -> Vec<Action> {
    let end = end_of(model, &path);
    let is_unsafe = |state: &ModelState| {
        let mut properties = model.properties().iter();
        properties
            .any(|property| property.kind == Kind::Always && !model.satisfies(property, state))
    };
    if !end.as_ref().is_some_and(is_unsafe) {
        return path;
    }
    for place in 0..path.len() {
        let before = end_of(model, &path[..place]);
        if before.is_some_and(|state| is_mistaken_delivery(model, &state, &path[place])) {
            let orders = (0..place).map(|earlier| {
                let mut order = path.clone();
                order[earlier..=place].rotate_right(1);
                order
            });
            // The step may lead to the same end from an earlier state without being a mistake.
            let is_same = |(earlier, order): &(usize, Vec<Action>)| {
                end_of(model, order) == end
                    && end_of(model, &order[..*earlier])
                        .is_some_and(|state| is_mistaken_delivery(model, &state, &path[place]))
            };
            let found = orders.enumerate().find(is_same);
            path = found.map_or(path, |(_, order)| order);
        }
    }
    path
}

/// The last state of a path, if each of its steps is possible and changes something.
fn end_of(model: &DynModel, path: &[Action]) -> Option<ModelState> {
    path.iter().try_fold(model.initial(), |state, action| {
        let is_possible = model.is_possible(&state, action);
        let next = is_possible.then(|| model.apply(&state, action))??;
        model.is_within_boundary(&next).then_some(next)
    })
}

/// True if the action delivers a message, and the seeded bug makes a difference then.
fn is_mistaken_delivery(model: &DynModel, state: &ModelState, action: &Action) -> bool {
    let input = model
        .input(state, action)
        .filter(|_| matches!(action, Action::Deliver(_)));
    input.is_some_and(|(node, input)| model.deviation(state, node, &input, &[]).is_some())
}
