//! The formatting that several commands share.

use quorate_drawing::text::wrap;

use crate::check::{Check, Size, Suite};
use crate::engine::Subsumed;
use crate::error::CheckError;

/// Prints a label and a text beside it, within 100 columns.
pub(super) fn print_wrapped(label: &str, text: &str) {
    print!("{}", wrap(label, &" ".repeat(label.len()), text, 100));
}

pub(super) fn no_verdict(protocol: &Suite, check: &Check, error: &CheckError) -> String {
    format!("{}/{} has no verdict: {error}", protocol.name, check.name())
}

/// Formats a number with commas between groups of three digits.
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

/// The size of a search, in words that say what is counted.
pub fn size_in_words(size: Size) -> String {
    match size {
        Size::States { unique: 1, .. } => "1 state".to_owned(),
        Size::States { unique, .. } => format!("{} states", thousands(unique)),
        Size::Subsumed(Subsumed { cores, maximal }) => format!(
            "{} maximal states of {} cores",
            thousands(maximal),
            thousands(cores)
        ),
    }
}
