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
use crate::traces::counterexample::Counterexample;
use crate::traces::judged_run::{JudgedRun, without_unnamed_steps};
use crate::traces::saved_steps::{self, SavedStep};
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
    /// All steps that were taken, also those of the network in a playground.
    pub(crate) steps: JudgedRun,
    /// A sentence that names the step which is not possible, if there is one.
    pub(crate) obstacle: Option<String>,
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
         added steps on purpose, correct that number; a step is a line with its number, two \
         spaces and its sentence"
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
            Ending::Differs { .. } => {
                f.write_str("The run differs, and violates nothing so far.")?;
            }
        }
        if self.ending == Ending::Passes && self.steps.model.is_playground() {
            f.write_str(" A played run is judged by safety alone.")?;
        }
        if let Some(obstacle) = &self.obstacle {
            write!(f, " {obstacle}")?;
        }
        match self
            .first_change
            .map(|step| &self.steps.after(step).step.id)
        {
            Some(id) => write!(f, " The first step with another effect is step {id}."),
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
    let saved = quorate_text::included(saved);
    let head = text::head(saved);
    let (name, _) = head.split_once(':').ok_or(ReplayError::NoTrace)?;
    model.validate()?;
    let copy = guarded(|| model.copy_named(name))??;
    // Under other settings, the run could pass although its bug is still there.
    if let Some(drawn) = copy.drawn_settings()
        && !head.contains(&with_single_spaces(drawn))
    {
        let drawn = drawn.to_owned();
        return Err(ReplayError::OtherSettings { drawn });
    }
    let model = copy.with_encoded_forgeries(&text::forgeries(saved));
    let steps = guarded(|| saved_steps::read(&model, saved))?;
    let steps = steps.map_err(|steps| ReplayError::Miscounted { steps })?;
    // The run of a seeded bug can also violate a property that was set aside.
    let mut properties = model.properties().iter().chain(&model.set_aside);
    let property = properties.find(|property| {
        let claim = format!("\"{}\" is violated", property.name);
        head.contains(&with_single_spaces(&claim))
    });
    if property.is_none() && head.contains("\" is violated") {
        let known = model.properties().iter().map(|one| one.name).collect();
        return Err(ReplayError::UnknownProperty { known });
    }
    // A run finds the violations of these by itself, and goes on after them.
    let property = property.filter(|property| !model.is_aside_and_of_steps(property.name));
    Ok(guarded(|| replay_in(protocol, &model, property, &steps))?)
}

fn replay_in(
    protocol: &str,
    model: &DynModel,
    property: Option<&DynProperty>,
    saved: &[SavedStep],
) -> Replayed {
    let sentences: Vec<&str> = saved.iter().filter_map(SavedStep::action).collect();
    let followed = property.filter(|property| property.kind != Kind::Eventually);
    let followed = followed.and_then(|property| violation(model, property, &sentences, |_| true));
    let is_followed = followed.is_some();
    let path = followed.unwrap_or_else(|| follow_exactly(model, &sentences));

    let mut steps = JudgedRun::new(model.clone());
    let mut actions = path.iter().cloned();
    for one in saved {
        match one.action().map(|_| actions.next()) {
            Some(None) => break,
            action => steps.push(one.step.clone(), action.flatten()),
        }
    }
    let impossible = saved.get(steps.positions.len());
    let own = property.filter(|property| {
        let widened = || model.with_property(property);
        is_followed || impossible.is_none() && ends_in_violation(&widened(), property, &path)
    });
    steps.known = own.map(|property| property.name);

    let sentence = impossible.and_then(SavedStep::action).unwrap_or_default();
    let ending = match impossible {
        _ if steps.violation().is_some() => Ending::Fails,
        Some(_) => Ending::Differs {
            step: steps.positions.len() + 1,
            sentence: sentence.to_owned(),
        },
        None => Ending::Passes,
    };
    let run = steps.with_unnamed_steps(protocol);
    let taken = saved_steps::read(model, &saved_steps::text_of(&steps, run.clone()));
    let first_change = taken.iter().flatten().zip(saved).position(|(new, old)| {
        let (new, old) = (&new.lines, &old.lines);
        new.len() != old.len() || new.iter().zip(old).any(|(new, old)| !are_alike(new, old))
    });
    Replayed {
        ending,
        path,
        run: without_unnamed_steps(run),
        first_change: first_change.map(|at| at + 1),
        steps,
        obstacle: impossible.map(|one| format!("Step {} is not possible: `{sentence}`.", one.id)),
    }
}

/// Takes the actions with these sentences, apart from fields that a struct has gained or lost,
/// until one is not possible.
fn follow_exactly(model: &DynModel, sentences: &[&str]) -> Vec<Action> {
    let mut state = model.initial();
    let mut path = Vec::new();
    for wanted in sentences {
        let alike = model.actions(&state).into_iter().filter_map(|action| {
            let sentence = sentence(model, &state, &action);
            let next = are_alike(&sentence, wanted).then(|| model.apply(&state, &action))?;
            Some((sentence != *wanted, action, next))
        });
        // Of several messages that print alike, one that has not arrived yet is meant.
        let best = alike.min_by_key(|(differs, _, next)| (*differs, next.is_none()));
        let Some((_, action, next)) = best else { break };
        // A node whose bug is fixed may ignore the input, which leaves the state as it is.
        state = next.unwrap_or(state);
        path.push(action);
    }
    path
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
    violation_in_text(model, property, text, |path| {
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
    violation_in_text(model, property, text, |_| true)
}

fn violation_in_text(
    model: &DynModel,
    property: &str,
    text: &str,
    is_accepted: impl Fn(&[Action]) -> bool,
) -> Option<Vec<Action>> {
    let mut properties = model.properties().iter();
    let property = properties.find(|declared| declared.name == property)?;
    let steps = text::steps(text);
    let sentences: Vec<&str> = steps.iter().map(|lines| lines[0].as_str()).collect();
    violation(model, property, &sentences, is_accepted)
}

/// Tries the paths that resemble these sentences, depth first and the closest step first. Returns
/// the first one that violates the property and is `accepted`.
fn violation(
    model: &DynModel,
    property: &DynProperty,
    steps: &[&str],
    is_accepted: impl Fn(&[Action]) -> bool,
) -> Option<Vec<Action>> {
    let mut waiting = vec![(model.initial(), Vec::new())];
    for _ in 0..=steps.len() + DETOURS_MAX {
        let (state, path) = waiting.pop()?;
        if let Some(step) = steps.get(path.len()) {
            for (action, next) in candidates(model, &state, step) {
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
