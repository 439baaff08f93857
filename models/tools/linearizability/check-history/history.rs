//! A history as it appears in a file, before a model gives it a meaning.

use std::collections::BTreeMap;
use std::fmt::{self, Display};

use crate::error::Error;
use crate::place::Place;
use crate::value::Value;

/// The outcome of an operation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Outcome {
    /// The operation took effect, with this result.
    Ok(Value),
    /// The operation took effect, and its result equals its argument. Jepsen repeats the argument
    /// in this way for an operation that has no other result.
    Echo,
    /// The operation has no effect, and never will.
    Failed,
    /// The operation may take effect at any time after its call, or never.
    #[default]
    Unknown,
}

/// One operation of a history: a call, together with its outcome.
#[derive(Clone, Debug, Default)]
pub struct Record {
    /// The caller.
    pub client: Value,
    /// The name of the function, such as `read`.
    pub function: Value,
    /// The key, or nil if there is one object.
    pub key: Value,
    /// The argument of the call, or nil if it has none.
    pub argument: Value,
    /// Whether the operation took effect, and its result.
    pub outcome: Outcome,
    /// The time of the call, in any unit.
    pub called: usize,
    /// The time of the outcome. A call at the same time is concurrent.
    pub returned: usize,
    /// The lines of the call and of the outcome, or 0 if there are none.
    pub lines: [usize; 2],
}

impl Record {
    pub(crate) fn result(&self) -> Option<&Value> {
        match &self.outcome {
            Outcome::Ok(result) => Some(result),
            Outcome::Echo => Some(&self.argument),
            Outcome::Failed | Outcome::Unknown => None,
        }
    }

    /// The lines of the operation, or its times if it has no lines.
    pub(crate) fn place(&self) -> Place {
        match self.lines {
            [0, _] => Place::Times {
                called: self.called,
                returned: self.returned,
            },
            [call, outcome] => Place::Lines { call, outcome },
        }
    }
}

/// Writes the call and its outcome, without client and key.
impl Display for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = self.function.name();
        f.write_str(name)?;
        let reads = self.function.names_read();
        self.argument
            .present()
            .map_or(Ok(()), |argument| write!(f, " {argument}"))?;
        match &self.outcome {
            Outcome::Echo if reads || name.starts_with("incr") => {
                write!(f, " -> {}", self.argument)
            }
            Outcome::Echo => Ok(()),
            Outcome::Ok(Value::Nil | Value::Bool(true)) if !reads => Ok(()),
            Outcome::Ok(result) => write!(f, " -> {result}"),
            Outcome::Failed => f.write_str(" -> failed"),
            Outcome::Unknown => f.write_str(" -> ?"),
        }
    }
}

/// The content of a file.
#[derive(Clone, Debug, Default)]
pub struct History {
    /// The operations of all clients, including those that failed or have no known outcome.
    pub records: Vec<Record>,
    /// The injected faults: time and description.
    pub faults: Vec<(usize, String)>,
    /// The timestamp of each event in the file. Where a file lists events, `called` and `returned`
    /// of a record are indices into this list. The list is empty for other files, and if timestamps
    /// are missing or out of order.
    pub clock: Vec<usize>,
    /// Notes for the report on what the parser assumed or left out, each with the number of times
    /// that it did so.
    pub notes: BTreeMap<&'static str, usize>,
}

impl History {
    pub(crate) const NO_PROCESS_NOTE: &str =
        "operations without a process were each taken as a client of its own";

    pub(crate) fn note(&mut self, note: &'static str) {
        *self.notes.entry(note).or_default() += 1;
    }

    /// Takes each argument and result as a pair of key and value, as `jepsen.independent` writes
    /// them.
    ///
    /// # Errors
    ///
    /// A value is not such a pair, or a result has another key than its call.
    pub fn split_keys(&mut self) -> Result<(), Error> {
        for record in self
            .records
            .iter_mut()
            .filter(|record| record.key == Value::Nil)
        {
            let [call, end] = record.lines;
            let pair = |value: &Value, line| {
                value
                    .tuple("[key value]")
                    .cloned()
                    .map_err(|reason| Error::Line {
                        line,
                        reason: reason.into(),
                    })
            };
            match &record.outcome {
                // A read that has no line for its call shows its key only in the result.
                Outcome::Ok(result) if call == end && record.argument == Value::Nil => {
                    [record.key, _] = pair(result, end)?;
                }
                Outcome::Ok(_) | Outcome::Echo | Outcome::Failed | Outcome::Unknown => {
                    [record.key, record.argument] = pair(&record.argument, call)?;
                }
            }
            if let Outcome::Ok(result) = &record.outcome
                && *result != Value::Nil
            {
                let [key, result] = pair(result, end)?;
                if key != record.key {
                    return Err(Error::Line {
                        line: end,
                        reason: key.is_not("the key of the call").into(),
                    });
                }
                record.outcome = Outcome::Ok(result);
            }
            *self
                .notes
                .entry("values were taken as [key value]")
                .or_default() += 1;
        }
        Ok(())
    }
}
