//! The simulated disk thread: a flush takes time, and the event loop keeps running meanwhile.

use std::collections::VecDeque;

use quorate_machine::{Machine, Output, Sealed};
use quorate_runtime::journal::{CommitQueue, Flush, PendingBatch, write_group};
use quorate_runtime::journal::{Journal, JournalError, Snapshot};

use super::Bug;
use super::disk::SimulatedDisk;

/// A journal on a simulated disk, and the batches that wait to be written to it. A batch has the
/// state changes and the outputs of one iteration of the event loop.
#[derive(Debug)]
pub(super) struct SimulatedFlush<M: Machine> {
    journal: Journal,
    disk: SimulatedDisk,
    commit_queue: CommitQueue<M>,
    queue: VecDeque<PendingBatch<M>>,
    /// The flush in progress: the number of its batches, and their outputs.
    flushing: Option<(usize, Vec<Output<M>>)>,
    snapshot: Option<Snapshot<M::Durable>>,
    failure: Option<JournalError>,
    submitted: usize,
    /// The durable state of the previous batch, which a seeded bug writes into snapshots.
    previous: Option<M::Durable>,
    bug: Option<Bug>,
}

impl<M: Machine> SimulatedFlush<M> {
    pub(super) fn new(journal: Journal, disk: SimulatedDisk, bug: Option<Bug>) -> Self {
        Self {
            journal,
            disk,
            commit_queue: CommitQueue::default(),
            queue: VecDeque::new(),
            flushing: None,
            snapshot: None,
            failure: None,
            submitted: 0,
            previous: None,
            bug,
        }
    }

    /// Begins to flush the waiting batches. Returns false if no batch waits, a flush is in
    /// progress, or the disk has failed.
    pub(super) fn begin(&mut self) -> bool {
        if self.flushing.is_some() || self.failure.is_some() {
            return false;
        }
        let Some(first) = self.queue.pop_front() else {
            return false;
        };
        self.failure = self.write(first).err();
        self.failure.is_none()
    }

    fn write(&mut self, first: PendingBatch<M>) -> Result<(), JournalError> {
        let group = write_group(&mut self.journal, first, &mut || self.queue.pop_front())?;
        let early = group.outputs.iter().filter(|it| self.leaves_early(it));
        let early = early.cloned().collect();
        self.commit_queue.complete(0, early);
        self.flushing = Some((group.count, group.outputs));
        if let Some(durable) = group.snapshot {
            self.snapshot = Some(self.journal.begin_snapshot(durable)?);
        }
        Ok(())
    }

    pub(super) fn has_snapshot(&self) -> bool {
        self.snapshot.is_some()
    }

    /// Writes the pending snapshot. Commits may have continued since the snapshot was taken.
    pub(super) fn write_snapshot(&mut self) {
        if let Some(snapshot) = self.snapshot.take() {
            match snapshot.write() {
                Ok(written) => self.journal.snapshot_written(written),
                Err(error) => self.failure = Some(error),
            }
        }
    }

    /// Ends the flush in progress.
    pub(super) fn complete(&mut self) {
        self.disk.complete();
        if let Some((count, mut outputs)) = self.flushing.take() {
            outputs.retain(|output| !self.leaves_early(output));
            self.commit_queue.complete(count, outputs);
        }
    }

    /// True if a seeded bug lets some outputs leave before they are durable.
    pub(super) fn sends_early(&self) -> bool {
        matches!(self.bug, Some(Bug::SendBeforeFlush | Bug::ReplyBeforeFlush))
    }

    fn leaves_early(&self, output: &Output<M>) -> bool {
        self.bug == Some(Bug::SendBeforeFlush)
            || self.bug == Some(Bug::ReplyBeforeFlush) && matches!(output, Output::Event(_))
    }
}

impl<M: Machine> Flush<M> for SimulatedFlush<M> {
    fn submit(&mut self, sealed: Sealed<M>, durable: &M::Durable) -> Result<(), JournalError> {
        self.submitted += 1;
        let is_skipped = match self.bug {
            Some(Bug::BootForgotten) => self.submitted == 1,
            Some(Bug::FailureIgnored) => self.failure.is_some(),
            Some(_) | None => false,
        };
        if is_skipped {
            let outputs = sealed.persist(|_| Ok::<(), JournalError>(()))?;
            self.commit_queue.complete(0, outputs);
            return Ok(());
        }
        let previous = self.previous.replace(durable.clone());
        let snapshot = match (self.bug, &previous) {
            (Some(Bug::StaleSnapshot), Some(previous)) => previous,
            (Some(_) | None, _) => durable,
        };
        let needs_snapshot = self.journal.needs_snapshot();
        let pending = self.commit_queue.push(sealed, snapshot, needs_snapshot)?;
        self.queue.extend(pending);
        Ok(())
    }

    fn finished(&mut self) -> Result<Vec<Output<M>>, JournalError> {
        if self.bug != Some(Bug::FailureIgnored)
            && let Some(error) = self.failure.take()
        {
            return Err(error);
        }
        Ok(self.commit_queue.take())
    }

    fn in_flight(&self) -> usize {
        if self.failure.is_some() {
            return 0;
        }
        self.commit_queue.in_flight()
    }
}
