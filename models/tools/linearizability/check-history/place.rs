//! The place of an operation in a history, by which errors and reports refer to it.

use std::fmt::{self, Display};

/// The lines of an operation in its file, or its times if the file has no lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Place {
    /// An operation of a text file. Lines are numbered from 1.
    Lines {
        /// The line of the call.
        call: usize,
        /// The line of the outcome, or that of the call if the outcome has no line of its own.
        outcome: usize,
    },
    /// An operation that does not come from a text file, such as one of a recording.
    Times {
        /// The time of the call.
        called: usize,
        /// The time of the outcome.
        returned: usize,
    },
}

impl Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::Lines { call, outcome } if outcome > call => {
                write!(f, "lines {call} and {outcome}")
            }
            Self::Lines { call, .. } => write!(f, "line {call}"),
            Self::Times { called, returned } if returned > called => {
                write!(f, "time {called} to {returned}")
            }
            Self::Times { called, .. } => write!(f, "time {called}"),
        }
    }
}
