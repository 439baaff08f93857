//! Decides whether a seeded bug breaks its property in a model of the correct code.
//!
//! A seeded bug comes with a model of its own, whose clients and faults are often not those of any
//! model that holds. So the bug is *grafted* onto such a model, the *target*. The target says which
//! steps are possible, and takes those in which the bug does nothing. Where the bug acts, the bug's
//! machine takes the step, provided that it would take just the target's step without the bug.
//!
//! A bug that is a setting, such as a small quorum, cannot be switched off. Its machines take every
//! step that the target offers, except the timeouts that the target's own machines hold back.
//!
//! The search follows the bug's stored trace as closely as the target allows, and soon gives up. So
//! it may miss a violation, but one that it finds is a run. It never finds the violation of a
//! liveness property, which happens in a fair suffix, nor a bug that is a fault, such as a lying
//! disk.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, HashSet};
use std::fs;
use std::mem::discriminant;

use libtest_mimic::Failed;
use quorate_checker::action::Action;
use quorate_checker::check::{Check, Suite};
use quorate_checker::saved_trace;
use quorate_checker::state::{FailureKind, ModelState};
use quorate_checker::tooling::{DynModel, as_correct};
use quorate_checker::value::variant;

use super::trace_of;

/// The number of steps after which a search gives up.
const STEPS_MAX: usize = 600;

/// A seeded bug that violates a safety property, with its stored trace.
pub(super) struct Bug {
    model: DynModel,
    property: &'static str,
    /// The steps of the model's prefix, and then those of the trace.
    steps: Vec<Action>,
}

impl Bug {
    /// Fails unless the stored trace leads to the violation.
    pub(super) fn new(protocol: &Suite, check: &Check) -> Result<Self, Failed> {
        let model = check.model();
        let property = model.properties().first().ok_or("a property")?.name;
        let file = trace_of(protocol, model.name());
        let trace = saved_trace::follow(&model, property, &fs::read_to_string(&file)?);
        let (_, mut steps) = model.begin();
        steps.extend(trace.ok_or(format!("{} leads to no violation", file.display()))?);
        Ok(Self {
            model,
            property,
            steps,
        })
    }

    /// True if the search finds a run of `target` in which this bug breaks its property.
    pub(super) fn breaks(&self, target: &Check) -> bool {
        let graft = target
            .model_with_only(self.property)
            .and_then(|target| Graft::new(&self.model, target));
        graft.is_some_and(|graft| graft.finds_violation(&self.steps))
    }
}

/// A model of the correct code, with the machines of a seeded bug beside its own.
struct Graft {
    /// The model, with only the property that the bug must break.
    target: DynModel,
    /// The bug's machines, with the target's clients and faults.
    buggy: DynModel,
    /// A copy of `buggy` that is stepped only while the bug is switched off. One model cannot serve
    /// for both, since it caches the result of each step.
    fixed: DynModel,
    /// True if the bug is in the settings of its machines, so that it cannot be switched off.
    is_setting: bool,
}

/// A step that the search has yet to take. It takes the greatest one first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Candidate {
    /// The sum of the [distances](distance) from the trace so far.
    distance: Reverse<usize>,
    /// The number of steps of the trace that are behind the run after this step.
    followed: usize,
    /// True if the step is exactly that of the trace.
    is_exact: bool,
    /// The place of the state before the step, in the list of the states that were reached.
    state: usize,
    /// The place of the action among the actions of that state.
    action: usize,
}

/// The distance of a step that the trace does not have.
const DETOUR: usize = 2;

impl Graft {
    /// Returns `None` if the two models run different types of machines.
    fn new(bug: &DynModel, target: DynModel) -> Option<Self> {
        let empty = target.unbooted().nodes;
        if !bug.unbooted().nodes.iter().any(|node| empty.contains(node)) {
            return None;
        }
        let is_setting = !bug.has_seeded_code();
        if is_setting && !bug.has_nodes_like(&target) {
            return None;
        }
        let mut buggy = bug.clone().with_obsolete();
        buggy.scripts.clone_from(&target.scripts);
        buggy.faults.clone_from(&target.faults);
        buggy.assumption.clone_from(&target.assumption);
        let fixed = buggy.clone();
        Some(Self {
            target,
            buggy,
            fixed,
            is_setting,
        })
    }

    /// The state after `action`, if the action changes something and its result is known.
    fn apply(&self, state: &ModelState, action: &Action) -> Option<ModelState> {
        let step = |model: &DynModel| {
            let (_, effect) = model.effect(state, action)?;
            let after = effect.after.clone();
            Some((after, effect.sent.clone(), effect.events.clone()))
        };
        let fixed = as_correct(|| step(&self.fixed));
        let next = if self.is_setting {
            if matches!(action.plain(), Action::Fire { .. }) {
                self.target.apply(state, action)?;
            }
            self.buggy.apply(state, action)?
        } else if step(&self.buggy) == fixed {
            let mut next = self.target.apply(state, action)?;
            // A machine with a seeded bug tests no local invariant, and so the target must not.
            // A refused step stays, since it may follow from what the bug has done before.
            let failure = &mut next.environment.failure;
            failure.take_if(|failure| !matches!(failure.kind, FailureKind::Refinement(_)));
            next
        } else if step(&self.target) == fixed {
            self.buggy.apply(state, action)?
        } else {
            return None;
        };
        self.target.is_within_boundary(&next).then_some(next)
    }

    /// Searches the runs of the target that are nearest to `trace`.
    fn finds_violation(&self, trace: &[Action]) -> bool {
        let (initial, prefix) = self.target.begin();
        let mut reached = Vec::new();
        let mut waiting = BinaryHeap::new();
        let mut seen = HashSet::new();
        let mut next = Some((initial, 0, prefix.len()));
        for _ in 0..STEPS_MAX {
            if let Some((state, so_far, followed)) = next
                && seen.insert(state.clone())
            {
                let mut properties = self.target.properties().iter();
                if properties.any(|property| !self.target.satisfies(property, &state)) {
                    return true;
                }
                let actions = self.target.actions(&state);
                let wanted = trace.get(followed);
                for (place, action) in actions.iter().enumerate() {
                    let distance = wanted.map_or(DETOUR, |wanted| distance(wanted, action));
                    waiting.push(Candidate {
                        distance: Reverse(so_far + distance),
                        followed: followed + usize::from(distance < DETOUR),
                        is_exact: wanted == Some(action),
                        state: reached.len(),
                        action: place,
                    });
                }
                reached.push((state, actions));
            }
            let Some(best) = waiting.pop() else {
                break;
            };
            let (state, actions) = &reached[best.state];
            let after = self.apply(state, &actions[best.action]);
            next = after.map(|after| (after, best.distance.0, best.followed));
        }
        false
    }
}

/// Compares two actions: 0 if they are of one kind and between the same nodes, 1 if they are of one
/// kind, and otherwise [`DETOUR`].
fn distance(wanted: &Action, action: &Action) -> usize {
    let is_at_one_node = wanted.node() == action.node();
    let (is_of_one_kind, has_one_sender) = match (wanted.plain(), action.plain()) {
        (Action::Deliver(one), Action::Deliver(other))
        | (Action::Forge(one), Action::Forge(other)) => (
            variant(&one.message) == variant(&other.message),
            one.from == other.from,
        ),
        (Action::Fire { timer: one, .. }, Action::Fire { timer: other, .. }) => {
            (variant(one) == variant(other), true)
        }
        (one, other) => (discriminant(one) == discriminant(other), true),
    };
    if is_of_one_kind {
        usize::from(!(is_at_one_node && has_one_sender))
    } else {
        DETOUR
    }
}
