//! The states that wait to be expanded in a search by subsumption, ordered by rank.
//!
//! Such a search skips a state if another one has the same [core](crate::subsumption) and more
//! messages. A state that no other covers in this way is *maximal*.
//!
//! The result of the search does not depend on the order of the states, but its cost does. If a
//! core is expanded before its largest set of messages is known, all that follows the core is
//! expanded again later. Breadth-first order is the worst, because the shortest path to a core
//! sends the fewest messages: in `raft/pre-vote-three` it expands 20 times as many states as are
//! maximal. The best order takes each core after all cores that lead to it.
//!
//! Ranks approximate that order. The *rank* of a node is the length of the longest chain of its own
//! steps that is known to lead to it, and the rank of a state is the sum over its nodes. Each round
//! expands the waiting states of the least rank. In the model above, this order expands 1.2 times
//! as many states as are maximal.

use std::collections::BTreeMap;

use crate::engine::storage::ids_and_hashes::StateVector;
use crate::engine::storage::level::Level;

pub(crate) struct Backlog {
    levels: BTreeMap<u32, Level>,
    /// The bytes that each level may keep in memory.
    room: usize,
}

impl Backlog {
    /// An empty backlog that keeps about `room` bytes in memory.
    pub(crate) fn new(room: usize) -> Self {
        // Most states wait at the next dozen ranks or so.
        Self {
            levels: BTreeMap::new(),
            room: room / 16,
        }
    }

    #[inline]
    pub(crate) fn push(&mut self, rank: u32, vector: &StateVector) {
        let level = self.levels.entry(rank);
        level.or_insert_with(|| Level::new(self.room)).push(vector);
    }

    /// The number of waiting states.
    pub(crate) fn states(&self) -> usize {
        self.levels.values().map(Level::states).sum()
    }

    pub(crate) fn least_rank(&self) -> Option<u32> {
        self.levels.keys().next().copied()
    }

    /// Takes the states of one rank.
    pub(crate) fn take(&mut self, rank: u32) -> Option<Level> {
        self.levels.remove(&rank)
    }

    /// Returns the waiting states of each rank, after sealing their levels so that all states can
    /// be read.
    pub(crate) fn levels(&mut self) -> impl Iterator<Item = &Level> {
        self.levels.values_mut().for_each(Level::seal);
        self.levels.values()
    }
}
