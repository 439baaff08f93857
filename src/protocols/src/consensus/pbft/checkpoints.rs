//! Checkpoints (§4.3).
//!
//! A replica must keep its log until enough other replicas no longer need it. At each sequence
//! number that is a multiple of the checkpoint interval, it therefore signs the digest of its
//! state. If a quorum signs the same digest, the checkpoint is *stable*: at least f + 1 correct
//! replicas have that state, and the signatures prove this to anyone. All pre-prepares, votes and
//! certificates up to the checkpoint are then dropped, and a view change starts from the
//! checkpoint.
//!
//! The stable checkpoint is also the low watermark h. Replicas accept pre-prepares only up to the
//! high watermark, which is h plus a fixed window. This bounds the log, and keeps a Byzantine
//! primary from exhausting the sequence numbers.
//!
//! A replica may learn of a stable checkpoint before it has executed that far. While the other
//! replicas still have the batches, it can catch up by executing them. So it keeps its own log
//! until it has reached the checkpoint itself, or until a new view starts after the checkpoint. If
//! the others have dropped the batches, it requests their state: see `transfer.rs`.

use alloc::vec::Vec;

use super::durable::{Durable, Snapshot};
use super::keys::{Keys, Signed};
use super::statements::{Checkpoint, Message, Sequence, Stable};
use super::tree::StateTree;
use super::{Event, Pbft};
use quorate_machine::{Map, NodeId, Outbox, State};

impl<K: Keys> Pbft<K> {
    /// §4.3: after executing a sequence number that is a multiple of the interval, a replica takes
    /// a checkpoint, and multicasts ⟨CHECKPOINT, n, d, i⟩.
    pub(super) fn take_checkpoint(&self, state: &mut State<Self>, out: &mut Outbox<Self>) {
        let service = &state.durable.service;
        if !self.is_checkpoint(service.executed) {
            return;
        }
        let base = state.volatile.latest_tree();
        let tree = StateTree::of(&self.keys, service.clone(), base, self.page_bytes_max);
        let checkpoint = self.keys.signed(self.me, tree.checkpoint());
        Self::keep_snapshot(state, tree);
        out.broadcast(self.others(), &Message::Checkpoint(checkpoint.clone()));
        self.count_checkpoint(state, checkpoint, out);
    }

    /// Keeps the state at a checkpoint on the disk, and its tree in memory.
    pub(super) fn keep_snapshot(state: &mut State<Self>, tree: StateTree) {
        let Checkpoint { sequence, digest } = tree.checkpoint();
        let service = tree.service().clone();
        let snapshot = Snapshot { digest, service };
        state.durable.snapshots.insert(sequence, snapshot);
        state.volatile.trees.insert(sequence, tree);
    }

    /// §4.3: a replica collects the checkpoint messages of the others.
    pub(super) fn on_checkpoint(
        &self,
        state: &mut State<Self>,
        checkpoint: Signed<Checkpoint>,
        out: &mut Outbox<Self>,
    ) {
        let sequence = checkpoint.value.sequence;
        let low = state.durable.low();
        if !self.is_peer(checkpoint.by) || !self.is_checkpoint(sequence) {
            return;
        }
        // A replica that has just caught up often votes after the checkpoint is stable.
        self.end_loan(state, &checkpoint);
        if sequence <= low || !self.keys.is_genuine(&checkpoint) {
            return;
        }
        if !self.is_within(low, sequence) {
            self.drop_votes_above_window(state, checkpoint.by);
        }
        self.count_checkpoint(state, checkpoint, out);
    }

    /// §4.3: 2f + 1 checkpoint messages with the same digest prove a checkpoint, which is then
    /// stable. This replica adopts it only if its own state had that digest too.
    fn count_checkpoint(
        &self,
        state: &mut State<Self>,
        checkpoint: Signed<Checkpoint>,
        out: &mut Outbox<Self>,
    ) {
        let Checkpoint { sequence, digest } = checkpoint.value;
        let checkpoints = &mut state.volatile.checkpoints;
        let votes = checkpoints.entry_or_insert_with(sequence, Map::default);
        votes.insert(checkpoint.by, checkpoint);
        let mut same: Vec<_> = votes
            .iter()
            .filter(|(_, vote)| vote.value.digest == digest)
            .map(|(by, vote)| (*by, vote.signature.clone()))
            .collect();
        let mine = state.durable.snapshots.get(&sequence);
        let is_mine = mine.is_some_and(|snapshot| snapshot.checkpoint().digest == digest);
        if !is_mine || same.len() < self.sizes.checkpoints {
            return;
        }
        same.truncate(self.sizes.checkpoints);
        let stable = Stable {
            checkpoint: Checkpoint { sequence, digest },
            proof: self.keys.join(same),
        };
        self.stabilise(state, stable, out);
    }

    /// Adopts a stable checkpoint within a view. The high watermark rises, so a primary may be able
    /// to order more requests.
    pub(super) fn stabilise(
        &self,
        state: &mut State<Self>,
        stable: Stable,
        out: &mut Outbox<Self>,
    ) {
        self.adopt_checkpoint(state, stable, out);
        self.resume_ordering(state, out);
    }

    /// §4.3: a stable checkpoint becomes the low watermark. The replica "discards all pre-prepare,
    /// prepare, and commit messages with sequence number less than or equal to n from its log … all
    /// earlier checkpoints".
    pub(super) fn adopt_checkpoint(
        &self,
        state: &mut State<Self>,
        stable: Stable,
        out: &mut Outbox<Self>,
    ) {
        let checkpoint = stable.checkpoint;
        let low = checkpoint.sequence;
        let Durable {
            slots,
            certificates,
            batches,
            snapshots,
            ..
        } = &mut state.durable;
        slots.retain(|sequence, _| *sequence > low);
        certificates.retain(|sequence, _| *sequence > low);
        batches.retain(|_, (sequence, _)| *sequence > low);
        snapshots.retain(|sequence, _| *sequence >= low);
        state.durable.stable = Some(stable);
        state.volatile.votes.retain(|sequence, _| *sequence > low);
        state
            .volatile
            .checkpoints
            .retain(|sequence, _| *sequence > low);
        // A new view may start beyond all snapshots. The latest tree then shortens the transfer.
        let trees = &mut state.volatile.trees;
        let first_kept = trees.last().map_or(low, |(latest, _)| low.min(*latest));
        trees.retain(|sequence, _| *sequence >= first_kept);
        self.update_transfers(state, out);
        out.emit(Event::Stabilised { checkpoint });
    }

    /// True if a quorum signed this checkpoint.
    pub(super) fn is_stable(&self, stable: &Stable) -> bool {
        let Stable { checkpoint, proof } = stable;
        let nodes = self.sizes.replicas;
        let enough = self.sizes.checkpoints;
        self.is_checkpoint(checkpoint.sequence)
            && self.keys.proves(proof, checkpoint, nodes, enough)
    }

    /// True if a checkpoint is taken at this sequence number.
    fn is_checkpoint(&self, sequence: Sequence) -> bool {
        sequence.0.checked_rem(self.watermarks.interval) == Some(0)
    }

    /// Drops a replica's votes above the high watermark, to make room for its next one.
    ///
    /// Such a vote shows that this replica may be lagging. One for each sender is enough to detect
    /// that, and keeps memory bounded.
    fn drop_votes_above_window(&self, state: &mut State<Self>, voter: NodeId) {
        let low = state.durable.low();
        let checkpoints = &mut state.volatile.checkpoints;
        let sequences: Vec<Sequence> = checkpoints.keys().copied().collect();
        for sequence in sequences {
            if !self.is_within(low, sequence)
                && let Some(votes) = checkpoints.get_mut(&sequence)
            {
                votes.remove(&voter);
            }
        }
        checkpoints.retain(|_, votes| !votes.is_empty());
    }

    /// Rebuilds the trees of digests after a crash, which hashes the whole state once.
    pub(super) fn restore_trees(&self, state: &mut State<Self>) {
        let State { durable, volatile } = state;
        // The journal recovers each snapshot as a clone of the state (`Change::SnapshotTaken`).
        // They share their memory, so each tree after the first costs only what has changed.
        let mut services: Vec<_> = durable
            .snapshots
            .values()
            .map(|snapshot| snapshot.service.clone())
            .collect();
        if durable.service.executed < durable.low() {
            // A new view has discarded all snapshots, and the coming transfer needs a base.
            services.push(durable.service.clone());
        }
        for service in services {
            let base = volatile.latest_tree();
            let tree = StateTree::of(&self.keys, service, base, self.page_bytes_max);
            volatile.trees.insert(tree.checkpoint().sequence, tree);
        }
    }

    /// Restores this replica's own checkpoint votes after a crash. No other node sends them back,
    /// and with f replicas down no checkpoint becomes stable without them.
    pub(super) fn restore_checkpoint_votes(&self, state: &mut State<Self>) {
        let durable = &state.durable;
        for (sequence, snapshot) in durable.snapshots.range(durable.low().next()..) {
            let vote = self.keys.signed(self.me, snapshot.checkpoint());
            let votes = Map::from_iter([(self.me, vote)]);
            state.volatile.checkpoints.insert(*sequence, votes);
        }
    }
}
