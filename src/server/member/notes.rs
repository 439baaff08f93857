//! The *notes* that members send each other: short datagrams that bypass the machine, overtake its
//! queued messages, and may be lost. They need a session of the transport.

use quorate_machine::NodeSet;
use quorate_protocols::values::wall_clock;
use serde::{Deserialize, Serialize};

/// A note. The order of the variants is part of the format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Note {
    /// A probe of the receiver's clock, or the answer to one.
    Clock(wall_clock::Message),
    /// The sender's standing.
    Standing(Report),
    /// The sender's digest, for the receiver to compare with its own.
    Applied(crate::served::Applied),
}

/// A member's account of its own standing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// The sender's [goal](crate::served::Progress::goal), or 0 if the protocol has none.
    pub(super) goal: u64,
    /// The members on which the sender counts. It is among them if it has caught up, and is not
    /// about to stop.
    pub(super) counted: NodeSet,
}
