//! Guesses the model of a history, and tests whether a violation is only due to a wrong guess.
//!
//! A *reading* is one way to interpret the operations: a model, an initial value, and whether
//! values are taken as `[key value]`. If the guessed reading refutes the history and another
//! reading does not, the verdict is unknown, and the report asks which one is meant.

use std::cmp::Reverse;
use std::collections::{HashMap, HashSet};
use std::time::Instant;

use quorate_histories::{Limit, Verdict};

use super::{Model, Options, judge};
use crate::history::{History, Outcome, Record};
use crate::report::{Finding, Report};
use crate::transactions::steps;
use crate::value::Value;

/// The maximum number of initial values to try. Each costs a check of the whole history.
const INITIALS_MAX: usize = 3;

/// The model that the functions and values in a history suggest.
pub(super) fn model(records: &[Record], options: &Options) -> Model {
    let mut names = Vec::new();
    for name in records.iter().map(|record| record.function.name()) {
        if names.len() < 32 && !names.contains(&name) {
            names.push(name);
        }
    }
    let has = |any: &[&str]| any.iter().any(|name| names.contains(name));
    let mut results = records.iter().filter_map(Record::result);
    if has(&["txn"]) || records.first().is_some_and(has_steps) {
        let mut all_steps = records
            .iter()
            .flat_map(|one| steps(one).unwrap_or_default());
        if !has(&["txn"]) && options.isolation.is_none() && fits_long_fork(records) {
            Model::LongFork
        } else if all_steps.find_map(shows_register).unwrap_or(false) {
            Model::RwRegister
        } else {
            Model::ListAppend
        }
    } else if has(&["transfer"]) || (names == ["read"] && results.clone().any(has_balances)) {
        Model::Bank
    } else if has(&["enqueue", "dequeue", "drain"]) {
        Model::Queue
    } else if has(&["acquire", "release"]) {
        Model::Lock
    } else if options.is_linearizable || has(&["broadcast"]) {
        // Maelstrom judges a broadcast by `set-full` too: a message may take time to spread.
        Model::SetFull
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

/// True if the record's value is a list of transaction steps such as `[:r 1 nil]`, whatever the
/// function is called.
fn has_steps(record: &Record) -> bool {
    let is_step = |step: &Value| match step.items("") {
        Ok([function, _] | [function, _, _]) => {
            matches!(function.name(), "r" | "w" | "read" | "write" | "append")
        }
        Ok(_) | Err(_) => false,
    };
    steps(record).is_ok_and(|steps| !steps.is_empty() && steps.iter().all(is_step))
}

/// True if a step accesses a register, false if it accesses a list, and none if it may be either.
fn shows_register(step: &Value) -> Option<bool> {
    let [function, _, value] = step.tuple("").ok()?;
    match (function.name(), value) {
        ("append", _) => Some(false),
        ("w" | "write", _) => Some(true),
        (_, Value::Nil | Value::List(_)) => None,
        (_, _) => Some(true),
    }
}

/// True if each transaction either only reads or consists of one write, and no key is written
/// twice.
fn fits_long_fork(records: &[Record]) -> bool {
    let mut written = HashSet::new();
    let is_read = |step: &Value| matches!(step.items(""), Ok([f, ..]) if f.names_read_step());
    records.iter().all(|record| match steps(record) {
        Ok([step]) if !is_read(step) => step.tuple("").is_ok_and(|[function, key, _]| {
            function.name().starts_with('w')
                && (record.outcome == Outcome::Failed || written.insert(key))
        }),
        Ok(steps) => steps.iter().all(is_read),
        Err(_) => false,
    })
}

fn has_balances(result: &Value) -> bool {
    let is_balance = |(_, amount): &(Value, Value)| matches!(amount, Value::Integer(_));
    result
        .entries()
        .is_some_and(|all| all.iter().any(is_balance))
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

/// The steps `[function key value]` of a transaction.
fn accesses(record: &Record) -> impl Iterator<Item = &[Value; 3]> {
    let steps = steps(record).unwrap_or_default().iter();
    steps.filter_map(|step| step.tuple("").ok())
}

/// The position of a step in a history. Positions are ordered by the calls of their transactions,
/// which for one client is the order in which the steps ran.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Position {
    called: usize,
    record: usize,
    step: usize,
}

/// The steps of the transactions that `is_wanted` selects, each with its position.
fn positioned(
    records: &[Record],
    is_wanted: fn(&Record) -> bool,
) -> impl Iterator<Item = (Position, &[Value; 3])> {
    let wanted = records
        .iter()
        .enumerate()
        .filter(move |(_, one)| is_wanted(one));
    wanted.flat_map(|(record, one)| {
        accesses(one).enumerate().map(move |(step, access)| {
            let position = Position {
                called: one.called,
                record,
                step,
            };
            (position, access)
        })
    })
}

/// True if one of `writes`, which are sorted, may have run before the step `read`. A write counts
/// even if it failed or is concurrent, so that an aborted read or a circular flow of information is
/// not blamed on the initial value.
fn may_precede(writes: &[Position], read: Position, records: &[Record]) -> bool {
    let reader = &records[read.record];
    let is_of_reader = |write: &Position| {
        write.record == read.record
            || reader.client.present() == Some(&records[write.record].client)
    };
    writes
        .iter()
        .take_while(|write| write.called <= reader.returned)
        .any(|write| *write < read || !is_of_reader(write))
}

/// Candidates for the initial value: the values that transactions read from a key before anybody
/// had begun to write them there, the most often read first. For a list, the candidate is the
/// longest prefix of the read that consists of such values.
fn values_read_before_written(records: &[Record], has_lists: bool) -> Vec<Initial> {
    let mut writes: HashMap<[&Value; 2], Vec<Position>> = HashMap::new();
    for (position, [function, key, value]) in positioned(records, |_| true) {
        if !function.names_read_step() {
            writes.entry([key, value]).or_default().push(position);
        }
    }
    writes.values_mut().for_each(|all| all.sort_unstable());

    let mut readers: HashMap<Value, Vec<usize>> = HashMap::new();
    for (read, [function, key, value]) in positioned(records, |one| one.result().is_some()) {
        if !function.names_read_step() {
            continue;
        }
        let is_unwritten = |value: &&Value| {
            let writes = writes.get(&[key, value]);
            writes.is_none_or(|writes| !may_precede(writes, read, records))
        };
        let unwritten = if has_lists {
            let items = value.items("").unwrap_or_default().iter();
            let prefix: Vec<Value> = items.take_while(is_unwritten).cloned().collect();
            (!prefix.is_empty()).then(|| Value::List(prefix.into_iter().collect()))
        } else {
            value.present().filter(is_unwritten).cloned()
        };
        if let Some(value) = unwritten {
            readers.entry(value).or_default().push(read.record);
        }
    }
    let mut ranked = Vec::from_iter(readers);
    ranked.sort_by_cached_key(|(value, reads)| (Reverse(reads.len()), reads[0], value.clone()));
    ranked.truncate(INITIALS_MAX);
    let initial = |(value, reads): (Value, Vec<usize>)| Initial {
        value,
        read: reads[0],
    };
    ranked.into_iter().map(initial).collect()
}

/// True if some read found nothing, and no operation writes nil. This shows that the object had no
/// initial value.
fn starts_empty(records: &[Record], model: Model) -> bool {
    if !model.has_transactions() {
        let reads_nil =
            |one: &Record| one.function.names_read() && one.result() == Some(&Value::Nil);
        let writes_nil = |one: &Record| {
            matches!(one.function.name(), "write" | "put") && one.argument == Value::Nil
        };
        return records.iter().any(reads_nil) && !records.iter().any(writes_nil);
    }
    let mut committed = records.iter().filter(|one| one.result().is_some());
    let is_empty = |value: &Value| {
        *value == Value::Nil || (model == Model::ListAppend && matches!(value.items(""), Ok([])))
    };
    let reads_nothing =
        |[function, _, value]: &[Value; 3]| function.names_read_step() && is_empty(value);
    let writes_nil = |[function, _, value]: &[Value; 3]| {
        matches!(function.name(), "w" | "write") && *value == Value::Nil
    };
    committed.any(|one| accesses(one).any(reads_nothing))
        && !records.iter().flat_map(accesses).any(writes_nil)
}

fn initials(report: &Report<'_>, model: Model) -> Vec<Initial> {
    let records = &report.history.records;
    let mut initials = if starts_empty(records, model) {
        Vec::new()
    } else if model.has_transactions() {
        values_read_before_written(records, model == Model::ListAppend)
    } else if matches!(model, Model::Register | Model::Counter | Model::KeyValue) {
        early_values(report)
    } else {
        Vec::new()
    };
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
    } else if only_has(&["read", "get"]) && !model.has_transactions() {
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
struct Retrial<'a> {
    options: &'a Options,
    started: Instant,
    /// The options under which the history is not refuted, each with its verdict in words.
    answers: Vec<String>,
}

impl Retrial<'_> {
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
        let report = judge(history, model, &options).ok()?;
        let verdict = match report.verdict {
            Verdict::Invalid => return Some(report),
            Verdict::Valid => "is",
            Verdict::Unknown(_) => "may be",
        };
        let criterion = report.criterion;
        self.answers
            .push(format!("with {flags} the history {verdict} {criterion}"));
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
    let mut retrial = Retrial {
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
        let Some(other) = retrial.run(history, model, &value, &flags) else {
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
        try_other_models(&mut retrial, history, model);
    }
    match (partial, retrial.answers.is_empty()) {
        (_, false) if is_guessed => ask(&mut report, model, &retrial.answers),
        (_, false) => report.remarks.extend(retrial.answers),
        (Some((mut other, explains)), true) if is_guessed => {
            let criterion = other.criterion;
            other.remarks.push(format!(
                "{explains}, so the findings assume it; without it the history is not {criterion} \
                 either"
            ));
            return other;
        }
        (Some((_, explains)), true) => report.remarks.push(explains + ", but not the rest"),
        (None, true) => {}
    }
    report
}

fn try_other_models(retrial: &mut Retrial<'_>, history: &History, model: Model) {
    let initial = &retrial.options.initial;
    for rival in rivals(&history.records, model) {
        if rival != model {
            retrial.run(
                history,
                rival,
                initial,
                &format!("--model {}", rival.name()),
            );
        }
    }
    let is_pair = |one: &Record| one.key == Value::Nil && one.argument.tuple::<2>("").is_ok();
    if !model.has_transactions() && history.records.iter().all(is_pair) {
        let mut split = history.clone();
        if split.split_keys().is_ok() {
            retrial.run(&split, model, initial, "--independent");
        }
    }
}

/// Changes the verdict from invalid to unknown, and asks the user which reading is meant.
fn ask(report: &mut Report<'_>, model: Model, answers: &[String]) {
    let mut first = report.findings.swap_remove(0);
    if model.has_transactions() && first.remarks.is_empty() {
        first.remarks.push(first.summary.clone());
    }
    let name = model.name();
    let criterion = report.criterion;
    report.verdict = Verdict::Unknown(Limit::Ambiguous);
    report.order.clear();
    report.levels.clear();
    report.findings = vec![Finding {
        name: "question".into(),
        summary: format!(
            "{}; with --model {name} alone it is not {criterion}, because of the following. \
             Which do you mean?",
            answers.join("; ")
        ),
        count: 1,
        ..first
    }];
}
