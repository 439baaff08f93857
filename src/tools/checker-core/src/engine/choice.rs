//! The choice between stateright's search and quorate's own.

use std::fmt;

use serde::Serialize;

/// The number of states after which stateright's search gives way to quorate's own, which needs a
/// third of the memory for each, and can use all cores.
pub const STATERIGHT_STATES_MAX: usize = 5_000_000;

/// The same limit for a model that should violate a property. quorate's own search must visit
/// the same states again for a shortest counterexample, and is several times faster on so many.
pub(super) const STATERIGHT_BUG_STATES_MAX: usize = 200_000;

/// The memory of the waiting states at which stateright's search gives way to quorate's own.
/// stateright keeps the whole path to each, and cannot move them to a disk.
pub(super) const STATERIGHT_WAITING_BYTES_MAX: usize = 2_000_000_000;

/// The length of a path at which stateright's search gives way to quorate's own. stateright copies
/// the path at each transition, so its cost grows with the square of that length. And if the model
/// has no end, a depth-first search would never come back to look at shorter paths.
pub const STATERIGHT_DEPTH_MAX: usize = 1_000;

/// The search that is to explore a model.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Choice {
    /// stateright, unless there is a [`Reason`] against it.
    #[default]
    Automatic,
    /// stateright, however large the model is. Options that only quorate's search has, such as a
    /// checkpoint, still select that search.
    Stateright,
    /// quorate's own search.
    Quorate(Reason),
}

impl Choice {
    /// The search for the passes that follow once a violation is known.
    pub(super) fn after_violation(self) -> Self {
        match self {
            Self::Automatic | Self::Stateright => Self::Quorate(Reason::Counterexample),
            Self::Quorate(_) => self,
        }
    }
}

/// A reason to use quorate's own search.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, schemars::JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Reason {
    /// The user has asked for this search.
    Requested,
    /// Several threads are to share the model.
    Threads,
    /// Several processes are to share the model.
    Hosts,
    /// The search is to be saved and resumed.
    Checkpoint,
    /// States are to be compared in full, and not by their fingerprints.
    Exact,
    /// Waiting states are to spill to disk beyond a given amount of memory.
    Memory,
    /// The model is declared deep, or has more than five million states (200,000 with a seeded
    /// bug), or the states that wait in stateright's search take about 2 GB.
    Large,
    /// stateright has followed a path of more than a thousand steps.
    LongPaths,
    /// The model has an `eventually` property. Only that property is left to quorate's search.
    Eventually,
    /// A violation is known. Only its counterexample is left to quorate's search.
    Counterexample,
}

impl Reason {
    /// True if quorate's search then takes the place of stateright's, and false if it only follows.
    pub fn replaces_stateright(self) -> bool {
        !matches!(self, Self::Eventually | Self::Counterexample)
    }
}

/// Completes the sentence "quorate's own search was used ...".
impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Requested => "on request",
            Self::Threads => "to share a model among threads",
            Self::Hosts => "to share a model among processes",
            Self::Checkpoint => "to write checkpoints",
            Self::Exact => "to compare whole states",
            Self::Memory => "to keep waiting states on disk",
            Self::Large => "for a model of this size",
            Self::LongPaths => "because stateright is slow once it follows a path of 1,000 steps",
            Self::Eventually => "for `eventually`, where stateright misses cycles",
            Self::Counterexample => "to find a shortest counterexample",
        })
    }
}
