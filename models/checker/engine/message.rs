//! The messages between workers.

use serde::{Deserialize, Serialize};

use super::exchange::Parcel;
use super::outcome::Tally;
use super::table::Key;
use crate::error::SearchError;

#[derive(Clone, Serialize, Deserialize)]
pub(super) enum Message {
    /// Asks the owner of these keys which of them are new.
    Query(Vec<Key>),
    /// Answers the oldest open query, with the indices of the new keys.
    New(Vec<usize>),
    /// Hands states and their keys to the owner of their cores, in a search by subsumption.
    Offer(Vec<Key>, Parcel),
    /// Answers the oldest open offer.
    Taken,
    /// Asks for states to expand.
    Idle,
    /// Answers `Idle` with the states that the sender can spare, possibly none.
    States(Vec<Parcel>),
    /// The counts of a worker of this process, at a barrier.
    Tally(Tally),
    /// The encoded contribution of each process to a barrier.
    Gathered(Vec<Vec<u8>>),
    /// The search cannot continue. This message stays within a process: other processes are told by
    /// [`Link::abort`](super::network::Link::abort).
    #[serde(skip)]
    Failed(SearchError),
}

/// A message to a worker of another process.
#[derive(Serialize, Deserialize)]
pub(super) struct Packet {
    pub(super) from: usize,
    pub(super) to: usize,
    pub(super) status: Status,
    pub(super) message: Message,
}

/// The figures that a process contributes to the progress line.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub(super) struct Status {
    /// The states that the process has found in this run.
    pub(super) found: usize,
    pub(super) megabytes: u64,
}
