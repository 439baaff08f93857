//! Tests that values are unchanged after they are encoded and decoded as real nodes do it. If a
//! value changes, the error names the field that differs.
//!
//! The generic functions here are compiled once for each type of each protocol, so they leave all
//! formatting to functions that are not generic.

use std::convert::Infallible;
use std::fmt::{Debug, Display};
use std::hash::BuildHasher as _;

use foldhash::quality::FixedState;
use quorate_machine::{Durable, Value};

/// The bytes of a value in datagrams and journals.
pub(crate) type Encoding = Result<Vec<u8>, postcard::SerializerError<Infallible, Infallible>>;

pub(crate) fn encoding(value: &impl serde::Serialize) -> Encoding {
    postcard::to_vec(value)
}

/// Encodes and decodes a value. If the result differs from the original, the error says how.
pub(crate) fn round_trip<T: Value>(value: &T) -> Result<T, String> {
    let bytes = encoding(value).map_err(|error| failed(value, "cannot be encoded", &error))?;
    // Fingerprints use this type of hasher too, so `T::hash` need not be compiled once more.
    let hash = |value: &T| FixedState::default().hash_one(value);
    match postcard::take_from_bytes::<T>(&bytes) {
        // Compare the hashes too, because `Eq` may ignore the very field that serde has skipped.
        Ok((back, [])) if back == *value && hash(&back) == hash(value) => Ok(back),
        Ok((back, _)) => Err(changed(value, &back)),
        Err(error) => Err(failed(value, "cannot be decoded", &error)),
    }
}

/// Decodes a value, unless the bytes are invalid or some of them are left over.
pub(crate) fn decode<T: Value>(bytes: &[u8]) -> Option<T> {
    postcard::from_bytes_exact(bytes).ok()
}

fn failed(value: &dyn Debug, how: &str, error: &dyn Display) -> String {
    format!("{value:?} {how} ({error})")
}

fn changed(value: &dyn Debug, back: &dyn Debug) -> String {
    let field = differing_field(value, back);
    format!("{value:?} is decoded as {back:?}{field}")
}

/// The way in which the journal fails to restore a durable state.
pub(crate) enum JournalFault {
    /// A change does not survive its encoding.
    Encoding(String),
    /// Replaying the changes produces a different durable state.
    Replay(String),
}

/// Tests that the journal can restore the durable state `new`. Encodes and decodes the changes from
/// `old` to `new`, applies them to `old` as a restart does, and compares the result with `new`.
pub(crate) fn replay_journal<D: Durable>(old: &D, new: &D) -> Result<(), JournalFault> {
    let mut replayed = old.clone();
    for change in &new.changes_since(old) {
        replayed.apply(round_trip(change).map_err(JournalFault::Encoding)?);
    }
    // The encodings are compared as well, because `Eq` may ignore the very field that was lost.
    if replayed == *new && encoding(&replayed) == encoding(new) {
        Ok(())
    } else {
        Err(not_restored(old, new, &replayed))
    }
}

fn not_restored(old: &dyn Debug, new: &dyn Debug, replayed: &dyn Debug) -> JournalFault {
    let field = differing_field(new, replayed);
    JournalFault::Replay(format!(
        "the changes from {old:?} to {new:?} are replayed as {replayed:?}{field}"
    ))
}

/// A remark that names the first field in which two values print differently, such as "; the field
/// `vote.term` differs". Empty if the difference is not inside a named field.
pub(crate) fn differing_field(one: &dyn Debug, other: &dyn Debug) -> String {
    let one = format!("{one:#?}");
    let other = format!("{other:#?}");
    // The enclosing fields of the present line, each with its indentation.
    let mut path: Vec<(usize, &str)> = Vec::new();
    for (line, other_line) in one.lines().zip(other.lines()) {
        let text = line.trim_start();
        let indent = line.len() - text.len();
        path.retain(|(outer, _)| *outer < indent);
        if let Some((name, _)) = text.split_once(": ")
            && name
                .chars()
                .all(|character| character.is_alphanumeric() || character == '_')
        {
            path.push((indent, name));
        }
        if line != other_line {
            let names: Vec<&str> = path.iter().map(|(_, name)| *name).collect();
            if names.is_empty() {
                break;
            }
            return format!("; the field `{}` differs", names.join("."));
        }
    }
    String::new()
}
