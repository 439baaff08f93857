//! Records as transactions, and the check of their isolation.

mod wording;

use quorate_histories::{Limit, Limits, Verdict};

use crate::error::ModelError;
use crate::history::{History, Outcome, Record};
use crate::isolation::{self, Access, Isolation, Transaction};
use crate::report::{Finding, Level, Report};
use crate::value::{Numbers, UnexpectedValue, Value};
use wording::Wording;

/// The names of the isolation levels, from strong to weak.
pub const ISOLATION_LEVELS: &[(&str, Isolation)] = &[
    ("strict-serializable", Isolation::StrictSerializable),
    ("strong-snapshot-isolation", Isolation::StrongSnapshot),
    (
        "strong-session-serializable",
        Isolation::StrongSessionSerializable,
    ),
    ("serializable", Isolation::Serializable),
    ("repeatable-read", Isolation::RepeatableRead),
    (
        "strong-session-snapshot-isolation",
        Isolation::StrongSessionSnapshot,
    ),
    ("snapshot-isolation", Isolation::Snapshot),
    ("causal", Isolation::Causal),
    (
        "strong-session-read-atomic",
        Isolation::StrongSessionReadAtomic,
    ),
    ("read-atomic", Isolation::ReadAtomic),
    (
        "strong-session-read-committed",
        Isolation::StrongSessionReadCommitted,
    ),
    ("read-committed", Isolation::ReadCommitted),
    ("read-uncommitted", Isolation::ReadUncommitted),
];

fn name_of(isolation: Isolation) -> &'static str {
    let named = ISOLATION_LEVELS
        .iter()
        .find(|(_, level)| *level == isolation);
    named.expect("each level has a name").0
}

/// The settings of a check of transactions.
pub(crate) struct Settings<'a> {
    /// The name of the model, for the report.
    pub(crate) model: &'static str,
    /// Whether the keys hold lists, or else registers.
    pub(crate) has_lists: bool,
    /// The value of each key before the first write.
    pub(crate) initial: &'a Value,
    pub(crate) isolation: Isolation,
    pub(crate) limits: Limits,
}

/// The steps of a transaction, with the values of its reads if it committed.
pub(crate) fn steps(record: &Record) -> Result<&[Value], UnexpectedValue> {
    record
        .result()
        .and_then(Value::present)
        .unwrap_or(&record.argument)
        .items("a list of steps")
}

/// Translates between the values in records and the plain numbers that [`isolation`] uses for
/// keys, values and clients.
struct Codec<'a> {
    has_lists: bool,
    others: Numbers<'a>,
}

impl<'a> Codec<'a> {
    /// The number of a key, a value or a client. Nearly all are small integers, which map to the
    /// even numbers without a table lookup. All other values get odd numbers.
    fn number(&mut self, value: &'a Value) -> usize {
        if let Value::Integer(integer) = *value
            && let Some(number) = usize::try_from(integer)
                .ok()
                .and_then(|it| it.checked_mul(2))
        {
            return number;
        }
        2 * self.others.of(value) + 1
    }

    fn value(&self, number: usize) -> Value {
        match i64::try_from(number / 2) {
            Ok(integer) if number.is_multiple_of(2) => Value::Integer(integer),
            Ok(_) | Err(_) => self.others.values[number / 2].clone(),
        }
    }

    /// Translates the content of a key: all items of a list, or the one value of a register. For a
    /// register, nil is a value like any other.
    fn content(
        &mut self,
        value: &'a Value,
        expected: &'static str,
    ) -> Result<Vec<usize>, UnexpectedValue> {
        if self.has_lists {
            Ok(value
                .items(expected)?
                .iter()
                .map(|item| self.number(item))
                .collect())
        } else {
            Ok(vec![self.number(value)])
        }
    }

    fn access(&mut self, step: &'a Value, has_result: bool) -> Result<Access, UnexpectedValue> {
        let expected = "a step [function key value]";
        let (function, key, value) = match step.items(expected)? {
            [function, key, value] => (function, key, value),
            [function, key] if function.names_read_step() && !has_result => {
                (function, key, &Value::Nil)
            }
            [function, _] if function.names_read_step() => {
                return Err(step.is_not("a read with its result, [r key value]"));
            }
            _ => return Err(step.is_not(expected)),
        };
        let key = self.number(key);
        Ok(match (function.name(), self.has_lists) {
            ("r" | "read", _) => {
                Access::Read(key, self.content(value, "a list as the result of a read")?)
            }
            ("append", true) => Access::Append(key, self.number(value)),
            ("w" | "write", false) => Access::Write(key, self.number(value)),
            (_, true) => return Err(function.is_not("r or append")),
            (_, false) => return Err(function.is_not("r or w")),
        })
    }

    fn transaction(&mut self, record: &'a Record) -> Result<Transaction, UnexpectedValue> {
        if record.key != Value::Nil {
            return Err(record.key.is_not("keys only in the steps of a transaction"));
        }
        let is_same = |(asked, done): (&Value, &Value)| match (asked.items(""), done.items("")) {
            (Ok([function, key] | [function, key, _]), Ok([same_function, same_key, ..]))
                if function.names_read_step() =>
            {
                function == same_function && key == same_key
            }
            (_, _) => asked == done,
        };
        if let (Value::List(asked), Some(result)) = (&record.argument, record.result())
            && !result
                .items("")
                .is_ok_and(|done| done.len() == asked.len() && asked.iter().zip(done).all(is_same))
        {
            return Err(result.is_not("the steps of the call, with their results"));
        }
        let accesses = steps(record)?
            .iter()
            .map(|step| self.access(step, record.result().is_some()));
        Ok(Transaction {
            accesses: accesses.collect::<Result<_, _>>()?,
            client: record.client.present().map(|client| self.number(client)),
            called_at: record.called,
            outcome: match record.outcome {
                Outcome::Ok(_) | Outcome::Echo => isolation::Outcome::Committed(record.returned),
                Outcome::Failed => isolation::Outcome::Aborted,
                Outcome::Unknown => isolation::Outcome::Unknown,
            },
        })
    }

    /// Translates all records into transactions. Returns none as soon as checking them would exceed
    /// the memory limit.
    fn history(
        &mut self,
        records: &'a [Record],
        settings: &Settings<'a>,
    ) -> Result<Option<isolation::History>, ModelError> {
        let initial = self.content(settings.initial, "a list for --initial")?;
        let mut history = isolation::History::starting_with(initial);
        for record in records {
            let transaction = self
                .transaction(record)
                .map_err(|error| ModelError::Unexpected(error).at(record.place()))?;
            history
                .push(&transaction)
                .map_err(|error| ModelError::Transaction(error).at(record.place()))?;
            // An entry of `self.others` takes about 48 bytes, including spare capacity.
            if history.bytes_to_check() + 48 * self.others.values.len()
                > settings.limits.memory_bytes
            {
                return Ok(None);
            }
        }
        Ok(Some(history))
    }
}

pub(crate) fn check<'a>(
    history: &'a History,
    settings: &Settings<'_>,
) -> Result<Report<'a>, ModelError> {
    let records = &history.records[..];
    let mut codec = Codec {
        has_lists: settings.has_lists,
        others: Numbers::default(),
    };
    let found = match codec.history(records, settings)? {
        Some(all) => isolation::check_history(&all, settings.isolation, settings.limits),
        None => isolation::Report::unknown(Limit::Memory),
    };
    let mut report = Report::new(history, settings.model, name_of(settings.isolation));
    let wording = Wording {
        records,
        codec: &codec,
    };
    report.findings = found
        .anomalies
        .iter()
        .map(|anomaly| wording.finding(anomaly))
        .collect();
    match found.verdict {
        Verdict::Unknown(limit) => report.findings.push(Finding {
            name: "undecided".into(),
            summary: format!(
                "{limit} ended the check before it had found an execution or an anomaly"
            ),
            ..Finding::default()
        }),
        Verdict::Invalid if found.anomalies.is_empty() => report.findings.push(Finding {
            name: "unexplained".into(),
            summary: "no execution exists, but a limit ended the search for an example".into(),
            ..Finding::default()
        }),
        Verdict::Invalid if !found.is_complete => {
            let remark = "the search for further anomalies was cut short, so there may be more";
            report.remarks.push(remark.into());
        }
        Verdict::Valid | Verdict::Invalid => {}
    }
    let strongest = found.strongest_levels();
    let level = |&(name, level): &(&'static str, Isolation)| Level {
        name,
        verdict: found.levels[&level],
        is_strongest: strongest.contains(&level),
    };
    report.levels = ISOLATION_LEVELS.iter().map(level).collect();
    report.verdict = found.verdict;
    report.order = found.order;
    Ok(report)
}
