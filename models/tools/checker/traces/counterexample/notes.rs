//! Finds the hand-written words for a counterexample: the meaning of its property, and its
//! narration. [`Suite::explained`](crate::check::Suite::explained) describes their formats.

use quorate_checker_core::tooling::Notes;
use quorate_drawing::text::with_single_spaces;
use quorate_drawing::{Counterexample, Narration, Remark};

use crate::calls::{LINEARIZABLE, RETURNS, RETURNS_ONCE, SERVES_WHILE_CUT, TOLERATES};
use crate::refinement::REFINES;
use crate::world::{INVARIANTS, NO_PANIC};

/// The meanings of the properties that the checker itself adds to a world.
const BUILT_IN: [(&str, &str); 8] = [
    (
        LINEARIZABLE,
        "Each call seems to take effect at one moment between its start and its reply.",
    ),
    (RETURNS, "Once faults end, each call is answered."),
    (
        RETURNS_ONCE,
        "No call is answered twice, or by another node.",
    ),
    (
        TOLERATES,
        "Each call is answered, even if the tolerated number of nodes never come back.",
    ),
    (
        SERVES_WHILE_CUT,
        "The nodes that can still reach each other go on answering calls.",
    ),
    (REFINES, "The code does only what its specification allows."),
    (NO_PANIC, "No input makes a handler panic."),
    (
        INVARIANTS,
        "The state of each node passes the node's own check.",
    ),
];

/// The meaning of a property in one sentence. Empty if nobody has given one.
pub(super) fn meaning(notes: &Notes, property: &str) -> String {
    let listed = |meanings: &[(&str, &str)]| {
        let found = meanings.iter().find(|(name, _)| *name == property);
        found.map(|(_, sentence)| (*sentence).to_owned())
    };
    let mut sources = notes.sources.iter();
    listed(&notes.meanings)
        .or_else(|| sources.find_map(|source| documented(source, property)))
        .or_else(|| listed(&BUILT_IN))
        .unwrap_or_default()
}

/// The first sentence of the doc comment of the constant whose value is the name of `property`.
fn documented(source: &str, property: &str) -> Option<String> {
    let literal = format!("{property:?};");
    source.match_indices(&literal).find_map(|(at, _)| {
        let declaration = source[..at].trim_end().strip_suffix("&str =")?;
        let above = declaration.lines().rev().skip(1);
        let comments = above.map_while(|line| line.trim_start().strip_prefix("///"));
        let mut lines: Vec<&str> = comments.collect();
        lines.reverse();
        let text = with_single_spaces(&lines.join(" "));
        let first = text.split_inclusive(". ").next()?;
        Some(first.trim_end().to_owned())
    })
}

/// The text before the first narration, which explains the protocol's notation.
pub(super) fn notation(notes: &Notes) -> String {
    let lines = notes
        .narrations
        .lines()
        .take_while(|line| !line.starts_with("## "));
    let lines = lines.filter(|line| !line.starts_with("# "));
    with_single_spaces(&lines.collect::<Vec<_>>().join(" "))
}

/// The narration of the seeded bug that `run` shows, if it has one.
pub(super) fn narration(notes: &Notes, run: &Counterexample) -> Option<Narration> {
    let heading = format!("`{}`: ", run.world);
    // The first narration may begin the text.
    let text = format!("\n{}", notes.narrations);
    let mut sections = text.split("\n## ");
    let section = sections.find_map(|section| section.strip_prefix(&heading))?;
    let (title, body) = section.split_once('\n')?;
    let mut parts = body.split("\n- Step ");
    let prose = parts.next()?;
    let (why, source) = prose.split_once("\nSource: ").unwrap_or((prose, ""));
    // A search may find another run than the narrated one, and a reader may take other steps.
    let remarks: Option<Vec<Remark>> = parts.map(|item| remark(item, run)).collect();
    Some(Narration {
        title: title.trim().to_owned(),
        source: with_single_spaces(source),
        why: with_single_spaces(why),
        remarks: remarks.unwrap_or_default(),
    })
}

/// Reads an item such as ``3, `n0 receives`: Remark.`` Returns `None` unless the run has a step of
/// that id whose sentence begins so.
fn remark(item: &str, run: &Counterexample) -> Option<Remark> {
    let item = with_single_spaces(item);
    let (id, rest) = item.split_once(", `")?;
    let (beginning, text) = rest.split_once("`: ")?;
    let mut steps = run.all_steps();
    let step = steps.find(|step| step.id == id && step.text.starts_with(beginning))?;
    Some(Remark {
        step: step.id.clone(),
        text: text.to_owned(),
    })
}
