//! The persistent state of a node, and the changes that its journal records.

use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::{Application, Entry, Index, KeyValues, Log, Position, Snapshot, Term};
use quorate_machine::NodeId;

/// The state that survives a crash (Figure 2, persistent state).
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(bound = "")]
pub struct Durable<A: Application = KeyValues> {
    /// `currentTerm`: the latest term that this node has seen.
    pub term: Term,
    /// `votedFor`: the candidate that this node voted for in the current term.
    pub vote: Option<NodeId>,
    /// The state after some committed entry (§7). The snapshot covers all compacted entries, and
    /// possibly some entries that are still in the log.
    pub snapshot: Snapshot<A>,
    /// `log[]`: the entries that have not been compacted.
    pub log: Log<A>,
    /// An index up to which the log is known to be committed. Raft does not need it. A
    /// [server](super::server::Server::commit_interval) keeps it, to notice after a restart that
    /// the other members have lost entries.
    pub committed: Index,
}

/// A change of the persistent state.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(bound = "")]
pub enum Change<A: Application = KeyValues> {
    /// Term and vote. They change together, because a vote belongs to a term.
    Ballot(Term, Option<NodeId>),
    /// A snapshot was installed.
    Snapshot(Snapshot<A>),
    /// The snapshot advanced to this position. Its content follows from the log, so it is not
    /// written again.
    SnapshotTaken {
        /// The last entry that the snapshot includes.
        position: Position,
        /// The number of clients whose sessions the store keeps.
        clients_max: u32,
    },
    /// The log up to this position was dropped. If the log did not contain this position, the whole
    /// log was dropped.
    Compacted(Position),
    /// All entries after this index were dropped.
    Truncated(Index),
    /// An entry was appended.
    Appended(Entry<A>),
    /// The log up to this index is known to be committed.
    Committed(Index),
}

/// A derived journal would store the content of each snapshot. This one notes only that a snapshot
/// was taken, and recovery computes it from the log.
impl<A: Application> quorate_machine::Durable for Durable<A> {
    type Change = Change<A>;

    fn changes_since(&self, older: &Self) -> Vec<Change<A>> {
        let mut changes = Vec::new();
        if (self.term, self.vote) != (older.term, older.vote) {
            changes.push(Change::Ballot(self.term, self.vote));
        }
        let new = &self.snapshot;
        let old = &older.snapshot;
        let is_another = new != old;
        // If the log has all entries between the two snapshots, recovery can rebuild the new
        // snapshot from the old one, so the journal need not store its content.
        let is_taken = is_another
            && new.position.index > old.position.index
            && self.log.base().index <= old.position.index
            && self.log.contains(new.position);
        if is_another && !is_taken {
            if old.position != Position::default() {
                // Recovery applies each change before it decodes the next one. This empty snapshot
                // makes it free the old store first, so that it never holds both stores.
                changes.push(Change::Snapshot(Snapshot::default()));
            }
            changes.push(Change::Snapshot(new.clone()));
        }
        let mut before = older.log.clone();
        if self.log.base() != before.base() {
            changes.push(Change::Compacted(self.log.base()));
            before.compact(self.log.base());
        }
        let shared = self.log.shared_with(&before);
        if shared < before.last().index {
            changes.push(Change::Truncated(shared));
        }
        let added = self.log.after(shared, u32::MAX);
        changes.extend(added.into_iter().map(Change::Appended));
        if is_taken {
            let sessions = &new.store.sessions;
            // The limit matters only if sessions were dropped, and then the store has exactly as
            // many as the limit allows.
            let forgets = sessions.forgotten() > old.store.sessions.forgotten();
            let clients = forgets.then(|| u32::try_from(sessions.len()).ok());
            changes.push(Change::SnapshotTaken {
                position: new.position,
                clients_max: clients.flatten().unwrap_or(u32::MAX),
            });
        }
        if self.committed != older.committed {
            changes.push(Change::Committed(self.committed));
        }
        changes
    }

    fn apply(&mut self, change: Change<A>) {
        match change {
            Change::Ballot(term, vote) => {
                self.term = term;
                self.vote = vote;
            }
            Change::Snapshot(snapshot) => self.snapshot = snapshot,
            Change::SnapshotTaken {
                position,
                clients_max,
            } => self.take(position, clients_max),
            Change::Compacted(position) => self.log.compact(position),
            Change::Truncated(index) => self.log.truncate(index),
            Change::Appended(entry) => self.log.push(entry),
            Change::Committed(index) => self.committed = index,
        }
    }
}

impl<A: Application> Durable<A> {
    /// Advances the snapshot to `position` by applying entries of the log.
    fn take(&mut self, position: Position, clients_max: u32) {
        let snapshot = &mut self.snapshot;
        let mut index = snapshot.position.index.next();
        while index <= position.index
            && let Some(entry) = self.log.get(index)
        {
            snapshot.store.apply(index, &entry.command, clients_max);
            index = index.next();
        }
        snapshot.members = self.log.members_at(position.index).or(snapshot.members);
        snapshot.position = position;
    }
}
