//! The steps of a run in a file, with what a playground adds to those of a model.
//!
//! A model lets any message be late, lost or repeated, so a cut link changes none of its states. A
//! played run has such steps all the same. They stand in parentheses, and their effects follow in
//! lines of their own. Each step keeps the id that it has on the page.
//!
//! ```text
//!  8  (the link between n0 and n2 is cut)
//!       the network blocks n0→n2, n2→n0
//!  9  (n0→n2 Vote is lost)
//!       the network loses n0→n2: Vote { term: 2 }
//! ```

use std::collections::HashSet;

use quorate_checker_core::tooling::DynModel;
use quorate_drawing::{Counterexample, Envelope, Step, StepKind, text};

use crate::traces::counterexample::steps_in_words;
use crate::traces::judged_run::{JudgedRun, with_id};

/// The id of a step that no diagram has.
const UNNAMED: &str = "-";
const BLOCKS: &str = "the network blocks ";
const LOSES: &str = "the network loses ";
const REPEATS: &str = "the network repeats ";
const CLEARS: &str = "the network has lost all earlier messages";
const WITHHOLDS: &str = "the messages of this step do not reach ";

/// A step as a file has it.
pub(super) struct SavedStep {
    /// The id that the file gives the step.
    pub(super) id: String,
    /// The id in the run, and what the step does to the network.
    pub(super) step: Step,
    /// The sentence, and then the effects.
    pub(super) lines: Vec<String>,
}

impl SavedStep {
    /// The sentence of the action, unless only the network or the clock changes.
    pub(super) fn action(&self) -> Option<&str> {
        let sentence = self.lines.first().map_or("", String::as_str);
        self.step.text.is_empty().then_some(sentence)
    }
}

/// The text of a run, which can be replayed.
pub(crate) fn write(run: &JudgedRun, protocol: &str) -> String {
    text_of(run, run.with_unnamed_steps(protocol))
}

/// As [`write`], for a run that is already `described`.
pub(super) fn text_of(run: &JudgedRun, mut described: Counterexample) -> String {
    if run.model.is_playground() {
        described.headline += &format!("; {}", steps_in_words(run.positions.len()));
        let steps = described.prefix.iter_mut().chain(&mut described.steps);
        for (step, position) in steps.rev().zip(run.positions.iter().rev()) {
            step.remarks.extend(network_lines(&position.step));
            if position.action.is_none() {
                step.text = format!("({})", step.text);
            }
            if step.id.is_empty() {
                UNNAMED.clone_into(&mut step.id);
            }
        }
    }
    text::page(&described)
}

fn network_lines(step: &Step) -> Vec<String> {
    let message = |sent: &Envelope| format!("n{}→n{}: {}", sent.from, sent.to, sent.message);
    let mut lines = Vec::from_iter(step.drops_all.then(|| CLEARS.to_owned()));
    if let Some(links) = &step.blocked {
        let links: Vec<_> = links.iter().map(|[a, b]| format!("n{a}→n{b}")).collect();
        let list = Some(links.join(", ")).filter(|list| !list.is_empty());
        lines.push(format!("{BLOCKS}{}", list.as_deref().unwrap_or("nothing")));
    }
    lines.extend(step.lost_to.iter().map(|to| format!("{WITHHOLDS}n{to}")));
    for (verb, messages) in [(LOSES, &step.dropped), (REPEATS, &step.added)] {
        lines.extend(messages.iter().map(|sent| verb.to_owned() + &message(sent)));
    }
    lines
}

/// The steps that a file has beyond the prefix of its model, and before any fair suffix.
///
/// # Errors
///
/// With their number, if the head of the file names another.
pub(super) fn read(model: &DynModel, saved: &str) -> Result<Vec<SavedStep>, usize> {
    let mut steps = text::steps_with_ids(saved);
    if model.is_playground() {
        let given = steps.iter().take_while(|(id, _)| id.starts_with('p'));
        let given = given.count().min(model.begin().1.len());
        steps.drain(..given);
    } else {
        steps.retain(|(id, _)| id.parse::<usize>().is_ok());
    }
    // The rest of a file that was cut short would pass.
    let head = text::head(saved);
    let is_counted = |count: &usize| head.contains(&format!(" {count} step"));
    let before_suffix = steps.iter().rposition(|(id, _)| !id.starts_with('r'));
    let counts = [steps.len(), before_suffix.map_or(0, |at| at + 1)];
    steps.truncate(counts.into_iter().find(is_counted).ok_or(steps.len())?);

    // The numbers do not matter to a replay, so that a step can be deleted or copied by hand.
    let mut seen = HashSet::new();
    let keeps_ids = model.is_playground()
        && steps
            .iter()
            .all(|(id, _)| id == UNNAMED || seen.insert(id.clone()));
    let parse = |(number, (id, lines)): (usize, (String, Vec<String>))| {
        let own = match id.as_str() {
            _ if !keeps_ids => number.to_string(),
            UNNAMED => String::new(),
            id => id.to_owned(),
        };
        let step = if model.is_playground() {
            network_step(own, &lines)
        } else {
            with_id(own)
        };
        SavedStep { id, step, lines }
    };
    Ok((1..).zip(steps).map(parse).collect())
}

/// The inverse of [`network_lines`]. The step has a text only if it is no action.
fn network_step(id: String, lines: &[String]) -> Step {
    let node = |name: &str| name.strip_prefix('n')?.parse::<u64>().ok();
    let link = |text: &str| {
        let (from, to) = text.split_once('→')?;
        Some([node(from)?, node(to)?])
    };
    let envelope = |text: &str| {
        let (ends, message) = text.split_once(": ")?;
        let ([from, to], message) = (link(ends)?, message.to_owned());
        Some(Envelope { from, to, message })
    };
    let after = |start| {
        lines
            .iter()
            .filter_map(move |line| line.strip_prefix(start))
    };
    let sentence = lines.first().and_then(|line| line.strip_prefix('('));
    let mut step = Step {
        text: sentence.map_or_default(|text| text.strip_suffix(')').unwrap_or(text).to_owned()),
        drops_all: after(CLEARS).next().is_some(),
        blocked: after(BLOCKS)
            .next()
            .map(|list| list.split(", ").filter_map(link).collect()),
        lost_to: after(WITHHOLDS).filter_map(node).collect(),
        dropped: after(LOSES).filter_map(envelope).collect(),
        added: after(REPEATS).filter_map(envelope).collect(),
        ..with_id(id)
    };
    step.kind = match &step.blocked {
        Some(_) if step.text.ends_with("heals") => StepKind::Heal,
        Some(_) if !step.text.starts_with("tick") => StepKind::Partition,
        _ if step.dropped.is_empty() && step.added.is_empty() => StepKind::Tick,
        _ => StepKind::Network,
    };
    step
}
