//! The requests and replies in a recording of `quorate serve --record`.
//!
//! `quorate_server::member::recording` defines the format. Using its types would require compiling
//! all protocols, so this reader decodes the enum variants by hand, from their numbers. To keep the
//! two in step, a test of the simulator writes each variant and reads it back with this module.

use std::collections::HashMap;
use std::io::{self, Read};

use serde_core::Deserialize;

use crate::error::RecordingError;
use crate::history::{History, Outcome, Record};
use crate::value::Value;

/// The first bytes of a recording.
pub(crate) const MAGIC: &[u8] = b"qrtrec";
const REQUEST: u32 = 3;
const REPLY: u32 = 4;
const CHOICES: u32 = 5;

/// The part of a frame that has not been decoded yet.
struct Frame<'a>(&'a [u8]);

impl<'a> Frame<'a> {
    fn take<T: Deserialize<'a>>(&mut self) -> Result<T, RecordingError> {
        let (value, rest) =
            postcard::take_from_bytes(self.0).map_err(|_| RecordingError::OtherVersion)?;
        self.0 = rest;
        Ok(value)
    }

    /// Decodes a `Command` of the server. None for a command of an operator or on a log. With
    /// `has_strings`, an append extends a string in the store; otherwise it is a command on a log.
    fn command(&mut self, has_strings: bool) -> Result<Option<Record>, RecordingError> {
        let function = match self.take::<usize>()? {
            variant @ 0..=4 => ["get", "put", "cas", "delete", "increment"][variant],
            7 if has_strings => "append",
            5..=8 => return Ok(None),
            9 => return Err(RecordingError::NotAStore),
            _ => return Err(RecordingError::OtherVersion),
        };
        let key = self.take::<&str>()?.into();
        let argument = match function {
            "put" | "append" => self.take::<&str>()?.into(),
            "cas" => Value::List(
                [
                    self.take::<Option<&str>>()?.into(),
                    self.take::<&str>()?.into(),
                ]
                .into(),
            ),
            "increment" => Value::Integer(self.take()?),
            _ => Value::Nil,
        };
        Ok(Some(Record {
            function: function.into(),
            key,
            argument,
            ..Record::default()
        }))
    }

    /// Decodes an `Answer` of the server.
    fn outcome(&mut self) -> Result<Outcome, RecordingError> {
        Ok(match self.take::<u32>()? {
            0 | 1 => Outcome::Ok(Value::Bool(true)),
            2 | 3 => Outcome::Ok(self.take::<Option<&str>>()?.into()),
            4 => return Err(RecordingError::Siblings),
            5 => Outcome::Ok(Value::Integer(self.take()?)),
            6 => Outcome::Ok(Value::Bool(self.take()?)),
            7..=10 => Outcome::Failed,
            11 | 12 => Outcome::Unknown,
            _ => return Err(RecordingError::OtherVersion),
        })
    }
}

/// Reads `count` bytes, or fewer if the input ends first.
fn next_bytes(input: &mut dyn Read, count: u32) -> io::Result<Vec<u8>> {
    // A damaged length must not reserve gigabytes.
    let mut bytes = Vec::with_capacity(count.min(1 << 16) as usize);
    input.take(count.into()).read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// The content of the frame with this number. None at the end, or if the frame is cut off.
fn next_frame(
    input: &mut dyn Read,
    number: usize,
    history: &mut History,
) -> Result<Option<Vec<u8>>, RecordingError> {
    let header = next_bytes(input, 8)?;
    if let (&[length, checksum], _) = header.as_chunks() {
        let length = u32::from_le_bytes(length);
        let content = next_bytes(input, length)?;
        if content.len() == length as usize {
            if crc32fast::hash(&content) != u32::from_le_bytes(checksum) {
                return Err(RecordingError::WrongChecksum(number));
            }
            return Ok(Some(content));
        }
    }
    if !header.is_empty() {
        history.note("a recording ends within a frame, as that of a killed member may");
    }
    Ok(None)
}

/// Adds a recording to the history. The caller has already read [`MAGIC`] from `input`.
pub(crate) fn read(
    input: &mut dyn Read,
    clock_error_us: usize,
    history: &mut History,
) -> Result<(), RecordingError> {
    if next_bytes(input, 2)? != [0, 2] {
        return Err(RecordingError::OtherVersion);
    }
    let header = next_frame(input, 0, history)?;
    let header = header.ok_or(RecordingError::NoHeader)?;
    let (settings, booted): (&str, usize) = Frame(&header).take()?;
    let mut top_level = settings.lines().take_while(|line| !line.starts_with('['));
    let member = Value::Other(
        format!(
            "n{}",
            top_level
                .find_map(|line| line.strip_prefix("id = "))
                .unwrap_or("0")
        )
        .into(),
    );
    history.faults.push((booted, format!("{member} starts")));
    let has_strings = settings
        .lines()
        .any(|line| matches!(line, r#"protocol = "raft""# | r#"protocol = "pbft""#));
    let mut open = HashMap::new();
    let mut add = |mut frame: Frame<'_>, history: &mut History| -> Result<(), RecordingError> {
        let variant: u32 = frame.take()?;
        if variant < REQUEST || variant == CHOICES {
            return Ok(());
        }
        let now = booted.saturating_add(frame.take()?);
        let call = frame.take::<u64>()?;
        match (variant, open.remove(&call)) {
            (REQUEST, _) => match frame.command(has_strings)? {
                Some(record) => {
                    open.insert(call, history.records.len());
                    // Widening each operation by the clock error on both sides keeps a difference
                    // between clocks from ordering operations that overlapped.
                    let called = now.saturating_sub(clock_error_us);
                    history.records.push(Record {
                        client: member.clone(),
                        called,
                        returned: called,
                        ..record
                    });
                }
                None => history.note("commands of operators and of logs were left out"),
            },
            (REPLY, Some(at)) => {
                let record = &mut history.records[at];
                record.outcome = frame.outcome()?;
                record.returned = now.saturating_add(clock_error_us);
            }
            (REPLY, None) => {}
            (_, _) => return Err(RecordingError::OtherVersion),
        }
        Ok(())
    };
    let mut number = 1;
    while let Some(content) = next_frame(input, number, history)? {
        add(Frame(&content), history).map_err(|error| RecordingError::InFrame {
            frame: number,
            error: Box::new(error),
        })?;
        number += 1;
    }
    Ok(())
}
