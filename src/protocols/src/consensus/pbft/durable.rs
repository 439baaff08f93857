//! The persistent state of a replica, and the changes that its journal records.

use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::keys::{Digest, Signature, Signed};
use super::service::Service;
use super::statements::{
    Batch, Certificate, Checkpoint, Client, NewView, Sequence, Stable, View, ViewStatus,
};
use crate::values::kv::{Record, Records};
use quorate_machine::{Element, Map};

/// The progress of a sequence number in the current view.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Stage {
    /// The replica accepted the primary's pre-prepare.
    PrePrepared,
    /// A quorum has accepted the pre-prepare: the predicate *prepared* (§4.2).
    Prepared,
    /// A quorum has prepared the batch: the predicate *committed-local* (§4.2).
    Committed,
}

/// A replica's record of one sequence number in the current view.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Slot {
    /// The digest of the ordered batch.
    pub digest: Digest,
    /// The primary's signature on its pre-prepare.
    pub pre_prepare: Signature,
    /// The phase that the batch has reached at this replica.
    pub stage: Stage,
}

/// The state at a checkpoint. Its tree of digests is not stored, but rebuilt after a restart.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Snapshot {
    /// The digest of the state. It comes first, so that a comparison of two different snapshots
    /// ends here.
    pub digest: Digest,
    /// The values and client sessions after the checkpoint's sequence number was executed.
    pub service: Service,
}

impl Snapshot {
    /// The checkpoint that a replica with this state signs.
    pub fn checkpoint(&self) -> Checkpoint {
        Checkpoint {
            sequence: self.service.executed,
            digest: self.digest,
        }
    }
}

/// The state that survives a crash. Other replicas rely on all of it: a replica that forgot what it
/// prepared would behave like a Byzantine one.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Durable {
    /// The current view, or the one that the replica waits for.
    pub view: View,
    /// Whether that view has started at this replica.
    pub status: ViewStatus,
    /// The message that started the view. It is `None` in the first view and during a view change.
    pub new_view: Option<Arc<Signed<NewView>>>,
    /// The pre-prepares (orders) that this replica has accepted in the current view.
    pub slots: Map<Sequence, Slot>,
    /// The latest certificate for each sequence number, from whatever view.
    pub certificates: Map<Sequence, Certificate>,
    /// The known batches by digest, with the last sequence number that each was assigned to.
    pub batches: Map<Digest, (Sequence, Batch)>,
    /// The last stable checkpoint. Its sequence number is the low watermark h.
    pub stable: Option<Stable>,
    /// The states at the last stable checkpoint, once this replica has it, and at later
    /// checkpoints.
    pub snapshots: Map<Sequence, Snapshot>,
    /// The current state.
    pub service: Service,
}

impl Durable {
    /// The low watermark h: the sequence number of the last stable checkpoint.
    pub fn low(&self) -> Sequence {
        let stable = self.stable.as_ref();
        stable.map_or(Sequence::default(), |stable| stable.checkpoint.sequence)
    }

    /// True if the replica is in `view`, and that view has started.
    pub(super) fn is_active_in(&self, view: View) -> bool {
        self.status == ViewStatus::Active && self.view == view
    }

    /// True if the replica has entered `view`, or has moved on to a later view.
    pub(super) fn is_past_start_of(&self, view: View) -> bool {
        self.view > view || self.is_active_in(view)
    }

    /// Records the phase that the batch at `sequence` has reached.
    pub(super) fn set_stage(&mut self, sequence: Sequence, stage: Stage) {
        if let Some(slot) = self.slots.get_mut(&sequence) {
            slot.stage = stage;
        }
    }
}

/// A change of the persistent state. In the variants that change an entry of a map, `None` removes
/// the entry.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Change {
    /// View and status. They change together, because a replica that moves to a view leaves the
    /// previous one.
    View(View, ViewStatus),
    /// The message that started the view.
    NewView(Option<Arc<Signed<NewView>>>),
    /// The pre-prepare (order) that this replica has accepted for a sequence number in the current
    /// view.
    Slot(Sequence, Option<Slot>),
    /// The latest proof that a batch was prepared at a sequence number.
    Certificate(Sequence, Option<Certificate>),
    /// The batch with this digest, and the last sequence number that it was assigned to.
    Batch(Digest, Option<(Sequence, Batch)>),
    /// The last stable checkpoint.
    Stable(Option<Stable>),
    /// The state at a checkpoint.
    Snapshot(Sequence, Option<Snapshot>),
    /// A snapshot of the current state, with this digest. The content follows from earlier changes,
    /// so it is not written again.
    SnapshotTaken(Digest),
    /// The last executed sequence number.
    Executed(Sequence),
    /// A value of the store.
    Value(String, Option<String>),
    /// The last request of a client.
    Session(Client, Record),
    /// The sequence number up to which sessions were forgotten.
    Forgotten(u64),
    /// Drops all sessions and resets [`Change::Forgotten`], when a transfer replaces a state that
    /// has diverged. The true sessions follow.
    SessionsCleared,
}

/// Returns the changes between two versions of a map.
fn differences<K: Element + Ord, V: Element + PartialEq>(
    new: &Map<K, V>,
    old: &Map<K, V>,
    change: impl Fn(K, Option<V>) -> Change,
) -> Vec<Change> {
    new.differences(old)
        .map(|(key, value)| change(key.clone(), value.cloned()))
        .collect()
}

fn set<K: Element + Ord, V: Element>(map: &mut Map<K, V>, key: K, value: Option<V>) {
    match value {
        Some(value) => map.insert(key, value),
        None => map.remove(&key),
    };
}

impl Service {
    /// Adds the changes that lead to this state from `old`, an earlier one.
    fn add_changes_since(&self, old: &Self, changes: &mut Vec<Change>) {
        if self.executed != old.executed {
            changes.push(Change::Executed(self.executed));
        }
        changes.extend(differences(&self.values, &old.values, Change::Value));
        let cleared = Records::default();
        let old_sessions = if self.sessions_can_follow(old) {
            &old.sessions
        } else {
            changes.push(Change::SessionsCleared);
            &cleared
        };
        let sessions = self.sessions.changed_since(old_sessions);
        changes.extend(sessions.map(|(client, last)| Change::Session(*client, last.clone())));
        let forgotten = self.sessions.forgotten();
        if forgotten != old_sessions.forgotten() {
            changes.push(Change::Forgotten(forgotten));
        }
    }

    /// True if writing and forgetting sessions can turn those of `old` into those of this state.
    fn sessions_can_follow(&self, old: &Self) -> bool {
        let forgotten = self.sessions.forgotten();
        old.sessions.forgotten() <= forgotten
            && self
                .sessions
                .removed_since(&old.sessions)
                .filter_map(|client| old.sessions.get(client))
                .all(|last| last.moment <= forgotten)
    }
}

/// This journal is written by hand, because one that is derived field by field cannot say that one
/// field is a copy of another. It would see each checkpoint as a new entry of `snapshots`, and
/// write the whole state. [`Change::SnapshotTaken`] writes a digest, and recovery copies `service`.
impl quorate_machine::Durable for Durable {
    type Change = Change;

    fn changes_since(&self, older: &Self) -> Vec<Change> {
        let mut changes = Vec::new();
        if (self.view, self.status) != (older.view, older.status) {
            changes.push(Change::View(self.view, self.status));
        }
        if self.new_view != older.new_view {
            changes.push(Change::NewView(self.new_view.clone()));
        }
        changes.extend(differences(&self.slots, &older.slots, Change::Slot));
        changes.extend(differences(
            &self.certificates,
            &older.certificates,
            Change::Certificate,
        ));
        changes.extend(differences(&self.batches, &older.batches, Change::Batch));
        if self.stable != older.stable {
            changes.push(Change::Stable(self.stable.clone()));
        }
        let dropped = self.snapshots.removed_since(&older.snapshots);
        changes.extend(dropped.map(|sequence| Change::Snapshot(*sequence, None)));
        // Order the changes so that recovery passes through each new snapshot in turn. The journal
        // then stores each value once, and recovered snapshots share their memory as they did
        // before.
        let mut reached = &older.service;
        for (sequence, snapshot) in self.snapshots.changed_since(&older.snapshots) {
            if (reached.executed..=self.service.executed).contains(sequence) {
                snapshot.service.add_changes_since(reached, &mut changes);
                changes.push(Change::SnapshotTaken(snapshot.digest));
                reached = &snapshot.service;
            } else {
                changes.push(Change::Snapshot(*sequence, Some(snapshot.clone())));
            }
        }
        self.service.add_changes_since(reached, &mut changes);
        changes
    }

    fn apply(&mut self, change: Change) {
        match change {
            Change::View(view, status) => {
                self.view = view;
                self.status = status;
            }
            Change::NewView(new_view) => self.new_view = new_view,
            Change::Slot(sequence, slot) => set(&mut self.slots, sequence, slot),
            Change::Certificate(sequence, certificate) => {
                set(&mut self.certificates, sequence, certificate);
            }
            Change::Batch(digest, batch) => set(&mut self.batches, digest, batch),
            Change::Stable(stable) => self.stable = stable,
            Change::Snapshot(sequence, service) => set(&mut self.snapshots, sequence, service),
            Change::SnapshotTaken(digest) => {
                let service = self.service.clone();
                let snapshot = Snapshot { digest, service };
                self.snapshots.insert(self.service.executed, snapshot);
            }
            Change::Executed(sequence) => self.service.executed = sequence,
            Change::Value(key, value) => set(&mut self.service.values, key, value),
            Change::Session(client, last) => self.service.sessions.insert(client, last),
            Change::Forgotten(sequence) => self.service.sessions.forget(sequence),
            Change::SessionsCleared => self.service.sessions = Records::default(),
        }
    }
}
