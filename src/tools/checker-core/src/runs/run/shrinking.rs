//! Removes the steps of a path that its violation does not need.
//!
//! To remove a step often changes the later ones. Without the first of two writes, a leader sends
//! the second with another index, so the message that the path delivers is never sent. A step of a
//! [`Run`] therefore remembers where its input came from: which earlier step has sent its message,
//! or which of a seed's calls it makes.

use std::borrow::Cow;
use std::collections::HashMap;

use crate::models::DynModel;
use crate::properties::property::{DynProperty, Kind};
use crate::runs::run::{Run, is_of_environment};
use crate::states::action::Action;
use crate::states::state::{DynEnvelope, ModelState};
use crate::values::value::Shared;

/// A path, and the model whose scripts have just the [drawn](crate::models::random_calls) calls
/// that the path makes.
pub struct Shrunk {
    /// The model in which the path can be taken.
    pub model: DynModel,
    /// The actions, from the initial state on.
    pub path: Vec<Action>,
}

/// A step of the original path.
#[derive(Clone)]
struct Step {
    action: Action,
    /// The place in the original path.
    place: usize,
    source: Source,
}

/// Where the input of a step comes from.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Source {
    /// The action says all.
    Action,
    /// The input is the call with this number among those of the seed.
    Drawn { seed: u64, number: u32 },
    /// The step at `place` has sent the message, after `earlier` others to the same receiver.
    Sent { place: usize, earlier: usize },
}

/// The messages of the step at `place`, each with its source.
fn sources(
    place: usize,
    sent: &[Shared<DynEnvelope>],
) -> impl Iterator<Item = (Source, Shared<DynEnvelope>)> {
    sent.iter().enumerate().map(move |(index, message)| {
        let earlier = sent[..index]
            .iter()
            .filter(|other| other.to == message.to)
            .count();
        (Source::Sent { place, earlier }, message.clone())
    })
}

/// Removes the steps of `path` that are not needed to violate the property. The others stay exactly
/// as they are.
pub fn shrink(model: &DynModel, property: &str, path: Vec<Action>) -> Vec<Action> {
    let step = |(place, action)| Step {
        action,
        place,
        source: Source::Action,
    };
    let steps = path.into_iter().enumerate().map(step).collect();
    let needed = needed(model, property, steps);
    needed.into_iter().map(|step| step.action).collect()
}

impl Run {
    /// The path without the steps and the drawn calls that its violation does not need. A step that
    /// stays may deliver another message than before.
    pub fn shrunk(&self) -> Shrunk {
        let mut model = self.model.without_drawn_calls();
        let mut steps = self.steps();
        if let Some(property) = self.violated {
            steps = needed(&model, property, steps);
        }
        for step in &steps {
            if let Source::Drawn { seed, number } = step.source {
                model.draw_call(seed, number);
            }
        }
        let path: Vec<Action> = steps.into_iter().map(|step| step.action).collect();
        let model = model.with_forgeries_of(&path);
        Shrunk { model, path }
    }

    /// The steps of the path, with their sources.
    fn steps(&self) -> Vec<Step> {
        let mut drawn = self.model.drawn_so_far();
        let mut senders = HashMap::new();
        let mut state = self.model.initial();
        let mut steps = Vec::new();
        for (place, action) in self.path.iter().cloned().enumerate() {
            let source = if let Action::Deliver(sent) = action.plain() {
                senders.get(sent).copied()
            } else if let Action::Call { .. } = action.plain() {
                drawn
                    .next()
                    .map(|(seed, number)| Source::Drawn { seed, number })
            } else {
                None
            };
            if let Some((_, effect)) = self.model.effect(&state, &action) {
                senders.extend(sources(place, &effect.sent).map(|(source, sent)| (sent, source)));
            }
            state = self.model.apply(&state, &action).unwrap_or(state);
            steps.push(Step {
                action,
                place,
                source: source.unwrap_or(Source::Action),
            });
        }
        steps
    }
}

/// The steps that are needed to violate the property. Long runs of steps are tried first, then
/// shorter ones.
fn needed(model: &DynModel, property: &str, steps: Vec<Step>) -> Vec<Step> {
    let Some(property) = model
        .properties()
        .iter()
        .find(|candidate| candidate.name == property)
    else {
        return steps;
    };
    let direct = violating(model, property, false, steps.iter());
    // A violation in the last state of a path is not traded for one in a fair suffix.
    let in_fair_suffix = direct.is_none();
    let mut steps = direct.unwrap_or(steps);
    let mut piece = steps.len().div_ceil(2);
    while 0 < piece {
        let mut start = 0;
        let before = steps.len();
        while start < steps.len() {
            let end = (start + piece).min(steps.len());
            let rest = steps[..start].iter().chain(&steps[end..]);
            match violating(model, property, in_fair_suffix, rest) {
                Some(shorter) => steps = shorter,
                None => start = end,
            }
        }
        // Removing one step can make an earlier one needless, so single steps are tried until none
        // can be removed.
        if piece == 1 && steps.len() < before {
            continue;
        }
        piece /= 2;
    }
    steps
}

/// Replays `steps`, skipping those that are impossible or change nothing. Returns the steps taken
/// up to the violation, or `None` if the property is not violated. With `in_fair_suffix`, a fair
/// suffix from the last state may violate a safety property, too.
fn violating<'s>(
    model: &DynModel,
    property: &DynProperty,
    in_fair_suffix: bool,
    steps: impl Iterator<Item = &'s Step>,
) -> Option<Vec<Step>> {
    let mut replay = Replay {
        state: model.initial(),
        model: Cow::Borrowed(model),
        sent: HashMap::new(),
    };
    let mut taken = Vec::new();
    let mut may_differ = true;
    for step in steps {
        // Only `always` is evaluated at every step. A `recovers` property is slow, and is evaluated
        // only at the end.
        if property.kind == Kind::Always && may_differ && !model.satisfies(property, &replay.state)
        {
            return Some(taken);
        }
        let before = replay.state.environment.clone();
        let action = replay.take(step);
        may_differ = action.is_some()
            && (!is_of_environment(property) || replay.state.environment != before);
        taken.extend(action.map(|action| Step { action, ..*step }));
    }
    let Replay { model, state, .. } = replay;
    let is_violated = if in_fair_suffix {
        model.is_refuted_in(property, &state)
    } else {
        model.violated_by(property, &state) == Some(property.name)
    };
    is_violated.then_some(taken)
}

/// A replay of some of the steps of a path.
struct Replay<'a> {
    /// The model, with the drawn calls of those steps so far.
    model: Cow<'a, DynModel>,
    state: ModelState,
    /// The messages that those steps have sent this time.
    sent: HashMap<Source, Shared<DynEnvelope>>,
}

impl Replay<'_> {
    /// Takes a step if it is possible and changes the state, and returns its action.
    fn take(&mut self, step: &Step) -> Option<Action> {
        let action = step.action.clone();
        if let Source::Drawn { seed, number } = step.source {
            let calls = self.model.drawn_calls(&self.state, number);
            calls.contains(action.plain()).then_some(())?;
            self.model.to_mut().draw_call(seed, number);
            let taken = self.apply(step.place, action);
            if taken.is_none() {
                self.model.to_mut().forget_call(number);
            }
            taken
        } else if let Some(sent) = self.sent.get(&step.source)
            && !self.model.is_offered(&self.state, action.plain())
        {
            let delivery = Action::Deliver(sent.clone()).choosing(action.outcomes());
            self.apply(step.place, delivery)
        } else {
            self.apply(step.place, action)
        }
    }

    fn apply(&mut self, place: usize, action: Action) -> Option<Action> {
        let Self { model, state, sent } = self;
        model.is_possible(state, &action).then_some(())?;
        let effect = model.effect(state, &action);
        *state = model.apply(state, &action)?;
        if let Some((_, effect)) = effect {
            sent.extend(sources(place, &effect.sent));
        }
        Some(action)
    }
}
