//! The formatting that several commands share.

use quorate_drawing::code::Sources;
use quorate_drawing::terminal::{Column, INDENT, fit, labelled, width};
use quorate_drawing::text::wrap;
use quorate_text::output::{notify, print};

use crate::check::{Check, Expected, Size, Suite};
use crate::cli::program;
use crate::engine::Subsumed;
use crate::error::CheckError;

/// A longer name does not widen its column, but gets a line of its own.
const NAME_MAX: usize = 24;
/// The column in which the lines of a verdict begin, after their labels.
const LABEL_WIDTH: usize = 13;

/// Prints a label and a text beside it, within the width of the terminal.
pub(super) fn print_wrapped(label: &str, text: &str) {
    print(labelled(label, text));
}

/// Prints some clauses beside a label, as many on a line as fit there whole.
pub(super) fn print_clauses(label: &str, clauses: &[String]) {
    let room = width().saturating_sub(LABEL_WIDTH);
    let mut lines: Vec<String> = Vec::new();
    for clause in clauses {
        match lines.last_mut() {
            Some(line) if line.len() + 2 + clause.len() <= room => *line += &format!("; {clause}"),
            Some(_) | None => lines.push(clause.clone()),
        }
    }
    print_items(label, &lines);
}

/// Prints some items beside a label, each on a line of its own.
pub(super) fn print_items(label: &str, items: &[String]) {
    let mut label = format!("  {label}");
    let continued = " ".repeat(LABEL_WIDTH + 2);
    for item in items {
        let first = format!("{:LABEL_WIDTH$}", std::mem::take(&mut label));
        print(wrap(&first, &continued, item, width()));
    }
}

/// Prints news about a search that is under way, on standard error.
pub(super) fn print_news(news: &str) {
    notify(labelled(INDENT, news).trim_end());
}

/// Prints an error after the name of the program, within the width of the terminal.
pub(super) fn print_error(error: &str) {
    notify(fit(&format!("{}: {error}", program())));
}

/// Says so if the file of a suite lacks the function that a seeded bug claims to change.
pub(super) fn warn_of_unknown_function(suite: &Suite, bug: &Check) {
    let sources = Sources::nearby();
    if let Some(function) = suite.function_changed_by(bug)
        && sources.text(function.file.as_ref()).is_some()
        && !function.exists(&sources)
    {
        print_error(&format!(
            "warning: {} has no function `{}`, or several: correct `.changes(..)` of {}",
            function.file,
            function.name,
            bug.name()
        ));
    }
}

/// The first column of a table that needs its room for other columns.
pub(super) fn name_column(title: &'static str, names: impl Iterator<Item = String>) -> Column {
    Column::left(title).fitting(names.filter(|name| name.len() <= NAME_MAX))
}

/// The column for the numbers of states of these checks. Its last place is for the mark of
/// [`states_cell`].
pub(super) fn states_column(checks: &[&Check]) -> Column {
    let cells = checks.iter().map(|check| match check.expected {
        Expected::Holds(size) => states_cell(size.states(), false),
        Expected::Unpinned | Expected::Violates { .. } => states_cell(999_999, false),
    });
    Column::right("states ").fitting(cells)
}

/// A number of states, with a mark if they were counted by subsumption.
pub(super) fn states_cell(states: usize, is_subsumed: bool) -> String {
    thousands(states) + if is_subsumed { "*" } else { " " }
}

/// Explains the mark of [`states_cell`].
pub(super) const SUBSUMPTION_NOTE: &str = "* not counting the states that quorate skips, \
    because another differs from them only by having more messages in flight";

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
