//! Finds the mistakes of a run, and says in a sentence or two what is wrong with each.
//!
//! A step is a mistake if the seeded bug makes a difference in it, or if the specification forbids
//! it. A protocol that has neither has no known mistakes.

use super::cell::{Piece, difference};
use crate::counterexample::{Counterexample, Node, Outcome, Step, StepKind};
use crate::picture::Painter;
use crate::text::with_single_spaces;
use crate::value::{Change, changes, differences};
use crate::words::{cut, name, plain};

/// The most characters of a value in an explanation.
const VALUE_MAX: usize = 44;
/// The most characters of a guard.
const GUARD_MAX: usize = 70;
/// The most differences in outputs, and the most in fields, that an explanation names.
const CLAUSES_MAX: usize = 2;

/// The mistakes that are worth an explanation, each with its place in `steps`. The main one comes
/// first: the step that the specification forbids if the bug acts in it, or else the first in which
/// the bug acts, or else the forbidden step.
pub(super) fn explained(
    run: &Counterexample,
    steps: &[&Step],
    painter: &Painter,
) -> Vec<(usize, String)> {
    let deviates = |step: &&Step| step.correct.is_some();
    let refused = steps.iter().position(|step| step.refusal.is_some());
    let first = steps.iter().position(deviates);
    // The specification may notice a mistake only when a later step makes use of it.
    let main = refused.filter(|at| deviates(&steps[*at])).or(first);
    let mut found: Vec<(usize, String)> = Vec::new();
    for place in [main, refused, first, steps.iter().rposition(deviates)]
        .into_iter()
        .flatten()
    {
        let step = steps[place];
        let instead = step
            .result
            .as_ref()
            .zip(step.correct.as_ref())
            .map(|(actual, correct)| {
                let before = state_before(run, &steps[..place], step.node);
                instead(before, actual, correct, painter)
            });
        let sentences = instead.into_iter().chain(broken_rule(step));
        let text = sentences.collect::<Vec<_>>().join(" ");
        // The same mistake at another node, or in another term, needs no second explanation.
        let shape = |text: &str| text.replace(char::is_numeric, "");
        if found
            .iter()
            .all(|(_, other)| !shape(other).starts_with(&shape(&text)))
        {
            found.push((place, text));
        }
    }
    found
}

/// The state of a node after the `earlier` steps.
fn state_before<'a>(
    run: &'a Counterexample,
    earlier: &[&'a Step],
    node: Option<u64>,
) -> Option<&'a Node> {
    let mut own = earlier.iter().rev().filter(|step| step.node == node);
    let latest = own.find_map(|step| step.result.as_ref());
    latest
        .map(|it| &it.state)
        .or_else(|| run.nodes.get(usize::try_from(node?).ok()?))
}

/// Says what a correct node would do in place of the `actual` outcome.
fn instead(
    before: Option<&Node>,
    actual: &Outcome,
    correct: &Outcome,
    painter: &Painter,
) -> String {
    let is_silent = correct.sent.is_empty() && correct.events.is_empty();
    if is_silent && before == Some(&correct.state) {
        return "A correct node would do nothing here.".to_owned();
    }
    let messages = |outcome: &Outcome| -> Vec<(String, String)> {
        let sent = outcome.sent.iter();
        sent.map(|it| (it.message.clone(), format!(" to {}", it.receivers())))
            .collect()
    };
    let events = |outcome: &Outcome| -> Vec<(String, String)> {
        let events = outcome.events.iter();
        events.map(|event| (event.clone(), String::new())).collect()
    };
    let mut clauses = outputs("emit", &events(actual), &events(correct));
    clauses.extend(outputs("send", &messages(actual), &messages(correct)));
    clauses.truncate(CLAUSES_MAX);
    // Fields that no picture shows are mostly the bookkeeping for the outputs.
    if clauses.is_empty() || actual.state.picture != correct.state.picture {
        clauses.extend(state(&actual.state, &correct.state, painter));
    }
    if actual.failure.is_some() && correct.failure.is_none() {
        clauses.push("not fail".to_owned());
    }
    if clauses.is_empty() {
        clauses.push("have its outputs in another order or number".to_owned());
    }
    // After a "not", a further clause would seem to be negated too.
    clauses.sort_by_key(|clause| clause.starts_with("not "));
    format!("A correct node would {}.", clauses.join("; "))
}

/// Compares the outputs of one kind. Each is a value and the words for its receivers.
fn outputs(verb: &str, actual: &[(String, String)], correct: &[(String, String)]) -> Vec<String> {
    let mut wrong: Vec<_> = actual.iter().filter(|it| !correct.contains(it)).collect();
    let mut clauses = Vec::new();
    for (value, receivers) in correct.iter().filter(|it| !actual.contains(it)) {
        let alike = wrong
            .iter()
            .position(|(other, _)| name(other) == name(value));
        let Some((other, its_receivers)) = alike.map(|at| wrong.remove(at)) else {
            clauses.push(format!("{verb} {}{receivers}", plain(value, VALUE_MAX)));
            continue;
        };
        let name = name(value);
        let changes = differences(other, value);
        clauses.push(match changes.first() {
            None => format!("{verb} {name}{receivers} instead of{its_receivers}"),
            Some(change) if change.field.is_empty() => {
                let [value, other] = [value, other].map(|it| plain(it, VALUE_MAX));
                format!("{verb} {value}, not {other}")
            }
            Some(change) => format!("{verb} {name} with {}", corrected(change)),
        });
    }
    // "Not emit Deliver" would be false if a correct node emits another `Deliver`, so such an
    // output is printed with its content.
    let words = |(value, receivers): &(String, String)| {
        if correct.iter().any(|(other, _)| name(other) == name(value)) {
            plain(value, VALUE_MAX) + receivers.as_str()
        } else {
            name(value)
        }
    };
    let mut unwanted: Vec<String> = wrong.into_iter().map(words).collect();
    unwanted.dedup();
    unwanted.truncate(CLAUSES_MAX);
    if !unwanted.is_empty() {
        clauses.insert(0, format!("not {verb} {}", unwanted.join(" or ")));
    }
    clauses.dedup();
    clauses
}

/// Compares the states: by their pictures if the protocol's differ, and otherwise by their fields.
fn state(actual: &Node, correct: &Node, painter: &Painter) -> Option<String> {
    let mut changes = changes(actual, correct);
    let mut clauses = Vec::new();
    if actual.picture != correct.picture {
        let wrong = painter.picture(actual);
        let pieces = difference(&wrong, &painter.picture(correct), false);
        let mut label = "";
        for piece in &pieces {
            match piece {
                Piece::Label(text) => label = text,
                Piece::Fact(fact) => clauses.push(format!("“{fact}”")),
                Piece::Gone(fact) if label.is_empty() => clauses.push(format!("no “{fact}”")),
                Piece::Gone(tile) => clauses.push(format!("no {tile} in {label}")),
                Piece::Tile(tile) => {
                    let content = tile.content();
                    let others = wrong.tiles(label).unwrap_or_default().iter();
                    let alike = others.filter(|other| other.content() == content);
                    let borders: Vec<bool> = alike.map(|other| other.settled).collect();
                    if borders.is_empty() {
                        clauses.push(format!("{content} in {label}"));
                    } else if clauses.is_empty() && !borders.contains(&tile.settled) {
                        let border = if tile.settled { "final" } else { "tentative" };
                        clauses.push(format!("{content} as {border}"));
                    }
                }
                Piece::Swatch(_) | Piece::Down { .. } => {}
            }
        }
    }
    if clauses.is_empty() {
        // Short values are the likeliest to be understood.
        changes.sort_by_key(|change| change.to_string().len());
        let mut phrases = changes.iter().map(corrected);
        clauses.extend(phrases.next());
        clauses.extend(phrases.filter(|phrase| phrase.len() <= VALUE_MAX));
    }
    clauses.truncate(CLAUSES_MAX);
    // After a "no", a further clause would seem to be negated too.
    clauses.sort_by_key(|clause| clause.starts_with("no "));
    (!clauses.is_empty()).then(|| format!("have {}", clauses.join(" and ")))
}

/// A change from the actual value of a field to the correct one, as a noun phrase.
fn corrected(change: &Change) -> String {
    let field = cut(&change.field, VALUE_MAX);
    let [actual, correct] =
        [&change.old, &change.new].map(|it| it.as_deref().map(|it| plain(it, VALUE_MAX)));
    match (actual, correct) {
        (Some(actual), Some(correct)) => format!("{field}={correct}, not {actual}"),
        (None, Some(correct)) => format!("{correct} in {field}"),
        (Some(actual), None) => format!("no {actual} in {field}"),
        (None, None) => field,
    }
}

/// Says why the specification forbids a step, if it does.
fn broken_rule(step: &Step) -> Option<String> {
    let refusal = with_single_spaces(step.refusal.as_ref()?);
    // No action is near to a restart that forgets something, so a guard would only mislead.
    let forgotten = || {
        let (_, rest) = refusal.split_once(" drop ")?;
        let (fact, _) = rest.split_once('(')?;
        Some(format!("In the specification, `{fact}` survives a crash."))
    };
    let guard = || {
        let (_, rest) = refusal.split_once("The nearest action is ")?;
        let (action, rest) = rest.split_once('(')?;
        let (_, rest) = rest.split_once('`')?;
        let (guard, _) = rest.split_once('`')?;
        Some(format!(
            "The nearest specified action, `{action}`, requires `{}`.",
            cut(guard, GUARD_MAX)
        ))
    };
    let axiom = || {
        let (axiom, _) = refusal.strip_prefix("the axiom `")?.split_once('`')?;
        Some(format!(
            "The specification's axiom `{axiom}` is false here."
        ))
    };
    let other = || "The specification forbids this step.".to_owned();
    let rule = if step.kind == StepKind::Restart {
        forgotten()
    } else {
        guard()
    };
    Some(rule.or_else(axiom).unwrap_or_else(other))
}
