//! Finds the hand-written words for a counterexample in the narrations of its protocol.
//! [`Suite::narrated`](crate::check::Suite::narrated) describes their format.

use quorate_drawing::text::with_single_spaces;
use quorate_drawing::{Counterexample, Narration, Remark};

/// The text before the first narration, which explains the protocol's notation.
pub(super) fn notation(narrations: &str) -> String {
    let lines = narrations
        .lines()
        .take_while(|line| !line.starts_with("## "))
        .filter(|line| !line.starts_with("# "));
    with_single_spaces(&lines.collect::<Vec<_>>().join(" "))
}

/// The narration of the seeded bug that `run` shows, if it has one.
pub(super) fn narration(narrations: &str, run: &Counterexample) -> Option<Narration> {
    let heading = format!("`{}`: ", run.model);
    // The first narration may begin the text.
    let text = format!("\n{narrations}");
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
