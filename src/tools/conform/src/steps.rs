//! Judges a log of whole steps, each with its node's state afterwards.
//!
//! This module only reads and prints. `log_line.rs` has the format of a line, and `reader.rs` turns
//! it into a step for the prover's [`Judge`]. `session.rs` follows the runs of a log, `report.rs`
//! writes the verdicts, and `diagram.rs` draws the steps before a violation.

mod diagram;
mod log_line;
mod reader;
mod report;
mod session;
mod symbol_list;

use std::path::PathBuf;

use quorate_prover::Specification;
use quorate_prover::conformance::Judge;

use crate::Verdict;
use crate::lines::{Log, LogError};
use crate::pieces::Piece;
use crate::spelling::field;
pub use log_line::schema;
use session::Session;

/// The options of [`judge`].
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// The number of steps to draw, up to the first one that is not accepted.
    pub steps: Option<u16>,
    /// The file to which that diagram is written as a web page.
    pub html: Option<PathBuf>,
    /// True if each node knows all that any node has said.
    pub hears_everything: bool,
}

/// True if the log is for this module, and not one of Raft's messages, whose lines have a `type`.
///
/// # Errors
///
/// If the first line cannot be read.
pub fn is_log_of_steps(log: &mut Log<'_>) -> Result<bool, LogError> {
    let Some(line) = log.peek()? else {
        return Ok(false);
    };
    // Amid other text, these fields could also be a remark of the program's own logger.
    let marks: &[&str] = if line.starts_with(b"{") {
        &["nodes", "state", "hears", "says"]
    } else {
        &["nodes"]
    };
    Ok(log_line::FORMAT.pieces(line).iter().any(|piece| {
        let has = |name| matches!(piece, Piece::Record(json) if field(json, name).is_some());
        !has("type") && marks.iter().copied().any(has)
    }))
}

/// Lists the state and the facts that a log must give for a specification.
///
/// # Errors
///
/// If the specification has a mistake, or cannot judge a log.
pub fn expected_symbols(specification: &Specification) -> Result<String, LogError> {
    symbol_list::list(specification, new_judge(specification)?.system()).map_err(LogError)
}

/// Judges a log as its lines come, and passes each part of the report to `print`.
///
/// # Errors
///
/// If the specification or the log has a mistake, or if a file cannot be read or written.
pub fn judge(
    specification: &Specification,
    log: &mut Log<'_>,
    options: &Options,
    print: fn(&str),
) -> Result<Verdict, LogError> {
    let mut judge = new_judge(specification)?;
    judge.hears_everything = options.hears_everything;
    let mut session = Session::new(specification.name(), judge, options, print);
    let mut torn = None;
    while log.advance()? {
        for piece in log_line::FORMAT.pieces(log.line()) {
            if matches!(piece, Piece::Fragment(_)) && !log.is_terminated() && torn.is_none() {
                torn = Some(log.number());
            } else {
                // Only the end of the file can excuse a fragment, and not a further record.
                let piece = torn.map_or(piece, |_| Piece::Fragment(log.line()));
                session.read(log.number(), piece).map_err(LogError)?;
            }
        }
    }
    let verdict = session.finish().map_err(LogError)?;
    if let Some(line) = torn {
        print(&format!("Skipped as torn: line {line}, the last one.\n"));
    }
    Ok(verdict)
}

fn new_judge(specification: &Specification) -> Result<Judge<'_>, LogError> {
    Judge::new(specification).map_err(|error| LogError(error.to_string()))
}
