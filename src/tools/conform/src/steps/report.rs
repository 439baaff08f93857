//! The messages for a step that is not accepted, and for the verdict on a whole log.

use quorate_drawing::terminal::WIDTH_MAX;
use quorate_drawing::text::wrap;
use quorate_prover::conformance::{Explanation, Judge, Step};

use super::reader::Reader;
use crate::Verdict;
use crate::formatting::{at_most, counted, enumeration, paragraph};

/// The most facts or changes that a report lists in one place.
const ITEMS_MAX: usize = 12;
/// The most effects that a sentence names.
const EFFECTS_MAX: usize = 4;

/// The counts for a whole log.
#[derive(Default)]
pub(super) struct Tally {
    pub(super) runs: usize,
    /// The steps that were accepted.
    pub(super) steps: usize,
    /// The accepted runs that test a property. A pass counts only these, and their steps.
    pub(super) testing_runs: usize,
    pub(super) testing_steps: usize,
    /// The runs that have ended with a step that violates the specification.
    pub(super) refused: usize,
    /// The runs that have ended because the search gave up.
    pub(super) given_up: usize,
    /// The causes for which runs have ended, in the order of their first runs.
    pub(super) causes: Vec<Cause>,
}

/// The runs that have ended for the same reason.
pub(super) struct Cause {
    pub(super) words: String,
    pub(super) runs: usize,
    pub(super) first_line: usize,
}

/// A step that is not accepted.
pub(super) struct Finding<'a> {
    pub(super) specification: &'a str,
    /// True if the step is proved wrong. Otherwise the search gave up, and the step may be right.
    pub(super) is_refused: bool,
    /// The numbers of the line and of the run, counted from 1.
    pub(super) line: usize,
    pub(super) run: usize,
    /// The `note` in the run's first line, and that in the step's line.
    pub(super) run_note: Option<&'a str>,
    pub(super) step_note: Option<&'a str>,
    pub(super) reader: &'a Reader<'a>,
    pub(super) step: &'a Step,
    pub(super) explanation: &'a Explanation,
}

impl Finding<'_> {
    pub(super) fn headline(&self) -> String {
        let verdict = if self.is_refused {
            "VIOLATION"
        } else {
            "INCONCLUSIVE"
        };
        let node = self.reader.node_name(self.step.node);
        let note = self.run_note.map_or_default(|note| format!(" ({note})"));
        format!(
            "{verdict}: line {}, node {node}, in run {}{note}",
            self.line, self.run
        )
    }

    pub(super) fn reason(&self) -> String {
        let effects = enumeration(&at_most(EFFECTS_MAX, &self.explanation.unexplained));
        let name = self.specification;
        let opening = if self.is_refused {
            format!("No actions of {name}.spec have the effect of this step")
        } else {
            format!("The search has found no actions of {name}.spec for this step")
        };
        format!("{opening}. Nothing explains how the node could {effects}.")
    }

    /// A clause that is the same for all steps with the same fault.
    pub(super) fn cause(&self) -> String {
        let Explanation {
            rule, invariant, ..
        } = self.explanation;
        let cause = &invariant.as_ref().unwrap_or(rule).cause;
        if self.is_refused {
            cause.clone()
        } else {
            format!("{cause}, but the search gave up")
        }
    }

    pub(super) fn full(&self) -> String {
        let Self {
            step, explanation, ..
        } = self;
        let mut text = paragraph(&self.headline());
        let restart = step.is_restart.then_some("the node restarts");
        let input = self.step_note.or(restart).map(str::to_owned);
        let parts = [
            ("  input    ", Vec::from_iter(input)),
            ("  hears    ", self.reader.facts(&step.hears)),
            ("  changes  ", explanation.changes.clone()),
            ("  says     ", self.reader.facts(&step.says)),
        ];
        for (title, items) in parts.iter().filter(|(_, items)| !items.is_empty()) {
            let items = at_most(ITEMS_MAX, items).join("; ");
            text += &wrap(title, &" ".repeat(title.len()), &items, WIDTH_MAX);
        }
        text += &format!("\n{}", paragraph(&self.reason()));
        text.extend(
            explanation
                .invariant
                .iter()
                .chain([&explanation.rule])
                .map(|excerpt| &*excerpt.text),
        );
        self.advice()
            .iter()
            .for_each(|advice| text += &paragraph(advice));
        text + "\n"
    }

    fn advice(&self) -> Vec<String> {
        let Self {
            step, explanation, ..
        } = self;
        let similar = explanation.similar_fact.as_ref();
        let mut advice = Vec::from_iter(similar.map(|fact| format!("The node knows {fact}.")));
        advice.extend(explanation.unsaid_output.iter().map(|fact| {
            format!(
                "Either the program has skipped this, or the log leaves it out. A property speaks \
                 of `{fact}`, and the state does not show it. So put each such fact into `says`, \
                 in the step that makes it true, even if no message carries it."
            )
        }));
        let mut add = |applies: bool, words: &str| advice.extend(applies.then(|| words.to_owned()));
        add(
            explanation.needs_unheard_facts,
            "The step would be allowed if the node had heard all that the others have said. Either \
             it acts too early, or `hears` leaves out a message.",
        );
        add(
            step.is_restart,
            "Either the program has not stored this state, or the log leaves it out: at a restart, \
             `state` must be the whole state.",
        );
        add(
            !self.is_refused,
            "The search gave up, so the step may be right. If it handles several inputs, log a \
             step for each.",
        );
        advice
    }
}

/// The sentences for a log in which all steps are accepted, and some run tests a property.
fn pass(name: &str, tally: &Tally) -> Vec<String> {
    let runs = counted(tally.testing_runs, "run");
    let steps = counted(tally.testing_steps, "step");
    let mut sentences = vec![format!(
        "PASS: {name}.spec allows the {steps} of {runs}. Other runs may still break it."
    )];
    if tally.testing_runs < tally.runs {
        sentences.push(format!(
            "Runs that test a property: {} of {}. Not counted, although no step is wrong: {}.",
            tally.testing_runs,
            tally.runs,
            counted(tally.runs - tally.testing_runs, "run")
        ));
    }
    sentences
}

/// The verdict on a whole log, in words and as a value.
pub(super) fn summary(name: &str, tally: &Tally, judge: &Judge<'_>) -> (String, Verdict) {
    let Tally {
        refused, given_up, ..
    } = *tally;
    let (runs, steps) = (counted(tally.runs, "run"), counted(tally.steps, "step"));
    let (mut sentences, verdict) = if refused > 0 {
        let words =
            format!("VIOLATION: {refused} of {runs}. {name}.spec allows the {steps} before.");
        (vec![words], Verdict::Violation)
    } else if given_up > 0 {
        (
            vec![format!("INCONCLUSIVE: {name}.spec allows {steps}.")],
            Verdict::Inconclusive,
        )
    } else if tally.steps == 0 {
        return (
            paragraph("INCONCLUSIVE: the log has no steps."),
            Verdict::Inconclusive,
        );
    } else if tally.testing_runs == 0 {
        let words = format!(
            "INCONCLUSIVE: {name}.spec allows the {steps} of {runs}, but no run tests a property. \
             Let the runs go on for longer, and let the nodes say what they decide."
        );
        (vec![words], Verdict::Inconclusive)
    } else {
        (pass(name, tally), Verdict::Pass)
    };
    for cause in &tally.causes {
        let (runs, line) = (counted(cause.runs, "run"), cause.first_line);
        sentences.push(format!("- {runs}, first in line {line}: {}.", cause.words));
    }
    if given_up > 0 {
        sentences.push(format!("The search gave up in {given_up} of {runs}."));
    }
    let listed = |words: &str, names: &[&str]| {
        let is_shown = verdict != Verdict::Violation && !names.is_empty();
        is_shown.then(|| format!("{words}: {}.", enumeration(names)))
    };
    sentences.extend(listed(
        "Actions that no step has taken",
        &judge.untaken_actions(),
    ));
    sentences.extend(listed(
        "Properties that the log does not test",
        &judge.untested_properties(),
    ));
    sentences.extend(listed("Facts that no step has said", &judge.unsaid_facts()));
    (
        sentences
            .iter()
            .map(|sentence| paragraph(sentence))
            .collect(),
        verdict,
    )
}
