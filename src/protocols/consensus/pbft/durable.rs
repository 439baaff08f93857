//! The persistent state of a replica, and the changes that its journal records.

use alloc::sync::Arc;
use alloc::vec::Vec;

use serde::{Deserialize, Serialize};

use super::keys::{Digest, Keys, Signature, Signed};
use super::statements::{
    Batch, Certificate, Checkpoint, Client, Entry, NewView, Page, Patch, Piece, Request, Sequence,
    Stable, Start, View, ViewStatus,
};
use quorate_machine::{Element, Map};
use quorate_values::kv::{Record, Records, Reply, Seen};
use quorate_values::{bytes::Bytes, keyspace::Keyspace};

/// The replicated state machine: a key-value store with client sessions.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Service {
    /// The last executed sequence number.
    pub executed: Sequence,
    /// The values by key.
    pub values: Keyspace,
    /// The last request of each client, with its sequence number.
    pub sessions: Records<Client>,
}

/// The key of a request's session: the node that signed the request, and the client id in it.
pub fn client(request: &Signed<Request>) -> Client {
    (request.by, request.value.request_id.client)
}

impl Service {
    /// Looks up a request in the sessions.
    fn look(&self, request: &Signed<Request>) -> Seen<'_> {
        let Request {
            request_id,
            operation,
        } = &request.value;
        // An id that names a sequence number beyond this replica's is not refused here, because the
        // replica may only be lagging. `execute` decides, by the sequence number at which the
        // request is ordered.
        self.sessions
            .look(&client(request), *request_id, operation, u64::MAX)
    }

    /// True if the request has been executed, or must never be executed because its id is in
    /// conflict or forgotten.
    ///
    /// This is the only definition of "done". Replicas store, order, wait for and execute exactly
    /// the requests that are not done, and answer all others. A request that was not done after its
    /// execution would keep backups waiting, and they would depose a correct primary.
    pub fn is_done(&self, request: &Signed<Request>) -> bool {
        self.look(request) != Seen::Fresh
    }

    /// Returns the reply to a request if the request [is done](Service::is_done), and otherwise
    /// `None`.
    pub fn reply(&self, request: &Signed<Request>) -> Option<Reply> {
        match self.look(request) {
            Seen::Done(reply) => Some(reply.clone()),
            Seen::Conflict => Some(Reply::Conflict),
            // Reply even if the client has moved on to a later request. A proxy that resumed an old
            // session waits for this answer, and would otherwise keep the call forever.
            Seen::Forgotten => Some(Reply::Forgotten),
            Seen::Fresh => None,
        }
    }

    /// Executes a request at the current sequence number, unless the request is already done
    /// (§4.1). Afterwards the request is done in any case. Returns true if it took effect.
    pub fn execute(&mut self, request: &Signed<Request>, clients_max: u32) -> bool {
        if self.is_done(request) {
            return false;
        }
        let Request {
            request_id,
            operation,
        } = &request.value;
        // An id whose `since` has not been reached would still look new after its session has
        // expired, so it could take effect twice. The request is refused, and the refusal is
        // recorded like any reply.
        let takes_effect = request_id.since < self.executed.0;
        let reply = if takes_effect {
            self.values.execute(operation)
        } else {
            Reply::Forgotten
        };
        let record = Record {
            serial: request_id.serial,
            digest: operation.digest(),
            reply,
            moment: self.executed.0,
        };
        let clients_max = clients_max as usize;
        self.values
            .remember(&mut self.sessions, client(request), record, clients_max);
        takes_effect
    }
}

/// An upper bound on the size of the numbers and length prefixes of an entry or a patch, in bytes.
const NUMBERS: usize = 64;

impl Page {
    /// Returns an upper bound on the encoded size of the entries, in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.entries.iter().map(Entry::bytes).sum()
    }
}

impl Patch {
    /// Returns an upper bound on the encoded size of the patch, in bytes.
    pub(super) fn bytes(&self) -> usize {
        let pieces = self.pieces.iter().map(|piece| match piece {
            Piece::New(entry) => entry.bytes(),
            Piece::Kept(Start::Value(key), _) => NUMBERS + key.len(),
            Piece::Kept(Start::Session(_), _) => NUMBERS,
        });
        NUMBERS + pieces.sum::<usize>()
    }
}

impl Entry {
    /// The position of the entry in a state.
    fn start(&self) -> Start {
        match self {
            Self::Value(key, _) => Start::Value(key.clone()),
            Self::Session(client, _) => Start::Session(*client),
        }
    }

    /// Returns an upper bound on the encoded size of the entry, in bytes.
    fn bytes(&self) -> usize {
        let chosen = match self {
            Self::Value(key, value) => key.len() + value.len(),
            Self::Session(_, last) => last.reply.bytes(),
        };
        NUMBERS + chosen
    }
}

/// The state at a checkpoint, divided into pages.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Snapshot {
    /// The values and client sessions after the checkpoint's sequence number was executed.
    pub service: Service,
    /// The start and the digest of each page.
    pub pages: Vec<(Start, Digest)>,
}

impl Service {
    /// Returns all entries from `start` on, in their order.
    fn entries_from(&self, start: &Start) -> impl Iterator<Item = Entry> + use<'_> {
        let (values, sessions) = match start {
            Start::Value(key) => (
                Some(self.values.rows().range(key.clone()..)),
                self.sessions.range(..),
            ),
            Start::Session(client) => (None, self.sessions.range(*client..)),
        };
        let values = values.into_iter().flatten();
        let values = values.map(|(key, value)| Entry::Value(key.clone(), value.clone()));
        let sessions = sessions.map(|(client, last)| Entry::Session(*client, last.clone()));
        values.chain(sessions)
    }

    /// Returns the entries of the page that begins at `start`, and the start of the next page if
    /// there is one. The entries take at most `bytes_max` bytes, except that a page always takes
    /// its first entry.
    pub fn entries(&self, start: &Start, bytes_max: usize) -> (Vec<Entry>, Option<Start>) {
        let mut bytes = 0;
        let mut entries = Vec::new();
        for entry in self.entries_from(start) {
            bytes += entry.bytes();
            if bytes_max < bytes && !entries.is_empty() {
                return (entries, Some(entry.start()));
            }
            entries.push(entry);
        }
        (entries, None)
    }

    /// Adds the content of a page.
    pub(super) fn add(&mut self, page: Page) {
        self.executed = page.executed;
        self.sessions.forget(page.forgotten);
        for entry in page.entries {
            match entry {
                Entry::Value(key, value) => self.values.restore_row(&key, Some(value)),
                Entry::Session(client, last) => self.sessions.insert(client, last),
            }
        }
    }
}

impl Snapshot {
    /// Divides a state into pages. Digests are computed from the last page to the first, because
    /// each page contains the digest of the next page.
    pub fn of(keys: &impl Keys, service: Service, page_bytes_max: usize) -> Self {
        let mut cut = Vec::new();
        let mut next = Some(Start::Value(Bytes::default()));
        while let Some(start) = next {
            let (entries, after) = service.entries(&start, page_bytes_max);
            debug_assert!(
                after.as_ref().is_none_or(|after| start < *after),
                "each page takes an entry, so this loop ends"
            );
            cut.push((start, entries));
            next = after;
        }
        let mut rest = None;
        let mut pages = Vec::with_capacity(cut.len());
        for (start, entries) in cut.into_iter().rev() {
            let page = Page {
                executed: service.executed,
                forgotten: service.sessions.forgotten(),
                entries,
                rest,
            };
            let digest = keys.digest(&page);
            pages.push((start, digest));
            rest = Some(digest);
        }
        pages.reverse();
        Self { service, pages }
    }

    /// The checkpoint that a replica with this state signs.
    pub fn checkpoint(&self) -> Checkpoint {
        let first = self.pages.first();
        Checkpoint {
            sequence: self.service.executed,
            digest: first.map_or(Digest([0; 32]), |(_, digest)| *digest),
        }
    }

    /// The page at `index`, if it exists. `page_bytes_max` must be that of [`Snapshot::of`].
    pub fn page(&self, index: u64, page_bytes_max: usize) -> Option<Page> {
        let index = usize::try_from(index).ok()?;
        let (start, _) = self.pages.get(index)?;
        let (entries, _) = self.service.entries(start, page_bytes_max);
        Some(Page {
            executed: self.service.executed,
            forgotten: self.service.sessions.forgotten(),
            entries,
            rest: self.pages.get(index + 1).map(|(_, digest)| *digest),
        })
    }

    /// Describes a page of a later state to a replica that has this state.
    pub(super) fn patch(&self, page: Page) -> Patch {
        let first = page.entries.first().map(Entry::start);
        let known = first.iter().flat_map(|it| self.service.entries_from(it));
        let mut known = known.peekable();
        let mut pieces = Vec::new();
        for entry in page.entries {
            let start = entry.start();
            let mut is_adjacent = true;
            while known.next_if(|old| old.start() < start).is_some() {
                is_adjacent = false;
            }
            if known.next_if_eq(&entry).is_none() {
                pieces.push(Piece::New(entry));
            } else if is_adjacent && let Some(Piece::Kept(_, count)) = pieces.last_mut() {
                *count += 1;
            } else {
                pieces.push(Piece::Kept(start, 1));
            }
        }
        Patch {
            forgotten: page.forgotten,
            pieces,
            rest: page.rest,
        }
    }

    /// Returns the page that `patch` describes, of the state after `executed`. Returns `None` if
    /// the entries do not fit into a page. The caller must verify the page's digest.
    pub(super) fn apply(&self, patch: Patch, executed: Sequence, bytes_max: usize) -> Option<Page> {
        let mut entries = Vec::new();
        let mut bytes = 0;
        let mut add = |entry: Entry| {
            bytes += entry.bytes();
            (bytes <= bytes_max || entries.is_empty()).then(|| entries.push(entry))
        };
        for piece in patch.pieces {
            match piece {
                Piece::New(entry) => add(entry)?,
                Piece::Kept(start, count) => {
                    let kept = self.service.entries_from(&start);
                    kept.take(count as usize).try_for_each(&mut add)?;
                }
            }
        }
        Some(Page {
            executed,
            forgotten: patch.forgotten,
            entries,
            rest: patch.rest,
        })
    }
}

/// The progress of a sequence number in the current view.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Stage {
    /// The replica accepted the primary's order.
    PrePrepared,
    /// A quorum has accepted the order: the predicate *prepared* (§4.2).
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
    /// A snapshot of the current state, with these pages. The content follows from earlier changes,
    /// so it is not written again.
    SnapshotTaken(Vec<(Start, Digest)>),
    /// The last executed sequence number.
    Executed(Sequence),
    /// A value of the store.
    Value(Bytes, Option<Bytes>),
    /// The last request of a client.
    Session(Client, Record),
    /// The sequence number up to which sessions were forgotten.
    Forgotten(u64),
}

/// Returns the changes between two versions of a map: first the changed entries, then the removed
/// ones.
fn differences<K: Element + Ord, V: Element + PartialEq>(
    new: &Map<K, V>,
    old: &Map<K, V>,
    change: impl Fn(K, Option<V>) -> Change,
) -> Vec<Change> {
    let changed = (new.changed_since(old)).map(|(key, value)| (key, Some(value.clone())));
    let removed = new.removed_since(old).map(|key| (key, None));
    let both = changed.chain(removed);
    both.map(|(key, value)| change(key.clone(), value))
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
        let rows = differences(self.values.rows(), old.values.rows(), Change::Value);
        changes.extend(rows);
        let sessions = self.sessions.changed_since(&old.sessions);
        changes.extend(sessions.map(|(client, last)| Change::Session(*client, last.clone())));
        let forgotten = self.sessions.forgotten();
        if forgotten != old.sessions.forgotten() {
            changes.push(Change::Forgotten(forgotten));
        }
    }
}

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
                changes.push(Change::SnapshotTaken(snapshot.pages.clone()));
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
            Change::SnapshotTaken(pages) => {
                let service = self.service.clone();
                let snapshot = Snapshot { service, pages };
                self.snapshots.insert(self.service.executed, snapshot);
            }
            Change::Executed(sequence) => self.service.executed = sequence,
            Change::Value(key, value) => self.service.values.restore_row(&key, value),
            Change::Session(client, last) => self.service.sessions.insert(client, last),
            Change::Forgotten(sequence) => self.service.sessions.forget(sequence),
        }
    }
}

impl Durable {
    /// The low watermark h: the sequence number of the last stable checkpoint.
    pub fn low(&self) -> Sequence {
        let stable = self.stable.as_ref();
        stable.map_or(Sequence::default(), |stable| stable.checkpoint.sequence)
    }
}
