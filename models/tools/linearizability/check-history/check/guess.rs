//! Guesses the model of a history, and tests whether a violation is only due to a wrong guess.
//!
//! A *reading* is one way to interpret the operations: a model, an initial value, and whether
//! values are taken as `[key value]`. If the guessed reading refutes the history and another
//! reading does not, the verdict is unknown, and the report asks which one is meant.

use std::collections::HashMap;
use std::time::Instant;

use quorate_linearizability::{Limit, Verdict};

use super::{Model, Options, check_model};
use crate::history::{History, Outcome, Record};
use crate::report::{Finding, Report};
use crate::value::Value;

/// The maximum number of initial values to try. Each costs a check of the whole history.
const INITIALS_MAX: usize = 3;

/// The model that the functions and values in a history suggest.
pub(super) fn model(records: &[Record]) -> Model {
    let mut names = Vec::new();
    for name in records.iter().map(|record| record.function.name()) {
        if names.len() < 32 && !names.contains(&name) {
            names.push(name);
        }
    }
    let has = |any: &[&str]| any.iter().any(|name| names.contains(name));
    let mut results = records.iter().filter_map(Record::result);
    if has(&["enqueue", "dequeue", "drain"]) {
        Model::Queue
    } else if has(&["acquire", "release"]) {
        Model::Lock
    } else if !has(&["append", "add", "remove", "increment", "delete", "get"]) {
        Model::Register
    } else if has(&["write", "put", "cas", "delete"]) {
        Model::KeyValue
    } else if has(&["remove"]) || results.any(|result| matches!(result, Value::List(_))) {
        if has(&["append"]) {
            Model::Log
        } else {
            Model::Set
        }
    } else if has(&["append", "get"]) {
        Model::KeyValue
    } else if records.iter().all(has_amount) {
        Model::Counter
    } else {
        Model::Set
    }
}

fn has_amount(record: &Record) -> bool {
    matches!(record.argument, Value::Nil | Value::Integer(_))
}

/// A candidate for the initial value, and the index of a read that this value would explain.
struct Initial {
    value: Value,
    read: usize,
}

/// The value that a register or a counter held just before this operation, if the operation shows
/// it. For a `cas` that may have succeeded, this is the expected value.
fn found(record: &Record) -> Option<Value> {
    match (record.function.name(), record.result()) {
        ("read" | "get", result) => result.cloned(),
        ("cas", _) if record.outcome == Outcome::Failed => None,
        ("cas", Some(Value::Bool(false))) => None,
        ("cas", _) => Some(record.argument.tuple::<2>("").ok()?[0].clone()),
        ("increment", Some(Value::Integer(sum))) => {
            let amount = record.argument.integer("").unwrap_or(1);
            sum.checked_sub(amount).map(Value::Integer)
        }
        (_, _) => None,
    }
}

/// Candidates for the initial value: the values that operations saw on a key with a violation,
/// before any update of that key had certainly taken effect.
fn early_values(report: &Report<'_>) -> Vec<Initial> {
    let records = &report.history.records;
    let mut first_updates: HashMap<&Value, usize> = HashMap::new();
    for record in records {
        let is_update = !record.function.names_read()
            && record
                .result()
                .is_some_and(|result| *result != Value::Bool(false));
        if is_update {
            let first = first_updates.entry(&record.key).or_insert(usize::MAX);
            *first = record.returned.min(*first);
        }
    }
    let is_early = |record: &Record| {
        first_updates
            .get(&record.key)
            .is_none_or(|&first| record.called <= first)
    };
    // The last operation of a conflict is the first that no order explains.
    let unexplained = report
        .findings
        .iter()
        .filter_map(|one| one.operations.last());
    let mut suspects = HashMap::new();
    for &read in unexplained.filter(|&&read| is_early(&records[read])) {
        suspects.insert(&records[read].key, read);
    }
    let mut initials: Vec<Initial> = Vec::new();
    for record in records.iter().filter(|record| is_early(record)) {
        if let Some((&read, value)) = suspects.get(&record.key).zip(found(record))
            && initials.len() < INITIALS_MAX
            && initials.iter().all(|other| other.value != value)
        {
            initials.push(Initial { value, read });
        }
    }
    initials
}

/// True if some read found nothing, and no operation writes nil. This shows that the object had no
/// initial value.
fn starts_empty(records: &[Record]) -> bool {
    let reads_nil = |one: &Record| one.function.names_read() && one.result() == Some(&Value::Nil);
    let writes_nil =
        |one: &Record| matches!(one.function.name(), "write" | "put") && one.argument == Value::Nil;
    records.iter().any(reads_nil) && !records.iter().any(writes_nil)
}

fn initials(report: &Report<'_>, model: Model) -> Vec<Initial> {
    let holds_one_value = matches!(model, Model::Register | Model::Counter | Model::KeyValue);
    if !holds_one_value || starts_empty(&report.history.records) {
        return Vec::new();
    }
    let mut initials = early_values(report);
    initials.retain(|initial| initial.value != Value::Nil);
    initials
}

/// The other models that support all functions in the history, and might give a different verdict.
fn rivals(records: &[Record], model: Model) -> Vec<Model> {
    let only_has = |names: &[&str]| {
        records
            .iter()
            .all(|one| names.contains(&one.function.name()))
    };
    let values = || {
        records
            .iter()
            .flat_map(|one| one.result().into_iter().chain([&one.argument]))
    };
    // Unlike a register, the model `kv` may equate "" with nil, and equates "1" with 1.
    let is_number_or_empty = |value: &Value| {
        let Value::Text(text) = value else {
            return false;
        };
        text.is_empty() || text.parse::<i64>().is_ok()
    };
    if model == Model::Lock {
        vec![Model::Mutex]
    } else if only_has(&["read", "get"]) {
        vec![Model::Counter, Model::Set, Model::KeyValue]
    } else if model == Model::KeyValue && only_has(&["read", "get", "add", "increment"]) {
        vec![Model::Counter]
    } else if model == Model::Register && values().any(is_number_or_empty) {
        vec![Model::KeyValue]
    } else {
        Vec::new()
    }
}

/// The option that sets this initial value, quoted for a shell.
fn initial_flag(value: &Value) -> String {
    let text = value.to_string();
    if text
        .chars()
        .all(|it| it.is_alphanumeric() || "-:.".contains(it))
    {
        format!("--initial {text}")
    } else {
        format!("--initial '{}'", text.replace('\'', r"'\''"))
    }
}

/// Further checks of a refuted history, which share what is left of the time limit.
struct Rechecks<'a> {
    options: &'a Options,
    started: Instant,
    /// The options under which the history is not refuted, each with its verdict in words.
    answers: Vec<String>,
}

impl Rechecks<'_> {
    /// Checks the history under the reading that the command-line options `flags` stand for. None
    /// if the model cannot interpret the history.
    fn run<'h>(
        &mut self,
        history: &'h History,
        model: Model,
        initial: &Value,
        flags: &str,
    ) -> Option<Report<'h>> {
        let mut options = self.options.clone();
        options.initial = initial.clone();
        if let Some(time) = &mut options.limits.time {
            *time = time.saturating_sub(self.started.elapsed());
        }
        let report = check_model(history, model, &options).ok()?;
        let verdict = match report.verdict {
            Verdict::Invalid => return Some(report),
            Verdict::Valid => "is",
            Verdict::Unknown(_) => "may be",
        };
        self.answers
            .push(format!("with {flags} the history {verdict} linearizable"));
        Some(report)
    }
}

/// Checks a refuted history again under its other readings. If one of them is not refuted and the
/// model was guessed, the verdict becomes unknown and the report asks which reading is meant. If
/// the user chose the model, the verdict stands and the report gets a remark.
pub(super) fn reconsider<'a>(
    mut report: Report<'a>,
    model: Model,
    options: &Options,
    started: Instant,
) -> Report<'a> {
    let history = report.history;
    let is_guessed = options.model.is_none();
    let mut rechecks = Rechecks {
        options,
        started,
        answers: Vec::new(),
    };
    let mut partial = None;
    let is_initial_open = !options.is_initial_given && options.initial == Value::Nil;
    let candidates = is_initial_open.then(|| initials(&report, model));
    for Initial { value, read } in candidates.unwrap_or_default() {
        let mut flags = initial_flag(&value);
        let mut model = model;
        if model == Model::KeyValue {
            // The model `kv` takes no initial value, so the suggestion must name another model.
            let adds = |one: &Record| matches!(one.function.name(), "add" | "increment");
            let has_adds = history.records.iter().any(adds);
            model = if has_adds {
                Model::Counter
            } else {
                Model::Register
            };
            flags = format!("--model {} {flags}", model.name());
        }
        let Some(other) = rechecks.run(history, model, &value, &flags) else {
            continue;
        };
        if other.verdict != Verdict::Invalid {
            break;
        }
        let is_refuted = |finding: &Finding| finding.operations.contains(&read);
        if partial.is_none() && !other.findings.iter().any(is_refuted) {
            let place = history.records[read].place();
            partial = Some((other, format!("{flags} explains {place}")));
        }
    }
    if is_guessed {
        try_other_models(&mut rechecks, history, model);
    }
    match (partial, rechecks.answers.is_empty()) {
        (_, false) if is_guessed => ask(&mut report, model, &rechecks.answers),
        (_, false) => report.remarks.extend(rechecks.answers),
        (Some((mut other, explains)), true) if is_guessed => {
            other.remarks.push(format!(
                "{explains}, so the findings assume it; without it the history is not \
                 linearizable either"
            ));
            return other;
        }
        (Some((_, explains)), true) => report.remarks.push(explains + ", but not the rest"),
        (None, true) => {}
    }
    report
}

fn try_other_models(rechecks: &mut Rechecks<'_>, history: &History, model: Model) {
    let initial = &rechecks.options.initial;
    for rival in rivals(&history.records, model) {
        if rival != model {
            rechecks.run(
                history,
                rival,
                initial,
                &format!("--model {}", rival.name()),
            );
        }
    }
    let is_pair = |one: &Record| one.key == Value::Nil && one.argument.tuple::<2>("").is_ok();
    if history.records.iter().all(is_pair) {
        let mut split = history.clone();
        if split.split_keys().is_ok() {
            rechecks.run(&split, model, initial, "--independent");
        }
    }
}

/// Changes the verdict from invalid to unknown, and asks the user which reading is meant.
fn ask(report: &mut Report<'_>, model: Model, answers: &[String]) {
    let first = report.findings.swap_remove(0);
    let name = model.name();
    report.verdict = Verdict::Unknown(Limit::Ambiguous);
    report.order.clear();
    report.findings = vec![Finding {
        name: "question".into(),
        summary: format!(
            "{}; with --model {name} alone it is not linearizable, because of the following. \
             Which do you mean?",
            answers.join("; ")
        ),
        ..first
    }];
}
