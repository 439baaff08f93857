//! The origin of a trace, and the command that prints the trace again.

use std::sync::OnceLock;

static PROGRAM: OnceLock<String> = OnceLock::new();

/// The origin of a path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    /// An exhaustive search, level by level: the path is a shortest one.
    Search,
    /// A breadth-first search for one property that was requested by name: the path is a shortest
    /// one.
    Property,
    /// A simulation, or a search by subsumption, which is not breadth-first. Every step of the path
    /// is needed, but another path may be shorter.
    Shrunk,
    /// A file, or the clicks of a user in the Explorer. Nothing is known about other paths.
    Given,
}

/// Sets the command that starts this program, such as `cargo model`, so that a trace can say how to
/// reproduce it. Only the first call has an effect. Returns the command in force.
pub fn set_program(command: &str) -> &'static str {
    PROGRAM.get_or_init(|| command.to_owned())
}

/// The command that prints a trace again, if there is one.
pub(crate) fn command(
    protocol: &str,
    model: &str,
    property: &str,
    source: Source,
) -> Option<String> {
    let command = format!(
        "{} trace {} {}",
        PROGRAM.get()?,
        quoted(protocol),
        quoted(model)
    );
    match source {
        Source::Search => Some(command),
        Source::Property => Some(format!("{command} --property {}", quoted(property))),
        Source::Shrunk | Source::Given => None,
    }
}

/// Quotes `word`, if necessary, as one argument for a POSIX shell.
pub(crate) fn quoted(word: &str) -> String {
    let is_plain = |letter: char| letter.is_alphanumeric() || "-_./".contains(letter);
    if !word.is_empty() && word.chars().all(is_plain) {
        return word.to_owned();
    }
    format!("'{}'", word.replace('\'', r"'\''"))
}
