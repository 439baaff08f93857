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
use super::{Event, Pbft};
use quorate_machine::{Map, Outbox, State};

impl<K: Keys> Pbft<K> {
    /// True if a checkpoint is taken at this sequence number.
    fn is_checkpoint(&self, sequence: Sequence) -> bool {
        sequence.0.checked_rem(self.watermarks.interval) == Some(0)
    }

    /// Takes a checkpoint and broadcasts its digest, if the batch that was just executed is at a
    /// checkpoint's sequence number.
    pub(super) fn take_checkpoint(&self, state: &mut State<Self>, out: &mut Outbox<Self>) {
        let service = &state.durable.service;
        if !self.is_checkpoint(service.executed) {
            return;
        }
        let snapshot = Snapshot::of(&self.keys, service.clone(), self.page_bytes_max);
        let checkpoint = self.keys.signed(self.me, snapshot.checkpoint());
        (state.durable.snapshots).insert(service.executed, snapshot);
        out.broadcast(self.others(), &Message::Checkpoint(checkpoint.clone()));
        self.count_checkpoint(state, checkpoint, out);
    }

    /// Handles the checkpoint message of another replica.
    pub(super) fn on_checkpoint(
        &self,
        state: &mut State<Self>,
        checkpoint: Signed<Checkpoint>,
        out: &mut Outbox<Self>,
    ) {
        let sequence = checkpoint.value.sequence;
        let low = state.durable.low();
        let is_theirs = self.is_replica(checkpoint.by) && checkpoint.by != self.me;
        if !is_theirs || !self.is_checkpoint(sequence) {
            return;
        }
        // A replica that has just caught up often votes after the checkpoint is stable.
        self.end_loan(state, &checkpoint);
        if sequence <= low || !self.keys.is_genuine(&checkpoint) {
            return;
        }
        if !self.is_within(low, sequence) {
            // The checkpoint is above the high watermark, so this replica may be lagging. One such
            // message per sender is enough to detect that. Dropping the sender's other votes above
            // the watermark keeps memory bounded.
            let votes = &mut state.volatile.checkpoints;
            let beyond: Vec<Sequence> = votes.keys().copied().collect();
            for sequence in beyond {
                if !self.is_within(low, sequence)
                    && let Some(votes) = votes.get_mut(&sequence)
                {
                    votes.remove(&checkpoint.by);
                }
            }
            votes.retain(|_, votes| !votes.is_empty());
        }
        self.count_checkpoint(state, checkpoint, out);
    }

    /// Counts a checkpoint message. The checkpoint becomes stable once a quorum has signed the same
    /// digest, and this replica's own state had that digest too (§4.3).
    fn count_checkpoint(
        &self,
        state: &mut State<Self>,
        checkpoint: Signed<Checkpoint>,
        out: &mut Outbox<Self>,
    ) {
        let Checkpoint { sequence, digest } = checkpoint.value;
        let votes = (state.volatile.checkpoints).entry_or_insert_with(sequence, Map::default);
        votes.insert(checkpoint.by, checkpoint);
        let same = votes.iter().filter(|(_, vote)| vote.value.digest == digest);
        let mut same: Vec<_> = same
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
        self.order(state, out);
    }

    /// Adopts a stable checkpoint as the low watermark. As in §4.3, the replica "discards all
    /// pre-prepare, prepare, and commit messages with sequence number less than or equal to n from
    /// its log … all earlier checkpoints".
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
        slots.retain(|sequence, _| low < *sequence);
        certificates.retain(|sequence, _| low < *sequence);
        batches.retain(|_, (sequence, _)| low < *sequence);
        snapshots.retain(|sequence, _| low <= *sequence);
        state.durable.stable = Some(stable);
        state.volatile.votes.retain(|sequence, _| low < *sequence);
        state
            .volatile
            .checkpoints
            .retain(|sequence, _| low < *sequence);
        Self::abandon_obsolete_transfer(state);
        self.dismiss_needless_source(state);
        self.begin_rounds(state, out);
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
}
