//! A replica's part in a [transaction](super::transaction): the acceptor of Paxos (Lamport, *Paxos
//! Made Simple*, §2.2), with one instance for each key.
//!
//! Ballots are timestamps (*stamps*). Besides a key's own promise, a replica obeys its *fence*: the
//! stamp of its latest [tombstone collection](super::tombstone_collection), which acts as a promise
//! for all keys that have the same replicas (a *group*).

use serde::{Deserialize, Serialize};

use super::turn_taking::Timing;
use super::{Cell, Database, Message, OperationId, Stamp, VALUE_BYTES_MAX, Version};
use quorate_machine::{NodeId, Outbox, State};

/// Paxos acceptor state of one key.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Promise {
    /// Ballot promised: the replica takes part in no older one.
    pub promised: Stamp,
    /// Last proposal accepted.
    pub accepted: Option<Accepted>,
}

impl Promise {
    /// The version that the replica has accepted but has not yet seen chosen or superseded, if any.
    /// Such a version is called *open*.
    pub fn open_version(&self) -> Option<&Version> {
        self.accepted.as_ref()?.version.as_ref()
    }

    /// The ballot in which the replica has accepted its open version, if it has one.
    pub(super) fn open_ballot(&self) -> Option<Stamp> {
        self.open_version().and(self.accepted_ballot())
    }

    /// The ballot of the last proposal accepted.
    pub(super) fn accepted_ballot(&self) -> Option<Stamp> {
        self.accepted.as_ref().map(|accepted| accepted.ballot)
    }
}

/// Last proposal that a replica accepted.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Accepted {
    /// The ballot of the proposal. It is kept even after the version has been stored or superseded,
    /// because it proves that any proposal which another replica accepted in an earlier ballot is
    /// obsolete.
    pub ballot: Stamp,
    /// The proposed version. It is `None` if the proposal left the key unchanged, or once the
    /// replica stores that version or a newer one.
    pub version: Option<Version>,
}

/// A ballot with its return address: the coordinator and the transaction that get a replica's
/// answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Bid {
    /// The node that coordinates the transaction.
    pub coordinator: NodeId,
    /// The id of the transaction at that node.
    pub operation: OperationId,
    /// The ballot.
    pub ballot: Stamp,
}

impl Database {
    /// Phase 1b: answers the ballot with a promise or a rejection, now or when it is its turn.
    pub(super) fn on_prepare(
        &self,
        state: &mut State<Self>,
        key: &str,
        bid: Bid,
        out: &mut Outbox<Self>,
    ) {
        if !self.is_acceptor(key, None) {
            return;
        }
        match self.timing(state, key, bid) {
            Timing::Now => {
                let answer = self.promise(state, key, bid);
                self.send(state, [bid.coordinator], answer, out);
            }
            Timing::InTurn => self.await_turn(state, key, bid, out),
            Timing::Never => {}
        }
    }

    /// Promises to accept no earlier ballot. Returns the answer for the coordinator, which reports
    /// the last proposal accepted, or is a rejection if a later promise or the fence forbids the
    /// ballot.
    pub(super) fn promise(&self, state: &mut State<Self>, key: &str, bid: Bid) -> Message {
        let Some(promise) = self.promise_ballot(state, key, bid.ballot) else {
            return self.rejection(state, key, bid);
        };
        let accepted = promise.accepted.clone();
        Message::Promised {
            operation: bid.operation,
            ballot: bid.ballot,
            accepted,
            version: state.durable.table.cell(key).version().cloned(),
            swept: self.fence(state, key).and_then(|fence| fence.swept),
        }
    }

    /// Phase 2b: accepts the proposal, unless a later promise or the fence forbids it.
    pub(super) fn on_propose(
        &self,
        state: &mut State<Self>,
        key: &str,
        bid: Bid,
        version: Option<Version>,
        out: &mut Outbox<Self>,
    ) {
        if !self.is_acceptor(key, version.as_ref()) {
            return;
        }
        let Bid {
            operation, ballot, ..
        } = bid;
        let has_commit = version.is_some();
        let stored = state.durable.table.cell(key).stamp();
        let answer = if let Some(promise) = self.promise_ballot(state, key, ballot) {
            // A version that is no newer than the stored one is already decided. Only the ballot of
            // its proposal needs to be kept.
            let version = version.filter(|version| Some(version.stamp) > stored);
            promise.accepted = Some(Accepted { ballot, version });
            Message::Accepted { operation, ballot }
        } else {
            self.rejection(state, key, bid)
        };
        if !has_commit {
            self.end_turn(state, key, bid.coordinator, ballot, out);
        }
        self.send(state, [bid.coordinator], answer, out);
    }

    /// Learns a chosen version (§2.3): stores it, and acknowledges it.
    pub(super) fn on_commit(
        &self,
        state: &mut State<Self>,
        key: &str,
        bid: Bid,
        version: Version,
        out: &mut Outbox<Self>,
    ) {
        if !self.is_acceptor(key, Some(&version)) {
            return;
        }
        let Bid {
            operation, ballot, ..
        } = bid;
        let cell = Cell::Last(version);
        let answer = match self.may_store(state, key, &cell, Some(ballot)) {
            Ok(()) => {
                self.store(state, key, &cell);
                Message::Committed { operation, ballot }
            }
            Err(fence) => Message::TooOld { operation, fence },
        };
        self.end_turn(state, key, bid.coordinator, ballot, out);
        self.send(state, [bid.coordinator], answer, out);
    }

    /// Promises `ballot`. Returns `None` if a later promise or the fence forbids it.
    fn promise_ballot<'a>(
        &self,
        state: &'a mut State<Self>,
        key: &str,
        ballot: Stamp,
    ) -> Option<&'a mut Promise> {
        if Some(ballot) < self.promised(state, key) {
            return None;
        }
        let first = || Promise {
            promised: ballot,
            accepted: None,
        };
        let promise = state
            .durable
            .promises
            .entry_or_insert_with(key.into(), first);
        promise.promised = ballot;
        Some(promise)
    }

    /// The earliest ballot in which this replica still takes part. A fence is a promise for all
    /// keys of its group.
    pub(super) fn promised(&self, state: &State<Self>, key: &str) -> Option<Stamp> {
        let promised = state
            .durable
            .promises
            .get(key)
            .map(|promise| promise.promised);
        promised.max(self.fence(state, key).map(|fence| fence.upto))
    }

    fn rejection(&self, state: &State<Self>, key: &str, bid: Bid) -> Message {
        Message::Preempted {
            operation: bid.operation,
            ballot: bid.ballot,
            promised: self.latest_ballot(state, key).unwrap_or(bid.ballot),
        }
    }

    /// True if this node is a replica of the key, and a correct coordinator could send the version.
    pub(super) fn is_acceptor(&self, key: &str, version: Option<&Version>) -> bool {
        let value = version.and_then(|version| version.value.as_ref());
        self.is_valid_key(key) && value.is_none_or(|value| value.len() <= VALUE_BYTES_MAX)
    }

    /// Merges another replica's acceptor state into this replica, which is gaining the key in a
    /// ring change.
    pub(super) fn merge_promise(state: &mut State<Self>, key: &str, theirs: &Promise) {
        let stamp = state.durable.table.cell(key).stamp();
        let promises = &mut state.durable.promises;
        let mine = promises.entry_or_insert_with(key.into(), || theirs.clone());
        mine.promised = mine.promised.max(theirs.promised);
        if mine.accepted_ballot() < theirs.accepted_ballot() {
            mine.accepted.clone_from(&theirs.accepted);
        }
        if let Some(stamp) = stamp {
            Self::settle(state, key, stamp);
        }
    }

    /// Discards the key's accepted version if it is no later than `stamp`, because this replica now
    /// stores that version or a newer one. The accepted ballot is kept.
    pub(super) fn settle(state: &mut State<Self>, key: &str, stamp: Stamp) {
        let promises = &mut state.durable.promises;
        let open = promises.get(key).and_then(Promise::open_version);
        if open.is_some_and(|version| version.stamp <= stamp)
            && let Some(promise) = promises.get_mut(&key.into())
            && let Some(accepted) = &mut promise.accepted
        {
            accepted.version = None;
        }
    }
}
