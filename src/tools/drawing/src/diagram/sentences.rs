//! The text of a diagram: the description of each step, what is wrong with a step, and the
//! *evidence*, which says why the property is violated in the end.

use super::{Charge, change};
use crate::bug_effects::{self, Notation};
use crate::compact_debug::{self, KEY_VALUE_MAX, abbreviate, name};
use crate::counterexample::{
    BrokenRule, Counterexample, Outcome, Refusal, Step, StepKind, Witness, WitnessKind, WrongReply,
};
use crate::value::{Edit, differences};

/// The most characters of the input or of an event in an ordinary step.
const VALUE_MAX: usize = 76;
/// The most differences from a correct node that are listed. Further ones are counted.
const DIFFERENCES_MAX: usize = 4;
/// A witness (one of the values that violate the property) of at least so many characters is too
/// long to be compared with another by eye.
const COMPARED_MIN: usize = 50;

/// The values of one step, in words.
pub(super) struct Values {
    pub(super) input: Option<String>,
    pub(super) events: Vec<String>,
}

/// The values of each step. They are shortened together, so that those which differ stay different.
pub(super) fn values(run: &Counterexample) -> Vec<Values> {
    let has_state_views = run.nodes.iter().any(|node| node.state_view.is_some());
    let mut all: Vec<Values> = run
        .all_steps()
        .map(|step| Values {
            input: step.input.clone(),
            events: step
                .result
                .iter()
                .flat_map(|outcome| outcome.events.clone())
                .collect(),
        })
        .collect();
    abbreviate(
        all.iter_mut()
            .zip(run.all_steps())
            .flat_map(|(values, step)| {
                let is_key =
                    step.correct.is_some() || step.refusal.is_some() || run.is_witness(step);
                let limit = if has_state_views && !is_key {
                    VALUE_MAX
                } else {
                    KEY_VALUE_MAX
                };
                let texts = values.input.iter_mut().chain(&mut values.events);
                texts.map(move |text| (text, limit))
            }),
    );
    all
}

/// A word or two for a step.
pub(super) fn label(step: &Step) -> String {
    let word = match step.kind {
        StepKind::Call | StepKind::Deliver | StepKind::Forge | StepKind::Timer => {
            return step.input.as_deref().map_or_default(name);
        }
        StepKind::Notice => "notice",
        StepKind::Crash => "crash",
        StepKind::Restart => "restart",
        StepKind::Partition => "partition",
        StepKind::Heal => "healed",
        StepKind::Reset => "reset",
        StepKind::Tick => "",
        StepKind::Network if step.added.is_empty() => "lost",
        StepKind::Network => "duplicated",
    };
    word.to_owned()
}

/// Describes the step with the index `place`, given the text of its `input`.
pub(super) fn of_step(run: &Counterexample, place: usize, input: Option<&str>) -> String {
    let step = run.step(place);
    let (Some(node), Some(input)) = (step.node, input) else {
        return step.text.clone();
    };
    let sentence = match (step.kind, step.sender(), step.client) {
        _ if run.is_cluster => input.to_owned(),
        (StepKind::Notice, ..) => return step.text.clone(),
        (StepKind::Forge, Some(from), _) => format!("n{from}→n{node} forged {input}"),
        (_, Some(from), _) => format!("{}→{} {input}", run.name_of(from), run.name_of(node)),
        (StepKind::Call, _, Some(client)) => format!("client {client} calls n{node}: {input}"),
        (StepKind::Call, _, None) => format!("a new client calls n{node}: {input}"),
        (_, None, _) => format!("n{node} timer {input}"),
    };
    sentence + &lateness(run, place).unwrap_or_default()
}

/// The words that mark a message as a duplicate, or as one from before its sender's crash, its
/// change of role, or a later message on the same link.
pub(super) fn lateness(run: &Counterexample, place: usize) -> Option<String> {
    if run.is_duplicate(place) {
        return Some(" (duplicate)".to_owned());
    }
    // In a timed cluster, the ticks show how long a message takes.
    let sender = run.sender_of(place).filter(|_| !run.is_timed)?;
    let steps: Vec<&Step> = run.all_steps().collect();
    let step = steps[place];
    // If a node sends A, B and A again, then an A that arrives before B has not overtaken B: it may
    // be the first A, although `sender_of` names the last send.
    let was_sent_before = |other: &Step| {
        steps[..=sender]
            .iter()
            .any(|earlier| earlier.sends_input_of(other))
    };
    let role = |at: usize| change::role(steps[at].result.as_ref()?.state.state_view.as_ref()?);
    let is_overtaken = (sender + 1..place).any(|at| {
        let other = steps[at];
        let is_on_link = other.from == step.from && other.node == step.node;
        other.node == step.from && (other.kind == StepKind::Crash || role(at) != role(sender))
            || is_on_link && run.sender_of(at) > Some(sender) && !was_sent_before(other)
    });
    is_overtaken.then(|| format!(" (late, from step {})", steps[sender].id))
}

/// For each step, what is wrong with it.
pub(super) fn mistakes(run: &Counterexample) -> Vec<Vec<Charge>> {
    let mut is_first = true;
    let charges = run.all_steps().map(|step| {
        let of_bug = step
            .result
            .as_ref()
            .zip(step.correct.as_ref())
            .map(|(actual, correct)| {
                let mut opening = match run.summary.as_str() {
                    _ if !std::mem::take(&mut is_first) => "The bug acts again.".to_owned(),
                    "" => "The bug acts here.".to_owned(),
                    title => format!("The bug acts here: {title}."),
                };
                if run.cause.as_ref() == Some(&step.id) {
                    opening += " This mistake decides the run.";
                }
                charge_of_bug(&opening, actual, correct)
            });
        let of_specification = step.refusal.as_ref().map(charge_of_specification);
        of_bug.into_iter().chain(of_specification).collect()
    });
    charges.collect()
}

fn charge_of_bug(opening: &str, actual: &Outcome, correct: &Outcome) -> Charge {
    let state_views = actual
        .state
        .state_view
        .as_ref()
        .zip(correct.state.state_view.as_ref());
    let state_view = state_views.map_or_else(Vec::new, |(actual, correct)| {
        change::instead(actual, correct)
    });
    // If the state views differ, then the fields say the same at greater length.
    let mut items = if state_view.is_empty() {
        bug_effects::of_effects(actual, correct, Notation::Words)
    } else {
        bug_effects::of_outputs(actual, correct, Notation::Words)
    };
    // To count a single further one would take as much room as to list it.
    if items.len() > DIFFERENCES_MAX + 1 {
        let further = items.split_off(DIFFERENCES_MAX);
        items.push(format!("and {} more differences", further.len()));
    }
    Charge {
        text: format!("{opening} Without it there would be:"),
        state_view,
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
        state_view: Vec::new(),
        items: Vec::new(),
    }
}

/// The sentences that say what is wrong in the end. No value in them is cut off.
pub(super) fn evidence(run: &Counterexample) -> Vec<String> {
    // For a step that the specification forbids, its own line has given the reason.
    let others = run.all_steps().filter(|step| step.refusal.is_none());
    let failures = others.filter_map(|step| step.result.as_ref()?.failure.clone());
    let mut sentences: Vec<String> = failures.collect();
    let in_words = in_words(&run.witnesses);
    let are_fields_of_one = |one: &Witness, next: &Witness| {
        one.node == next.node && [one.kind, next.kind] == [WitnessKind::Field; 2]
    };
    for group in in_words.chunk_by(are_fields_of_one) {
        let first = &group[0];
        let step = first.step.as_ref().map(|id| format!("Step {id}: "));
        let node = run.name_of(first.node);
        let mut sentence = format!("{}{node} {}", step.unwrap_or_default(), first.clause());
        for field in &group[1..] {
            sentence += &format!(", {} = {}", field.subject, field.value);
        }
        sentences.push(sentence);
    }
    sentences.extend(comparisons(&run.witnesses, &in_words));
    for request in &run.requests {
        if let Some(answer) = &request.answer
            && let Some(wrong) = &answer.wrong_reply
        {
            let call = compact_debug::compact(&request.call.value);
            let (step, words) = (&answer.event.step, wrong_reply(wrong));
            sentences.push(format!(
                "Step {step}: no order that the property allows lets {call} {words}"
            ));
        }
    }
    let has_failure = !sentences.is_empty();
    sentences.extend(run.findings.iter().cloned());
    let suffix = run
        .fair_suffix
        .iter()
        .filter(|suffix| suffix.failure.is_none() || !has_failure);
    sentences.extend(suffix.map(|suffix| suffix.end.clone()));
    sentences
}

/// The end of a sentence that begins as "No order that the property allows lets it".
pub(crate) fn wrong_reply(wrong: &WrongReply) -> String {
    let mut replies = vec![wrong.actual.clone()];
    replies.extend_from_slice(&wrong.allowed);
    compact_debug::without_common_wrappers(&mut replies);
    compact_debug::compact_together(&mut replies);
    let (actual, allowed) = (&replies[0], &replies[1..]);
    if allowed.is_empty() {
        return format!("return {actual}, or anything else.");
    }
    format!("return {actual}. Allowed: {}.", allowed.join(" or "))
}

/// The witnesses, with their paths and values in words.
fn in_words(witnesses: &[Witness]) -> Vec<Witness> {
    let mut witnesses = witnesses.to_vec();
    let mut values = Vec::new();
    for witness in &mut witnesses {
        match witness.kind {
            WitnessKind::Field => witness.subject = compact_debug::path(&witness.subject),
            WitnessKind::Event => values.push(&mut witness.subject),
            WitnessKind::Message | WitnessKind::Unanswered => {}
        }
        values.push(&mut witness.value);
    }
    abbreviate(values.into_iter().map(|value| (value, usize::MAX)));
    witnesses
}

/// A sentence for each two long values that are of one kind, and differ.
fn comparisons(witnesses: &[Witness], in_words: &[Witness]) -> Vec<String> {
    let mut sentences = Vec::new();
    for (at, one) in witnesses.iter().enumerate() {
        let mut others = witnesses.iter().zip(in_words).skip(at + 1);
        let Some((other, words)) = others.find(|(other, _)| is_comparable(one, other)) else {
            continue;
        };
        if one.value == other.value {
            // The conflict is that two nodes are alike, as two leaders of one term are.
            return Vec::new();
        } else if in_words[at].value.len().max(words.value.len()) >= COMPARED_MIN {
            sentences.extend(comparison(one, other));
        }
    }
    sentences
}

/// True for two values of one field, or for two events or messages of one kind.
fn is_comparable(one: &Witness, other: &Witness) -> bool {
    let is_of_one_kind = match one.kind {
        WitnessKind::Field => one.subject == other.subject,
        WitnessKind::Event | WitnessKind::Message => name(&one.value) == name(&other.value),
        WitnessKind::Unanswered => false,
    };
    one.kind == other.kind && is_of_one_kind
}

/// The innermost parts in which two long values differ, unless they have nothing in common.
fn comparison(one: &Witness, other: &Witness) -> Option<String> {
    let [first, second] = if one.node == other.node {
        ["the first", "the second"].map(str::to_owned)
    } else {
        [one.node, other.node].map(|node| format!("n{node}"))
    };
    let whole = if one.kind == WitnessKind::Field {
        one.subject.as_str()
    } else {
        ""
    };
    let mut parts = Vec::new();
    for change in differences(&one.value, &other.value) {
        let joint = if whole.is_empty() || change.field.is_empty() || change.field.starts_with('[')
        {
            ""
        } else {
            "."
        };
        let path = compact_debug::path(&format!("{whole}{joint}{}", change.field));
        let inside = if path.is_empty() {
            String::new()
        } else {
            format!(" in {path}")
        };
        parts.push(match change.edit {
            Edit::Replaced { .. } if change.field.is_empty() => return None,
            Edit::Replaced { mut old, mut new } => {
                abbreviate([(&mut old, usize::MAX), (&mut new, usize::MAX)]);
                format!("{path} is {old} for {first} and {new} for {second}")
            }
            Edit::Lost(element) => {
                format!(
                    "only {first} has {}{inside}",
                    element.words(&compact_debug::exact)
                )
            }
            Edit::Gained(element) => {
                format!(
                    "only {second} has {}{inside}",
                    element.words(&compact_debug::exact)
                )
            }
        });
    }
    Some(format!("The difference: {}.", parts.join("; ")))
}
