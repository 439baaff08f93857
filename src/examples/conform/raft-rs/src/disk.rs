//! A node's storage.

use raft::prelude::*;
use raft::{Error, GetEntriesContext, StorageError};

/// The term, the vote, the latest snapshot, and the entries after the snapshot.
#[derive(Clone, Default)]
pub struct Disk {
    pub hard_state: HardState,
    /// The state machine has no data, so a snapshot is only its index, term and members.
    pub snapshot: SnapshotMetadata,
    entries: Vec<Entry>,
}

impl Disk {
    pub fn new(voters: Vec<u64>) -> Self {
        let mut disk = Self::default();
        disk.snapshot.mut_conf_state().voters = voters;
        disk
    }

    /// Stores what the library asks for.
    pub fn write(&mut self, ready: &Ready) {
        if !ready.snapshot().is_empty() {
            self.snapshot = ready.snapshot().get_metadata().clone();
            self.entries.clear();
        }
        if let Some(first) = ready.entries().first() {
            self.entries.truncate(self.position(first.index));
            self.entries.extend_from_slice(ready.entries());
        }
        if let Some(hard_state) = ready.hs() {
            self.hard_state = hard_state.clone();
        }
    }

    /// Replaces the entries up to and including `index` by a snapshot.
    pub fn compact(&mut self, index: u64, members: ConfState) {
        self.snapshot.term = self.term(index).expect("an applied entry is stored");
        self.entries.drain(..self.position(index + 1));
        self.snapshot.index = index;
        self.snapshot.set_conf_state(members);
    }

    /// Returns the index and the term of the last entry, which the snapshot may cover.
    pub fn last(&self) -> (u64, u64) {
        let covered = (self.snapshot.index, self.snapshot.term);
        self.entries
            .last()
            .map_or(covered, |entry| (entry.index, entry.term))
    }

    fn position(&self, index: u64) -> usize {
        (index - self.snapshot.index - 1) as usize
    }
}

impl Storage for Disk {
    fn initial_state(&self) -> raft::Result<RaftState> {
        let members = self.snapshot.get_conf_state().clone();
        Ok(RaftState::new(self.hard_state.clone(), members))
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        _: GetEntriesContext,
    ) -> raft::Result<Vec<Entry>> {
        if low <= self.snapshot.index {
            return Err(Error::Store(StorageError::Compacted));
        }
        let mut entries = self.entries[self.position(low)..self.position(high)].to_vec();
        raft::util::limit_size(&mut entries, max_size.into());
        Ok(entries)
    }

    fn term(&self, index: u64) -> raft::Result<u64> {
        if index < self.snapshot.index {
            return Err(Error::Store(StorageError::Compacted));
        }
        if index == self.snapshot.index {
            return Ok(self.snapshot.term);
        }
        let entry = self.entries.get(self.position(index));
        Ok(entry.ok_or(StorageError::Unavailable)?.term)
    }

    fn first_index(&self) -> raft::Result<u64> {
        Ok(self.snapshot.index + 1)
    }

    fn last_index(&self) -> raft::Result<u64> {
        Ok(self.last().0)
    }

    fn snapshot(&self, _least_index: u64, _receiver: u64) -> raft::Result<Snapshot> {
        let mut snapshot = Snapshot::default();
        snapshot.set_metadata(self.snapshot.clone());
        Ok(snapshot)
    }
}
