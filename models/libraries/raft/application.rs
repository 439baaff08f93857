//! The duties that the crate `raft` leaves to every application: storing its log, applying its
//! entries, and making snapshots. Nothing here depends on quorate.
//!
//! The differential tests in `tests/differential` use this file too.

use std::collections::BTreeMap;

use protobuf::Message as _;
use raft::prelude::{
    ConfChangeTransition, ConfChangeType, ConfChangeV2, ConfState, Entry, EntryType, HardState,
    Message, MessageType, Snapshot,
};
use raft::storage::MemStorage;
use raft::{Config, GetEntriesContext, RawNode, SnapshotStatus, Storage as _};

/// A node, its disk and its state machine. The library's ids count from 1.
pub(crate) struct Host {
    pub(crate) node: RawNode<MemStorage>,
    /// The state machine, which is the list of all applied entries. It is kept on disk.
    pub(crate) applied: Vec<Entry>,
    /// The read index of each granted read, by the number in its context.
    pub(crate) reads: BTreeMap<u64, u64>,
}

/// A copy of the state that a node has persisted.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Durable {
    pub(crate) state: HardState,
    pub(crate) members: ConfState,
    /// The index and the term of the entry before `log`.
    pub(crate) compacted: (u64, u64),
    pub(crate) log: Vec<Entry>,
    pub(crate) applied: Vec<Entry>,
}

impl Durable {
    /// The empty disk of a cluster with these voters.
    pub(crate) fn new(voters: impl IntoIterator<Item = u64>) -> Self {
        Self {
            members: (voters, []).into(),
            ..Self::default()
        }
    }
}

/// Decodes the data of an entry or the context of a read. A no-op has the number 0.
pub(crate) fn number(bytes: &[u8]) -> u64 {
    bytes.try_into().map_or(0, u64::from_le_bytes)
}

impl Host {
    pub(crate) fn start(mut config: Config, durable: Durable) -> raft::Result<Self> {
        let store = MemStorage::new();
        let (index, term) = durable.compacted;
        if index > 0 {
            let mut snapshot = Snapshot::default();
            snapshot.mut_metadata().index = index;
            snapshot.mut_metadata().term = term;
            store.wl().apply_snapshot(snapshot)?;
        }
        store.wl().append(&durable.log)?;
        store.wl().set_hardstate(durable.state);
        store.wl().set_conf_state(durable.members);
        config.applied = durable.applied.len() as u64;
        let quiet = slog::Logger::root(slog::Discard, slog::o!());
        Ok(Self {
            node: RawNode::new(&config, store, &quiet)?,
            applied: durable.applied,
            reads: BTreeMap::new(),
        })
    }

    pub(crate) fn durable(&self) -> Durable {
        let store = self.node.store();
        let read = || -> raft::Result<Durable> {
            let first = store.first_index()?;
            let end = store.last_index()? + 1;
            let context = GetEntriesContext::empty(false);
            let log = (first < end).then(|| store.entries(first, end, None, context));
            let stored = store.initial_state()?;
            Ok(Durable {
                state: stored.hard_state,
                members: stored.conf_state,
                compacted: (first - 1, store.term(first - 1)?),
                log: log.transpose()?.unwrap_or_default(),
                applied: self.applied.clone(),
            })
        };
        read().expect("a store in memory can be read")
    }

    /// Persists the changes of a step, applies the committed entries, and returns the messages.
    pub(crate) fn finish_step(&mut self) -> raft::Result<Vec<Message>> {
        let store = self.node.store().clone();
        let mut sent = Vec::new();
        while self.node.has_ready() {
            let mut ready = self.node.ready();
            if !ready.snapshot().is_empty() {
                self.applied = Message::parse_from_bytes(&ready.snapshot().data)?
                    .entries
                    .into();
                store.wl().apply_snapshot(ready.snapshot().clone())?;
            }
            store.wl().append(ready.entries())?;
            if let Some(state) = ready.hs() {
                store.wl().set_hardstate(state.clone());
            }
            for read in ready.take_read_states() {
                self.reads
                    .entry(number(&read.request_ctx))
                    .or_insert(read.index);
            }
            let committed = ready.take_committed_entries();
            sent.append(&mut ready.take_messages());
            sent.append(&mut ready.take_persisted_messages());
            let mut light = self.node.advance_append(ready);
            if let Some(commit) = light.commit_index() {
                store.wl().mut_hard_state().set_commit(commit);
            }
            sent.append(&mut light.take_messages());
            for entry in committed.into_iter().chain(light.take_committed_entries()) {
                self.apply(entry)?;
            }
            self.node.advance_apply();
        }
        for message in &mut sent {
            if message.msg_type == MessageType::MsgSnapshot {
                self.fill(message.mut_snapshot())?;
                self.node
                    .report_snapshot(message.to, SnapshotStatus::Finish);
            }
        }
        Ok(sent)
    }

    fn apply(&mut self, entry: Entry) -> raft::Result<()> {
        if entry.entry_type == EntryType::EntryConfChangeV2 {
            let change = ConfChangeV2::parse_from_bytes(&entry.data)?;
            let members = self.node.apply_conf_change(&change)?;
            self.node.store().wl().set_conf_state(members);
            // The library leaves it to the application to retire a node that is no voter.
            let raft = &mut self.node.raft;
            if !raft.promotable() {
                raft.become_follower(raft.term, raft::INVALID_ID);
            }
        }
        self.applied.push(entry);
        Ok(())
    }

    /// Adds the state machine to a snapshot, since `MemStorage` makes snapshots without data.
    fn fill(&self, snapshot: &mut Snapshot) -> raft::Result<()> {
        let last = snapshot.get_metadata().index;
        let included = self.applied.iter().filter(|entry| entry.index <= last);
        // A message serves as a ready-made encoding of a list of entries.
        let list = Message {
            entries: included.cloned().collect(),
            ..Message::default()
        };
        snapshot.data = list.write_to_bytes()?.into();
        Ok(())
    }

    /// Proposes to change each of `members`. A change of several goes through joint consensus.
    pub(crate) fn change(
        &mut self,
        kind: ConfChangeType,
        members: impl IntoIterator<Item = u64>,
        transition: ConfChangeTransition,
    ) -> raft::Result<()> {
        let mut change = ConfChangeV2 {
            transition,
            ..ConfChangeV2::default()
        };
        for member in members {
            let single = change.changes.push_default();
            single.change_type = kind;
            single.node_id = member;
        }
        self.node.propose_conf_change(Vec::new(), change)
    }

    /// Replaces the applied entries by a snapshot. This avoids `MemStorage::compact`, which would
    /// forget the term of the last applied entry.
    pub(crate) fn compact(&self) -> raft::Result<()> {
        let Durable {
            compacted, mut log, ..
        } = self.durable();
        let applied = self.applied.len() as u64;
        if compacted.0 < applied {
            let store = self.node.store();
            let snapshot = store.snapshot(0, 0)?;
            log.retain(|entry| applied < entry.index);
            store.wl().apply_snapshot(snapshot)?;
            store.wl().append(&log)?;
        }
        Ok(())
    }
}
