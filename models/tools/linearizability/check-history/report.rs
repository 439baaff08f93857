//! The result of a check, as text, as JSON and as a page.

mod page;

use std::collections::BTreeMap;
use std::fmt::{self, Display};

use quorate_linearizability::{Limit, Verdict};
use serde_json::{Value as Json, json};

use crate::history::{History, Outcome, Record};
use crate::value::{Value, shortened};

/// The maximum number of findings in the text report, and of operations shown for a finding.
const SHOWN: usize = 12;
/// The maximum number of values that one sentence of a report lists.
const LISTED: usize = 10;

/// A violation, or a search that ended early. Operations are given as indices into the history's
/// records.
#[derive(Debug, Default)]
pub(crate) struct Finding {
    pub(crate) name: String,
    pub(crate) key: Value,
    pub(crate) summary: String,
    pub(crate) operations: Vec<usize>,
    /// The longest valid order that was found for the operations on the key.
    pub(crate) order: Vec<usize>,
    /// For each operation, a remark on what is wrong with it, such as "lacks 3", or the empty
    /// string. The list may be shorter than `operations`.
    pub(crate) remarks: Vec<String>,
}

fn verdict_name(verdict: Verdict) -> &'static str {
    match verdict {
        Verdict::Valid => "valid",
        Verdict::Invalid => "invalid",
        Verdict::Unknown(_) => "unknown",
    }
}

/// A number with its noun, in the plural where it has to be.
pub(crate) fn counted(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

/// Lists the first few items, followed by "and N more" if there are others.
pub(crate) fn listed(items: &[impl Display]) -> String {
    let first = items.iter().take(LISTED);
    let first: Vec<_> = first.map(|item| shortened(item.to_string(), 60)).collect();
    match items.len().saturating_sub(LISTED) {
        0 => first.join(", "),
        others => format!("{} and {others} more", first.join(", ")),
    }
}

impl Finding {
    /// The remark on the operation at index `step` of this finding, if it has one.
    fn remark(&self, step: usize) -> Option<&String> {
        self.remarks.get(step).filter(|remark| !remark.is_empty())
    }

    /// Describes the operation at index `step` of this finding. If the operation has a remark, a
    /// long list in its result is replaced by the number of elements.
    fn describe(&self, step: usize, record: &Record) -> String {
        let has_remark = self.remark(step).is_some();
        match record.result() {
            Some(Value::List(all))
                if has_remark && record.argument == Value::Nil && all.len() > SHOWN =>
            {
                format!("{} -> {} elements", record.function.name(), all.len())
            }
            Some(_) | None => record.to_string(),
        }
    }

    /// True if the finding is about no operation in particular.
    fn is_general(&self) -> bool {
        self.operations.is_empty() && self.order.is_empty()
    }

    fn title(&self) -> String {
        let key = self
            .key
            .present()
            .map_or(String::new(), |key| format!(" on key {key}"));
        format!("{}{key}: {}", self.name, self.summary)
    }
}

/// The result of a check. It displays as text for people.
#[derive(Debug)]
pub struct Report<'a> {
    /// Whether the history is linearizable.
    pub verdict: Verdict,
    pub(crate) history: &'a History,
    /// Notes on what the parser and the model assumed or left out, each with a count.
    pub(crate) notes: BTreeMap<&'static str, usize>,
    /// Notes that have no count.
    pub(crate) remarks: Vec<String>,
    pub(crate) model: &'static str,
    pub(crate) is_guessed: bool,
    pub(crate) order: Vec<usize>,
    pub(crate) findings: Vec<Finding>,
}

impl<'a> Report<'a> {
    /// A report with the verdict valid and no findings, for a check to fill in.
    pub(crate) fn new(history: &'a History, model: &'static str) -> Self {
        Self {
            verdict: Verdict::Valid,
            history,
            notes: history.notes.clone(),
            remarks: Vec::new(),
            model,
            is_guessed: false,
            order: Vec::new(),
            findings: Vec::new(),
        }
    }

    /// Changes the verdict from valid to unknown, because no reply could have shown a violation.
    pub(crate) fn declare_vacuous(&mut self, reason: String) {
        self.verdict = Verdict::Unknown(Limit::Vacuous);
        self.order.clear();
        self.findings.push(Finding {
            name: "nothing to check".into(),
            summary: reason,
            ..Finding::default()
        });
    }

    fn count(&self, outcome: &Outcome) -> usize {
        self.history
            .records
            .iter()
            .filter(|record| record.outcome == *outcome)
            .count()
    }

    fn headline(&self) -> String {
        let verdict = match self.verdict {
            Verdict::Valid => "",
            Verdict::Invalid => "not ",
            Verdict::Unknown(_) => "unknown whether ",
        };
        let all = self.history.records.len();
        let unknown = self.count(&Outcome::Unknown);
        let failed = self.count(&Outcome::Failed);
        let all = counted(all, "operation");
        let guessed = if self.is_guessed { " (guessed)" } else { "" };
        format!(
            "{verdict}linearizable: {all} ({unknown} of unknown outcome, {failed} failed), \
             model {}{guessed}",
            self.model
        )
    }

    fn notes(&self) -> Vec<String> {
        let notes = self.notes.iter();
        let notes = notes.map(|(note, count)| format!("{note} ({count}×)"));
        self.remarks.iter().cloned().chain(notes).collect()
    }

    /// The report as JSON. An operation is identified by its index in [`History::records`].
    pub fn json(&self) -> Json {
        self.json_with(&self.findings, &Some)
    }

    /// The report as JSON, with only these findings. `renumber` maps the index of a record to its
    /// index in the output. Records for which it returns none are left out of the `order` lists.
    fn json_with(&self, findings: &[Finding], renumber: &dyn Fn(usize) -> Option<usize>) -> Json {
        let order =
            |order: &[usize]| -> Json { order.iter().filter_map(|&at| renumber(at)).collect() };
        let finding = |finding: &Finding| {
            let operation = |(step, &index): (usize, &usize)| {
                let record = &self.history.records[index];
                json!({
                    "index": renumber(index),
                    "lines": record.lines,
                    "process": record.client.to_string(),
                    "text": finding.describe(step, record),
                    "remark": finding.remark(step),
                })
            };
            let operations = finding.operations.iter().enumerate();
            json!({
                "name": finding.name,
                "key": finding.key.present().map(Value::to_string),
                "summary": finding.title(),
                "operations": operations.map(operation).collect::<Json>(),
                "order": order(&finding.order),
            })
        };
        json!({
            "verdict": verdict_name(self.verdict),
            "summary": self.headline(),
            "model": self.model,
            "guessed": self.is_guessed,
            "order": order(&self.order),
            "findings": findings.iter().map(finding).collect::<Json>(),
            "notes": self.notes(),
        })
    }
}

impl Display for Report<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.headline())?;
        for finding in self.findings.iter().take(SHOWN) {
            write!(f, "\n{}", finding.title())?;
            let hidden = finding.operations.len().saturating_sub(SHOWN);
            if hidden > 0 {
                write!(
                    f,
                    "\n  {hidden} earlier ones, which --format json lists, and"
                )?;
            }
            for (step, &at) in finding.operations.iter().enumerate().skip(hidden) {
                let record = &self.history.records[at];
                write!(
                    f,
                    "\n  {}, process {}: {}",
                    record.place(),
                    record.client,
                    shortened(finding.describe(step, record), 200)
                )?;
                if let Some(remark) = finding.remark(step) {
                    write!(f, "\n      {remark}")?;
                }
            }
        }
        if self.findings.len() > SHOWN {
            write!(
                f,
                "\nand {} more, which --format json lists",
                self.findings.len() - SHOWN
            )?;
        }
        self.notes()
            .iter()
            .try_for_each(|note| write!(f, "\nnote: {note}"))
    }
}
