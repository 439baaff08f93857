//! Ablation: checks ring changes with each subset of their rules left out.

use quorate_checker::action::Action;
use quorate_checker::engine::{Options, Stop, Verdict, ignore_progress, search};

use super::bugs::Bug;
pub use super::bugs::{Ablation, Rule};
use super::models::{WRITE_AND_READ_TWICE, buggy};
use super::{Change, MONOTONIC, Model, REGULAR, Scenario, scenario};
use crate::storage::database::History;

/// The effect of an ablation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Effect {
    /// The rules that were left out.
    pub without: Ablation,
    /// The violated property and the length of the trace, or `None` if both *regular* and *reads do
    /// not go back* hold in every state.
    pub violated: Option<(&'static str, usize)>,
    /// The number of states visited.
    pub states: usize,
}

/// The effects of all ablations, beginning with the one that leaves out nothing. In each model a
/// node joins `factor` members, while a client writes once and reads twice, calling either of two
/// nodes.
///
/// A trace that violates a property usually still does so when more rules are left out. So the
/// traces of smaller ablations are replayed first, and the states are searched only if none of
/// these traces violates a property.
pub fn effects(factor: u32) -> impl Iterator<Item = Effect> {
    let mut traces: Vec<(u8, Vec<Action>)> = Vec::new();
    (0..=Ablation::EVERYTHING.0).map(move |number| {
        let without = Ablation(number);
        let model = model(factor, without);
        let smaller = traces.iter().filter(|(less, _)| less & number == *less);
        let replayed = smaller.filter_map(|(_, trace)| Some((replay(&model, trace)?, trace.len())));
        if let Some((violated, states)) = replayed.min() {
            return Effect {
                without,
                violated: Some(violated),
                states,
            };
        }
        let (effect, trace) = search_all(&model, without);
        traces.extend(trace.map(|trace| (number, trace)));
        effect
    })
}

/// The effect of one ablation.
pub fn effect(factor: u32, without: Ablation) -> Effect {
    search_all(&model(factor, without), without).0
}

fn model(factor: u32, without: Ablation) -> Model<History> {
    let join = Scenario {
        factor,
        ..scenario(Change::Join, WRITE_AND_READ_TWICE)
    };
    buggy("ablation", join, Bug::Without(without)).only(&[REGULAR.name, MONOTONIC.name])
}

/// Replays a trace. Returns the first property that it violates, and the number of steps until
/// then.
fn replay(model: &Model<History>, trace: &[Action]) -> Option<(&'static str, usize)> {
    let mut state = model.initial();
    for (steps, action) in (1..).zip(trace) {
        state = model.apply(&state, action)?;
        let mut properties = model.properties().iter();
        if let Some(violated) = properties.find(|property| !model.satisfies(property, &state)) {
            return Some((violated.name, steps));
        }
    }
    None
}

fn search_all(model: &Model<History>, without: Ablation) -> (Effect, Option<Vec<Action>>) {
    let options = Options {
        stop: Stop::AtViolation,
        ..Options::default()
    };
    let found = search(model, options, &mut ignore_progress);
    let violated = match found.verdict {
        Verdict::Violation { property } => {
            Some((property, found.trace.as_ref().map_or(0, Vec::len)))
        }
        Verdict::Pass => None,
        Verdict::Inconclusive { .. } | Verdict::PassRandomRuns { .. } => {
            panic!("the search is not bounded")
        }
    };
    let effect = Effect {
        without,
        violated,
        states: found.unique,
    };
    (effect, found.trace)
}
