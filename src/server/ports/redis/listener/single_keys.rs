//! The commands on keys of the protocols without a keyspace. Each is one command of the protocol,
//! on one key, so that it is atomic and one request id covers it.

use std::convert::identity;

use quorate_protocols::values::bytes::Bytes;
use quorate_protocols::values::kv::Presence;

use super::Connection;
use super::commands::{NOT_A_NUMBER, done, error};
use crate::member::Value;
use crate::member::requests::Reply;
use crate::served::{Answer, Command, IssuedId};

/// The names of the commands.
pub(super) const TEXT_NAMES: &str = "GET SET SETNX GETSET MGET CAS DEL UNLINK EXISTS TYPE STRLEN \
    INCR INCRBY DECR DECRBY RPUSH LRANGE CALL";
/// The maximum length of an argument, in bytes, except in the commands on a keyspace.
const TEXT_BYTES_MAX: usize = 4096;

/// Makes the reply that Redis gives to a command from the protocol's answer, unless that is an
/// error.
type Conversion = fn(Value) -> Value;

/// The arguments of a command as text, unless one is too long or is no UTF-8.
pub(super) fn texts(words: &[Bytes]) -> Option<Vec<&str>> {
    let texts = words.iter().map(|word| word.text());
    texts
        .map(|text| text.filter(|it| it.len() <= TEXT_BYTES_MAX))
        .collect()
}

impl Connection {
    /// Executes a command on one key, under its request id if it has one.
    pub(super) async fn on_key(
        &mut self,
        request_id: Option<IssuedId>,
        name: &str,
        arguments: &[&str],
    ) -> Value {
        let (command, convert) = match parse(name, arguments) {
            Ok(Some(parsed)) => parsed,
            Ok(None) => return self.unknown(name),
            Err(wrong) => return error(wrong),
        };
        let mut reply = self.execute(request_id, command).await;
        // Only these two show a value's age. The others would take it for a part of the value.
        if !matches!(name, "GET" | "MGET")
            && let Reply::Answer(Answer::Aged { value, .. }) = reply
        {
            reply = Reply::Answer(Answer::Value(value));
        }
        let value = self.value(reply);
        if let Value::Error(_) = value {
            return value;
        }
        convert(value)
    }
}

/// The command that the port gives to a protocol without a keyspace, or `None` if it refuses the
/// request. `name` is in capitals.
pub fn command_of(name: &str, arguments: &[&str]) -> Option<Command> {
    let (command, _) = parse(name, arguments).ok()??;
    Some(command)
}

/// The protocol's command for a command of Redis, or `None` if no command has this name and this
/// number of arguments.
fn parse(name: &str, arguments: &[&str]) -> Result<Option<(Command, Conversion)>, &'static str> {
    let number = |text: &str| text.parse::<i64>().or(Err(NOT_A_NUMBER));
    let get = |key: &str| Command::Get { key: key.into() };
    let add = |key: &str, by| {
        let key = key.into();
        (Command::Add { key, by }, identity as Conversion)
    };
    Ok(Some(match (name, arguments) {
        ("CALL", words) => (Command::Call(words.join(" ")), identity),
        ("GET", [key]) => (get(key), identity),
        ("MGET", [key]) => (get(key), |value| Value::Array(vec![value])),
        ("EXISTS", [key]) => (get(key), |it| Value::Number((it != Value::Nil).into())),
        ("MGET" | "EXISTS", [_, _, ..]) => {
            return Err(
                "REFUSED only raft and pbft read several keys at one moment: send a command for \
                 each key",
            );
        }
        ("TYPE", [key]) => (get(key), type_of),
        ("STRLEN", [key]) => (get(key), length_of),
        ("SET", [key, value, options @ ..]) => set(key, value, options)?,
        ("GETSET", [key, value]) => set(key, value, &["GET"])?,
        ("SETNX", [key, value]) => (swap(key, None, value), identity),
        ("CAS", [key, old, new]) => (swap(key, Some(old), new), identity),
        ("DEL" | "UNLINK", [key]) => (Command::Delete { key: (*key).into() }, deleted),
        ("INCR", [key]) => add(key, 1),
        ("DECR", [key]) => add(key, -1),
        ("INCRBY", [key, by]) => add(key, number(by)?),
        ("DECRBY", [key, by]) => add(key, number(by)?.checked_neg().ok_or(NOT_A_NUMBER)?),
        ("RPUSH", [key, value]) => {
            let key = (*key).into();
            let value = (*value).into();
            (Command::Append { key, value }, identity)
        }
        ("LRANGE", [key, first, last]) => (page(key, number(first)?, number(last)?)?, identity),
        _ => return Ok(None),
    }))
}

fn set(key: &str, value: &str, options: &[&str]) -> Result<(Command, Conversion), &'static str> {
    let has = |name: &str| options.iter().any(|it| it.eq_ignore_ascii_case(name));
    let given = ["NX", "XX", "GET"].map(has);
    let is_known = given.iter().filter(|it| **it).count() == options.len();
    let exchange = |presence| Command::Exchange {
        key: key.into(),
        new: value.into(),
        presence,
    };
    Ok(match (is_known, given) {
        (false, _) | (_, [true, true, _]) => {
            return Err("ERR SET supports the options NX, XX and GET, and not NX with XX");
        }
        (_, [false, false, false]) => {
            let key = key.into();
            let value = value.into();
            (Command::Set { key, value }, identity)
        }
        (_, [true, false, false]) => (swap(key, None, value), |swapped| {
            done_if(swapped == Value::Number(1))
        }),
        (_, [false, true, false]) => (exchange(Presence::Present), |old| {
            done_if(old != Value::Nil)
        }),
        (_, [false, false, true]) => (exchange(Presence::Any), identity),
        (_, [true, false, true]) => (exchange(Presence::Absent), identity),
        (_, [false, true, true]) => (exchange(Presence::Present), identity),
    })
}

fn swap(key: &str, expected: Option<&str>, new: &str) -> Command {
    Command::CompareAndSwap {
        key: key.into(),
        expected: expected.map(Into::into),
        new: new.into(),
    }
}

/// Builds the command that reads the log from position `first` to `last`, or to the end if `last`
/// is -1. The machine limits the size of the page.
fn page(key: &str, first: i64, last: i64) -> Result<Command, &'static str> {
    let first_position = u64::try_from(first);
    let count = if last == -1 {
        u32::MAX
    } else {
        let count = last.saturating_sub(first).saturating_add(1);
        u32::try_from(count.clamp(0, i64::from(u32::MAX))).unwrap_or(u32::MAX)
    };
    match first_position {
        Ok(first) if last >= -1 => Ok(Command::Page {
            key: key.into(),
            first,
            count,
        }),
        Ok(_) | Err(_) => Err("ERR positions start at 0; -1 as the last one means the end"),
    }
}

fn done_if(has_written: bool) -> Value {
    if has_written { done() } else { Value::Nil }
}

/// A protocol that agrees on the order of writes has answered 0 if the key had no value. The others
/// cannot know that.
fn deleted(answer: Value) -> Value {
    if let Value::Simple(_) = answer {
        Value::Number(1)
    } else {
        answer
    }
}

fn type_of(value: Value) -> Value {
    let name = if value == Value::Nil {
        "none"
    } else {
        "string"
    };
    Value::Simple(name.into())
}

fn length_of(value: Value) -> Value {
    if let Value::Array(_) = value {
        return error("REFUSED the reply would not be one value: use GET");
    }
    let length = value.bytes().map_or(0, |it| it.len());
    Value::Number((length as u64).cast_signed())
}
