//! Stored traces: from the text of a [trace](crate::trace::page) back to its path, without a
//! search.
//!
//! A world usually has many shortest counterexamples, and which one a search finds depends on the
//! order of messages and states. An unrelated change of the protocol can alter that order. So a
//! repository that stores its traces [follows](follow) the stored one for as long as that is right.

use similar::{Algorithm, capture_diff_slices, diff_ratio};

use crate::report::narration::{consequences, sentence_in};
use crate::report::trace::{Source, page};
use crate::world::AnyWorld;
use crate::world::action::Action;
use crate::world::property::Kind;
use crate::world::state::WorldState;

/// The most states in which the next step is looked for. A text that fits the world needs one for
/// each step, and a few more where two actions print alike.
const STATES_MAX: usize = 2_000;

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
    let steps = steps(text);
    let mut waiting = vec![(world.initial(), Vec::new())];
    for _ in 0..STATES_MAX {
        let (state, path) = waiting.pop()?;
        if let Some(step) = steps.get(path.len()) {
            for (action, next) in candidates(world, &state, step) {
                waiting.push((next, [&path[..], &[action]].concat()));
            }
        } else if !world.satisfies(property, &state) && is_accepted(&path) {
            return Some(path);
        }
    }
    None
}

/// The text of each numbered step, with its indented consequences but without its number.
fn steps(text: &str) -> Vec<String> {
    let mut steps = Vec::new();
    let mut rest = text;
    while let Some((_, step)) = rest.split_once(&format!("\n{:>2}  ", steps.len() + 1)) {
        let mut lines = step.lines();
        let first = lines.next().unwrap_or_default();
        let indented = lines.take_while(|line| line.starts_with("    "));
        steps.push(indented.fold(first.to_owned(), |text, line| text + line));
        rest = step;
    }
    steps
}

/// The actions that could be this stored step, each with the state that it leads to. The most
/// similar one comes last.
fn candidates(world: &AnyWorld, state: &WorldState, stored: &str) -> Vec<(Action, WorldState)> {
    let stored_words: Vec<&str> = stored.split_whitespace().collect();
    let mut candidates = Vec::new();
    for action in world.actions(state) {
        let sentence = sentence_in(world, state, &action);
        // The part before the colon, such as "n0 receives from n1", prints nothing of the protocol.
        let who = sentence.split(':').next().unwrap_or_default();
        if stored.starts_with(who)
            && let Some(next) = world.apply(state, &action)
            && world.is_within_boundary(&next)
        {
            let consequences = consequences(world, state, &action, &next).join(" ");
            let words = [&sentence, &consequences].map(|text| text.split_whitespace());
            let words: Vec<&str> = words.into_iter().flatten().collect();
            let changes = capture_diff_slices(Algorithm::Myers, &stored_words, &words);
            let similarity = diff_ratio(&changes, stored_words.len(), words.len());
            candidates.push((similarity, action, next));
        }
    }
    candidates.sort_by(|(one, ..), (other, ..)| one.total_cmp(other));
    let candidates = candidates.into_iter();
    candidates.map(|(_, action, next)| (action, next)).collect()
}
