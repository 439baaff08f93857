//! Sloppy quorums (Dynamo, §4.6): a hint stands in for a replica that does not answer.
//!
//! In Dynamo the stand-in is the next node of the preference list. Here it is the coordinator,
//! which keeps the [hint](super::hints) anyway, provided that it is not a replica of the key.

use super::{Database, Level, OperationId, QuorumMode};
use quorate_machine::{NodeSet, State};

impl Database {
    /// True if this node's hint may count for a write whose replicas have not answered in time.
    pub(super) fn has_stand_in(&self, state: &State<Self>, write: OperationId) -> bool {
        let is_hinted = state.durable.hints.contains_key(&write);
        self.quorum_mode == QuorumMode::Sloppy && is_hinted
    }

    /// True if the nodes in `stored`, among which this node may be a stand-in, suffice for a write
    /// of `key` at `level`.
    pub(super) fn is_sloppy_quorum(&self, key: &str, level: Level, stored: NodeSet) -> bool {
        let replicas = self.placement.replicas(key);
        let stands_in = stored.contains(self.me) && !replicas.contains(self.me);
        let have = stored.intersection(replicas).len() + usize::from(stands_in);
        have >= level.needed(replicas.len())
    }
}
