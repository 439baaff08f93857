//! The ways in which a step of a correct node would differ from that of a node with a seeded bug.
//!
//! Each way is a noun phrase that completes "Without the bug there would be".

use crate::compact_debug::{self, KEY_VALUE_MAX, abbreviate, name};
use crate::counterexample::{Outcome, Sent};
use crate::value::{Change, Edit, brief, changes, differences};

/// Of two messages that are longer than this many bytes, only the differences are named.
const COMPARED_MIN: usize = 100;

/// The notation of values.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Notation {
    /// As `Debug` prints them, for a list of all effects.
    Debug,
    /// [Short](crate::compact_debug), for a diagram.
    Words,
}

impl Notation {
    /// Prints values, so that different values get different texts.
    fn values<const N: usize>(self, values: [&str; N]) -> [String; N] {
        let mut values = values.map(str::to_owned);
        self.print(&mut values);
        values
    }

    fn print<'a>(self, values: impl IntoIterator<Item = &'a mut String>) {
        if self == Self::Words {
            abbreviate(values.into_iter().map(|value| (value, KEY_VALUE_MAX)));
        }
    }

    /// Says what a correct node has in a field. The first value of `change` is the actual one.
    fn of_change(self, change: &Change) -> String {
        let (field, element): (_, &dyn Fn(&str) -> String) = match self {
            Self::Debug => (change.field.clone(), &brief),
            Self::Words => (compact_debug::path(&change.field), &compact_debug::exact),
        };
        match &change.edit {
            Edit::Replaced { old, new } => {
                let [actual, correct] = match self {
                    Self::Debug => [brief(old), brief(new)],
                    Self::Words => self.values([old, new]),
                };
                format!("{field} = {correct} instead of {actual}")
            }
            Edit::Gained(member) => format!("{} in {field}", member.words(element)),
            Edit::Lost(member) => format!("no {} in {field}", member.words(element)),
        }
    }
}

/// All effects in which a `correct` node would differ from the `actual` one, each as a noun phrase.
/// Values are printed as `Debug` prints them.
pub fn without_the_bug(actual: &Outcome, correct: &Outcome) -> Vec<String> {
    of_effects(actual, correct, Notation::Debug)
}

pub(crate) fn of_effects(actual: &Outcome, correct: &Outcome, notation: Notation) -> Vec<String> {
    let mut phrases = of_outputs(actual, correct, notation);
    let changes = changes(&actual.state, &correct.state);
    phrases.extend(changes.iter().map(|change| notation.of_change(change)));
    if phrases.is_empty() {
        let started = |outcome: &Outcome| {
            let timers = outcome.timers.iter();
            timers
                .map(|timer| Output::new("start of the timer", timer))
                .collect()
        };
        phrases = contrast(started(actual), started(correct), notation);
    }
    if phrases.is_empty() {
        // The failure is a consequence of any other difference, and the evidence names it.
        phrases.push(
            match actual
                .failure
                .as_ref()
                .filter(|_| correct.failure.is_none())
            {
                Some(failure) => format!("the same effects, but not this failure: {failure}"),
                None => "the same outputs in another order or number".to_owned(),
            },
        );
    }
    phrases
}

/// The events and the messages in which a `correct` node would differ from the `actual` one.
pub(crate) fn of_outputs(actual: &Outcome, correct: &Outcome, notation: Notation) -> Vec<String> {
    let events = |outcome: &Outcome| {
        let events = outcome.events.iter();
        events.map(|event| Output::new("event", event)).collect()
    };
    let sent = |outcome: &Outcome| outcome.sent.iter().map(Output::sent).collect();
    [
        contrast(events(actual), events(correct), notation),
        contrast(sent(actual), sent(correct), notation),
    ]
    .concat()
}

/// An event, a message, or the start of a timer.
#[derive(Clone, PartialEq)]
struct Output {
    noun: &'static str,
    value: String,
    /// The words after the value, such as ` to n1, n2`.
    receivers: String,
}

impl Output {
    fn new(noun: &'static str, value: &str) -> Self {
        Self {
            noun,
            value: value.to_owned(),
            receivers: String::new(),
        }
    }

    fn sent(sent: &Sent) -> Self {
        Self {
            receivers: format!(" to {}", sent.receivers()),
            ..Self::new("message", &sent.message)
        }
    }

    /// Names only the fields in which the `correct` output differs, if the two are long and alike.
    fn amended(&self, correct: &Self, notation: Notation) -> Option<String> {
        let name_of_both =
            Some(name(&self.value)).filter(|own_name| *own_name == name(&correct.value))?;
        if self.receivers != correct.receivers
            || self.value.len().min(correct.value.len()) <= COMPARED_MIN
        {
            return None;
        }
        let changes = differences(&self.value, &correct.value);
        let phrases: Vec<String> = changes
            .iter()
            .map(|change| notation.of_change(change))
            .collect();
        let Self {
            noun, receivers, ..
        } = self;
        let are_inside = changes.iter().all(|change| !change.field.is_empty());
        are_inside.then(|| {
            format!(
                "the {noun} {name_of_both}{receivers} with {}",
                phrases.join(", and ")
            )
        })
    }
}

fn contrast(actual: Vec<Output>, correct: Vec<Output>, notation: Notation) -> Vec<String> {
    let only_in = |one: &[Output], other: &[Output]| -> Vec<Output> {
        one.iter()
            .filter(|output| !other.contains(output))
            .cloned()
            .collect()
    };
    let mut wrong = only_in(&actual, &correct);
    let mut missing = only_in(&correct, &actual);
    let mut amended = Vec::new();
    wrong.retain(|output| {
        let mut twins = missing.iter().enumerate();
        let twin =
            twins.find_map(|(at, candidate)| Some((at, output.amended(candidate, notation)?)));
        let Some((at, phrase)) = twin else {
            return true;
        };
        missing.remove(at);
        amended.push(phrase);
        false
    });
    notation.print(
        wrong
            .iter_mut()
            .chain(&mut missing)
            .map(|output| &mut output.value),
    );
    let phrase = |article: &str, output: &Output| {
        format!(
            "{article} {} {}{}",
            output.noun, output.value, output.receivers
        )
    };
    let wrong = wrong.iter().map(|output| phrase("no", output));
    let missing = missing.iter().map(|output| phrase("the", output));
    amended.into_iter().chain(wrong).chain(missing).collect()
}
