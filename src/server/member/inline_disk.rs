//! Synchronous commits on the thread of the event loop, for nodes that have only one thread: nodes
//! in replayed traces and in tests. `quorate serve` uses the runtime's `Writer` instead, which has
//! a thread of its own.

use quorate_machine::{Durable, Machine, Output, Sealed};
use quorate_runtime::journal::{Flush, Journal, JournalError};

/// Makes changes durable.
pub trait Disk<D: Durable>: Send + 'static {
    /// Makes `changes` durable atomically: after a crash either all or none of them are there, and
    /// all of them once this has returned.
    ///
    /// # Errors
    ///
    /// If the changes may not be durable. The content of the disk is then unknown, and the node
    /// must stop.
    fn commit(&mut self, changes: &[D::Change]) -> Result<(), JournalError>;

    /// Compacts the disk if that is due. `durable` is the state after all commits.
    ///
    /// # Errors
    ///
    /// The same as for [`Disk::commit`].
    fn tidy(&mut self, durable: &D) -> Result<(), JournalError>;
}

impl<D: Durable> Disk<D> for Journal {
    fn commit(&mut self, changes: &[D::Change]) -> Result<(), JournalError> {
        Journal::commit(self, changes)
    }

    fn tidy(&mut self, durable: &D) -> Result<(), JournalError> {
        if self.needs_snapshot() {
            self.compact(durable)?;
        }
        Ok(())
    }
}

/// A `Flush` that commits each batch synchronously, so that the event loop waits for the disk.
#[derive(Debug)]
pub struct Inline<M: Machine, D> {
    disk: D,
    outputs: Vec<Output<M>>,
}

impl<M: Machine, D> Inline<M, D> {
    /// Creates a flusher that commits to `disk`.
    pub fn new(disk: D) -> Self {
        Self {
            disk,
            outputs: Vec::new(),
        }
    }

    /// The disk that was given to [`Inline::new`], so that a test can inspect what was committed.
    pub fn disk(&self) -> &D {
        &self.disk
    }
}

impl<M: Machine, D: Disk<M::Durable>> Flush<M> for Inline<M, D> {
    fn submit(&mut self, sealed: Sealed<M>, durable: &M::Durable) -> Result<(), JournalError> {
        self.outputs
            .extend(sealed.persist(|changes| self.disk.commit(changes))?);
        self.disk.tidy(durable)
    }

    fn finished(&mut self) -> Result<Vec<Output<M>>, JournalError> {
        Ok(std::mem::take(&mut self.outputs))
    }

    fn in_flight(&self) -> usize {
        0
    }
}
