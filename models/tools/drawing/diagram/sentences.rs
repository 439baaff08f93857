//! The words of a diagram: for its steps, for their mistakes, and for the evidence.

use super::{Charge, change};
use crate::counterexample::{
    BrokenRule, Counterexample, Outcome, Refusal, Step, StepKind, Witness, WitnessKind,
};
use crate::picture::Painter;
use crate::text::{outputs_without_the_bug, without_the_bug};
use crate::value::differences;
use crate::words::{name, plain, whole};

/// The most characters of the input or of an event in an ordinary step.
const VALUE_MAX: usize = 76;
/// The same in a *key* step: one that is a mistake, or has a value that conflicts.
const KEY_VALUE_MAX: usize = 180;
/// The most differences from a correct node that are listed. Further ones are counted.
const DIFFERENCES_MAX: usize = 4;
/// Two witnesses of at least so many characters are too long to be compared by eye.
const COMPARED_MIN: usize = 60;

fn value(text: &str, is_key: bool) -> String {
    plain(text, if is_key { KEY_VALUE_MAX } else { VALUE_MAX })
}

/// A word or two for a step.
pub(super) fn label(step: &Step) -> String {
    let word = match step.kind {
        StepKind::Call | StepKind::Deliver | StepKind::Forge | StepKind::Timer => {
            return step.input.as_deref().map(name).unwrap_or_default();
        }
        StepKind::Notice => "notice",
        StepKind::Crash => "crash",
        StepKind::Restart => "restart",
        StepKind::Cut => "cut",
        StepKind::Heal => "healed",
        StepKind::Reset => "reset",
    };
    word.to_owned()
}

/// The step at `place`, with its input.
pub(super) fn of_step(run: &Counterexample, place: usize, is_key: bool) -> String {
    let step = run.step(place);
    let (Some(node), Some(input)) = (step.node, &step.input) else {
        return step.text.clone();
    };
    let input = value(input, is_key);
    let sentence = match (step.kind, step.sender(), step.client) {
        _ if run.is_cluster() => input,
        (StepKind::Notice, ..) => return step.text.clone(),
        (StepKind::Forge, Some(from), _) => format!("n{from}→n{node} forged {input}"),
        (_, Some(from), _) => format!("n{from}→n{node} {input}"),
        (StepKind::Call, _, Some(client)) => format!("client {client} calls n{node}: {input}"),
        (StepKind::Call, _, None) => format!("a new client calls n{node}: {input}"),
        (_, None, _) => format!("n{node} timer {input}"),
    };
    sentence + &lateness(run, place).unwrap_or_default()
}

pub(super) fn events(step: &Step, is_key: bool) -> Vec<String> {
    let events = step.result.iter().flat_map(|it| &it.events);
    events.map(|event| value(event, is_key)).collect()
}

/// The words that mark a message as a duplicate, or as one from before its sender's crash, its
/// change of role, or a later message on the same link.
pub(super) fn lateness(run: &Counterexample, place: usize) -> Option<String> {
    if run.is_duplicate(place) {
        return Some(" (duplicate)".to_owned());
    }
    let steps: Vec<&Step> = run.all_steps().collect();
    let step = steps[place];
    let sender = run.sender_of(place)?;
    // If a node sends A, B and A again, then an A that arrives before B has not overtaken B: it may
    // be the first A, although `sender_of` names the last send.
    let was_sent_before = |other: &Step| steps[..=sender].iter().any(|it| it.sends_input_of(other));
    let role = |at: usize| change::role(steps[at].result.as_ref()?.state.picture.as_ref()?);
    let is_overtaken = (sender + 1..place).any(|at| {
        let other = steps[at];
        let is_on_link = other.from == step.from && other.node == step.node;
        other.node == step.from && (other.kind == StepKind::Crash || role(at) != role(sender))
            || is_on_link && run.sender_of(at) > Some(sender) && !was_sent_before(other)
    });
    is_overtaken.then(|| format!(" (late, from step {})", steps[sender].id))
}

/// For each step, what is wrong with it.
pub(super) fn mistakes(run: &Counterexample, painter: &Painter) -> Vec<Vec<Charge>> {
    let mut is_first = true;
    let charges = run.all_steps().map(|step| {
        let of_bug = step.result.as_ref().zip(step.correct.as_ref());
        let of_bug = of_bug.map(|(actual, correct)| {
            let opening = match run.summary.as_str() {
                _ if !std::mem::take(&mut is_first) => "The bug acts again.".to_owned(),
                "" => "The bug acts here.".to_owned(),
                title => format!("The bug acts here: {title}."),
            };
            charge_of_bug(&opening, actual, correct, painter)
        });
        let of_specification = step.refusal.as_ref().map(charge_of_specification);
        of_bug.into_iter().chain(of_specification).collect()
    });
    charges.collect()
}

fn charge_of_bug(opening: &str, actual: &Outcome, correct: &Outcome, painter: &Painter) -> Charge {
    let pictures = [actual, correct].map(|it| painter.picture(&it.state));
    let picture = change::instead(&pictures[0], &pictures[1]);
    let print = |text: &str| value(text, true);
    // If the pictures differ, then the fields say the same at greater length.
    let mut items = if picture.is_empty() {
        without_the_bug(actual, correct, print)
    } else {
        outputs_without_the_bug(actual, correct, print)
    };
    // To count a single further one would take as much room as to list it.
    if items.len() > DIFFERENCES_MAX + 1 {
        let further = items.split_off(DIFFERENCES_MAX);
        items.push(format!("and {} more differences", further.len()));
    }
    Charge {
        text: format!("{opening} Without it there would be:"),
        picture,
        items,
    }
}

fn charge_of_specification(refusal: &Refusal) -> Charge {
    let with_values = |values: &[String]| match values {
        [] => String::new(),
        _ => format!(" for {}", values.join(", ")),
    };
    let text = match &refusal.rule {
        None => "The specification forbids this step.".to_owned(),
        Some(BrokenRule::Guard {
            action,
            guard,
            values,
        }) => format!(
            "The specification forbids this step: `{action}` requires `{guard}`, which is false{}.",
            with_values(values)
        ),
        Some(BrokenRule::Axiom { formula, values }) => format!(
            "The specification assumes `{formula}`, which is false{}.",
            with_values(values)
        ),
        Some(BrokenRule::Forgotten {
            facts,
            is_by_later_crash,
        }) => {
            let facts = format!("`{}`", facts.join("`, `"));
            if *is_by_later_crash {
                format!("The specification keeps {facts}, which a crash would now erase.")
            } else {
                format!("The specification keeps {facts}, which this step erases.")
            }
        }
    };
    Charge {
        text,
        picture: Vec::new(),
        items: Vec::new(),
    }
}

/// The sentences that say what is wrong in the end. No value in them is cut off.
pub(super) fn evidence(run: &Counterexample) -> Vec<String> {
    // For a step that the specification forbids, its own line has given the reason.
    let others = run.all_steps().filter(|step| step.refusal.is_none());
    let failures = others.filter_map(|step| step.result.as_ref()?.failure.clone());
    let mut sentences: Vec<String> = failures.collect();
    let are_fields_of_one = |one: &Witness, next: &Witness| {
        one.node == next.node && [one.kind, next.kind] == [WitnessKind::Field; 2]
    };
    for group in run.witnesses.chunk_by(are_fields_of_one) {
        let first = &group[0];
        let step = first.step.as_ref().map(|id| format!("Step {id}: "));
        let node = run.name_of(usize::try_from(first.node).unwrap_or(usize::MAX));
        let mut sentence = format!("{}{node} {}", step.unwrap_or_default(), first.clause(whole));
        for field in &group[1..] {
            sentence += &format!(", {} = {}", field.subject, whole(&field.value));
        }
        sentences.push(sentence);
    }
    if let [one, other] = run.witnesses.as_slice() {
        sentences.extend(comparison(one, other));
    }
    let has_failure = !sentences.is_empty();
    sentences.extend(run.findings.iter().cloned());
    let suffix = run.quiet_suffix.iter();
    let suffix = suffix.filter(|it| it.failure.is_none() || !has_failure);
    sentences.extend(suffix.map(|it| it.end.clone()));
    sentences
}

/// The innermost parts in which two long values of the same kind differ.
fn comparison(one: &Witness, other: &Witness) -> Option<String> {
    let is_alike = one.kind == other.kind
        && one.subject == other.subject
        && name(&one.value) == name(&other.value);
    let is_long = whole(&one.value).len().min(whole(&other.value).len()) >= COMPARED_MIN;
    if !(is_alike && is_long) {
        return None;
    }
    let mut parts = Vec::new();
    for change in differences(&one.value, &other.value) {
        let (old, new) = change.old.zip(change.new)?;
        let field = Some(change.field).filter(|field| !field.is_empty())?;
        parts.push(format!("{field} is {} and {}", whole(&old), whole(&new)));
    }
    (!parts.is_empty()).then(|| format!("The difference: {}", parts.join("; ")))
}
