//! The message log (§4.2): the pre-prepares (here also called *orders*) that a replica has
//! accepted, and their batches.
//!
//! A *slot*, the log's record of one sequence number, names its batch by a digest, and the batch is
//! stored apart from it. A new view contains only digests (§4.4), so a replica can have an order
//! whose batch it lacks.

use alloc::vec::Vec;

use super::Pbft;
use super::durable::{Durable, Slot};
use super::keys::{Digest, Keys, Signed};
use super::statements::{Assignment, Batch, PrePrepare, Sequence};

impl<K: Keys> Pbft<K> {
    /// True if a sequence number is between the watermarks: h < n ≤ H (§4.3).
    pub(super) fn is_within(&self, low: Sequence, sequence: Sequence) -> bool {
        let high = low.0.saturating_add(self.watermarks.window);
        sequence > low && sequence.0 <= high
    }

    /// Returns the batch with this digest, if this replica has it. Every replica has the null
    /// request.
    pub(super) fn batch<'a>(&self, durable: &'a Durable, digest: &Digest) -> Option<&'a Batch> {
        const NULL: &Batch = &Batch(Vec::new());
        match durable.batches.get(digest) {
            Some((_, batch)) => Some(batch),
            None => (*digest == self.null()).then_some(NULL),
        }
    }

    /// The digest of the null request.
    pub(super) fn null(&self) -> Digest {
        self.keys.digest(&Batch::default())
    }

    /// Stores the batch of an order, if it came with the order, and keeps it until a checkpoint
    /// covers the order. Returns the sequence numbers that may now advance, with the order's last.
    ///
    /// A new view may assign a batch that this replica lacks. If that batch now arrives with the
    /// order for another sequence number, the slots that were waiting for it can advance too.
    pub(super) fn store_batch(
        &self,
        durable: &mut Durable,
        assignment: Assignment,
        batch: Option<Batch>,
    ) -> Vec<Sequence> {
        let Assignment {
            sequence, digest, ..
        } = assignment;
        let is_new = batch.is_some() && self.batch(durable, &digest).is_none();
        let slots = durable.slots.iter();
        let lacking =
            slots.filter(|(other, slot)| is_new && slot.digest == digest && **other != sequence);
        let sequences: Vec<Sequence> = lacking.map(|(other, _)| *other).chain([sequence]).collect();
        let batches = &mut durable.batches;
        if let Some(batch) = batch.filter(|batch| !batch.0.is_empty()) {
            batches.entry_or_insert_with(digest, || (sequence, batch));
        }
        if let Some((last, _)) = batches.get_mut(&digest) {
            *last = sequences.iter().copied().fold(*last, Sequence::max);
        }
        sequences
    }

    /// Rebuilds the signed pre-prepare for `sequence` in the current view, and returns it with its
    /// batch. Returns `None` if this replica lacks the pre-prepare or the batch.
    pub(super) fn order_at(
        &self,
        durable: &Durable,
        sequence: Sequence,
    ) -> Option<(Signed<PrePrepare>, Batch)> {
        let Slot {
            digest,
            pre_prepare,
            ..
        } = durable.slots.get(&sequence)?;
        let assignment = Assignment {
            view: durable.view,
            sequence,
            digest: *digest,
        };
        let order = Signed {
            by: self.sizes.primary(durable.view),
            value: PrePrepare(assignment),
            signature: pre_prepare.clone(),
        };
        Some((order, self.batch(durable, digest)?.clone()))
    }
}
