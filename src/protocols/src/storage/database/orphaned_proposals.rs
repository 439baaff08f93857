//! Paxos state that no coordinator cleans up.
//!
//! A coordinator that dies or gives up between proposing and committing leaves an *orphaned*
//! proposal: replicas have accepted a version, and none knows whether it was chosen. A replica may
//! not drop the version, and no [collection](super::tombstone_collection) of tombstones may remove
//! its key. So the replica runs a transaction of its own, which has no commands. That ballot
//! commits the version if it may have been chosen, and supersedes it otherwise. Cassandra's Paxos
//! repair does the same (CEP-14).
//!
//! Any node may begin a ballot at any time, so safety does not depend on the timer. The timer only
//! keeps replicas from preempting coordinators that are alive.

use super::{Database, Durable, Promises, Timer};
use quorate_machine::{Outbox, Seq, State};

impl Database {
    /// Begins a ballot for each proposal that was already accepted but undecided (*open*) when the
    /// timer last fired.
    pub(super) fn finish_orphans(&self, state: &mut State<Self>, out: &mut Outbox<Self>) {
        out.set_timer(Timer::Finish);
        // Leave half of the capacity to clients. Further proposals wait for a later firing.
        let open = state
            .volatile
            .leftovers
            .open
            .iter()
            .take(self.limits.pending_max / 2)
            .map(|(key, ballot)| (key.clone(), *ballot))
            .collect();
        let earlier = core::mem::replace(&mut state.volatile.undecided, open);
        for (key, ballot) in &earlier {
            let is_orphaned = state.volatile.undecided.get(key) == Some(ballot);
            // A transaction of this node on the key finishes the proposal anyway.
            if is_orphaned && !Self::has_transaction_on(state, key) {
                // After a refusal the proposal is still open, so the next firing tries again.
                _ = self.begin_transaction(state, 0, key.clone(), Seq::new(), out);
            }
        }
    }

    /// Drops the promises of keys that this node replicates in neither the old nor the new ring.
    /// That is safe because the new replicas have streamed the promises of a majority, and this
    /// node will stream them again if it ever regains the keys.
    pub(super) fn free_foreign_promises(&self, durable: &mut Durable) {
        if self.promises == Promises::Freed {
            durable.promises.retain(|key, _| self.is_replica(key));
        }
    }
}
