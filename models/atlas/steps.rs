//! The rows of a sequence diagram.

use serde_json::{Value, json};

use crate::data::{items, text};
use crate::error::{RenderError, Result};
use crate::state::Fields;

/// The initial states and all steps of a counterexample, in the form that `trace.html` expects.
///
/// Steps are numbered as in a text trace. The ids of the scripted steps before the search (the
/// prefix) start with `p`. The ids of the steps after faults have ended (the recovery) start with
/// `r`. `notes` are hand-written remarks, which are attached to their steps.
pub(crate) fn run(trace: &Value, notes: &[Value]) -> Result<Value> {
    let phases = [
        ("p", &trace["prefix"]),
        ("", &trace["steps"]),
        ("r", &trace["recovery"]["steps"]),
    ];
    let steps: Vec<(String, &Value)> = phases
        .into_iter()
        .flat_map(|(phase, steps)| {
            (1..)
                .map(move |number| format!("{phase}{number}"))
                .zip(items(steps))
        })
        .collect();
    let mut nodes: Vec<&Value> = items(&trace["nodes"]).iter().collect();
    let mut fields = Fields::default();
    nodes.iter().for_each(|node| fields.add(node, true));
    for (_, step) in &steps {
        fields.add(&step["result"]["state"], false);
        fields.add(&step["correct"]["state"], false);
    }
    let first: Vec<String> = nodes
        .iter()
        .map(|node| fields.html(node, node, &[]))
        .collect();
    let mut rows = Vec::new();
    for (at, (id, step)) in steps.iter().enumerate() {
        let result = &step["result"];
        let correct = &step["correct"];
        let mut row = json!({ "id": id, "step": step, "sends": sends(result) });
        let place = step["node"]
            .as_u64()
            .and_then(|node| usize::try_from(node).ok());
        if let Some(node) = place
            .and_then(|place| nodes.get_mut(place))
            .filter(|_| result.is_object())
        {
            row["state"] = fields.html(&result["state"], node, &first).into();
            *node = &result["state"];
        }
        if correct.is_object() {
            let state = (correct["state"] != result["state"])
                .then(|| fields.html(&correct["state"], &result["state"], &first));
            row["correct"] = json!({ "sends": sends(correct), "state": state });
        }
        let message = json!({ "to": step["node"], "message": step["input"] });
        let has_sent = |other: &Value| {
            other["node"] == step["from"] && items(&other["result"]["sent"]).contains(&message)
        };
        if let Some(sender) = steps[..at].iter().rposition(|(_, other)| has_sent(other)) {
            let is_repeated = steps[sender..at]
                .iter()
                .any(|(_, other)| other["text"] == step["text"]);
            row["sent"] =
                json!({ "id": steps[sender].0, "late": sender + 1 < at, "again": is_repeated });
        }
        row["down"] = (0..nodes.len())
            .filter(|node| nodes[*node]["status"] == "down")
            .collect();
        rows.push(row);
    }
    add_notes(trace, notes, &mut rows)?;
    Ok(json!({ "first": first, "rows": rows }))
}

/// Adds each note to its row. A note has three elements: the id of a step, the beginning of that
/// step's text, and the remark. Comparing the text detects a note whose trace has changed.
fn add_notes(trace: &Value, notes: &[Value], rows: &mut [Value]) -> Result<()> {
    for note in notes {
        let fits = |row: &&mut Value| {
            row["id"] == note[0] && text(&row["step"]["text"]).starts_with(text(&note[1]))
        };
        let row = rows.iter_mut().find(fits);
        let row = row.ok_or_else(|| RenderError::UnknownStep {
            world: trace["world"].to_string(),
            note: note.to_string(),
        })?;
        row["note"] = note[2].clone();
    }
    Ok(())
}

/// The messages that a step sends. The copies of a broadcast are merged into one entry.
fn sends(outcome: &Value) -> Vec<Value> {
    let broadcasts =
        items(&outcome["sent"]).chunk_by(|one, next| one["message"] == next["message"]);
    let describe = |sent: &[Value]| {
        let to: Vec<String> = sent.iter().map(|sent| format!("n{}", sent["to"])).collect();
        json!({ "to": to.join(", "), "message": sent[0]["message"] })
    };
    broadcasts.map(describe).collect()
}
