//! The choice of a model, and the check of a history against it.

mod evidence;
mod guess;
mod queue;
mod remarks;

use std::time::Instant;

use quorate_linearizability::{
    self as histories, CasRegister, Limits, Operation, OperationId, Specification, Verdict,
};

use crate::error::{Error, ModelError};
use crate::history::{History, Outcome, Record};
use crate::models::{self, Meaning};
use crate::report::{Finding, Report};
use crate::specifications::{Counter, Lock, Log, Queue, Set, Store};
use crate::value::{Numbers, Value};

/// The kind of object on which the clients of a history operated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Model {
    /// A register, with or without compare-and-swap.
    Register,
    /// A store of strings.
    KeyValue,
    /// A set whose elements are added, removed, or read all at once.
    Set,
    /// An integer that clients read and add to.
    Counter,
    /// A FIFO queue.
    Queue,
    /// A lock that only its holder releases.
    Lock,
    /// A lock that anybody may release.
    Mutex,
    /// An append-only log.
    Log,
}

impl Model {
    fn name(self) -> &'static str {
        let named = MODELS.iter().find(|(_, model)| *model == self);
        named.expect("each model has a name").0
    }
}

/// The names of the models.
pub const MODELS: &[(&str, Model)] = &[
    ("register", Model::Register),
    ("cas-register", Model::Register),
    ("kv", Model::KeyValue),
    ("set", Model::Set),
    ("counter", Model::Counter),
    ("queue", Model::Queue),
    ("lock", Model::Lock),
    ("mutex", Model::Mutex),
    ("log", Model::Log),
];

/// The settings of a check.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// The model. By default it is guessed from the functions and values in the history.
    pub model: Option<Model>,
    /// The initial value of each register or counter.
    pub initial: Value,
    /// Whether the user gave the initial value. If so, the report suggests no other initial value,
    /// even if the given one is nil.
    pub is_initial_given: bool,
    /// The limits of the search.
    pub limits: Limits,
}

/// Checks a history.
///
/// The verdict is unknown, with `Limit::Vacuous`, if no reply could have shown a violation, for
/// example because every operation failed. It is unknown with `Limit::Ambiguous` if the history
/// violates a guessed model, but not another model or initial value that fits it too.
///
/// # Errors
///
/// Fails if the model does not support one of the operations or options.
pub fn check<'a>(history: &'a History, options: &Options) -> Result<Report<'a>, Error> {
    let started = Instant::now();
    let records = &history.records[..];
    if records.is_empty() {
        // An empty history suggests no model, so the options are not checked against one.
        let mut report = Report::new(history, options.model.map_or("none", Model::name));
        report.declare_vacuous(evidence::reason(&report));
        return Ok(report);
    }
    let model = options.model.unwrap_or_else(|| guess::model(records));
    let mut report = check_model(history, model, options)?;
    evidence::weigh(&mut report, model);
    if report.verdict == Verdict::Invalid {
        report = guess::reconsider(report, model, options, started);
        remarks::add(&mut report.findings, records, model);
    }
    report.is_guessed = options.model.is_none();
    Ok(report)
}

/// Checks a history against one model. Unlike `check`, this tries no other model, and does not ask
/// whether any reply could have shown a violation.
fn check_model<'a>(
    history: &'a History,
    model: Model,
    options: &Options,
) -> Result<Report<'a>, Error> {
    if options.initial != Value::Nil && !matches!(model, Model::Register | Model::Counter) {
        return Err(Error::InapplicableInitial {
            model: model.name(),
        });
    }
    apply_model(history, model, options).map_err(|reason| Error::ModelMismatch {
        model: model.name(),
        reason,
    })
}

fn apply_model<'a>(
    history: &'a History,
    model: Model,
    options: &Options,
) -> Result<Report<'a>, ModelError> {
    let records = &history.records[..];
    let limits = options.limits;
    let initial = &options.initial;
    let numbers = &mut Numbers::default();
    let mut report = Report::new(history, model.name());
    let found = match model {
        Model::Register => run(
            &CasRegister(numbers.of(initial)),
            records,
            limits,
            &mut |record| models::register(record, numbers),
        ),
        Model::KeyValue => {
            let empty_is_absent = empty_is_absent(records);
            run(&Store::default(), records, limits, &mut |record| {
                models::store(record, empty_is_absent)
            })
        }
        Model::Set => run(&Set::default(), records, limits, &mut |record| {
            models::set(record, numbers)
        }),
        Model::Counter => {
            let initial = initial
                .present()
                .map(|value| value.integer("an integer for --initial"));
            run(
                &Counter(initial.unwrap_or(Ok(0))?),
                records,
                limits,
                &mut models::counter,
            )
        }
        Model::Queue if records.iter().any(|one| one.function.name() == "drain") => {
            return queue::check(&mut report, limits).map(|()| report);
        }
        Model::Queue => run(&Queue::default(), records, limits, &mut |record| {
            models::queue(record, numbers)
        }),
        Model::Lock if history.notes.contains_key(History::NO_PROCESS_NOTE) => {
            return Err(ModelError::NoProcess);
        }
        Model::Lock => run(&Lock, records, limits, &mut |record| {
            models::lock(record, numbers.of(&record.client))
        }),
        Model::Mutex => run(&Lock, records, limits, &mut |record| {
            models::lock(record, 0)
        }),
        Model::Log => {
            let echoes = echoes(records);
            report
                .notes
                .extend((echoes > 0).then_some((ECHO_NOTE, echoes)));
            run(&Log::default(), records, limits, &mut |record| {
                models::log(record, numbers, echoes == 0)
            })
        }
    }?;
    conclude(&mut report, &found, &index_of);
    Ok(report)
}

/// True if the store appears to return the empty string for an absent key. This is assumed if no
/// operation writes the empty string, and no get returns nil.
fn empty_is_absent(records: &[Record]) -> bool {
    let empty = Value::from("");
    !records.iter().any(|record| match record.function.name() {
        "get" | "read" => record.result() == Some(&Value::Nil),
        _ => {
            record.argument == empty
                || matches!(&record.argument, Value::List(pair) if pair.last() == Some(&empty))
        }
    })
}

const ECHO_NOTE: &str =
    "appends that repeat their value were taken to return no offset; give offsets as result";

/// Counts the appends to a log whose result only repeats their argument. Returns 0 if any append
/// has a different result, in which case all results are taken as offsets.
fn echoes(records: &[Record]) -> usize {
    records
        .iter()
        .filter(|record| record.function.name() == "append")
        .filter_map(|record| {
            record
                .result()?
                .present()
                .map(|_| record.outcome == Outcome::Echo)
        })
        .try_fold(0, |count, repeats| repeats.then_some(count + 1))
        .unwrap_or(0)
}

fn index_of(id: OperationId) -> usize {
    id.0 as usize
}

fn run<'a, S: Specification>(
    initial: &S,
    records: &'a [Record],
    limits: Limits,
    meaning: &mut dyn FnMut(&'a Record) -> Meaning<S::Call, S::Reply>,
) -> Result<histories::Report, ModelError> {
    let mut meanings = Vec::with_capacity(records.len());
    for record in records {
        meanings.push(meaning(record).map_err(|error| error.at(record.place()))?);
    }
    let mut keys = Numbers::default();
    let mut parts = Vec::new();
    for ((record, (call, reply)), id) in records.iter().zip(&meanings).zip(0..) {
        if record.outcome != Outcome::Failed {
            let key = keys.of(&record.key);
            let reply = record.result().map(|_| (record.returned, reply));
            parts.resize_with(keys.values.len(), Vec::new);
            parts[key].push(Operation::new(
                OperationId(id),
                (record.called, call),
                reply,
            ));
        }
    }
    Ok(histories::check_parts(initial, parts, limits))
}

/// Copies the result of a linearizability check into `report`. `record_of` maps an operation to the
/// index of its record; several operations may share a record.
fn conclude(
    report: &mut Report<'_>,
    found: &histories::Report,
    record_of: &dyn Fn(OperationId) -> usize,
) {
    let records = &report.history.records;
    let key_of = |id: OperationId| records[record_of(id)].key.clone();
    let mut is_listed = vec![false; records.len()];
    let mut indices = |ids: &[OperationId]| {
        let mut indices: Vec<usize> = ids.iter().map(|&id| record_of(id)).collect();
        indices.retain(|&index| !std::mem::replace(&mut is_listed[index], true));
        for &index in &indices {
            is_listed[index] = false;
        }
        indices
    };
    report.verdict = found.verdict();
    report.order = indices(&found.order);
    let violations = found.violations.iter().map(|violation| {
        let operations = indices(&violation.conflict);
        let these = match operations.len() {
            1 => "this operation".to_owned(),
            2 => "both of these operations".to_owned(),
            count => format!("all of these {count} operations"),
        };
        let doubt = if violation.is_minimal {
            ""
        } else {
            " (fewer may do)"
        };
        Finding {
            name: "conflict".into(),
            key: key_of(violation.refutation.unexplained),
            summary: format!("no order has {these}{doubt}, whichever others took effect"),
            operations,
            order: indices(&violation.refutation.explained),
            ..Finding::default()
        }
    });
    report.findings.extend(violations);
    let undecided = found.undecided.iter().map(|undecided| {
        let key = key_of(undecided.first);
        let order = indices(&undecided.explained);
        let last = order.last().map_or(String::new(), |&last| {
            format!(", up to {}", records[last].place())
        });
        let summary = format!(
            "{} ended the search; it had ordered {} operations{last}",
            undecided.limit,
            order.len()
        );
        Finding {
            name: "undecided".into(),
            key,
            summary,
            order,
            ..Finding::default()
        }
    });
    report.findings.extend(undecided);
}
