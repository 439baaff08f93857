//! Tests that decoding never discards or alters a value in silence.

mod edits;
mod hashed;
mod hostile;
mod pairs;

use quorate_machine::Value;
use quorate_machine::encoding::{decode, encode};

/// The value as a program with the type `New` reads it.
fn read_as<New: Value>(old: &impl Value) -> Result<New, String> {
    decode(&encode(old).unwrap()).map_err(|error| error.to_string())
}

/// Requires that `New` refuses the value, with `words` in the error.
#[track_caller]
fn assert_refused<New: Value>(old: &impl Value, words: &str) {
    let error = read_as::<New>(old).unwrap_err();
    assert!(error.contains(words), "{error}");
}
