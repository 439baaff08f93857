//! The messages between workers.

use serde::{Deserialize, Serialize};

use crate::engine::outcome::Tally;
use crate::engine::storage::table::Key;
use crate::engine::workers::exchange::Parcel;
use crate::error::SearchError;

#[derive(Clone, Serialize, Deserialize)]
pub(crate) enum Message {
    /// Asks which of these state fingerprints have not been visited yet. The receiver's process
    /// owns them (see `search/process_ownership.rs`).
    Query(Vec<Key>),
    /// Answers the oldest unanswered `Query`, with the indices of the new keys.
    New(Vec<usize>),
    /// In a search by subsumption, hands states and their fingerprints to the process that is
    /// responsible for comparing and expanding them.
    Offer(Vec<Key>, Parcel),
    /// Acknowledges the oldest unanswered `Offer`.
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
    /// [`Link::abort`](crate::engine::hosts::Link::abort).
    #[serde(skip)]
    Failed(SearchError),
}

/// A message to a worker of another process.
#[derive(Serialize, Deserialize)]
pub(crate) struct Packet {
    pub(crate) from: usize,
    pub(crate) to: usize,
    pub(crate) status: Status,
    pub(crate) message: Message,
}

/// The figures that a process contributes to the progress line.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub(crate) struct Status {
    /// The states that the process has found in this run.
    pub(crate) found: usize,
    pub(crate) megabytes: u64,
}
