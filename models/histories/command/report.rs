//! The result of a check, as text, as JSON and as a page.

mod page;

use std::collections::BTreeMap;
use std::fmt::{self, Display};

use quorate_histories::{Limit, Verdict};
use serde_json::{Value as Json, json};

use crate::history::{History, Outcome, Record};
use crate::value::{Value, shortened};

/// The maximum number of findings in the text report, and of operations shown for a finding that is
/// not a cycle.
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
    /// In a cycle, the reason why each operation precedes the next.
    pub(crate) edges: Vec<String>,
    /// The longest valid order that was found for the operations on the key.
    pub(crate) order: Vec<usize>,
    /// For each operation, a remark on what is wrong with it, such as "lacks 3", or the empty
    /// string. The list may be shorter than `operations`.
    pub(crate) remarks: Vec<String>,
    /// The number of cases, if the finding is an example of several. Otherwise 0 or 1.
    pub(crate) count: usize,
    /// All the elements of a set that the finding is about. The summary has only the first few.
    pub(crate) values: Vec<Value>,
    /// The weakest isolation level that the finding refutes.
    pub(crate) refutes: Option<&'static str>,
    /// The alternatives of a finding of the form "either ... or ...". Each alternative has its own
    /// cycle within `operations`.
    pub(crate) cases: Vec<Case>,
}

/// One case of a finding. Its operations end where those of the next case begin.
#[derive(Debug)]
pub(crate) struct Case {
    pub(crate) heading: String,
    /// The index of its first operation among those of the finding.
    pub(crate) first: usize,
}

/// The verdict at one isolation level.
#[derive(Debug)]
pub(crate) struct Level {
    pub(crate) name: &'static str,
    pub(crate) verdict: Verdict,
    /// True if the level holds, and no other level that holds implies it.
    pub(crate) is_strongest: bool,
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

/// Describes a call and its outcome. For a transaction only the result is shown, because it repeats
/// all steps of the call.
fn describe(record: &Record) -> String {
    let has_steps = |value: &Value| matches!(value.items(""), Ok([Value::List(_), ..]));
    match record.result() {
        Some(result) if has_steps(&record.argument) && has_steps(result) => {
            format!("{} {result}", record.function.name())
        }
        Some(_) | None => record.to_string(),
    }
}

impl Finding {
    /// Describes the operation at index `step` of this finding. If the operation has a remark, a
    /// long list in its result is replaced by the number of elements.
    fn describe(&self, step: usize, record: &Record) -> String {
        let has_remark = self
            .remarks
            .get(step)
            .is_some_and(|remark| !remark.is_empty());
        match record.result() {
            Some(Value::List(all))
                if has_remark && record.argument == Value::Nil && all.len() > SHOWN =>
            {
                format!("{} -> {} elements", record.function.name(), all.len())
            }
            Some(_) | None => describe(record),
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
        let count = match self.count {
            0 | 1 => String::new(),
            count => format!(" ({count} cases, one shown)"),
        };
        format!("{}{key}{count}: {}", self.name, self.summary)
    }
}

/// The result of a check. It displays as text for people.
#[derive(Debug)]
pub struct Report<'a> {
    /// Whether the history meets the criterion of its model.
    pub verdict: Verdict,
    pub(crate) history: &'a History,
    /// Notes on what the parser and the model assumed or left out, each with a count.
    pub(crate) notes: BTreeMap<&'static str, usize>,
    /// Notes that have no count.
    pub(crate) remarks: Vec<String>,
    pub(crate) model: &'static str,
    pub(crate) is_guessed: bool,
    pub(crate) criterion: &'static str,
    pub(crate) order: Vec<usize>,
    pub(crate) findings: Vec<Finding>,
    /// For transactions, the verdicts at all isolation levels.
    pub(crate) levels: Vec<Level>,
}

impl<'a> Report<'a> {
    /// A report with the verdict valid and no findings, for a check to fill in.
    pub(crate) fn new(history: &'a History, model: &'static str, criterion: &'static str) -> Self {
        Self {
            verdict: Verdict::Valid,
            history,
            notes: history.notes.clone(),
            remarks: Vec::new(),
            model,
            is_guessed: false,
            criterion,
            order: Vec::new(),
            findings: Vec::new(),
            levels: Vec::new(),
        }
    }

    /// Changes the verdict from valid to unknown, because no reply could have shown a violation.
    pub(crate) fn declare_vacuous(&mut self, reason: String) {
        self.verdict = Verdict::Unknown(Limit::Vacuous);
        self.order.clear();
        self.levels.clear();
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
            "{verdict}{}: {all} ({unknown} of unknown outcome, {failed} failed), model {}{guessed}",
            self.criterion, self.model
        )
    }

    fn levels_where(&self, is_wanted: impl Fn(&Level) -> bool) -> Vec<&'static str> {
        let wanted = self.levels.iter().filter(|level| is_wanted(level));
        wanted.map(|level| level.name).collect()
    }

    /// A line that names the strongest isolation levels that hold, and the levels that stayed
    /// undecided. None if this would add nothing to the headline.
    fn standing(&self) -> Option<String> {
        let strongest = self.levels_where(|level| level.is_strongest);
        let undecided = self.levels_where(|level| matches!(level.verdict, Verdict::Unknown(_)));
        if undecided.len() == self.levels.len()
            || (undecided.is_empty() && strongest == [self.criterion])
        {
            return None;
        }
        let holds = match strongest[..] {
            [] if undecided.is_empty() => "no level holds".into(),
            [] => "no level is known to hold".into(),
            [only] => format!("strongest level that holds: {only}"),
            _ => format!("strongest levels that hold: {}", strongest.join(", ")),
        };
        Some(if undecided.is_empty() {
            holds
        } else {
            format!("{holds}; undecided: {}", undecided.join(", "))
        })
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
        let case = |case: &Case| json!({"heading": case.heading, "first": case.first});
        let finding = |finding: &Finding| {
            let operation = |(step, &index): (usize, &usize)| {
                let record = &self.history.records[index];
                json!({
                    "index": renumber(index),
                    "lines": record.lines,
                    "process": record.client.to_string(),
                    "text": finding.describe(step, record),
                    "remark": finding.remarks.get(step).filter(|remark| !remark.is_empty()),
                })
            };
            let operations = finding.operations.iter().enumerate();
            json!({
                "name": finding.name,
                "key": finding.key.present().map(Value::to_string),
                "summary": finding.title(),
                "count": finding.count.max(1),
                "values": finding.values.iter().map(Value::to_string).collect::<Json>(),
                "operations": operations.map(operation).collect::<Json>(),
                "edges": finding.edges,
                "cases": finding.cases.iter().map(case).collect::<Json>(),
                "refutes": finding.refutes,
                "order": order(&finding.order),
            })
        };
        let level = |level: &Level| (level.name, verdict_name(level.verdict));
        json!({
            "verdict": verdict_name(self.verdict),
            "levels": self.levels.iter().map(level).collect::<Json>(),
            "strongest": self.levels_where(|level| level.is_strongest),
            "standing": self.standing(),
            "summary": self.headline(),
            "criterion": self.criterion,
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
        self.standing()
            .map_or(Ok(()), |standing| write!(f, "\n{standing}"))?;
        for finding in self.findings.iter().take(SHOWN) {
            write!(f, "\n{}", finding.title())?;
            let hidden = if finding.edges.is_empty() {
                finding.operations.len().saturating_sub(SHOWN)
            } else {
                0
            };
            if hidden > 0 {
                write!(
                    f,
                    "\n  {hidden} earlier ones, which --format json lists, and"
                )?;
            }
            for (step, &at) in finding.operations.iter().enumerate().skip(hidden) {
                if let Some(case) = finding.cases.iter().find(|case| case.first == step) {
                    write!(f, "\n {}", case.heading)?;
                }
                let record = &self.history.records[at];
                write!(
                    f,
                    "\n  {}, process {}: {}",
                    record.place(),
                    record.client,
                    shortened(finding.describe(step, record), 200)
                )?;
                let lines = finding
                    .remarks
                    .get(step)
                    .into_iter()
                    .chain(finding.edges.get(step));
                for line in lines.filter(|line| !line.is_empty()) {
                    write!(f, "\n      {line}")?;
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
