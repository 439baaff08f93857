//! The errors of reading and checking a history.

use std::io;
use std::path::PathBuf;

use crate::place::Place;
use crate::value::{NESTING_MAX, UnexpectedValue, Value, brief};

/// The reason why a history cannot be read or checked. A history that violates its model is not an
/// error: the report gives the verdict.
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
    /// Several files were given, and one is a text history. Only recordings can be checked
    /// together.
    #[error("only recordings are checked together: give other histories one at a time")]
    NotARecording,
    /// A recording cannot be decoded.
    #[error(transparent)]
    Recording(#[from] RecordingError),
    /// A line of a history is malformed.
    #[error("line {line}: {reason}")]
    Line {
        /// The number of the line, from 1.
        line: usize,
        /// The problem with the line.
        reason: LineError,
    },
    /// The text of an option is not a value in JSON or EDN.
    #[error("expected one value in JSON or EDN: {0}")]
    Value(EdnError),
    /// More text follows a value.
    #[error("expected one value in JSON or EDN, found more")]
    TrailingText,
    /// An initial value was given for a model that always starts empty.
    #[error("--initial is for register and counter, and the model is {model}")]
    InapplicableInitial {
        /// The name of the chosen or guessed model.
        model: &'static str,
    },
    /// The model cannot interpret an operation or the initial value.
    #[error("{reason}")]
    ModelMismatch {
        /// The name of the chosen or guessed model.
        model: &'static str,
        /// The part of the input that does not fit the model.
        reason: ModelError,
    },
}

/// The reason why a text is not EDN.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EdnError {
    /// The text ends inside a value, or a key of a map has no value.
    #[error("something is not closed, or a value is missing")]
    Unfinished,
    /// This closing bracket has no opening one.
    #[error("an unmatched {0}")]
    Unmatched(char),
    /// Collections are nested too deeply.
    #[error("more than {} levels of nesting", NESTING_MAX)]
    TooDeep,
    /// A map has a key twice.
    #[error("a field occurs twice")]
    RepeatedField,
    /// A set has an element twice.
    #[error("an element of a set occurs twice")]
    RepeatedElement,
    /// The text after a `#` has no meaning.
    #[error("a # that starts no tag, set or pattern")]
    Tag,
    /// The text after a backslash in a string has no meaning.
    #[error("an unknown escape in a string")]
    Escape,
    /// A word begins like a number, but is not one.
    #[error("a malformed number")]
    Number,
    /// A character literal or a keyword is malformed.
    #[error("a malformed character or keyword")]
    Word,
}

/// The reason why a line of a history in text cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum LineError {
    /// Reading or decompressing the file failed.
    #[error("the input is damaged, cut off or unreadable: {0}")]
    Unreadable(io::Error),
    /// The file is not text.
    #[error("expected text in UTF-8 (of Jepsen's files, give history.edn)")]
    NotUtf8,
    /// The list around all operations lacks this closing bracket.
    #[error("expected {0}, found the end of the file")]
    UnclosedList(char),
    /// This character follows the list around all operations.
    #[error("expected the end of the file, found {0:?}")]
    TrailingText(char),
    /// An operation is not valid EDN.
    #[error("expected a map in EDN: {0}")]
    Edn(EdnError),
    /// An operation is not valid JSON.
    #[error("expected an object in JSON: {}", without_position(.0))]
    Json(serde_json::Error),
    /// A line of Jepsen's log does not begin with four EDN values: process, type, function and
    /// value.
    #[error("{line}: {reason}")]
    LogLine {
        /// The text of the line, and the forms that it may have.
        line: UnexpectedValue,
        /// The error of the parser.
        reason: EdnError,
    },
    /// The line or one of its fields has the wrong type or shape.
    #[error(transparent)]
    Unexpected(#[from] UnexpectedValue),
    /// The line is a single event (a call or a completion), but each earlier line is a whole
    /// operation with a start time.
    #[error("expected a whole operation with a start, as in the lines before")]
    NoStart,
    /// A line that gives a whole operation has neither the field `end` nor the field `type`.
    #[error("expected an end, which is null if the outcome is unknown")]
    NoEnd,
    /// The operation is a transaction, as in Elle's histories and Jepsen's bank test.
    #[error(
        "expected an operation on one object, found a transaction. Transactions are not checked: \
        use Elle (https://github.com/jepsen-io/elle), or the checker of the Jepsen workload"
    )]
    Transaction,
    /// The operation is a broadcast of Maelstrom.
    #[error(
        "expected an operation of a linearizable object, found a broadcast, which may take time to \
        spread. Broadcasts are not checked: use the verdict of Maelstrom"
    )]
    Broadcast,
    /// Some operations name their process, and others do not.
    #[error("expected a field process in all operations, or in none")]
    MixedProcesses,
    /// A successful call of this function has no result, although the function reads.
    #[error("expected a field result or value in a completed {}", .0.name())]
    NoResult(Value),
    /// A process calls again before its previous call has an outcome.
    #[error("expected the outcome of {open} before process {process} calls again")]
    CalledTwice {
        /// The process that made both calls, as the file names it.
        process: Value,
        /// The call that has no outcome yet.
        open: Place,
    },
    /// This process has a completion, although all its calls have completed already.
    #[error("expected an invoke of process {0} before its outcome")]
    CompletedTwice(Value),
    /// A completion names another function than its call.
    #[error("expected the function of {call}, found {}", brief(.found))]
    OtherFunction {
        /// The position in the file of the call that the completion belongs to.
        call: Place,
        /// The function of the completion.
        found: Value,
    },
    /// A completion names another key than its call.
    #[error("expected the key of {call}, found {}", brief(.found))]
    OtherKey {
        /// The position in the file of the call that the completion belongs to.
        call: Place,
        /// The key of the completion.
        found: Value,
    },
    /// An increment has a completion but no call, so it is unclear whether its value is the amount
    /// or the new sum.
    #[error(
        "expected an invoke with the amount of this increment, or the amount as value and the sum \
        as result"
    )]
    NoAmount,
    /// A completion without a process fits no open call.
    #[error("expected an invoke before this outcome")]
    NoInvocation,
    /// A completion without a process fits both of these different calls.
    #[error("expected a field process, to tell whether this completes {0} or {1}")]
    AmbiguousCompletion(Place, Place),
}

/// The message of the JSON parser, without its line and column. Those would mislead, because they
/// count from the start of the operation and not from the start of the file.
fn without_position(error: &serde_json::Error) -> String {
    let mut message = error.to_string();
    if let Some(end) = message.find(" at line") {
        message.truncate(end);
    }
    message
}

/// The reason why a recording of `quorate serve --record` cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum RecordingError {
    /// Reading or decompressing the file failed.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// Another version of quorate made the recording.
    #[error(
        "expected a recording of this version: use the check-history of the quorate that made it"
    )]
    OtherVersion,
    /// The file ends before its first frame does.
    #[error("expected a header, found the end of the file")]
    NoHeader,
    /// The frame with this number has a wrong checksum. The header is frame 0.
    #[error("frame {0} is damaged: its checksum is wrong")]
    WrongChecksum(usize),
    /// A request is a command of a protocol that is not built in.
    #[error("expected a key-value store: use the `check-history` of the program that made it")]
    NotAStore,
    /// A reply has several concurrent values.
    #[error("expected one value, found siblings: this protocol is not linearizable")]
    Siblings,
    /// Another error, with the frame that it concerns.
    #[error("frame {frame}: {error}")]
    InFrame {
        /// The number of the frame.
        frame: usize,
        /// The problem with the frame.
        error: Box<RecordingError>,
    },
}

/// The reason why a model cannot interpret a history.
#[derive(Debug, thiserror::Error)]
pub enum ModelError {
    /// Another error, with the operation that it concerns.
    #[error("{place}: {error}")]
    InOperation {
        /// The operation.
        place: Place,
        /// The problem with the operation.
        error: Box<ModelError>,
    },
    /// An argument, a result or the initial value has the wrong type or shape.
    #[error(transparent)]
    Unexpected(#[from] UnexpectedValue),
    /// The model does not have the function of an operation.
    #[error("{0}; --model chooses other functions")]
    UnknownFunction(UnexpectedValue),
    /// A call of this function has no value to store.
    #[error("expected a value to {0}")]
    NoArgument(&'static str),
    /// The model `lock` needs to know the process of each operation.
    #[error("expected a field process to tell the holder; or try --model mutex")]
    NoProcess,
}

impl ModelError {
    /// This error, with the operation that it concerns.
    pub(crate) fn at(self, place: Place) -> Self {
        Self::InOperation {
            place,
            error: Box::new(self),
        }
    }
}
