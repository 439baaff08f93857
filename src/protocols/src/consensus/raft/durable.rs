//! The persistent state of a node, and the changes that its journal records.

use alloc::vec::Vec;
use core::mem::take;

use serde::{Deserialize, Serialize};

use super::{
    Application, Cursor, Entry, Index, KeyValues, Log, Piece, Position, Snapshot, Spool, Term,
};
use quorate_machine::NodeId;

/// The size at which a [`Change::Pieces`] is full, in bytes. The journal holds each change in
/// memory several times while it encodes or decodes it.
const PIECES_BYTES: usize = 64 << 10;
/// The size from which a snapshot is not written as one change, in bytes.
const BULKY_BYTES: usize = 1 << 20;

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
    /// The part of an incoming snapshot that is on its way to the journal.
    #[serde(skip)]
    pub spool: Spool<A>,
}

/// A change of the persistent state.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(bound = "")]
pub enum Change<A: Application = KeyValues> {
    /// Term and vote. They change together, because a vote belongs to a term.
    Ballot(Term, Option<NodeId>),
    /// A snapshot was installed. Its content may follow as [`Change::Pieces`].
    Snapshot(Snapshot<A>),
    /// These values and sessions belong to the snapshot.
    Pieces(Vec<Piece<A>>),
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
    /// A large snapshot has begun to arrive.
    SpoolBegun {
        /// The number of the transfer.
        attempt: u64,
        /// The snapshot without its values and sessions.
        snapshot: Snapshot<A>,
    },
    /// These values and sessions belong to the arriving snapshot.
    Spooled(Vec<Piece<A>>),
    /// The arriving snapshot is complete, and was installed.
    SpoolInstalled,
    /// The transfer is over, whether it was complete or not.
    SpoolDropped,
}

/// A journal that is derived field by field would store the content of each snapshot. This one
/// notes only that a snapshot was taken, and recovery computes it from the log.
impl<A: Application> quorate_machine::Durable for Durable<A> {
    type Change = Change<A>;

    fn changes_since(&self, older: &Self) -> Vec<Change<A>> {
        let mut changes = Vec::new();
        self.visit_changes(older, &mut |change| changes.push(change));
        changes
    }

    /// Copies one piece or entry at a time, so that the store is never in memory twice.
    fn into_changes(self, visit: &mut dyn FnMut(Change<A>)) {
        self.visit_changes(&Self::default(), &mut |change| {
            if let Change::Snapshot(snapshot) = change {
                in_pieces(&snapshot, visit);
            } else {
                visit(change);
            }
        });
    }

    fn is_bulky(change: &Change<A>) -> bool {
        let Change::Snapshot(snapshot) = change else {
            return false;
        };
        let start = Cursor::default();
        let mut pieces = snapshot.store.pieces(&start).flatten();
        pieces.any(|(_, after)| after.bytes > BULKY_BYTES)
    }

    fn needs_journal(&self) -> bool {
        self.spool.is_partly_written()
    }

    fn apply(&mut self, change: Change<A>) {
        match change {
            Change::Ballot(term, vote) => {
                self.term = term;
                self.vote = vote;
            }
            Change::Snapshot(snapshot) => self.snapshot = snapshot,
            Change::Pieces(pieces) => {
                for piece in pieces {
                    A::add(&mut self.snapshot.store, piece);
                }
            }
            Change::SnapshotTaken {
                position,
                clients_max,
            } => self.take(position, clients_max),
            Change::Compacted(position) => self.log.compact(position),
            Change::Truncated(index) => self.log.truncate(index),
            Change::Appended(entry) => self.log.push(entry),
            Change::Committed(index) => self.committed = index,
            Change::SpoolBegun { attempt, snapshot } => self.spool.recover(attempt, snapshot),
            Change::Spooled(pieces) => self.spool.recover_pieces(pieces),
            Change::SpoolInstalled => {
                if let Some(snapshot) = self.spool.recover_installation() {
                    self.snapshot = snapshot;
                }
            }
            Change::SpoolDropped => self.spool.clear(),
        }
    }
}

/// Visits the changes that install `snapshot`, none of which is much longer than its largest value.
fn in_pieces<A: Application>(snapshot: &Snapshot<A>, visit: &mut dyn FnMut(Change<A>)) {
    visit(Change::Snapshot(snapshot.without_pieces()));
    let mut is_encodable = true;
    let pieces = A::pieces(&snapshot.store, A::Place::default()).map_while(|next| {
        is_encodable = next.is_some();
        next.map(|(piece, _)| piece)
    });
    in_groups(pieces, |pieces| visit(Change::Pieces(pieces)));
    if !is_encodable {
        // The journal fails to encode this too, and reports the reason.
        visit(Change::Snapshot(snapshot.clone()));
    }
}

/// Visits the pieces in groups of about [`PIECES_BYTES`].
pub(super) fn in_groups<A: Application>(
    pieces: impl Iterator<Item = Piece<A>>,
    mut visit: impl FnMut(Vec<Piece<A>>),
) {
    let mut group = Vec::new();
    let mut bytes = 0;
    for piece in pieces {
        bytes += A::piece_bytes(&piece);
        group.push(piece);
        if bytes >= PIECES_BYTES {
            visit(take(&mut group));
            bytes = 0;
        }
    }
    if !group.is_empty() {
        visit(group);
    }
}

impl<A: Application> Durable<A> {
    /// Passes the changes that turn `older` into this state to `visit`.
    fn visit_changes(&self, older: &Self, visit: &mut dyn FnMut(Change<A>)) {
        if (self.term, self.vote) != (older.term, older.vote) {
            visit(Change::Ballot(self.term, self.vote));
        }
        let new = &self.snapshot;
        let installed = self.spool.visit_changes(&older.spool, visit);
        let old = installed.unwrap_or(&older.snapshot);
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
                // makes it free the old store first, so that it never holds both.
                visit(Change::Snapshot(Snapshot::default()));
            }
            visit(Change::Snapshot(new.clone()));
        }
        let mut before = older.log.clone();
        if self.log.base() != before.base() {
            visit(Change::Compacted(self.log.base()));
            before.compact(self.log.base());
        }
        let shared = self.log.shared_with(&before);
        if shared < before.last().index {
            visit(Change::Truncated(shared));
        }
        for entry in self.log.entries_after(shared) {
            visit(Change::Appended(entry.clone()));
        }
        if is_taken {
            let sessions = &new.store.sessions;
            // The limit matters only if sessions were dropped, and then the store has exactly as
            // many as the limit allows.
            let forgets = sessions.forgotten() > old.store.sessions.forgotten();
            let clients = forgets.then(|| u32::try_from(sessions.len()).ok());
            visit(Change::SnapshotTaken {
                position: new.position,
                clients_max: clients.flatten().unwrap_or(u32::MAX),
            });
        }
        if self.committed != older.committed {
            visit(Change::Committed(self.committed));
        }
    }

    /// Advances the snapshot to `position` by applying entries of the log.
    fn take(&mut self, position: Position, clients_max: u32) {
        let snapshot = &mut self.snapshot;
        let mut index = snapshot.position.index.next();
        while index <= position.index
            && let Some(entry) = self.log.get(index)
        {
            snapshot.store.apply(index, entry, clients_max);
            index = index.next();
        }
        snapshot.members = self.log.members_at(position.index).or(snapshot.members);
        snapshot.position = position;
    }
}
