//! The hand-written remarks on the steps of a trace, from `notes.toml`.

use quorate_drawing::Counterexample;
use quorate_drawing::html::Annotations;
use serde_json::Value;

use crate::data::{items, text};
use crate::error::{RenderError, Result};

/// The annotations of the trace with this `id`.
///
/// A note has three elements: the id of a step, the beginning of that step's sentence, and the
/// remark. Comparing the sentence detects a note whose trace has changed.
pub(crate) fn annotations(notes: &Value, id: &str, run: &Counterexample) -> Result<Annotations> {
    let mut clusters = items(&notes["clusters"]).iter();
    let mut annotations = Annotations {
        is_cluster: run.nodes.len() == 1 && clusters.any(|name| *name == run.protocol),
        ..Annotations::default()
    };
    for note in items(&notes["traces"][id]["steps"]) {
        let mut steps = run.all_steps();
        let step = steps.find(|it| note[0] == it.id && it.text.starts_with(text(&note[1])));
        let step = step.ok_or_else(|| RenderError::UnknownStep {
            world: id.to_owned(),
            note: note.to_string(),
        })?;
        let remark = text(&note[2]).to_owned();
        annotations.notes.insert(step.id.clone(), remark);
    }
    Ok(annotations)
}
