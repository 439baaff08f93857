//! Paxos state that no coordinator cleans up.
//!
//! A coordinator that dies or gives up between proposing and committing leaves an *orphaned*
//! proposal: replicas have accepted a version, and none knows whether it was chosen. A replica may
//! not drop the version, and may not raise a [fence](super::sweep) past it. So the replica runs a
//! ballot of its own, as a linearizable read would. That ballot commits the version if it may have
//! been chosen, and supersedes it otherwise. Cassandra's Paxos repair does the same (CEP-14).
//! A version that a later proposal displaced holds back the fence too, and is finished likewise.
//!
//! Any node may begin a ballot at any time, so safety does not depend on the timer. The timer only
//! keeps replicas from preempting coordinators that are alive.

use super::{Database, Durable, Key, Promise, Promises, Request, Stamp, Timer};
use quorate_machine::{Map, Outbox, State};

impl Database {
    /// Begins a ballot for each proposal that was already open when the timer last fired.
    pub(super) fn finish_orphans(&self, state: &mut State<Self>, out: &mut Outbox<Self>) {
        out.set_timer(Timer::Finish);
        let open_ballot = |(key, promise): (&Key, &Promise)| {
            let open = promise.open_version().and(promise.accepted.as_ref());
            // Prefer the displaced stamp: it stays the same while reads keep raising the ballot.
            let displaced = state.durable.displaced.get(key).copied();
            Some((key.clone(), displaced.or(open.map(|it| it.ballot))?))
        };
        let open: Map<Key, Stamp> = (state.durable.promises.iter())
            .filter_map(open_ballot)
            // Leave half of the capacity to clients. Further proposals wait for a later firing.
            .take(self.limits.pending_max / 2)
            .collect();
        let earlier = core::mem::replace(&mut state.volatile.undecided, open);
        for (key, ballot) in &earlier {
            let is_orphaned = state.volatile.undecided.get(key) == Some(ballot);
            // A transaction of this node on the key finishes the proposal anyway.
            if is_orphaned && !Self::has_transaction_on(state, key) {
                // The new ballot must be later than the one that this replica has promised.
                let promised = state.durable.promises.get(key).map(|it| it.promised.time);
                state.durable.time = state.durable.time.max(promised.unwrap_or_default());
                // After a refusal the proposal is still open, so the next firing tries again.
                _ = self.begin_transaction(state, 0, 0, key.clone(), Request::Finish, out);
            }
        }
    }

    /// Drops the promise of a key whose replicas have collected tombstones up to `swept`, if the
    /// fence makes the promise redundant.
    ///
    /// The fence rejects every ballot that the promise would reject. And the accepted ballot only
    /// proved that earlier proposals were superseded, which a coordinator now concludes from the
    /// `swept` in this replica's answer.
    pub(super) fn free_promise(&self, state: &mut State<Self>, key: &Key, swept: Stamp) {
        let is_redundant = |it: &Promise| it.promised <= swept && it.open_version().is_none();
        let promises = &mut state.durable.promises;
        if self.promises == Promises::Freed && promises.get(key).is_some_and(is_redundant) {
            promises.remove(key);
        }
    }

    /// Drops the promises of keys that this node replicates in neither ring. That is safe because
    /// the new replicas have streamed the promises of a majority, and this node will stream them
    /// again if it ever regains the keys.
    pub(super) fn free_foreign_promises(&self, durable: &mut Durable) {
        if self.promises == Promises::Freed {
            durable.promises.retain(|key, _| self.is_replica(key));
            durable.displaced.retain(|key, _| self.is_replica(key));
        }
    }
}
