//! Saved traces: from the text of a [trace](crate::trace::page) back to its path, without a search.
//!
//! Of the text, only the name of the property and the sentences of the numbered steps decide which
//! path is taken. So a trace still works after the code has changed, and can be edited by hand.
//!
//! A world usually has many shortest counterexamples, and which one a search finds depends on the
//! order of messages and states. An unrelated change of the protocol can alter that order. So a
//! repository that stores its traces [follows](follow) the stored one for as long as that is right.

use std::fmt;

use quorate_checker_core::tooling::{AnyWorld, Property, guarded, sentence_in};
use quorate_drawing::text::{self, with_single_spaces};
use similar::{Algorithm, capture_diff_slices, diff_ratio};

use crate::action::Action;
use crate::engine::example;
use crate::error::CheckError;
use crate::property::Kind;
use crate::state::WorldState;
use crate::traces::counterexample::{Counterexample, describe};
use crate::traces::trace::{self, Source, page};

/// The most states in which the next step is looked for, beyond one for each step. A text that fits
/// the world needs more only where two actions print alike.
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
    /// The number of the first step that prints differently than in the saved trace.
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
        "this is no saved counterexample: those begin with a line `# PROTOCOL/WORLD: ..`, as the \
         output of `trace --format steps` does"
    )]
    NoTrace,
    /// The head names another number of steps than the text has.
    #[error(
        "the trace has {steps} steps, but its head names another number: if you have removed or \
         added steps on purpose, correct that number"
    )]
    Miscounted {
        /// The number of steps in the text.
        steps: usize,
    },
    /// The trace violates a property that the world does not have.
    #[error(
        "the trace violates a property that this world does not have: if it was renamed, write \
         one of {known:?} into the head of the file"
    )]
    UnknownProperty {
        /// The names of the world's properties.
        known: Vec<&'static str>,
    },
    /// The world is not valid, or one of its properties panics.
    #[error(transparent)]
    World(#[from] CheckError),
}

/// Prints the verdict in a few sentences.
impl fmt::Display for Replayed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.ending {
            Ending::Fails => {
                write!(f, "The run still fails: {}.", self.run.headline)?;
                if self.run.quiet_suffix.is_some() {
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

/// Takes the steps of a saved trace in `world`. They fail if they violate the trace's own property,
/// or any safety property. `protocol` is the name that the new trace prints.
///
/// Nothing is searched, except for an `eventually` property whose run still misses the goal for
/// ever: only a search can tell that some such run is fair.
///
/// # Errors
///
/// If the text is no trace, its property does not exist, or the world is not valid.
pub fn replay(protocol: &str, world: &AnyWorld, saved: &str) -> Result<Replayed, ReplayError> {
    let head = text::head(saved);
    let (name, _) = head.split_once(':').ok_or(ReplayError::NoTrace)?;
    // The rest of a file that was cut short would pass.
    let steps = text::steps(saved).len();
    if !head.contains(&format!(" {steps} step")) {
        return Err(ReplayError::Miscounted { steps });
    }
    world.validate()?;
    let copy = guarded(|| world.copy_named(name))??;
    let world = &copy.with_encoded_forgeries(&text::forgeries(saved));
    // In the Explorer, the run of a seeded bug can also violate a property that was set aside.
    let is_named = |it: &&Property| {
        head.contains(&with_single_spaces(&format!("\"{}\" is violated", it.name)))
    };
    let other = world.set_aside.iter().find(is_named);
    let widened = other.map(|property| world.with_property(property));
    let world = widened.as_ref().unwrap_or(world);
    let property = world.properties().iter().find(is_named);
    if property.is_none() && head.contains("\" is violated") {
        let known = world.properties().iter().map(|it| it.name).collect();
        return Err(ReplayError::UnknownProperty { known });
    }
    Ok(guarded(|| replay_in(protocol, world, property, saved))?)
}

fn replay_in(
    protocol: &str,
    world: &AnyWorld,
    property: Option<&Property>,
    saved: &str,
) -> Replayed {
    let steps = text::steps(saved);
    let followed = property.and_then(|it| Some((follow(world, it.name, saved)?, Some(it.name))));
    let (path, violated) = followed.unwrap_or_else(|| {
        let (path, unsafe_by) = follow_exactly(world, &steps);
        let is_whole = path.len() == steps.len();
        let own = property.filter(|it| is_whole && ends_in_violation(world, it, &path));
        (path, unsafe_by.or(own.map(|it| it.name)))
    });
    let run = describe(protocol, world, violated, &path, Source::Given);
    let taken = text::steps(&text::page(&run));
    let ending = match steps.get(path.len()) {
        _ if violated.is_some() => Ending::Fails,
        Some(lines) => Ending::Differs {
            step: path.len() + 1,
            sentence: lines.first().cloned().unwrap_or_default(),
        },
        None => Ending::Passes,
    };
    let first_change = taken.iter().zip(&steps).position(|(new, old)| new != old);
    Replayed {
        ending,
        path,
        run,
        first_change: first_change.map(|at| at + 1),
    }
}

/// Takes the actions with the very sentences of `steps`, until one is not possible or a safety
/// property is violated. Returns those actions, and the name of that property.
fn follow_exactly(world: &AnyWorld, steps: &[Vec<String>]) -> (Vec<Action>, Option<&'static str>) {
    let mut state = world.initial();
    let mut path = Vec::new();
    loop {
        let mut safety = world
            .properties()
            .iter()
            .filter(|it| it.kind == Kind::Always);
        if let Some(violated) = safety.find(|it| !world.satisfies(it, &state)) {
            return (path, Some(violated.name));
        }
        let wanted = steps.get(path.len()).and_then(|lines| lines.first());
        let is_wanted = |action: &Action| Some(&sentence(world, &state, action)) == wanted;
        let Some(action) = world.actions(&state).into_iter().find(is_wanted) else {
            return (path, None);
        };
        // A mended node may ignore the input, which leaves the state as it is.
        state = world.apply(&state, &action).unwrap_or(state);
        path.push(action);
    }
}

/// True if a whole path is a counterexample to `property`, even if some of its steps do nothing.
fn ends_in_violation(world: &AnyWorld, property: &Property, path: &[Action]) -> bool {
    let states = trace::replay(world, path);
    let Some(((last, _), before)) = states.split_last() else {
        return false;
    };
    if property.kind != Kind::Eventually {
        return world.is_refuted_in(property, last);
    }
    let is_fault = |action: &Action| {
        matches!(
            action.plain(),
            Action::Crash(_)
                | Action::Cut(_)
                | Action::Forge(_)
                | Action::Reset { .. }
                | Action::Disconnect(..)
        )
    };
    let mut actions = world.actions(last).into_iter();
    let is_stuck = actions.all(|it| is_fault(&it) || world.apply(last, &it).is_none());
    let cycle = before.iter().position(|(state, _)| state == last);
    let forever = cycle
        .or(is_stuck.then_some(before.len()))
        .map(|from| &states[from..]);
    let is_missed =
        |states: &[(WorldState, _)]| states.iter().all(|(it, _)| !world.satisfies(property, it));
    forever.is_some_and(is_missed) && example(world, property.name).is_some()
}

fn sentence(world: &AnyWorld, state: &WorldState, action: &Action) -> String {
    with_single_spaces(&sentence_in(world, state, action))
}

/// Reconstructs the path of a counterexample. Returns `None` unless the path prints exactly this
/// text again and violates the property. The text's claims that no trace is shorter, and that a
/// cycle is fair, are not verified.
pub fn parse(protocol: &str, world: &AnyWorld, property: &str, text: &str) -> Option<Vec<Action>> {
    violation(world, property, text, |path| {
        page(protocol, world, property, path, Source::Search) == text
    })
}

/// Finds a counterexample in which the same nodes act in the same order as in the text, and whose
/// steps resemble those of the text most. Unlike [`parse`], this still succeeds after a message has
/// gained a field or a new name.
///
/// Returns `None` for an `eventually` property, because only a search can tell that a cycle is
/// fair.
pub fn follow(world: &AnyWorld, property: &str, text: &str) -> Option<Vec<Action>> {
    let mut properties = world.properties().iter();
    if properties.any(|it| it.name == property && it.kind == Kind::Eventually) {
        return None;
    }
    violation(world, property, text, |_| true)
}

/// Tries the paths that resemble the text, depth first and the closest step first. Returns the
/// first one that violates the property and is `accepted`.
fn violation(
    world: &AnyWorld,
    property: &str,
    text: &str,
    is_accepted: impl Fn(&[Action]) -> bool,
) -> Option<Vec<Action>> {
    let property = world.properties().iter().find(|it| it.name == property)?;
    let steps = text::steps(text);
    let mut waiting = vec![(world.initial(), Vec::new())];
    for _ in 0..=steps.len() + DETOURS_MAX {
        let (state, path) = waiting.pop()?;
        if let Some(step) = steps.get(path.len()) {
            for (action, next) in candidates(world, &state, step.first()?) {
                waiting.push((next, [&path[..], &[action]].concat()));
            }
        } else if world.is_refuted_in(property, &state) && is_accepted(&path) {
            return Some(path);
        }
    }
    None
}

/// The actions that could be the step with this `stored` sentence, each with the state that it
/// leads to. The most similar one comes last. If some have the very sentence, only those are
/// returned.
fn candidates(world: &AnyWorld, state: &WorldState, stored: &str) -> Vec<(Action, WorldState)> {
    let mut actions: Vec<_> = world
        .actions(state)
        .into_iter()
        .map(|it| (sentence(world, state, &it), it))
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
            && let Some(next) = world.apply(state, &action)
            && world.is_within_boundary(&next)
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
