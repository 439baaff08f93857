//! The formatting that several commands share.

use quorate_drawing::text::wrap;

use crate::check::{Check, Suite};
use crate::error::CheckError;

/// Prints a label and a text beside it, within 100 columns.
pub(super) fn print_wrapped(label: &str, text: &str) {
    print!("{}", wrap(label, &" ".repeat(label.len()), text, 100));
}

pub(super) fn no_verdict(protocol: &Suite, check: &Check, error: &CheckError) -> String {
    format!("{}/{} has no verdict: {error}", protocol.name, check.name())
}

/// Formats a number with commas between groups of three digits. Public for the tests that generate
/// this repository's tables.
pub fn thousands(number: usize) -> String {
    let digits = number.to_string();
    let mut text = String::new();
    for (place, digit) in digits.chars().enumerate() {
        if place > 0 && (digits.len() - place).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}
