//! The decisions that make a served store linearizable for its clients, without any I/O. This is an
//! internal of `quorate-server`, and `cargo model check sequencer` checks it.
//!
//! - A node's [`Sequencer`] decides which commands share a log entry or a read index, and when no
//!   earlier write can still take effect.
//! - A connection's [`Pipeline`] decides what follows a refusal or an unknown outcome, and how the
//!   client is told.
//!
//! # What the log must promise
//!
//! A request names a session, and has a serial number. The log executes it at most once, and never
//! after a request of the same session with a higher number. It may execute only the first commands
//! of a request. A request may be refused, and then has no effect. If its outcome is unknown, it
//! may take effect later, or never.

mod pipeline;
mod sequencer;

pub use pipeline::{Ending, Fault, Next, Pipeline, Stage, Wording};
pub use sequencer::{Answer, Group, Limits, Outcome, Output, Sequencer, Session, Ticket, Work};
