//! Saved traces: from the text of a [trace](crate::trace::page) back to its path, without a search.
//!
//! Of the text, only the name of the property and the sentences of the numbered steps decide which
//! path is taken. So a trace still works after the code has changed, and can be edited by hand.
//!
//! A model usually has many shortest counterexamples, and which one a search finds depends on the
//! order of messages and states. An unrelated change of the protocol can alter that order. So a
//! repository that stores its traces [follows](follow) the stored one for as long as it is still a
//! counterexample.

use std::fmt;

use quorate_checker_core::tooling::{DynModel, DynProperty, guarded, sentence_in};
use quorate_drawing::are_alike;
use quorate_drawing::text::{self, with_single_spaces};
use similar::{Algorithm, capture_diff_slices, diff_ratio};

use crate::action::Action;
use crate::engine::example;
use crate::error::CheckError;
use crate::property::Kind;
use crate::state::ModelState;
use crate::traces::counterexample::{Counterexample, describe};
use crate::traces::trace::{self, Source, page};

/// The most states in which the next step is looked for, beyond one for each step. A text that fits
/// the model needs more only where two actions print alike.
const DETOURS_MAX: usize = 500;

/// The result of taking the steps of a saved trace.
#[derive(Clone, Debug)]
pub struct Replayed {
    /// The verdict.
    pub ending: Ending,
    /// The actions that were taken.
    pub path: Vec<Action>,
    /// The description of `path` on the present code.
    pub run: Counterexample,
    /// The number of the first step that has another effect than in the saved trace.
    pub first_change: Option<usize>,
}

/// The way in which a saved trace ends on the present code.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Ending {
    /// The steps violate a property.
    Fails,
    /// All steps are possible, and they violate nothing.
    Passes,
    /// A step is not possible, and those before it violate nothing.
    Differs {
        /// The number of that step, counted from 1.
        step: usize,
        /// Its sentence in the saved trace.
        sentence: String,
    },
}

/// The reason why a text cannot be replayed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ReplayError {
    /// The text does not begin as a trace does.
    #[error(
        "this is no saved counterexample: those begin with a line `# PROTOCOL/MODEL: ..`, as the \
         output of `trace --format steps` does"
    )]
    NoTrace,
    /// The header names another number of steps than the text has.
    #[error(
        "the trace has {steps} steps, but its head names another number: if you have removed or \
         added steps on purpose, correct that number"
    )]
    Miscounted {
        /// The number of steps in the text.
        steps: usize,
    },
    /// The trace violates a property that the model does not have.
    #[error(
        "the trace violates a property that this model does not have: if it was renamed, write \
         one of {known:?} into the head of the file"
    )]
    UnknownProperty {
        /// The names of the model's properties.
        known: Vec<&'static str>,
    },
    /// The seed of the run's settings no longer draws the values that the header lists.
    #[error(
        "the run was saved with other settings than its seed draws now: restore the model's \
         `.random_settings(..)`, or, to replay it with the new values, write `{drawn}` into the \
         head of the file"
    )]
    OtherSettings {
        /// The clause that lists the present values.
        drawn: String,
    },
    /// The model is not valid, or one of its properties panics.
    #[error(transparent)]
    ClusterModel(#[from] CheckError),
}

/// Prints the verdict in a few sentences.
impl fmt::Display for Replayed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.ending {
            Ending::Fails => {
                write!(f, "The run still fails: {}.", self.run.headline)?;
                if self.run.fair_suffix.is_some() {
                    f.write_str(" It fails in the fair schedule that follows those steps.")?;
                }
            }
            Ending::Passes => f.write_str("The run passes: its steps violate nothing.")?,
            Ending::Differs { step, sentence } => write!(
                f,
                "The run differs, and violates nothing so far. Step {step} is not possible: \
                 `{sentence}`."
            )?,
        }
        match self.first_change {
            Some(step) => write!(f, " The first step with another effect is step {step}."),
            None => Ok(()),
        }
    }
}

/// Takes the steps of a saved trace in `model`. They fail if they violate the trace's own property,
/// or any safety property. `protocol` is the name that the new trace prints.
///
/// Nothing is searched, except for an `eventually` property whose run still misses the goal for
/// ever: only a search can tell that some such run is fair.
///
/// # Errors
///
/// If the text is no trace, its property does not exist, its settings are no longer drawn, or the
/// model is not valid.
pub fn replay(protocol: &str, model: &DynModel, saved: &str) -> Result<Replayed, ReplayError> {
    let head = text::head(quorate_text::included(saved));
    let (name, _) = head.split_once(':').ok_or(ReplayError::NoTrace)?;
    // The rest of a file that was cut short would pass.
    let steps = text::steps(saved).len();
    if !head.contains(&format!(" {steps} step")) {
        return Err(ReplayError::Miscounted { steps });
    }
    model.validate()?;
    let copy = guarded(|| model.copy_named(name))??;
    // Under other settings, the run could pass although its bug is still there.
    if let Some(drawn) = copy.drawn_settings()
        && !head.contains(&with_single_spaces(drawn))
    {
        let drawn = drawn.to_owned();
        return Err(ReplayError::OtherSettings { drawn });
    }
    let model = &copy.with_encoded_forgeries(&text::forgeries(saved));
    // In the Explorer, the run of a seeded bug can also violate a property that was set aside.
    let is_named = |property: &&DynProperty| {
        head.contains(&with_single_spaces(&format!(
            "\"{}\" is violated",
            property.name
        )))
    };
    let other = model.set_aside.iter().find(is_named);
    let widened = other.map(|property| model.with_property(property));
    let model = widened.as_ref().unwrap_or(model);
    let property = model.properties().iter().find(is_named);
    if property.is_none() && head.contains("\" is violated") {
        let known = model
            .properties()
            .iter()
            .map(|property| property.name)
            .collect();
        return Err(ReplayError::UnknownProperty { known });
    }
    Ok(guarded(|| replay_in(protocol, model, property, saved))?)
}

fn replay_in(
    protocol: &str,
    model: &DynModel,
    property: Option<&DynProperty>,
    saved: &str,
) -> Replayed {
    let steps = text::steps(saved);
    let followed = property
        .and_then(|property| Some((follow(model, property.name, saved)?, Some(property.name))));
    let (path, violated) = followed.unwrap_or_else(|| {
        let (path, unsafe_by) = follow_exactly(model, &steps);
        let is_whole = path.len() == steps.len();
        let own = property.filter(|property| is_whole && ends_in_violation(model, property, &path));
        (path, unsafe_by.or(own.map(|property| property.name)))
    });
    let run = describe(protocol, model, violated, &path, Source::Given);
    let taken = text::steps(&text::page(&run));
    let ending = match steps.get(path.len()) {
        _ if violated.is_some() => Ending::Fails,
        Some(lines) => Ending::Differs {
            step: path.len() + 1,
            sentence: lines.first().cloned().unwrap_or_default(),
        },
        None => Ending::Passes,
    };
    let first_change = taken.iter().zip(&steps).position(|(new, old)| {
        new.len() != old.len() || new.iter().zip(old).any(|(new, old)| !are_alike(new, old))
    });
    Replayed {
        ending,
        path,
        run,
        first_change: first_change.map(|at| at + 1),
    }
}

/// Takes the actions with the sentences of `steps`, apart from fields that a struct has gained or
/// lost, until one is not possible or a safety property is violated. Returns those actions, and the
/// name of that property.
fn follow_exactly(model: &DynModel, steps: &[Vec<String>]) -> (Vec<Action>, Option<&'static str>) {
    let mut state = model.initial();
    let mut path = Vec::new();
    loop {
        let mut safety = model
            .properties()
            .iter()
            .filter(|property| property.kind == Kind::Always);
        if let Some(violated) = safety.find(|property| !model.satisfies(property, &state)) {
            return (path, Some(violated.name));
        }
        let wanted = steps.get(path.len()).and_then(|lines| lines.first());
        let alike = model.actions(&state).into_iter().filter_map(|action| {
            let sentence = sentence(model, &state, &action);
            are_alike(&sentence, wanted?).then(|| (Some(&sentence) != wanted, action))
        });
        let Some((_, action)) = alike.min_by_key(|(differs, _)| *differs) else {
            return (path, None);
        };
        // A node whose bug is fixed may ignore the input, which leaves the state as it is.
        state = model.apply(&state, &action).unwrap_or(state);
        path.push(action);
    }
}

/// True if a whole path is a counterexample to `property`, even if some of its steps do nothing.
fn ends_in_violation(model: &DynModel, property: &DynProperty, path: &[Action]) -> bool {
    let states = trace::replay(model, path);
    let Some(((last, _), before)) = states.split_last() else {
        return false;
    };
    if property.kind != Kind::Eventually {
        return model.is_refuted_in(property, last);
    }
    let is_fault = |action: &Action| {
        matches!(
            action.plain(),
            Action::Crash(_)
                | Action::Partition(_)
                | Action::Forge(_)
                | Action::Reset { .. }
                | Action::Disconnect(..)
        )
    };
    let mut actions = model.actions(last).into_iter();
    let is_stuck = actions.all(|action| is_fault(&action) || model.apply(last, &action).is_none());
    let cycle = before.iter().position(|(state, _)| state == last);
    let forever = cycle
        .or(is_stuck.then_some(before.len()))
        .map(|from| &states[from..]);
    let is_missed = |states: &[(ModelState, _)]| {
        states
            .iter()
            .all(|(state, _)| !model.satisfies(property, state))
    };
    forever.is_some_and(is_missed) && example(model, property.name).is_some()
}

fn sentence(model: &DynModel, state: &ModelState, action: &Action) -> String {
    with_single_spaces(&sentence_in(model, state, action))
}

/// Reconstructs the path of a counterexample. Returns `None` unless the path prints exactly this
/// text again and violates the property. The text's claims that no trace is shorter, and that a
/// cycle is fair, are not verified.
pub fn parse(protocol: &str, model: &DynModel, property: &str, text: &str) -> Option<Vec<Action>> {
    violation(model, property, text, |path| {
        page(protocol, model, property, path, Source::Search) == text
    })
}

/// Finds a counterexample in which the same nodes act in the same order as in the text, and whose
/// steps resemble those of the text most. Unlike [`parse`], this still succeeds after a message has
/// gained a field or a new name.
///
/// Returns `None` for an `eventually` property, because only a search can tell that a cycle is
/// fair.
pub fn follow(model: &DynModel, property: &str, text: &str) -> Option<Vec<Action>> {
    let mut properties = model.properties().iter();
    if properties.any(|declared| declared.name == property && declared.kind == Kind::Eventually) {
        return None;
    }
    violation(model, property, text, |_| true)
}

/// Tries the paths that resemble the text, depth first and the closest step first. Returns the
/// first one that violates the property and is `accepted`.
fn violation(
    model: &DynModel,
    property: &str,
    text: &str,
    is_accepted: impl Fn(&[Action]) -> bool,
) -> Option<Vec<Action>> {
    let property = model
        .properties()
        .iter()
        .find(|declared| declared.name == property)?;
    let steps = text::steps(text);
    let mut waiting = vec![(model.initial(), Vec::new())];
    for _ in 0..=steps.len() + DETOURS_MAX {
        let (state, path) = waiting.pop()?;
        if let Some(step) = steps.get(path.len()) {
            for (action, next) in candidates(model, &state, step.first()?) {
                waiting.push((next, [&path[..], &[action]].concat()));
            }
        } else if model.is_refuted_in(property, &state) && is_accepted(&path) {
            return Some(path);
        }
    }
    None
}

/// The actions that could be the step with this `stored` sentence, each with the state that it
/// leads to. The most similar one comes last. If some have exactly that sentence, only those are
/// returned.
fn candidates(model: &DynModel, state: &ModelState, stored: &str) -> Vec<(Action, ModelState)> {
    let mut actions: Vec<_> = model
        .actions(state)
        .into_iter()
        .map(|action| (sentence(model, state, &action), action))
        .collect();
    if actions.iter().any(|(sentence, _)| sentence == stored) {
        actions.retain(|(sentence, _)| sentence == stored);
    }
    let stored_words: Vec<&str> = stored.split(' ').collect();
    let mut candidates = Vec::new();
    for (sentence, action) in actions {
        // The part before the colon, such as "n0 receives from n1", prints nothing of the protocol.
        let who = sentence.split(':').next().unwrap_or_default();
        if stored.starts_with(who)
            && let Some(next) = model.apply(state, &action)
            && model.is_within_boundary(&next)
        {
            let words: Vec<&str> = sentence.split(' ').collect();
            let changes = capture_diff_slices(Algorithm::Myers, &stored_words, &words);
            let similarity = diff_ratio(&changes, stored_words.len(), words.len());
            candidates.push((similarity, action, next));
        }
    }
    candidates.sort_by(|(one, ..), (other, ..)| one.total_cmp(other));
    let candidates = candidates.into_iter();
    candidates.map(|(_, action, next)| (action, next)).collect()
}
