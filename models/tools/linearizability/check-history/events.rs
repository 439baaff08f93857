//! The assembly of lines into records: each completion is paired with its invocation.
//!
//! A file has one of two forms. Either each line is an *event*, which is the invocation or the
//! completion of an operation, or each line is a *whole operation* with a start and an end time.

use std::mem::take;

use foldhash::HashMap;

use crate::error::{Error, LineError};
use crate::fields::Fields;
use crate::history::{History, Outcome, Record};
use crate::value::Value;

const UNINVOKED_NOTE: &str = "completions without an invocation were taken to be called right \
    after the last completion of their process, or else at the very start";
const ALIKE_NOTE: &str = "equal calls without a process overlap: each was taken to start with the \
    first of them";

/// The time and the line number of a call or a completion.
#[derive(Clone, Copy)]
struct Position {
    /// The time that a whole operation gives for its start or end. For an event, the number of
    /// events before it.
    time: usize,
    line: usize,
}

/// The state of a client.
#[derive(Clone, Copy)]
enum Process {
    /// The client waits for the outcome of the record with this index.
    Calling(usize),
    /// The client has invoked operations, and all have completed.
    Idle,
    /// The file has only completions for this client, and no invocations. The number is the time of
    /// the last completion.
    Uninvoked(usize),
}

/// A history that is being read.
#[derive(Default)]
pub(crate) struct Events {
    history: History,
    processes: HashMap<Value, Process>,
    /// In a history without processes, the records whose completion has not been read, oldest
    /// first. None before the first invocation.
    open_calls: Option<Vec<usize>>,
    count: usize,
    /// True if each line is a whole operation, false if it is an event.
    has_intervals: Option<bool>,
    has_processes: Option<bool>,
}

impl Events {
    pub(crate) fn note(&mut self, note: &'static str) {
        self.history.note(note);
    }

    pub(crate) fn add(&mut self, fields: Fields, line: usize) -> Result<(), LineError> {
        let is_invocation = fields.kind.name() == "invoke";
        let is_interval =
            fields.start.present().is_some() && !is_invocation && self.has_intervals != Some(false);
        if *self.has_intervals.get_or_insert(is_interval) != is_interval {
            return Err(LineError::NoStart);
        }
        let mut time = self.count;
        if is_interval {
            time = fields.start.integer("a start that is an integer from 0")?;
        } else {
            self.count += 1;
            if let Value::Integer(clock) = fields.time {
                self.history.clock.extend(usize::try_from(clock));
            }
        }
        if fields.process.name() == "nemesis" {
            let detail = fields
                .value
                .present()
                .map_or(String::new(), |it| format!(" {it}"));
            let fault = format!("{}{detail}", fields.function.name());
            self.history.faults.push((time, fault));
            return Ok(());
        }
        let has_process = fields.process.present().is_some();
        if *self.has_processes.get_or_insert(has_process) != has_process {
            return Err(LineError::MixedProcesses);
        }
        fields.refuse_other_workloads()?;
        if fields.function.name().is_empty() {
            let expected = "a field f with the name of the function";
            return Err(fields.function.is_not(expected).into());
        }
        let position = Position { time, line };
        if is_interval {
            self.add_whole(fields, position)
        } else if is_invocation {
            self.invoke(fields, position)
        } else {
            self.complete(fields, position)
        }
    }

    /// Adds the record of a call of unknown outcome, and returns its index.
    fn push(&mut self, fields: &Fields, argument: Value, position: Position) -> usize {
        let index = self.history.records.len();
        let client = fields.process.present().cloned().unwrap_or_else(|| {
            self.history.note(History::NO_PROCESS_NOTE);
            Value::Other(format!("#{index}").into())
        });
        self.history.records.push(Record {
            client,
            function: fields.function.clone(),
            key: fields.key.clone(),
            argument,
            outcome: Outcome::Unknown,
            called: position.time,
            returned: position.time,
            lines: [position.line; 2],
        });
        index
    }

    /// Gives a record its outcome.
    fn settle(&mut self, index: usize, outcome: Outcome, position: Position) {
        let record = &mut self.history.records[index];
        record.outcome = outcome;
        record.returned = position.time;
        record.lines[1] = position.line;
    }

    fn add_whole(&mut self, mut fields: Fields, start: Position) -> Result<(), LineError> {
        if !fields.has("end") && fields.kind == Value::Nil {
            return Err(LineError::NoEnd);
        }
        let result = take(if fields.function.names_read() && !fields.has("result") {
            &mut fields.value
        } else {
            &mut fields.result
        });
        if fields.kind == Value::Nil {
            let is_open = fields.end == Value::Nil && result == Value::Nil;
            fields.kind = if is_open { "info" } else { "ok" }.into();
        }
        let mut end = start;
        if fields.end != Value::Nil || fields.kind.name() == "ok" {
            end.time = fields.end.integer("an end that is an integer from 0")?;
        }
        if end.time < start.time {
            return Err(fields
                .end
                .is_not("an end that is not before the start")
                .into());
        }
        let outcome = fields.outcome(result)?;
        let index = self.push(&fields, fields.value.clone(), start);
        self.settle(index, outcome, end);
        Ok(())
    }

    fn invoke(&mut self, mut fields: Fields, position: Position) -> Result<(), LineError> {
        let argument = take(&mut fields.value);
        let index = self.push(&fields, argument, position);
        let process = fields.process;
        if process == Value::Nil {
            self.open_calls.get_or_insert_default().push(index);
        } else if let Some(Process::Calling(open)) = self
            .processes
            .insert(process.clone(), Process::Calling(index))
        {
            return Err(LineError::CalledTwice {
                process,
                open: self.history.records[open].place(),
            });
        }
        Ok(())
    }

    fn complete(&mut self, fields: Fields, position: Position) -> Result<(), LineError> {
        let is_explicit = fields.has("result");
        let result = if is_explicit {
            &fields.result
        } else {
            &fields.value
        };
        let mut outcome = fields.outcome(result.clone())?;
        let index = match self.processes.get_mut(&fields.process) {
            Some(process) => match std::mem::replace(process, Process::Idle) {
                Process::Calling(index) => index,
                Process::Uninvoked(last) => self.push_uninvoked(&fields, last + 1, position)?,
                // A second outcome of one call must not count as another operation.
                Process::Idle => {
                    return Err(LineError::CompletedTwice(fields.process.clone()));
                }
            },
            None if self.open_calls.is_some() => self.take_open_call(&fields)?,
            None => self.push_uninvoked(&fields, 0, position)?,
        };
        let record = &self.history.records[index];
        if record.function != fields.function && record.function.name() != fields.function.name() {
            return Err(LineError::OtherFunction {
                call: record.place(),
                found: fields.function,
            });
        }
        if fields.key.present().is_some_and(|key| *key != record.key) {
            return Err(LineError::OtherKey {
                call: record.place(),
                found: fields.key,
            });
        }
        if !is_explicit
            && matches!(outcome, Outcome::Ok(_))
            && result.present() == Some(&record.argument)
        {
            outcome = Outcome::Echo;
        }
        self.settle(index, outcome, position);
        Ok(())
    }

    /// Adds a record for a completion that has no invocation, and returns its index. `time` is the
    /// earliest time at which the operation can have been called.
    fn push_uninvoked(
        &mut self,
        fields: &Fields,
        time: usize,
        end: Position,
    ) -> Result<usize, LineError> {
        let has_result_as_value = fields.kind.name() == "ok" && !fields.has("result");
        if has_result_as_value && fields.function.name() == "increment" {
            return Err(LineError::NoAmount);
        }
        let mut argument = fields.value.clone();
        // The value of a completed read is its result and not its argument, unless it is
        // `[key nil]`, which is both.
        if has_result_as_value
            && fields.function.names_read()
            && !matches!(argument.tuple(""), Ok([_, Value::Nil]))
        {
            argument = Value::Nil;
        }
        if fields.process != Value::Nil {
            let process = Process::Uninvoked(end.time);
            self.processes.insert(fields.process.clone(), process);
        }
        self.history.note(UNINVOKED_NOTE);
        Ok(self.push(fields, argument, Position { time, ..end }))
    }

    /// Finds the call of a completion by its content, in a history without processes.
    fn take_open_call(&mut self, fields: &Fields) -> Result<usize, LineError> {
        let records = &mut self.history.records;
        let open_calls = self.open_calls.get_or_insert_default();
        let mut candidates = open_calls.clone();
        candidates.retain(|&index| {
            let key = fields.key.present();
            records[index].function.name() == fields.function.name()
                && key.is_none_or(|key| *key == records[index].key)
        });
        let is_repeated = |index: &usize| repeats_argument(fields, &records[*index].argument);
        if candidates.iter().any(is_repeated) {
            candidates.retain(is_repeated);
        }
        let (&oldest, others) = candidates.split_first().ok_or(LineError::NoInvocation)?;
        for &other in others {
            let first = &records[oldest];
            let second = &records[other];
            if first.key != second.key || first.argument != second.argument {
                return Err(LineError::AmbiguousCompletion(
                    first.place(),
                    second.place(),
                ));
            }
            // It is unknown which of these equal calls has completed, so any that stay open may be
            // the oldest one. They all get its start time.
            records[other].called = records[oldest].called;
        }
        if !others.is_empty() {
            self.history.note(ALIKE_NOTE);
        }
        open_calls.retain(|&index| index != oldest);
        Ok(oldest)
    }

    pub(crate) fn finish(self) -> Result<History, Error> {
        let mut history = self.history;
        if !history.clock.is_sorted() {
            history.note("times decrease somewhere; the order of the lines is what counts");
        }
        if history.clock.len() != self.count || !history.clock.is_sorted() {
            history.clock = Vec::new();
        }
        let is_keyed_read = |record: &Record| {
            let is_keyed = |pair: &[Value]| matches!(pair, [_, Value::Nil]);
            record.function.names_read()
                && matches!(&record.argument, Value::List(pair) if is_keyed(pair))
        };
        if history.records.iter().any(is_keyed_read) {
            history.split_keys()?;
        }
        Ok(history)
    }
}

/// True if the value of a completion shows that its call had this argument.
fn repeats_argument(completion: &Fields, argument: &Value) -> bool {
    let value = &completion.value;
    if completion.kind.name() != "ok" || completion.has("result") {
        value == argument
    } else if completion.function.names_read() {
        let pairs = (value.tuple(""), argument.tuple(""));
        matches!(pairs, (Ok([key, _]), Ok([asked, Value::Nil])) if key == asked)
    } else {
        // An increment completes with the new sum, which may happen to equal the argument of
        // another increment. So its value does not identify the call.
        value == argument && completion.function.name() != "increment"
    }
}
