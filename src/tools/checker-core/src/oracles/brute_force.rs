//! The brute-force oracle: a plain breadth-first search that counts the states of a small model
//! by the plain definition of a step. Tests [`compare`] these counts with those of the compiled
//! form, which all checks use.

use std::collections::VecDeque;

use foldhash::fast::FixedState;
use hashbrown::HashSet;

use crate::engine::symmetry_images::{Images, class, swaps};
use crate::engine::{Choice, Options, Outcome, ignore_progress, search};
use crate::models::DynModel;
use crate::properties::property::Kind;
use crate::states::action::Action;
use crate::states::state::ModelState;

/// The counts of a search.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Counts {
    /// The number of distinct states.
    pub unique: usize,
    /// The number of transitions that lead to states within the boundary, plus one for the initial
    /// state.
    pub generated: usize,
    /// The number of transitions that lead outside the boundary.
    pub cut_off: usize,
    /// For each property, in the model's order, the length of a shortest path to a counterexample
    /// (for a `sometimes` property, to an example). `None` if there is no such path.
    pub decided: Vec<Option<usize>>,
}

/// Explores a model breadth first, and counts its states. States are compared by full equality, and
/// steps are not cached by their hashes, so a hash collision cannot affect the result. If another
/// search counts fewer states, that search has silently lost some.
pub fn count(model: impl Into<DynModel>) -> Counts {
    count_to_depth(&model.into().without_memo(), None)
}

/// The counts of the two definitions of a step, if they differ.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the plain definition of a step gives {plain:?}, and the compiled form {compiled:?}")]
pub struct Disagreement {
    /// The counts of brute force.
    pub plain: Counts,
    /// The counts of stateright's search of the compiled form.
    pub compiled: Counts,
}

/// Searches a model twice: by brute force with the plain definition of a step, and by stateright in
/// the compiled form. Both must find the same numbers of states and transitions, and decide each
/// property after the same number of steps. Returns true if the whole model was compared.
///
/// Of a model with more than `states_max` states, only the first levels are compared, up to a
/// twentieth of that number. Steps are not fused, which the plain definition never does.
///
/// # Errors
///
/// If the counts differ.
pub fn compare(model: DynModel, states_max: usize) -> Result<bool, Box<Disagreement>> {
    let model = model.without_fusion();
    let compiled = |states_max, depth_max| {
        let options = Options {
            engine: Choice::Stateright,
            states_max,
            depth_max,
            without_trace: true,
            blames_fair_suffixes: true,
            ..Options::default()
        };
        search(&model, options, &mut ignore_progress)
    };
    let mut outcome = compiled(Some(states_max), None);
    let mut depth_max = None;
    if outcome.waiting > 0 {
        depth_max = Some(
            compiled(Some(states_max / 20), None)
                .depth
                .saturating_sub(1),
        );
        outcome = compiled(None, depth_max);
    }
    let plain = count_to_depth(&model, depth_max);
    let mut compiled = Counts::from(&outcome);
    // Brute force looks at single states, which cannot decide an `eventually` property.
    for (at, property) in model.properties().iter().enumerate() {
        if property.kind == Kind::Eventually {
            compiled.decided[at] = plain.decided[at];
        }
    }
    if plain == compiled {
        Ok(depth_max.is_none())
    } else {
        Err(Box::new(Disagreement { plain, compiled }))
    }
}

/// Counts the states that are at most `depth_max` steps away from the initial one.
fn count_to_depth(model: &DynModel, depth_max: Option<usize>) -> Counts {
    let swaps = swaps(model.len(), &model.reductions.symmetric);
    let mut visited = Visited {
        model,
        images: Images::all(model, &swaps),
        seen: States::default(),
        counts: Counts {
            unique: 0,
            generated: 0,
            cut_off: 0,
            decided: vec![None; model.properties().len()],
        },
    };
    let mut steps = 0;
    let mut level = Vec::new();
    level.extend(visited.add(model.initial(), steps));
    while !level.is_empty() && depth_max != Some(steps) {
        steps += 1;
        let mut next_level = Vec::new();
        for last in level {
            model.each_action(&last, |action| {
                let next = model.apply(&last, &action);
                next_level.extend(next.and_then(|next| visited.add(next, steps)));
            });
        }
        level = next_level;
    }
    visited.counts
}

/// The number of reachable states, without symmetry, or `None` if there are more than `limit`.
///
/// Tests use this to choose random models that are small enough. If the engine chose them, a defect
/// that inflates its counts would rule out the very models that show the defect.
pub fn states_up_to(model: &DynModel, limit: usize) -> Option<usize> {
    let mut seen = States::from_iter([model.initial()]);
    let mut waiting = VecDeque::from([model.initial()]);
    while let Some(last) = waiting.pop_front() {
        for (_, next) in successors(model, &last) {
            if model.is_within_boundary(&next) && seen.insert(next.clone()) {
                waiting.push_back(next);
            }
        }
        if seen.len() > limit {
            return None;
        }
    }
    Some(seen.len())
}

/// States, compared by full equality.
pub type States = HashSet<ModelState, FixedState>;

/// Calls `each` once for every reachable state, with the actions that change the state and the
/// states that they lead to. Returns all reachable states.
///
/// # Errors
///
/// Stops at the first error that `each` returns, and returns that error.
pub fn visit<E>(
    model: &DynModel,
    mut each: impl FnMut(&ModelState, &[(Action, ModelState)]) -> Result<(), E>,
) -> Result<States, E> {
    let mut seen = States::from_iter([model.initial()]);
    let mut waiting = vec![model.initial()];
    while let Some(last) = waiting.pop() {
        let successors = successors(model, &last);
        each(&last, &successors)?;
        for (_, next) in successors {
            if model.is_within_boundary(&next) && seen.insert(next.clone()) {
                waiting.push(next);
            }
        }
    }
    Ok(seen)
}

/// The actions that change the state `last`, each with the state that it leads to.
pub fn successors(model: &DynModel, last: &ModelState) -> Vec<(Action, ModelState)> {
    let mut successors = Vec::new();
    model.each_action(last, |action| {
        if let Some(next) = model.apply(last, &action) {
            successors.push((action, next));
        }
    });
    successors
}

/// The search must have had the option
/// [`blames_fair_suffixes`](crate::engine::Options::blames_fair_suffixes), or `decided` may
/// differ from that of [`count`].
impl From<&Outcome> for Counts {
    fn from(outcome: &Outcome) -> Self {
        let findings = outcome.findings.iter();
        Self {
            unique: outcome.unique,
            generated: outcome.generated,
            cut_off: outcome.cut_off,
            decided: findings.map(|finding| finding.steps).collect(),
        }
    }
}

struct Visited<'a> {
    model: &'a DynModel,
    images: Vec<Images<'a>>,
    seen: States,
    counts: Counts,
}

impl Visited<'_> {
    /// Counts a state that was reached after `steps` steps. Returns the state if it is new and
    /// within the boundary.
    fn add(&mut self, state: ModelState, steps: usize) -> Option<ModelState> {
        if !self.model.is_within_boundary(&state) {
            self.counts.cut_off += 1;
            return None;
        }
        self.counts.generated += 1;
        if self.seen.contains(&state) {
            return None;
        }
        self.counts.unique += 1;
        // Mark every permutation of the state by symmetric nodes as seen, so that all of them
        // together count as one state.
        self.seen.extend(class(&mut self.images, &state));
        let properties = self.model.properties().iter();
        for (property, decided) in properties.zip(&mut self.counts.decided) {
            let decides = property.kind == Kind::Sometimes;
            if decided.is_none() && self.model.satisfies(property, &state) == decides {
                *decided = Some(steps);
            }
        }
        Some(state)
    }
}
