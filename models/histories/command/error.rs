//! The errors of reading and checking a history.

use std::io;
use std::path::PathBuf;

/// The reason why a history cannot be read or checked. An invalid history is no error, but a
/// verdict.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A Jepsen run has its history only in a binary format.
    #[error(
        "{path}: expected history.edn, found only Jepsen's binary format. Write the history as \
        EDN, for example with (run! prn (:history (jepsen.store/test -1))) in `lein repl`"
    )]
    BinaryTest {
        /// The binary file.
        path: PathBuf,
    },
    /// A folder holds no history.
    #[error(
        "{folder}: expected the folder of a Jepsen run, with history.edn or history.txt; \
        give recordings as files"
    )]
    NoHistory {
        /// The folder that was searched.
        folder: PathBuf,
    },
    /// Another error, with the file that it concerns.
    #[error("{path}: {error}")]
    InFile {
        /// The file that was being read.
        path: PathBuf,
        /// The problem with the file.
        error: Box<Error>,
    },
    /// A file cannot be opened or read.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// One of several files is a history in text.
    #[error("only recordings are checked together: give other histories one at a time")]
    NotARecording,
    /// A recording cannot be decoded.
    #[error("{reason}")]
    Recording {
        /// The description of the damage.
        reason: String,
    },
    /// A line of a history is malformed.
    #[error("line {line}: {reason}")]
    Line {
        /// The number of the line, from 1.
        line: usize,
        /// The text that was expected, and the text that was found.
        reason: String,
    },
    /// A text is no value.
    #[error("expected one value in JSON or EDN: {reason}")]
    Value {
        /// The text that was expected, and the text that was found.
        reason: String,
    },
    /// More text follows a value.
    #[error("expected one value in JSON or EDN, found more")]
    TrailingText,
    /// An option does not apply to the model.
    #[error("{rule}, and the model is {model}")]
    InapplicableOption {
        /// The option, and the models to which it applies.
        rule: &'static str,
        /// The name of the chosen or guessed model.
        model: &'static str,
    },
    /// The model cannot interpret an operation or the initial value.
    #[error("{reason}")]
    ModelMismatch {
        /// The name of the chosen or guessed model.
        model: &'static str,
        /// The text that was expected, and the text that was found.
        reason: String,
    },
}
