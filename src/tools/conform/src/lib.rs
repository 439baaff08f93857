//! Tells at which line the log of a program first breaks a rule of a proved specification. The
//! command `conform` prints what these two modules find:
//!
//! - [`messages`] judges a running Raft cluster by the messages that its nodes log.
//! - [`steps`] judges a log that has a node's state after each step, by any specification.

mod formatting;
mod json;
mod lines;
pub mod messages;
mod pieces;
mod spelling;
pub mod steps;

pub use lines::{Log, LogError};

/// The result of judging some logs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// No line breaks a rule, and some run has tested a property.
    Pass,
    /// Some line breaks a rule.
    Violation,
    /// No line is known to break a rule, but one could not be judged, or nothing was tested.
    Inconclusive,
}
