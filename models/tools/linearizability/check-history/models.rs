//! Translates a record into a call and a reply of each model.

use std::collections::BTreeSet;

use quorate_linearizability::{CasCall, CasReply};

use crate::error::ModelError;
use crate::history::Record;
use crate::specifications::{
    CounterCall, LockCall, LockReply, LogCall, LogReply, QueueCall, SetCall, StoreCall, StoreReply,
};
use crate::value::{Numbers, UnexpectedValue, Value};

/// A call and its reply, or the reason why the model cannot interpret the record. The reply counts
/// only if the record has a result.
pub(crate) type Meaning<C, R> = Result<(C, R), ModelError>;

fn result(record: &Record) -> &Value {
    record.result().unwrap_or(&Value::Nil)
}

fn is_refused(record: &Record) -> bool {
    *result(record) == Value::Bool(false)
}

fn unknown<T>(record: &Record, functions: &'static str) -> Result<T, ModelError> {
    Err(ModelError::UnknownFunction(
        record.function.is_not(functions),
    ))
}

fn amount(record: &Record) -> Result<i64, UnexpectedValue> {
    record
        .argument
        .present()
        .map_or(Ok(1), |amount| amount.integer("an integer to add"))
}

fn numbered<'a>(list: &'a Value, numbers: &mut Numbers<'a>) -> Result<Vec<usize>, UnexpectedValue> {
    Ok(list
        .items("a list as the result of a read")?
        .iter()
        .map(|item| numbers.of(item))
        .collect())
}

pub(crate) fn register<'a>(
    record: &'a Record,
    numbers: &mut Numbers<'a>,
) -> Meaning<CasCall<usize>, CasReply<usize>> {
    Ok(match record.function.name() {
        "read" | "get" => (CasCall::Get, CasReply::Value(numbers.of(result(record)))),
        "write" | "put" => (CasCall::Put(numbers.of(&record.argument)), CasReply::Done),
        "cas" => {
            let [expected, new] = record
                .argument
                .tuple("[expected new]")?
                .each_ref()
                .map(|value| numbers.of(value));
            (
                CasCall::CompareAndSwap { expected, new },
                if is_refused(record) {
                    CasReply::Mismatched
                } else {
                    CasReply::Swapped
                },
            )
        }
        _ => return unknown(record, "read, write or cas"),
    })
}

/// Interprets a record as an operation on a key-value store. With `empty_is_absent`, the empty
/// string stands for an absent key.
pub(crate) fn store(
    record: &Record,
    empty_is_absent: bool,
) -> Meaning<((), StoreCall), StoreReply> {
    let text = |value: &Value| match value {
        Value::Nil => Ok(None),
        Value::Text(text) if text.is_empty() && empty_is_absent => Ok(None),
        Value::Text(text) | Value::Other(text) => Ok(Some(text.as_str().into())),
        Value::Bool(_) | Value::Integer(_) | Value::Map(_) => Ok(Some(value.to_string().into())),
        Value::List(_) => Err(value.is_not("a string or an integer")),
    };
    let done = if is_refused(record) {
        StoreReply::Refused
    } else {
        StoreReply::Done
    };
    let (call, reply) = match record.function.name() {
        "read" | "get" => (StoreCall::Get, StoreReply::Value(text(result(record))?)),
        "write" | "put" => (StoreCall::Put(text(&record.argument)?), StoreReply::Done),
        "delete" => (StoreCall::Put(None), StoreReply::Done),
        "append" => (
            StoreCall::Append(text(&record.argument)?.ok_or(ModelError::NoArgument("append"))?),
            StoreReply::Done,
        ),
        "increment" if !matches!(result(record), Value::Nil | Value::Bool(_)) => (
            StoreCall::Increment(amount(record)?),
            StoreReply::Value(text(result(record))?),
        ),
        "increment" | "add" => (StoreCall::Increment(amount(record)?), done),
        "cas" => {
            let [expected, new] = record.argument.tuple("[expected new]")?;
            (StoreCall::CompareAndSwap(text(expected)?, text(new)?), done)
        }
        _ => return unknown(record, "get, put, append, delete, add, increment or cas"),
    };
    Ok((((), call), reply))
}

pub(crate) fn counter(record: &Record) -> Meaning<CounterCall, Option<i64>> {
    let value = || {
        result(record)
            .present()
            .map(|value| value.integer("an integer as the result"))
            .transpose()
    };
    Ok(match record.function.name() {
        "read" | "get" => (CounterCall::Read, value()?.or(Some(0))),
        "add" => (CounterCall::Add(amount(record)?), None),
        "increment" => (CounterCall::Add(amount(record)?), value()?),
        _ => return unknown(record, "read, add or increment"),
    })
}

pub(crate) fn set<'a>(
    record: &'a Record,
    numbers: &mut Numbers<'a>,
) -> Meaning<SetCall<usize>, BTreeSet<usize>> {
    let mut read = BTreeSet::new();
    let call = match record.function.name() {
        "add" => SetCall::Add(numbers.of(&record.argument)),
        "remove" => SetCall::Remove(numbers.of(&record.argument)),
        "read" | "get" => {
            for element in numbered(result(record), numbers)? {
                // A read that has an element twice is invalid. Inserting an element that nobody
                // added makes the check reject it.
                if !read.insert(element) {
                    read.insert(usize::MAX);
                }
            }
            SetCall::Read
        }
        _ => return unknown(record, "read, add or remove"),
    };
    Ok((call, read))
}

pub(crate) fn queue<'a>(
    record: &'a Record,
    numbers: &mut Numbers<'a>,
) -> Meaning<QueueCall<usize>, Option<usize>> {
    Ok(match record.function.name() {
        "enqueue" => (
            QueueCall::Enqueue(
                numbers.of(record
                    .argument
                    .present()
                    .ok_or(ModelError::NoArgument("enqueue"))?),
            ),
            None,
        ),
        "dequeue" => (
            QueueCall::Dequeue,
            result(record).present().map(|element| numbers.of(element)),
        ),
        _ => return unknown(record, "enqueue, dequeue or drain"),
    })
}

pub(crate) fn lock(record: &Record, caller: usize) -> Meaning<LockCall, LockReply> {
    let done = if is_refused(record) {
        LockReply::Refused
    } else {
        LockReply::Done
    };
    Ok(match (record.function.name(), result(record)) {
        ("acquire", Value::Nil | Value::Bool(_)) => (LockCall::Acquire(caller), done),
        ("acquire", token) => (
            LockCall::Acquire(caller),
            LockReply::Token(token.integer("a fencing token from 0")?),
        ),
        ("release", _) => (LockCall::Release(caller), done),
        _ => return unknown(record, "acquire or release"),
    })
}

/// Interprets a record as an operation on a log. The result of an append is taken as its offset if
/// `has_offsets` is set, and is ignored otherwise.
pub(crate) fn log<'a>(
    record: &'a Record,
    numbers: &mut Numbers<'a>,
    has_offsets: bool,
) -> Meaning<LogCall<usize>, LogReply<usize>> {
    let offset = |value: &Value| {
        value
            .present()
            .map(|value| value.integer("an offset from 0"))
            .transpose()
    };
    Ok(match record.function.name() {
        "append" => (
            LogCall::Append(numbers.of(&record.argument)),
            LogReply::Appended(if has_offsets {
                offset(result(record))?
            } else {
                None
            }),
        ),
        "read" | "get" => (
            LogCall::ReadFrom(offset(&record.argument)?.unwrap_or(0)),
            LogReply::Entries(numbered(result(record), numbers)?),
        ),
        _ => return unknown(record, "append or read"),
    })
}
